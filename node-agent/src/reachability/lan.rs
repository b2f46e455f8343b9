//! The peers on this node's links, and the ARP or neighbour solicitations for those that are suspected. A neighbour
//! that is not suspected is probed once, for its hardware address. Pure: times are arguments.
//!
//! No neighbour is found absent without a witness, or in a network that answers ARP on behalf of its hosts, as those of
//! many clouds do. One that gets a new address while its agent is down counts as absent until it sends an ARP packet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_plan::Mac;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::silence::{Silence, Verdict};

/// How many neighbours a node monitors on each side of its own name. Probes are broadcasts, so on a large LAN not all
/// nodes may send them.
const MONITORED_PER_SIDE: usize = 16;
/// How many neighbours are probed as witnesses, beside the router.
const WITNESSES: usize = 2;

/// A network of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) interface: String,
    /// The own address, with its prefix length.
    pub(super) network: IpNet,
    /// The default routers on the interface.
    pub(super) routers: Vec<IpAddr>,
}

/// Where a neighbour was last seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Neighbour {
    pub(super) address: IpAddr,
    /// `None` until it has answered. The silence of a host that never did means nothing.
    pub(super) mac: Option<Mac>,
}

/// What the probes of a suspected neighbour show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LanProbe {
    Pending,
    Answered,
    Silent(Verdict),
}

#[derive(Debug)]
struct Probing {
    silence: Silence,
    answered: bool,
    witnesses: Vec<IpAddr>,
}

/// The neighbours by name.
#[derive(Debug, Default)]
pub(super) struct Lan {
    own: String,
    neighbours: BTreeMap<String, Neighbour>,
    /// Those whose hardware address is to be learned.
    unresolved: BTreeSet<String>,
    suspects: BTreeSet<String>,
    probing: BTreeMap<String, Probing>,
}

impl Lan {
    pub(super) fn new(own: &str, neighbours: BTreeMap<String, Neighbour>) -> Self {
        Self {
            own: own.to_owned(),
            unresolved: neighbours.keys().cloned().collect(),
            neighbours,
            ..Self::default()
        }
    }

    pub(super) fn neighbours(&self) -> &BTreeMap<String, Neighbour> {
        &self.neighbours
    }

    /// Records the address of a neighbour.
    pub(super) fn locate(&mut self, node: &str, address: IpAddr) {
        if self.neighbours.get(node).is_none_or(|known| known.address != address) {
            self.neighbours.insert(node.to_owned(), Neighbour { address, mac: None });
            self.unresolved.insert(node.to_owned());
            self.probing.remove(node);
        }
    }

    /// Forgets the other neighbours.
    pub(super) fn retain(&mut self, is_neighbour: impl Fn(&str) -> bool) {
        self.neighbours.retain(|node, _| is_neighbour(node));
        self.unresolved.retain(|node| is_neighbour(node));
    }

    /// The neighbours nearest to this node in the ring of their names.
    pub(super) fn monitored(&self) -> BTreeSet<&str> {
        let names = || self.neighbours.keys().map(String::as_str);
        let own = self.own.as_str();
        let ring = || names().filter(move |name| *name > own).chain(names().filter(move |name| *name < own));
        ring().take(MONITORED_PER_SIDE).chain(ring().rev().take(MONITORED_PER_SIDE)).collect()
    }

    /// Replaces the suspected nodes, and starts and ends probes to match.
    pub(super) fn suspect(&mut self, suspects: BTreeSet<String>, now: Instant) {
        // One that is back may have other hardware, or may not have answered before.
        for node in self.suspects.difference(&suspects).filter(|node| self.neighbours.contains_key(*node)) {
            self.probing.remove(node);
            self.unresolved.insert(node.clone());
        }
        self.suspects = suspects;
        let is_wanted = |node: &&str| {
            self.unresolved.contains(*node) || self.suspects.contains(*node) && self.has_answered(node)
        };
        let wanted: BTreeSet<String> =
            self.monitored().into_iter().filter(is_wanted).map(Into::into).collect();
        self.probing.retain(|node, _| wanted.contains(node));
        for node in wanted {
            let silence = Silence::starting_at(now);
            self.probing.entry(node).or_insert(Probing { silence, answered: false, witnesses: Vec::new() });
        }
    }

    /// Whether a neighbour has ever answered at its address.
    pub(super) fn has_answered(&self, node: &str) -> bool {
        self.neighbours.get(node).is_some_and(|neighbour| neighbour.mac.is_some())
    }

    /// Records that the host with this hardware address claimed an address. Returns whether it is a probed neighbour.
    pub(super) fn claimed(&mut self, address: IpAddr, mac: Mac, now: Instant) -> bool {
        let mut found = false;
        for (node, probing) in &mut self.probing {
            let Some(neighbour) = self.neighbours.get_mut(node) else { continue };
            if neighbour.address == address || neighbour.mac == Some(mac) {
                // It may have a new address. If that is only one of its VIPs, the mesh corrects it.
                if probing.silence.is_suspect() && address.is_ipv4() {
                    neighbour.address = address;
                }
                neighbour.mac = Some(mac);
                (probing.silence, probing.answered, found) = (Silence::after_answer(now), true, true);
                self.unresolved.remove(node);
            } else if probing.witnesses.contains(&address) {
                probing.silence.witness_answered();
            }
        }
        found
    }

    /// When [`round`](Self::round) has something to do.
    pub(super) fn due(&self) -> Option<Instant> {
        self.probing.values().map(|probing| probing.silence.due).min()
    }

    /// Ends the rounds that are due, and returns the addresses to probe in the next ones, by interface. Witnesses come
    /// last: when their answer has been read, a prompt answer of a neighbour has been read too.
    pub(super) fn round<'a>(&mut self, links: &'a [Link], now: Instant) -> BTreeMap<&'a str, Vec<IpAddr>> {
        let mut probes: BTreeMap<&str, Vec<IpAddr>> = BTreeMap::new();
        let mut witnesses = BTreeSet::new();
        for (node, probing) in self.probing.iter_mut().filter(|(_, probing)| probing.silence.due <= now) {
            probing.silence.next_round(now);
            probing.witnesses.clear();
            if probing.silence.verdict.is_some() {
                self.unresolved.remove(node);
            }
            let Some(&Neighbour { address, .. }) = self.neighbours.get(node) else { continue };
            let matching = links.iter().rev().filter(|link| link.network.contains(&address));
            let Some(link) = matching.max_by_key(|link| link.network.prefix_len()) else { continue };
            probes.entry(&link.interface).or_default().push(address);
            if probing.silence.is_suspect() {
                let others = self
                    .neighbours
                    .iter()
                    .filter(|(other, _)| *other != node && !self.suspects.contains(*other));
                let others =
                    others.map(|(_, other)| other.address).filter(|other| link.network.contains(other));
                probing.witnesses.extend(others.take(WITNESSES).chain(link.routers.iter().copied()));
                witnesses.extend(probing.witnesses.iter().map(|witness| (link.interface.as_str(), *witness)));
            }
        }
        for (interface, witness) in witnesses {
            probes.entry(interface).or_default().push(witness);
        }
        probes
    }

    /// `None` for a node that is not probed, or has never answered.
    pub(super) fn result(&self, node: &str) -> Option<LanProbe> {
        let probing = self.probing.get(node).filter(|_| self.has_answered(node))?;
        let so_far = if probing.answered { LanProbe::Answered } else { LanProbe::Pending };
        Some(probing.silence.verdict.map_or(so_far, LanProbe::Silent))
    }
}
