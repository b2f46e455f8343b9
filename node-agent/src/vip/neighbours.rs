//! Decides which nodes this node monitors, and which of them are unreachable. Pure: times are arguments.
//!
//! On each VipNetwork, a node is monitored by three others, which ask the network for one of its VIPs. All nodes agree
//! on the monitors without communication: they are the first three in the order of a hash of both names. For each of
//! them that is not ready, the next one in that order monitors too. An address can only be missed after it has answered
//! once or when its Node is not ready, and only while some other host on that network answers. Otherwise it is this node
//! that is disconnected.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use kube::ResourceExt;
use litek8s_crds::{VipAddress, VipNetwork, VipNetworkSpec, names};
use tokio::time::Instant;

use crate::change::Change;
use crate::vip::index::Seen;
use crate::vip::presence::{Key, Target};
use crate::vip::vips;

/// How many ready nodes monitor a node.
const WATCHERS: usize = 3;
/// How many nodes monitor a node at most while some of them are not ready. The limit keeps everybody from asking for
/// everybody when many nodes seem to be gone.
const MOST_WATCHERS: usize = 6;
/// After how many unanswered questions in a row a node counts as unreachable.
const MISSES: u32 = 3;
/// How many questions another host may have missed for this node to still count as connected.
const HEARS: u32 = 1;
/// How many further VIPs of a node are asked for when one falls silent.
const FURTHER_VIPS: usize = 3;
/// How long a node stays unreachable after its VIPs moved and there is no address left to ask for.
const MEMORY: Duration = Duration::from_secs(10);

/// A VIP of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    node: String,
    network: String,
    address: IpAddr,
    uid: String,
    /// Whether its status reports that the VIP is programmed.
    programmed: bool,
}

impl Place {
    /// Whether both are the same address of the same object, so that questions for one count for the other.
    fn is(&self, other: &Self) -> bool {
        (self.address, &self.uid) == (other.address, &other.uid)
    }
}

/// The result of the questions for one address.
#[derive(Debug, Clone, Copy, Default)]
struct Record {
    answered: bool,
    missed: u32,
}

/// The known state of the other nodes.
#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    own: String,
    nodes: BTreeMap<String, Seen>,
    networks: BTreeMap<String, VipNetworkSpec>,
    places: BTreeMap<String, Place>,
    /// The VipNetworks of this node's own VIPs, by VIP.
    held: BTreeMap<String, String>,
    /// The questions for each VipNetwork's router.
    routers: BTreeMap<String, (IpAddr, Record)>,
    /// The VIP that is asked for, by node and VipNetwork.
    asked: BTreeMap<(String, String), (Place, Record)>,
    unreachable: BTreeMap<String, Instant>,
}

impl Neighbours {
    pub(crate) fn new(own: &str) -> Self {
        Self { own: own.to_owned(), ..Self::default() }
    }

    /// Applies a change of Nodes. Their labels decide which networks they are on.
    pub(crate) fn node(&mut self, change: Change<Seen>) {
        match change {
            Change::Reset(all) => {
                self.nodes = all.into_iter().map(|node| (node.name.clone(), node)).collect();
            }
            Change::Apply(node) => drop(self.nodes.insert(node.name.clone(), node)),
            Change::Delete(node) => drop(self.nodes.remove(&node.name)),
        }
    }

    /// Applies a change of VipNetworks.
    pub(crate) fn network(&mut self, change: Change<VipNetwork>) {
        match change {
            Change::Reset(all) => {
                self.networks = all.into_iter().map(|network| (network.name_any(), network.spec)).collect();
            }
            Change::Apply(network) => drop(self.networks.insert(network.name_any(), network.spec)),
            Change::Delete(network) => drop(self.networks.remove(&network.name_any())),
        }
    }

    /// Applies a change of VipAddresses.
    pub(crate) fn hear(&mut self, change: Change<VipAddress>) {
        match change {
            Change::Reset(all) => {
                self.places.clear();
                self.held.clear();
                all.iter().for_each(|address| self.apply(address));
            }
            Change::Apply(address) => self.apply(&address),
            Change::Delete(address) => {
                self.places.remove(&vips::key_of(&address));
                self.held.remove(&vips::key_of(&address));
            }
        }
    }

    fn apply(&mut self, address: &VipAddress) {
        let key = vips::key_of(address);
        let spec = &address.spec;
        self.places.remove(&key);
        if spec.node == self.own {
            self.held.insert(key, spec.network.clone());
            return;
        }
        self.held.remove(&key);
        let virtual_cidr: Option<ipnet::IpNet> = spec.virtual_cidr.parse().ok();
        if let Some(cidr) = virtual_cidr.filter(|_| address.metadata.deletion_timestamp.is_none()) {
            let conditions = address.status.iter().flat_map(|status| &status.conditions);
            let mut programmed = conditions
                .filter(|found| found.type_ == names::CONDITION_PROGRAMMED && found.status == "True");
            let place = Place {
                node: spec.node.clone(),
                network: spec.network.clone(),
                address: cidr.addr(),
                uid: address.metadata.uid.clone().unwrap_or_default(),
                programmed: programmed.next().is_some(),
            };
            self.places.insert(key, place);
        }
    }

    /// The routers of networks with VIPs of this node that were not asked for yet, each with its interface. They cannot
    /// wait for the next tick: a node that is cut off before anybody answered never finds itself alone.
    pub(crate) fn new_routers(&mut self) -> Vec<(String, IpAddr)> {
        let mut questions = Vec::new();
        for name in self.held.values() {
            if self.routers.contains_key(name) {
                continue;
            }
            let Some(spec) = self.networks.get(name) else { continue };
            let Ok(router) = spec.gateway_ip.parse::<IpAddr>() else { continue };
            self.routers.insert(name.clone(), (router, Record::default()));
            questions.push((spec.interface_on(&self.own).to_owned(), router));
        }
        questions
    }

    /// Records that a host claimed an address.
    pub(crate) fn answered(&mut self, address: IpAddr) {
        for (place, record) in self.asked.values_mut().filter(|(place, _)| place.address == address) {
            *record = Record { answered: true, missed: 0 };
            self.unreachable.remove(&place.node);
        }
        for (_, record) in self.routers.values_mut().filter(|(router, _)| *router == address) {
            *record = Record { answered: true, missed: 0 };
        }
    }

    /// How many VIPs that used to answer have not answered the questions of the last tick.
    pub(crate) fn missed(&self) -> u64 {
        self.asked.values().map(|(_, record)| u64::from(record.answered && record.missed > 0)).sum()
    }

    /// Evaluates the questions so far, and returns the addresses to ask for next, by interface.
    pub(crate) fn tick(&mut self, now: Instant) -> BTreeMap<String, Vec<IpAddr>> {
        let mut silent: BTreeMap<String, bool> = BTreeMap::new();
        for ((node, network), (place, record)) in &self.asked {
            let is_expected = record.answered || self.may_have_died_unseen(place);
            let missed = is_expected && record.missed >= MISSES && !self.deaf(network);
            let all = silent.entry(node.clone()).or_insert(true);
            *all &= missed;
        }
        let nodes = silent.into_iter().filter(|(_, silent)| *silent).map(|(node, _)| (node, now));
        self.unreachable.extend(nodes);
        self.unreachable.retain(|_, since| *since + MEMORY > now);
        self.asked = self.next_places();
        self.routers = self.next_routers();
        let mut questions: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        let places = self.asked.values_mut().map(|(place, record)| (&place.network, place.address, record));
        let routers = self.routers.iter_mut().map(|(network, (router, record))| (network, *router, record));
        for (network, address, record) in places.chain(routers) {
            record.missed = record.missed.saturating_add(1);
            if let Some(spec) = self.networks.get(network) {
                questions.entry(spec.interface_on(&self.own).to_owned()).or_default().push(address);
            }
        }
        questions
    }

    /// Whether a VIP that never answered counts as missed all the same: its node may have died before this agent started.
    fn may_have_died_unseen(&self, place: &Place) -> bool {
        let router = self.routers.get(&place.network);
        place.programmed
            && self.nodes.get(&place.node).is_some_and(|node| !node.ready)
            && router.is_some_and(|(_, record)| record.answered && record.missed <= HEARS)
    }

    /// Chooses one VIP to ask for on each node and network: preferably a programmed one, and among those the previous
    /// choice.
    fn next_places(&self) -> BTreeMap<(String, String), (Place, Record)> {
        let mut chosen: BTreeMap<(String, String), &Place> = BTreeMap::new();
        // Evaluate `watches` once for each node and network, not for each of a cluster's many VIPs.
        let mut watched: BTreeMap<(&str, &str), bool> = BTreeMap::new();
        for place in self.places.values() {
            let (network, node) = (place.network.as_str(), place.node.as_str());
            if !*watched.entry((network, node)).or_insert_with(|| self.watches(network, node)) {
                continue;
            }
            let key = (place.node.clone(), place.network.clone());
            let before = self.asked.get(&key).map(|(before, _)| before);
            let rank = |place: &Place| (place.programmed, before.is_some_and(|before| before.is(place)));
            let best = chosen.entry(key.clone()).or_insert(place);
            if rank(place) > rank(best) {
                *best = place;
            }
        }
        let record = |key: &(String, String), place: &Place| match self.asked.get(key) {
            Some((before, record)) if before.is(place) => *record,
            Some(_) | None => Record::default(),
        };
        chosen
            .into_iter()
            .map(|(key, place)| {
                let record = record(&key, place);
                (key, (place.clone(), record))
            })
            .collect()
    }

    /// The routers of all networks that are asked about, and of those with VIPs of this node.
    fn next_routers(&self) -> BTreeMap<String, (IpAddr, Record)> {
        let used: BTreeSet<&String> =
            self.held.values().chain(self.asked.keys().map(|(_, name)| name)).collect();
        let routers = used.into_iter().filter_map(|name| {
            let router = self.networks.get(name)?.gateway_ip.parse().ok()?;
            let record = self.routers.get(name).filter(|(before, _)| *before == router);
            Some((name.clone(), (router, record.map(|(_, record)| *record).unwrap_or_default())))
        });
        routers.collect()
    }

    /// The hosts on a network that have ever answered.
    fn parties(&self, network: &str) -> impl Iterator<Item = &Record> {
        let places = self.asked.iter().filter(move |((_, name), _)| name == network);
        let router = self.routers.get(network).map(|(_, record)| record);
        places.map(|(_, (_, record))| record).chain(router).filter(|record| record.answered)
    }

    /// Whether this node is disconnected from a network: more than one host there used to answer, and none does now.
    fn deaf(&self, network: &str) -> bool {
        self.parties(network).count() > 1 && self.parties(network).all(|record| record.missed > HEARS)
    }

    /// Discards the questions that could not be sent, so that they do not count as unanswered.
    pub(crate) fn unasked(&mut self, interface: &str) {
        let networks = &self.networks;
        let there = |name: &String| {
            networks.get(name).is_some_and(|network| network.interface_on(&self.own) == interface)
        };
        for (place, record) in self.asked.values_mut() {
            if there(&place.network) {
                *record = Record::default();
            }
        }
        for (network, (_, record)) in &mut self.routers {
            if there(network) {
                record.missed = 0;
            }
        }
    }

    /// Whether no other node is on any network of this node's VIPs, so that none can take them over.
    fn is_only_candidate(&self) -> bool {
        let shared = |network: &String| {
            let selector = self.networks.get(network).and_then(|spec| spec.node_selector.as_ref());
            let mut others = self.nodes.values().filter(|node| node.name != self.own);
            others.any(|node| selector.is_none_or(|selector| selector.matches(&node.labels)))
        };
        self.nodes.contains_key(&self.own) && !self.held.is_empty() && !self.held.values().any(shared)
    }

    /// Whether no neighbour or router answers any more, after at least one of them did. A node whose VIPs cannot move is
    /// never alone: giving them up would only fail its clients while the router restarts.
    pub(crate) fn alone(&self) -> bool {
        let routers = || self.routers.values().map(|(_, record)| record);
        let records = || self.asked.values().map(|(_, record)| record).chain(routers());
        records().any(|record| record.answered)
            && records().all(|record| record.missed > MISSES)
            && !self.is_only_candidate()
    }

    /// The nodes that count as unreachable.
    pub(crate) fn unreachable(&self) -> BTreeSet<String> {
        self.unreachable.keys().cloned().collect()
    }

    /// What the last tick asked for, of the nodes that this one monitors on every network on which they have VIPs.
    pub(crate) fn targets(&self) -> BTreeMap<Key, Target> {
        let asked: BTreeSet<(&str, &str)> =
            self.asked.keys().map(|(node, network)| (node.as_str(), network.as_str())).collect();
        let places = self.places.values().map(|place| (place.node.as_str(), place.network.as_str()));
        let elsewhere: BTreeSet<&str> =
            places.filter(|place| !asked.contains(place)).map(|(node, _)| node).collect();
        let target = |place: &Place| {
            let spec = self.networks.get(&place.network)?;
            let own = self.nodes.get(&place.node)?.addresses.iter().copied();
            let own = own.filter(|own| own.is_ipv4() || place.address.is_ipv6());
            let further = self.places.values().filter(|other| {
                other.programmed
                    && other.address != place.address
                    && (&other.node, &other.network) == (&place.node, &place.network)
            });
            Some(Target {
                interface: spec.interface_on(&self.own).to_owned(),
                router: spec.gateway_ip.parse().ok()?,
                vip: place.address,
                addresses: own.chain(further.take(FURTHER_VIPS).map(|other| other.address)).collect(),
            })
        };
        let whole = self.asked.iter().filter(|((node, _), _)| !elsewhere.contains(node.as_str()));
        whole.filter_map(|(key, (place, _))| Some((key.clone(), target(place)?))).collect()
    }

    /// Whether this node is among the monitors of `node` on a network.
    fn watches(&self, network: &str, node: &str) -> bool {
        let Some(spec) = self.networks.get(network) else { return false };
        let on =
            |node: &Seen| spec.node_selector.as_ref().is_none_or(|selector| selector.matches(&node.labels));
        if !self.nodes.get(&self.own).is_some_and(on) {
            return false;
        }
        let rank = |watcher: &str| (hash(watcher, node), watcher.to_owned());
        let own = rank(&self.own);
        let others = self.nodes.values().filter(|other| other.name != node && other.name != self.own);
        let first = others.filter(|other| on(other) && rank(&other.name) < own);
        let (mut all, mut ready) = (0, 0);
        for other in first {
            (all, ready) = (all + 1, ready + usize::from(other.ready));
            if ready == WATCHERS || all == MOST_WATCHERS {
                return false;
            }
        }
        true
    }
}

/// FNV-1a, which is stable across versions of the agent. It barely mixes the last bytes, so nodes whose names differ
/// only in their last digits would all get the same monitors. The finalizer of MurmurHash3 (`fmix64`) prevents that.
fn hash(watcher: &str, node: &str) -> u64 {
    let bytes = watcher.bytes().chain([0]).chain(node.bytes());
    let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, fnv);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn vip(name: &str, node: &str, ip: &str) -> VipAddress {
        serde_json::from_value(json!({
            "apiVersion": "netwrangler.dev/v1", "kind": "VipAddress",
            "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}-{node}")},
            "spec": {"service": {"namespace": "default", "name": "web"}, "index": 1, "network": "public",
                "node": node, "interface": "eth1", "virtualCIDR": format!("{ip}/24"), "gatewayIP": "203.0.113.1",
                "firewallMark": 1, "routeTable": 1, "routingPriority": 1},
        }))
        .unwrap()
    }

    fn network(name: &str, interfaces: &serde_json::Value, selector: &serde_json::Value) -> VipNetwork {
        let spec = json!({"interface": "eth1", "gatewayIP": "203.0.113.1", "networkCIDR": "203.0.113.0/24",
            "nodeInterfaces": interfaces, "nodeSelector": selector});
        serde_json::from_value(json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipNetwork",
            "metadata": {"name": name}, "spec": spec}))
        .unwrap()
    }

    fn node(name: &str, rack: &str) -> Seen {
        let labels = [("rack".to_owned(), rack.to_owned())].into();
        Seen {
            name: name.to_owned(),
            addresses: BTreeSet::new(),
            pod_networks: Vec::new(),
            labels,
            ready: true,
        }
    }

    fn neighbours() -> Neighbours {
        let mut neighbours = Neighbours::new("a");
        neighbours.node(Change::Reset(["a", "b", "c"].map(|name| node(name, "1")).into()));
        neighbours.network(Change::Reset(vec![network("public", &json!([]), &json!(null))]));
        let all = vec![vip("x", "a", "203.0.113.10"), vip("y", "b", "203.0.113.11")];
        neighbours.hear(Change::Reset(all));
        neighbours
    }

    const ROUTER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 1));

    const Y: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 11));

    #[test]
    fn a_node_that_answered_once_and_missed_three_is_unreachable_until_it_answers() {
        let mut neighbours = neighbours();
        let now = Instant::now();
        for _ in 0..9 {
            assert_eq!(neighbours.tick(now), BTreeMap::from([("eth1".to_owned(), vec![Y, ROUTER])]));
        }
        assert!(neighbours.unreachable().is_empty(), "it was never there");
        assert_eq!(neighbours.missed(), 0);
        neighbours.answered(Y);
        assert_eq!(neighbours.missed(), 0);
        for _ in 0..3 {
            neighbours.tick(now);
            assert_eq!(neighbours.missed(), 1, "the router is no neighbour");
            neighbours.answered(ROUTER);
            assert!(neighbours.unreachable().is_empty());
        }
        neighbours.tick(now);
        assert_eq!(neighbours.unreachable(), BTreeSet::from(["b".to_owned()]));
        // Its VIP moves to c, but it stays unreachable for a while.
        neighbours.hear(Change::Apply(vip("y", "c", "203.0.113.11")));
        neighbours.tick(now + Duration::from_secs(1));
        assert_eq!(neighbours.unreachable(), BTreeSet::from(["b".to_owned()]));
        neighbours.tick(now + Duration::from_secs(12));
        assert!(neighbours.unreachable().is_empty());
    }

    #[test]
    fn a_node_is_alone_when_neither_neighbour_nor_router_answers_any_more() {
        let mut neighbours = neighbours();
        let ask = |neighbours: &mut Neighbours, times: u32| {
            (0..times).for_each(|_| drop(neighbours.tick(Instant::now())));
        };
        ask(&mut neighbours, 9);
        assert!(!neighbours.alone(), "nobody ever answered");
        neighbours.answered(ROUTER);
        neighbours.answered(Y);
        ask(&mut neighbours, 9);
        assert!(neighbours.alone());
        neighbours.answered(ROUTER);
        assert!(!neighbours.alone(), "the router answers");
    }

    #[test]
    fn a_holder_that_is_cut_off_before_its_first_tick_finds_itself_alone() {
        let mut neighbours = Neighbours::new("a");
        neighbours.hear(Change::Apply(vip("x", "a", "203.0.113.10")));
        assert!(neighbours.new_routers().is_empty(), "its network is not known yet");
        neighbours.network(Change::Apply(network("public", &json!([]), &json!(null))));
        assert_eq!(neighbours.new_routers(), [("eth1".to_owned(), ROUTER)]);
        neighbours.answered(ROUTER);
        assert!(neighbours.new_routers().is_empty(), "ticks ask from now on");
        for _ in 0..=MISSES {
            assert!(!neighbours.alone());
            neighbours.tick(Instant::now());
        }
        assert!(neighbours.alone());
    }

    #[test]
    fn the_only_node_of_a_network_is_never_alone() {
        let mut neighbours = neighbours();
        let rack = json!({"matchLabels": {"rack": "2"}});
        neighbours.network(Change::Apply(network("public", &json!([]), &rack)));
        neighbours.node(Change::Apply(node("a", "2")));
        neighbours.tick(Instant::now());
        neighbours.answered(ROUTER);
        (0..9).for_each(|_| drop(neighbours.tick(Instant::now())));
        assert!(!neighbours.alone());
        neighbours.node(Change::Apply(node("c", "2")));
        assert!(neighbours.alone());
    }

    #[test]
    fn what_cannot_be_asked_is_not_missed() {
        let mut neighbours = neighbours();
        neighbours.tick(Instant::now());
        neighbours.answered(Y);
        for _ in 0..9 {
            neighbours.tick(Instant::now());
            neighbours.unasked("eth1");
            assert_eq!(neighbours.missed(), 0);
        }
        assert!(neighbours.unreachable().is_empty());
    }

    #[test]
    fn a_node_that_hears_nobody_on_a_network_says_nothing_of_others_there() {
        let mut neighbours = neighbours();
        let now = Instant::now();
        neighbours.tick(now);
        neighbours.answered(Y);
        neighbours.answered(ROUTER);
        for _ in 0..9 {
            neighbours.tick(now);
            assert!(neighbours.unreachable().is_empty(), "its own cable is out");
        }
        // The router answers again, but the neighbour does not.
        neighbours.answered(ROUTER);
        neighbours.tick(now);
        assert_eq!(neighbours.unreachable(), BTreeSet::from(["b".to_owned()]));
    }

    #[test]
    fn with_nobody_else_on_the_network_a_silent_node_is_silent() {
        let mut neighbours = neighbours();
        let now = Instant::now();
        neighbours.tick(now);
        neighbours.answered(Y);
        (0..4).for_each(|_| drop(neighbours.tick(now)));
        assert_eq!(neighbours.unreachable(), BTreeSet::from(["b".to_owned()]), "no router ever answered");
    }

    #[test]
    fn others_are_asked_on_ones_own_interface_for_what_they_have_in_place() {
        let mut neighbours = neighbours();
        let own = json!([{"nodeName": "a", "interface": "ens3"}]);
        neighbours.network(Change::Apply(network("public", &own, &json!(null))));
        let mut good = vip("z", "b", "203.0.113.12");
        good.status = serde_json::from_value(json!({"conditions": [{"type": "Programmed", "status": "True",
            "reason": "InPlace", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}))
        .unwrap();
        neighbours.hear(Change::Apply(good));
        let asked = neighbours.tick(Instant::now());
        assert_eq!(
            asked,
            BTreeMap::from([("ens3".to_owned(), vec!["203.0.113.12".parse().unwrap(), ROUTER])])
        );
    }

    #[test]
    fn a_node_that_died_before_this_agent_started_is_unreachable_once_it_is_not_ready() {
        let mut neighbours = neighbours();
        neighbours.places.values_mut().for_each(|place| place.programmed = true);
        let is_unreachable = |neighbours: &mut Neighbours, has_router: bool| {
            for _ in 0..9 {
                neighbours.tick(Instant::now());
                if has_router {
                    neighbours.answered(ROUTER);
                }
            }
            neighbours.unreachable().contains("b")
        };
        let set_ready = |neighbours: &mut Neighbours, ready| {
            neighbours.node(Change::Apply(Seen { ready, ..node("b", "1") }))
        };
        set_ready(&mut neighbours, false);
        assert!(!is_unreachable(&mut neighbours, false), "this node may not be on the network");
        set_ready(&mut neighbours, true);
        assert!(!is_unreachable(&mut neighbours, true), "the switch may keep nodes apart");
        set_ready(&mut neighbours, false);
        assert!(is_unreachable(&mut neighbours, true));
    }

    #[test]
    fn a_node_with_a_vip_out_of_sight_is_no_target() {
        let mut neighbours = neighbours();
        neighbours.tick(Instant::now());
        let targets: Vec<(IpAddr, IpAddr)> =
            neighbours.targets().values().map(|target| (target.vip, target.router)).collect();
        assert_eq!(targets, [(Y, ROUTER)]);
        let mut elsewhere = vip("z", "b", "198.51.100.10");
        elsewhere.spec.network = "another".to_owned();
        neighbours.hear(Change::Apply(elsewhere));
        assert!(neighbours.targets().is_empty());
    }

    #[test]
    fn further_vips_of_a_node_show_that_it_is_there() {
        let mut neighbours = neighbours();
        neighbours.hear(Change::Apply(vip("other", "c", "203.0.113.30")));
        for last in 20..=25 {
            neighbours.hear(Change::Apply(vip(&format!("z{last}"), "b", &format!("203.0.113.{last}"))));
        }
        let address = |last: u8| IpAddr::from([203, 0, 113, last]);
        neighbours.places.values_mut().for_each(|place| place.programmed = place.address != address(20));
        neighbours.tick(Instant::now());
        let target = &neighbours.targets()[&("b".to_owned(), "public".to_owned())];
        assert_eq!((target.vip, &target.addresses[..]), (Y, &[21, 22, 23].map(address)[..]));
    }

    #[test]
    fn numbered_nodes_are_not_all_watched_over_by_the_same() {
        let all: Vec<Seen> = (0..100).map(|number| node(&format!("node-{number}"), "1")).collect();
        for watcher in &all {
            let mut neighbours = Neighbours::new(&watcher.name);
            neighbours.node(Change::Reset(all.clone()));
            neighbours.network(Change::Reset(vec![network("public", &json!([]), &json!(null))]));
            let others = all.iter().filter(|other| other.name != watcher.name);
            let watched = others.filter(|other| neighbours.watches("public", &other.name)).count();
            assert!(watched <= 15, "{} watches over {watched}", watcher.name);
        }
    }

    #[test]
    fn others_stand_in_for_watchers_that_are_off_but_not_all() {
        let mut all: Vec<Seen> = (0..20).map(|number| node(&format!("node-{number}"), "1")).collect();
        let watchers = |all: &[Seen]| -> Vec<usize> {
            let watches = |watcher: &Seen| {
                let mut neighbours = Neighbours::new(&watcher.name);
                neighbours.node(Change::Reset(all.to_vec()));
                neighbours.network(Change::Reset(vec![network("public", &json!([]), &json!(null))]));
                neighbours.watches("public", "node-0")
            };
            (1..all.len()).filter(|&at| watches(&all[at])).collect()
        };
        let first = watchers(&all);
        first.iter().for_each(|&at| all[at].ready = false);
        let next = watchers(&all);
        assert_eq!((first.len(), next.len()), (WATCHERS, 2 * WATCHERS));
        assert!(first.iter().all(|at| next.contains(at)), "who is back goes on");
        all.iter_mut().for_each(|node| node.ready = false);
        assert_eq!(watchers(&all).len(), MOST_WATCHERS);
    }

    #[test]
    fn ten_thousand_vips_on_a_thousand_nodes_are_looked_through_twice_a_second() {
        let mut neighbours = neighbours();
        let name = |number: usize| format!("node-{}", number % 1000);
        neighbours.node(Change::Reset((0..1000).map(|number| node(&name(number), "1")).collect()));
        neighbours.own = name(0);
        let vips = (0..10_000).map(|number| vip(&format!("vip-{number}"), &name(number), "203.0.113.10"));
        neighbours.hear(Change::Reset(vips.collect()));
        let started = std::time::Instant::now();
        (0..20).for_each(|_| drop(neighbours.tick(Instant::now())));
        // Detects a loop over all nodes for each VIP. The limit allows for a busy machine and an unoptimised build.
        assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
        assert!(!neighbours.asked.is_empty());
    }

    #[test]
    fn three_nodes_of_the_network_watch_over_each_whoever_asks() {
        let all: Vec<Seen> = (0..20)
            .map(|number| node(&format!("node-{number}"), if number < 5 { "1" } else { "2" }))
            .collect();
        for selector in [json!(null), json!({"matchLabels": {"rack": "1"}})] {
            let on = if selector.is_null() { 20 } else { 5 };
            for watched in &all[..on] {
                let watches = |watcher: &&Seen| {
                    let mut neighbours = Neighbours::new(&watcher.name);
                    neighbours.node(Change::Reset(all.clone()));
                    neighbours.network(Change::Reset(vec![network("public", &json!([]), &selector)]));
                    neighbours.watches("public", &watched.name)
                };
                let watchers: Vec<&Seen> =
                    all.iter().filter(|watcher| watcher.name != watched.name).filter(watches).collect();
                assert_eq!(watchers.len(), WATCHERS);
                assert!(on == 20 || watchers.iter().all(|watcher| watcher.labels["rack"] == "1"));
            }
        }
    }
}
