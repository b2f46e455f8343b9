//! The nodes' reports and present routes as tables by node index: a thousand nodes make half a million pairs, too many
//! for lookups by name.

use std::collections::{BTreeMap, HashMap};

use litek8s_crds::{PathState, Route};

use super::facts::{NodeFact, PathReports};

/// What is known about each pair of nodes.
pub(super) struct Links {
    /// What node `a` reports about node `b`, at index `a * nodes + b`.
    states: Vec<PathState>,
    /// The hash of each node's name.
    pub(super) hashes: Vec<u64>,
    /// For each node: the peers that it presently reaches through a relay, in ascending order, and that relay.
    told: Vec<Vec<(usize, usize)>>,
    /// The relays over which node `a` does not reach node `b`, by `(a, b)`.
    failed: BTreeMap<(usize, usize), Vec<usize>>,
    /// The nodes that may relay, in ascending order.
    pub(super) relays: Vec<usize>,
    is_relay: Vec<bool>,
    /// For each node: the relays for which it reports a cost, in ascending order, and that cost.
    costs: Vec<Vec<(usize, u64)>>,
}

impl Links {
    /// Tables over `nodes`; only those for which `inside` holds are in the mesh.
    pub(super) fn new(nodes: &[NodeFact], paths: &PathReports, inside: impl Fn(usize) -> bool) -> Self {
        let places: HashMap<&str, usize> =
            nodes.iter().enumerate().map(|(place, node)| (node.name.as_str(), place)).collect();
        let size = nodes.len();
        let mut links = Self {
            states: Vec::with_capacity(size * size),
            hashes: nodes.iter().map(|node| hash(&node.name)).collect(),
            told: vec![Vec::new(); size],
            failed: BTreeMap::new(),
            relays: Vec::new(),
            is_relay: vec![false; size],
            costs: vec![Vec::new(); size],
        };
        for (place, node) in nodes.iter().enumerate() {
            let default = if inside(place) { node.reports.state("") } else { PathState::Unknown };
            links.states.resize(size * (place + 1), default);
            if !inside(place) {
                continue;
            }
            if node.relay {
                links.relays.push(place);
                links.is_relay[place] = true;
            }
            for (peer, report) in node.reports.iter() {
                let Some(&other) = places.get(peer) else { continue };
                links.states[place * size + other] = report.state;
                let failed: Vec<usize> =
                    report.failed.iter().filter_map(|relay| places.get(relay.as_str()).copied()).collect();
                if !failed.is_empty() {
                    links.failed.insert((place, other), failed);
                }
            }
            for (peer, route) in node.routes.iter() {
                if let (Some(&other), Route::Via(relay)) = (places.get(peer), route)
                    && let Some(&relay) = places.get(&**relay)
                {
                    links.told[place].push((other, relay));
                }
            }
            links.told[place].sort_unstable();
            for (peer, path) in paths.get(&node.name).into_iter().flat_map(|report| &report.peers) {
                if let (Some(&relay), Some(cost)) = (places.get(peer.as_str()), path.cost) {
                    links.costs[place].push((relay, cost.into()));
                }
            }
            links.costs[place].sort_unstable();
        }
        links
    }

    fn state(&self, from: usize, to: usize) -> PathState {
        self.states[from * self.hashes.len() + to]
    }

    pub(super) fn is_relay(&self, place: usize) -> bool {
        self.is_relay[place]
    }

    /// Whether the direct path between two nodes is proven, which both ends have to report. If one of them is a relay,
    /// one report is enough while the other end knows nothing yet: a new node then reaches all others at once, over the
    /// relay.
    pub(super) fn direct(&self, a: usize, b: usize) -> bool {
        match (self.state(a, b), self.state(b, a)) {
            (PathState::Direct, PathState::Direct) => true,
            (PathState::Direct, PathState::Unknown) | (PathState::Unknown, PathState::Direct) => {
                self.is_relay(a) || self.is_relay(b)
            }
            _ => false,
        }
    }

    /// Whether at least one end reports that the direct path does not work.
    pub(super) fn broken(&self, a: usize, b: usize) -> bool {
        [self.state(a, b), self.state(b, a)].contains(&PathState::Unreachable)
    }

    /// Whether `from` reports that it does not reach `to` over `relay`.
    pub(super) fn fails(&self, from: usize, to: usize, relay: usize) -> bool {
        self.failed.get(&(from, to)).is_some_and(|failed| failed.contains(&relay))
    }

    /// What `from` reports as the cost of its path to `relay`, in milliseconds.
    pub(super) fn cost(&self, from: usize, relay: usize) -> Option<u64> {
        let costs = &self.costs[from];
        costs.binary_search_by_key(&relay, |(relay, _)| *relay).ok().map(|at| costs[at].1)
    }

    pub(super) fn has_costs(&self, node: usize) -> bool {
        !self.costs[node].is_empty()
    }

    /// The relay over which `from` was last told to reach `to`.
    pub(super) fn told(&self, from: usize, to: usize) -> Option<usize> {
        let told = &self.told[from];
        told.binary_search_by_key(&to, |(peer, _)| *peer).ok().map(|at| told[at].1)
    }
}

/// FNV-1a with 64 bits. The result must be the same on every server and in every release.
pub(super) fn hash(name: &str) -> u64 {
    name.bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
