//! Nodes on one link, in virtual time. Each has the real [`NodeState`], and a kernel that takes its plans and
//! lets addresses expire.

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use litek8s_crds::{Takeovers, VipAddress, VipConfig, VipNetwork, names, vip_lifetime};
use litek8s_plan::{AddressKey, Interface, Mac, diff, mac_text};
use serde_json::{Value, json};

use super::super::*;
use crate::change::Change;
use crate::probe_results::Round;
use crate::vip::bgp::Sessions;
use crate::vip::detect::Ours;
use crate::vip::index::Seen;
use crate::vip::session::StatusPatch;
use crate::vip::survey::Survey;

pub(super) const LINK: u32 = 2;
const TICK: Duration = Duration::from_millis(1);
pub(super) const ROUND: Duration = Duration::from_millis(500);
pub(super) const ROUTER: IpAddr = address(254);

pub(super) const fn address(host: u8) -> IpAddr {
    IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, host))
}

pub(super) fn mac(node: u8) -> Mac {
    [2, 0, 0, 0, 0, node]
}

/// The VipAddress of `address(host)` on a node, as it is after that node has reported it.
pub(super) fn placement(host: u8, node: u8, successors: &[u8]) -> VipAddress {
    let number = 20_000 + u32::from(host);
    let slot = |node: &u8| {
        json!({
            "node": format!("n{node}"), "interface": "eth1",
            "firewallMark": host, "routeTable": number, "routingPriority": number,
        })
    };
    let mut spec = slot(&node);
    spec["service"] = json!({"namespace": "shop", "name": "web"});
    (spec["index"], spec["network"], spec["gatewayIP"]) = (json!(host), json!("home"), json!(ROUTER));
    spec["virtualCIDR"] = json!(format!("{}/24", address(host)));
    serde_json::from_value(json!({
        "metadata": {
            "namespace": "shop", "name": format!("web-{host}"), "uid": format!("{host}-on-{node}"),
            "finalizers": [names::FINALIZER_RELEASE],
        },
        "spec": spec,
        "status": {"hardwareAddress": mac_text(mac(node)), "successors": Vec::from_iter(successors.iter().map(slot))},
    }))
    .unwrap()
}

pub(super) fn network() -> VipNetwork {
    let spec = json!({"interface": "eth1", "gatewayIP": ROUTER, "networkCIDR": "203.0.113.0/24"});
    serde_json::from_value(json!({"metadata": {"name": "home", "uid": "home"}, "spec": spec})).unwrap()
}

pub(super) fn config() -> VipConfig {
    let spec = json!({"clusterCIDRs": ["10.42.0.0/16"]});
    serde_json::from_value(json!({"metadata": {"name": names::CONFIG_NAME}, "spec": spec})).unwrap()
}

/// A node with its agent.
#[derive(Default)]
pub(super) struct Node {
    pub(super) state: NodeState,
    pub(super) kernel: Observed,
    /// The hardware addresses that answer for the node's addresses.
    pub(super) macs: Vec<Mac>,
    /// An address that the kernel does not accept.
    pub(super) refused: Option<IpAddr>,
    pub(super) is_unplugged: bool,
    /// The last status of each VipAddress, the reasons of all Events, and the addresses of all announcements.
    pub(super) statuses: BTreeMap<String, Value>,
    pub(super) events: Vec<String>,
    pub(super) announced: Vec<IpAddr>,
    /// The status patches that have not been sent.
    pub(super) patches: Vec<StatusPatch>,
    pub(super) takeovers: Option<Takeovers>,
    /// Whether no agent runs, or it is paused.
    pub(super) is_stopped: bool,
    pub(super) last_pass: Option<Instant>,
    /// The file `last-known.json`.
    saved: Option<Saved>,
    expiries: BTreeMap<AddressKey, Instant>,
    due: Option<Instant>,
    watched: Ours,
    pools: Ours,
    /// The running round of the election, and its end.
    round: Option<(RoundRequest, Instant)>,
}

impl Node {
    fn new(number: u8) -> Self {
        let link = Interface {
            up: true,
            carrier: true,
            index: LINK,
            mac: Some(mac(number)),
            promote_secondaries: true,
            foreign: [format!("{}/24", address(number)).parse().unwrap()].into(),
            ..Interface::default()
        };
        let index = Index::new(&format!("n{number}"), &[address(number)]);
        Self {
            state: NodeState::new(index, None, BTreeMap::new(), Counter::default()),
            kernel: Observed { interfaces: [("eth1".to_owned(), link)].into(), ..Observed::default() },
            macs: vec![mac(number)],
            ..Self::default()
        }
    }

    /// The reason of the `Ready` condition that the node last reported for `address(host)`.
    pub(super) fn reason(&self, host: u8) -> &str {
        self.statuses[&format!("shop/web-{host}")]["conditions"][0]["reason"].as_str().unwrap()
    }

    pub(super) fn holds(&self, vip: IpAddr) -> bool {
        self.kernel.addresses.keys().any(|key| key.address.addr() == vip)
    }

    /// Starts a new agent, which continues from the saved state and the kernel.
    pub(super) fn start_agent(&mut self, number: u8, now: Instant) {
        let mut index = Index::new(&format!("n{number}"), &[address(number)]);
        self.saved.iter().for_each(|saved| index.remember(&saved.facts));
        self.state = NodeState::new(index, self.saved.clone(), BTreeMap::new(), Counter::default());
        let left = self.kernel.addresses.keys().map(|key| (key.address.addr(), key.interface.clone()));
        self.state.inherit(left.collect(), false, now);
        (self.due, self.round, self.takeovers, self.last_pass) = (Some(now), None, None, None);
        (self.watched, self.pools, self.patches, self.is_stopped) = Default::default();
    }

    /// Does what an agent does on SIGTERM.
    pub(super) fn extend_lifetimes(&mut self, now: Instant) {
        let end = now + Duration::from_secs(vip_lifetime::STOPPED.into());
        self.expiries.values_mut().filter(|_| self.state.is_connected()).for_each(|expiry| *expiry = end);
    }

    pub(super) fn lose_power(&mut self) {
        self.kernel = Observed { interfaces: self.kernel.interfaces.clone(), ..Observed::default() };
        (self.is_stopped, self.is_unplugged, self.expiries) = (true, true, BTreeMap::new());
    }

    /// Another host says that it has an address.
    pub(super) fn hear(&mut self, claimed: IpAddr, mac: Mac, now: Instant) {
        let harmless = self.watched.get(&(LINK, claimed)).or(self.pools.get(&(LINK, claimed)));
        if harmless.is_some_and(|harmless| !harmless.contains(&mac)) {
            self.receive(Event::Claimed((LINK, claimed), mac), now);
        }
    }

    /// When its agent or its kernel next does something by itself.
    pub(super) fn next_event(&self) -> Option<Instant> {
        let agent = [self.due, self.round.as_ref().map(|(_, end)| *end)].into_iter().flatten();
        agent.filter(|_| !self.is_stopped).chain(self.expiries.values().copied()).min()
    }

    fn expire(&mut self, now: Instant) {
        for (key, _) in self.expiries.extract_if(.., |_, expiry| *expiry <= now) {
            self.kernel.addresses.remove(&key);
            self.due = Some(now);
        }
    }

    pub(super) fn receive(&mut self, event: Event, now: Instant) {
        let due = now + self.state.update(event, now);
        self.due = self.due.into_iter().chain([due]).min();
    }

    /// A pass as the owner makes it. Returns the addresses to probe for conflicts.
    fn pass(&mut self, now: Instant, clock: SystemTime) -> Vec<IpAddr> {
        (self.due, self.last_pass) = (Some(now + FULL_PASS), Some(now));
        let Some(assigned) = self.state.begin_pass(now) else {
            self.due = self.state.deadline(now).into_iter().chain(self.due).min();
            return Vec::new();
        };
        for (key, address) in &mut self.kernel.addresses {
            address.seconds = (self.expiries[key] - now).as_secs().try_into().unwrap();
        }
        let (observed, mut probes) = (std::mem::take(&mut self.kernel), Vec::new());
        let (plan, ops) = loop {
            let Selection { facts, conflict_probes, round } =
                self.state.select(&assigned.saved, &observed, now);
            self.watched = conflict_probes.watched;
            probes.extend(conflict_probes.due.into_values().flatten());
            let end = self.round.take().map_or(now + ROUND, |(_, end)| end);
            self.round = round.map(|request| (request, end));
            let plan = self.state.compile(facts, &assigned.saved, &observed, now, clock);
            let ops = diff(&plan.vips.desired, &observed);
            let is_refused =
                |op: &&Op| matches!(op, Op::AddAddress(key, _) if Some(key.address.addr()) == self.refused);
            let Some(op) = ops.iter().find(is_refused) else { break (plan, ops) };
            let refusal = Refusal::of_op(op, "Operation not permitted".to_owned(), &plan).unwrap();
            self.state.refusals.record(refusal, now).unwrap();
        };
        let litek8s_plan::Desired { addresses, routes, rules, nft, .. } = plan.vips.desired.clone();
        self.kernel = Observed {
            addresses,
            routes,
            rules,
            nft,
            interfaces: observed.interfaces.clone(),
            ..Observed::default()
        };
        for op in &ops {
            if let Op::Announce { addresses, .. } = op {
                self.announced.extend(addresses);
            } else if let Op::AddAddress(key, address) | Op::RenewAddress(key, address) = op {
                self.expiries.insert(key.clone(), now + Duration::from_secs(address.seconds.into()));
            }
        }
        self.expiries.retain(|key, _| self.kernel.addresses.contains_key(key));
        let (again, defended) = self.state.applied(&plan, &ops, now, clock);
        self.announced.extend(again.into_values().chain(defended.into_values()).flatten());
        self.takeovers = Some(self.state.takeovers(&plan));
        if self.state.index.synced() {
            let (survey, bgp) = (Survey::default(), Sessions::default());
            let statuses = self.state.statuses(&plan, &assigned, &survey, &bgp, now, Timestamp::UNIX_EPOCH);
            self.statuses.extend(
                statuses.patches.iter().map(|patch| (patch.vip.clone(), patch.body["status"].clone())),
            );
            self.patches.extend(statuses.patches);
            self.events.extend(statuses.events.into_iter().map(|(_, reason, _)| reason));
        }
        self.state.finish_handovers(&plan, &observed, now, clock);
        self.saved = Some(self.state.to_save(assigned.saved));
        self.due = self.state.deadline(now).into_iter().chain(self.due).min();
        probes
    }
}

/// The nodes `n1`, `n2` and so on, and a router.
pub(super) struct Lan {
    pub(super) nodes: Vec<Node>,
    pub(super) now: Instant,
    pub(super) clock: SystemTime,
    /// A host outside the cluster that answers for this address.
    pub(super) stranger: Option<IpAddr>,
}

impl Lan {
    /// Nodes whose agents know nothing yet.
    pub(super) fn empty(size: u8) -> Self {
        let nodes = (1..=size).map(Node::new).collect();
        Self { nodes, now: Instant::now(), clock: SystemTime::UNIX_EPOCH, stranger: None }
    }

    /// A cluster whose agents have listed these VipAddresses, and have had a second to add them.
    pub(super) fn new(size: u8, placements: &[VipAddress]) -> Self {
        let mut lan = Self::empty(size);
        let node = |number| {
            let status = json!({"addresses": [{"type": "InternalIP", "address": address(number)}]});
            let node = json!({"metadata": {"name": format!("n{number}")}, "status": status});
            Seen::of(&serde_json::from_value(node).unwrap())
        };
        lan.send(|| Event::Network(Box::new(Change::Reset(vec![network()]))));
        lan.send(|| Event::Config(Change::Reset(vec![config()])));
        lan.send(|| Event::Node(Change::Reset((1..=size).map(node).collect())));
        lan.send(|| Event::Gateway(Change::Reset(Vec::new())));
        lan.send(|| Event::Route(Change::Reset(Vec::new())));
        lan.send(|| Event::Guard(Change::Reset(Vec::new())));
        lan.list(placements);
        lan.run(1000);
        lan
    }

    pub(super) fn node(&mut self, number: u8) -> &mut Node {
        &mut self.nodes[usize::from(number) - 1]
    }

    /// The nodes on the link that have the address.
    pub(super) fn holders(&self, vip: IpAddr) -> Vec<u8> {
        (1..)
            .zip(&self.nodes)
            .filter(|(_, node)| !node.is_unplugged && node.holds(vip))
            .map(|(number, _)| number)
            .collect()
    }

    /// Gives an event to all nodes on the link.
    pub(super) fn send(&mut self, event: impl Fn() -> Event) {
        self.nodes
            .iter_mut()
            .filter(|node| !node.is_unplugged)
            .for_each(|node| node.receive(event(), self.now));
    }

    pub(super) fn send_to(&mut self, number: u8, event: Event) {
        let now = self.now;
        self.node(number).receive(event, now);
    }

    /// The API lists these VipAddresses.
    pub(super) fn list(&mut self, placements: &[VipAddress]) {
        for node in self.nodes.iter_mut().filter(|node| !node.is_unplugged) {
            let own = placements.iter().filter(|one| one.spec.node == node.state.index.node_name());
            let own = Some(Box::new(Change::Reset(own.cloned().collect())));
            node.receive(
                Event::Address {
                    all: Change::Reset(placements.iter().cloned().map(Arc::new).collect()),
                    own,
                },
                self.now,
            );
        }
    }

    /// The API reports that a VipAddress was written, or that it is gone.
    pub(super) fn watch(&mut self, one: &VipAddress, is_gone: bool) {
        fn change<K>(object: K, is_gone: bool) -> Change<K> {
            if is_gone { Change::Delete(object) } else { Change::Apply(object) }
        }
        for node in self.nodes.iter_mut().filter(|node| !node.is_unplugged) {
            let is_own = one.spec.node == node.state.index.node_name();
            let own = is_own.then(|| Box::new(change(one.clone(), is_gone)));
            node.receive(Event::Address { all: change(Arc::new(one.clone()), is_gone), own }, self.now);
        }
    }

    /// Lets time pass, and checks all the while that no address is on two nodes of the link.
    pub(super) fn run(&mut self, milliseconds: u32) {
        for _ in 0..milliseconds {
            self.advance(self.now + TICK);
            self.step();
            for key in self.nodes.iter().flat_map(|node| node.kernel.addresses.keys()) {
                assert!(self.holders(key.address.addr()).len() <= 1, "{} has two holders", key.address);
            }
        }
    }

    pub(super) fn advance(&mut self, to: Instant) {
        (self.now, self.clock) = (to, self.clock + (to - self.now));
    }

    /// Lets each kernel and each agent do what is due.
    pub(super) fn step(&mut self) {
        for index in 0..self.nodes.len() {
            self.nodes[index].expire(self.now);
            if self.nodes[index].is_stopped {
                continue;
            }
            self.end_round(index);
            if self.nodes[index].due.is_some_and(|due| due <= self.now) {
                let probes = self.nodes[index].pass(self.now, self.clock);
                self.probe(index, &probes);
            }
            let node = &mut self.nodes[index];
            let probes = node.state.pool_probes.update(&node.state.index, self.now);
            node.pools = probes.watched;
            self.probe(index, &Vec::from_iter(probes.due.into_values().flatten()));
        }
    }

    /// Lets time pass until exactly these nodes have the address, and returns how many milliseconds that took.
    pub(super) fn await_holders(&mut self, vip: IpAddr, holders: &[u8]) -> u32 {
        let elapsed = (1..=60_000).find(|_| {
            self.run(1);
            self.holders(vip) == holders
        });
        elapsed.unwrap_or_else(|| panic!("{vip} is on {:?} instead of {holders:?}", self.holders(vip)))
    }

    /// The hardware addresses that answer a node's probe for `target`.
    pub(super) fn answers(&self, prober: usize, target: IpAddr) -> Vec<Mac> {
        if self.nodes[prober].is_unplugged {
            return Vec::new();
        }
        let others = (1..)
            .zip(&self.nodes)
            .filter(|(number, node)| usize::from(*number) != prober + 1 && !node.is_unplugged);
        let nodes = others.filter(|(number, node)| address(*number) == target || node.holds(target));
        let host = (target == ROUTER || self.stranger == Some(target)).then(|| mac(254));
        nodes.flat_map(|(_, node)| node.macs.clone()).chain(host).collect()
    }

    fn probe(&mut self, index: usize, addresses: &[IpAddr]) {
        for &target in addresses {
            let (answers, node) = (self.answers(index, target), &mut self.nodes[index]);
            node.receive(Event::Asked([target].into(), self.now), self.now);
            answers.into_iter().for_each(|other| node.hear(target, other, self.now));
        }
    }

    fn end_round(&mut self, index: usize) {
        let Some((mut request, _)) = self.nodes[index].round.take_if(|(_, end)| *end <= self.now) else {
            return;
        };
        let mut round =
            Round { probed: request.probes.clone(), heard: request.probes.clone(), ..Round::default() };
        round
            .heard
            .values_mut()
            .for_each(|hosts| hosts.retain(|host| !self.answers(index, *host).is_empty()));
        let node = &mut self.nodes[index];
        node.receive(Event::Round(round), self.now);
        node.state.next_round(&mut request);
        node.round = Some((request, self.now + ROUND));
    }
}
