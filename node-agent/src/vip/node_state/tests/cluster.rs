//! The controller and the agents of one LAN together, in virtual time.
//!
//! The controller's decisions, the agents' states and their monitors are the real ones. The API server, the watches, the
//! heartbeats, the kernels and the link are models. Time jumps from one event to the next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use k8s_openapi::jiff::Timestamp;
use litek8s_crds::VipAddress;
use litek8s_kernel::Claim;
use litek8s_liveness::AgentReport;
use tokio::time::Instant;

use super::api::{Api, Watched};
use super::lan::{LINK, Lan, ROUND, config, mac, network};
use crate::change::Change;
use crate::probe_targets::{Probe, VipTargets};
use crate::reachability::Monitor;
use crate::vip::monitored::MonitoredNodes;
use crate::vip::node_state::Event;
use crate::vip::owner::ASLEEP;
use crate::vip::session::leaves;

const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// After how long without an answer an agent finds the API silent.
const API_TIMEOUT: Duration = Duration::from_secs(5);
/// When the kernel sends an announcement, counted from the first.
const ANNOUNCEMENTS: [u64; 4] = [0, 1, 2, 5];

/// What can happen to a cluster. The numbers are those of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    PowerOff(u8),
    Unplug(u8),
    KillAgent(u8),
    StopAgent(u8),
    PauseAgent(u8),
    /// The node stays on the LAN, and reaches no API server.
    LoseApi(u8),
    /// The node's watches lag by a second.
    SlowWatch(u8),
    Drain(u8),
    RemovePod(u8),
    PauseServer,
    KillServer,
}

/// The parts of an agent around its `NodeState`.
#[derive(Default)]
struct Agent {
    started: Timestamp,
    monitored: MonitoredNodes,
    targets: VipTargets,
    monitor: Monitor,
    next_round: Option<Instant>,
    /// Whether its watches have listed the objects, and the changes that are on their way.
    has_session: bool,
    watch: VecDeque<(Instant, Watched)>,
    /// The last report that was sent, and when.
    renewal: Option<(AgentReport, Instant)>,
    /// Whether the owner has been told that the API is silent, and that the node may be cut off.
    is_silent: bool,
    is_cut_off: bool,
}

pub(super) struct Cluster {
    pub(super) lan: Lan,
    pub(super) api: Api,
    agents: Vec<Agent>,
    vips: Vec<IpAddr>,
    faults: Vec<Fault>,
    /// The announcements that kernels will send, each with its node.
    announcements: Vec<(Instant, u8, IpAddr)>,
    /// The VIPs that got a second holder because a node was plugged in again. Only agents can end that early.
    rejoined: BTreeSet<IpAddr>,
    /// Since when each VIP has had two holders. For those that are `rejoined`, only holders whose agents run count.
    shared_since: BTreeMap<IpAddr, Instant>,
    /// The longest such time, and whether any VIP has had two holders at all.
    pub(super) longest_overlap: Duration,
    pub(super) had_two_holders: bool,
}

impl Cluster {
    /// A cluster whose VIPs are in place and monitored, each with a pod on every node.
    pub(super) fn new(size: u8, vips: &[IpAddr]) -> Self {
        let mut lan = Lan::empty(size);
        lan.clock += Duration::from_secs(1_000_000);
        let mut cluster = Self {
            api: Api::new(size, vips, time(lan.clock)),
            lan,
            agents: (0..size).map(|_| Agent::default()).collect(),
            vips: vips.to_vec(),
            faults: Vec::new(),
            announcements: Vec::new(),
            rejoined: BTreeSet::new(),
            shared_since: BTreeMap::new(),
            longest_overlap: Duration::ZERO,
            had_two_holders: false,
        };
        (1..=size).for_each(|node| cluster.start_agent(node));
        cluster.run(Duration::from_secs(3));
        cluster
    }

    fn time(&self) -> Timestamp {
        time(self.lan.clock)
    }

    pub(super) fn faults(&self) -> &[Fault] {
        &self.faults
    }

    /// The one node on the link that has a VIP.
    pub(super) fn holder(&self, vip: IpAddr) -> u8 {
        let holders = self.lan.holders(vip);
        assert_eq!(holders.len(), 1, "{vip} is on {holders:?}");
        holders[0]
    }

    pub(super) fn begin(&mut self, fault: Fault) {
        let now = self.lan.now;
        if let Fault::PowerOff(node) = fault {
            self.lan.node(node).lose_power();
        } else if let Fault::StopAgent(node) = fault
            && !self.lan.node(node).is_stopped
        {
            self.lan.node(node).extend_lifetimes(now);
        }
        self.faults.push(fault);
        self.apply_faults();
    }

    pub(super) fn end(&mut self, fault: Fault) {
        self.faults.retain(|other| *other != fault);
        let (now, time) = (self.lan.now, self.time());
        match fault {
            Fault::PowerOff(node) | Fault::KillAgent(node) | Fault::StopAgent(node) => self.start_agent(node),
            Fault::PauseAgent(node) => {
                if self.lan.node(node).last_pass.is_some_and(|last| now > last + ASLEEP) {
                    self.lan.node(node).state.suspended();
                    self.agents[usize::from(node) - 1].has_session = false;
                }
            }
            Fault::PauseServer => self.api.resume(time),
            Fault::KillServer => self.api.restart_controller(time),
            Fault::Unplug(_)
            | Fault::LoseApi(_)
            | Fault::SlowWatch(_)
            | Fault::Drain(_)
            | Fault::RemovePod(_) => {}
        }
        self.apply_faults();
        let shared = self.vips.iter().filter(|vip| self.lan.holders(**vip).len() > 1);
        self.rejoined.extend(shared.filter(|_| matches!(fault, Fault::Unplug(_))));
    }

    fn has(&self, faults: &[Fault]) -> bool {
        faults.iter().any(|fault| self.faults.contains(fault))
    }

    fn apply_faults(&mut self) {
        let nodes = || 1..=u8::try_from(self.agents.len()).unwrap();
        let drained = nodes().filter(|&node| self.has(&[Fault::Drain(node)])).collect();
        let endpoints = nodes().filter(|&node| !self.has(&[Fault::RemovePod(node)])).collect();
        for node in nodes() {
            let stops = [Fault::PowerOff, Fault::KillAgent, Fault::StopAgent, Fault::PauseAgent]
                .map(|fault| fault(node));
            let (is_stopped, is_unplugged) =
                (self.has(&stops), self.has(&[Fault::PowerOff(node), Fault::Unplug(node)]));
            let node = &mut self.lan.nodes[usize::from(node) - 1];
            (node.is_stopped, node.is_unplugged) = (is_stopped, is_unplugged);
        }
        if (&drained, &endpoints) != (&self.api.drained, &self.api.endpoints) {
            (self.api.drained, self.api.endpoints) = (drained, endpoints);
            self.api.update_nodes_and_endpoints(self.time());
        }
    }

    fn start_agent(&mut self, node: u8) {
        let (now, monitored) = (self.lan.now, MonitoredNodes::new(&format!("n{node}")));
        self.lan.node(node).start_agent(node, now);
        self.agents[usize::from(node) - 1] = Agent { started: self.time(), monitored, ..Agent::default() };
    }

    fn is_server_up(&self) -> bool {
        !self.has(&[Fault::PauseServer, Fault::KillServer])
    }

    pub(super) fn run(&mut self, duration: Duration) {
        self.run_until(duration, |_| false);
    }

    /// Lets at most `limit` pass. Returns the time after which `is_done` held, if it did.
    pub(super) fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) -> Option<Duration> {
        let start = self.lan.now;
        while self.lan.now < start + limit {
            self.step();
            if is_done(self) {
                return Some(self.lan.now - start);
            }
            let soonest = self.lan.now + Duration::from_millis(1);
            self.lan.advance(self.next_event().max(soonest).min(start + limit));
        }
        None
    }

    fn next_event(&self) -> Instant {
        let now = self.lan.now;
        let controller = Duration::try_from(self.api.due.duration_since(self.time())).unwrap_or_default();
        let running = self.agents.iter().zip(&self.lan.nodes).filter(|(_, node)| !node.is_stopped);
        let agents = running.flat_map(|(agent, _)| {
            let watch = agent.watch.front().map(|(due, _)| *due).filter(|due| *due > now);
            [agent.next_round, agent.monitor.quick_round_due(), watch]
        });
        let others = self.lan.nodes.iter().filter_map(super::lan::Node::next_event);
        let others = others.chain(self.announcements.iter().map(|(due, ..)| *due));
        agents
            .flatten()
            .chain(others)
            .chain(self.is_server_up().then(|| now + controller))
            .fold(now + ROUND, Instant::min)
    }

    fn step(&mut self) {
        let (now, time) = (self.lan.now, self.time());
        self.lan.step();
        self.announce();
        for (node, index) in (1..).zip(0..self.agents.len()) {
            if !self.lan.nodes[index].is_stopped {
                self.monitor(index);
                self.talk_to_api(node, index);
            }
        }
        if self.is_server_up() && self.api.due <= time {
            self.api.reconcile(time);
        }
        for change in std::mem::take(&mut self.api.changes) {
            for (node, agent) in (1..).zip(&mut self.agents).filter(|(_, agent)| agent.has_session) {
                let delay =
                    if self.faults.contains(&Fault::SlowWatch(node)) { 1000 } else { 2 + u64::from(node) };
                agent.watch.push_back((now + Duration::from_millis(delay), change.clone()));
            }
        }
        for &vip in &self.vips {
            let holders = self.lan.holders(vip);
            self.had_two_holders |= holders.len() > 1;
            if let Some(since) = self.shared_since.get(&vip) {
                self.longest_overlap = self.longest_overlap.max(now - *since);
            }
            if holders.len() < 2 {
                self.rejoined.remove(&vip);
            }
            let counts = |node: &&u8| {
                !(self.rejoined.contains(&vip) && self.lan.nodes[usize::from(**node) - 1].is_stopped)
            };
            if holders.iter().filter(counts).count() > 1 {
                self.shared_since.entry(vip).or_insert(now);
            } else {
                self.shared_since.remove(&vip);
            }
        }
    }

    fn announce(&mut self) {
        let now = self.lan.now;
        for (number, node) in (1..).zip(&mut self.lan.nodes) {
            for vip in node.announced.drain(..) {
                self.announcements
                    .extend(ANNOUNCEMENTS.map(|second| (now + Duration::from_secs(second), number, vip)));
            }
        }
        for (_, sender, vip) in Vec::from_iter(self.announcements.extract_if(.., |(due, ..)| *due <= now)) {
            if self.lan.holders(vip).contains(&sender) && !self.lan.node(sender).is_stopped {
                let others = (0..self.agents.len()).filter(|index| *index != usize::from(sender) - 1);
                others.for_each(|index| self.hear(index, vip, mac(sender)));
            }
        }
    }

    fn hear(&mut self, index: usize, address: IpAddr, mac: [u8; 6]) {
        let (node, now) = (&mut self.lan.nodes[index], self.lan.now);
        if !node.is_stopped && !node.is_unplugged {
            node.hear(address, mac, now);
            self.agents[index].monitor.record(Claim { address, mac, interface: LINK }, now);
        }
    }

    fn monitor(&mut self, index: usize) {
        let (agent, now) = (&mut self.agents[index], self.lan.now);
        let mut probes = agent.monitor.quick_round(now);
        if agent.next_round.is_none_or(|due| due <= now) {
            agent.next_round = Some(now + ROUND);
            agent.monitor.set_targets(&agent.targets);
            probes.extend(agent.monitor.round(now, |_| false));
        }
        self.probe(index, probes);
    }

    fn probe(&mut self, index: usize, probes: Vec<Probe>) {
        for Probe { address, .. } in probes {
            self.lan.answers(index, address).into_iter().for_each(|mac| self.hear(index, address, mac));
        }
    }

    fn talk_to_api(&mut self, number: u8, index: usize) {
        let (now, time) = (self.lan.now, self.time());
        let is_reachable = self.is_server_up()
            && !self.lan.nodes[index].is_unplugged
            && !self.has(&[Fault::LoseApi(number)]);
        let (agent, node) = (&mut self.agents[index], &mut self.lan.nodes[index]);
        if !is_reachable {
            for patch in std::mem::take(&mut node.patches) {
                node.receive(Event::Unpatched(patch.vip), now);
            }
            let Some((_, answered)) = agent.renewal.as_ref().filter(|(_, at)| now > *at + API_TIMEOUT) else {
                return;
            };
            if !std::mem::replace(&mut agent.is_silent, true) {
                agent.has_session = false;
                node.receive(Event::Silent(*answered), now);
            }
            if agent.monitor.is_isolated() && !std::mem::replace(&mut agent.is_cut_off, true) {
                node.receive(Event::CutOff, now);
            }
            return;
        }
        let mut report = AgentReport::default();
        (report.is_ready, report.monitored) = (node.state.index.synced(), agent.monitor.report(now));
        report.takeovers.clone_from(&node.takeovers);
        let interval = if report.monitored.absent.is_empty() { RENEW_INTERVAL } else { ROUND };
        if agent.renewal.as_ref().is_none_or(|(sent, at)| *sent != report || now >= *at + interval) {
            self.api.renew(number, &report, agent.started, time);
            (agent.renewal, node.state.api.last_contact) = (Some((report, now)), Some(now));
        }
        for patch in std::mem::take(&mut node.patches) {
            let version = patch.body["metadata"]["resourceVersion"].as_str();
            self.api.patch_status(&patch.name, version, &patch.body["status"], time);
        }
        if !std::mem::replace(&mut agent.has_session, true) {
            (agent.is_silent, agent.is_cut_off) = (false, false);
            agent.watch = self.api.lists().map(|list| (now + Duration::from_millis(5), list)).into();
            agent.monitored.apply_network(Change::Reset(vec![network()]));
            node.receive(Event::Network(Box::new(Change::Reset(vec![network()]))), now);
            node.receive(Event::Config(Change::Reset(vec![config()])), now);
            node.receive(Event::Gateway(Change::Reset(Vec::new())), now);
            node.receive(Event::Route(Change::Reset(Vec::new())), now);
            node.receive(Event::Guard(Change::Reset(Vec::new())), now);
        }
        let mut has_changed = false;
        while let Some((_, change)) = agent.watch.pop_front_if(|(due, _)| *due <= now) {
            has_changed = true;
            match change {
                Watched::Node(change) => {
                    agent.monitored.apply_node(change.clone());
                    node.receive(Event::Node(change), now);
                }
                Watched::Address(change) => {
                    let name = format!("n{number}");
                    if let Change::Apply(address) = &change {
                        leaves(&name, address).into_iter().for_each(|event| node.receive(event, now));
                    }
                    agent.monitored.apply_address(change.clone());
                    node.receive(
                        Event::Address { own: own_part(&change, &name).map(Box::new), all: change },
                        now,
                    );
                }
            }
        }
        if has_changed {
            agent.targets = agent.monitored.targets(&agent.targets);
            let probes = agent.monitor.add_targets(&agent.targets);
            self.probe(index, probes);
        }
    }
}

fn time(clock: SystemTime) -> Timestamp {
    clock.try_into().unwrap()
}

fn own_part(
    change: &Change<std::sync::Arc<VipAddress>>,
    node: &str,
) -> Option<Change<litek8s_crds::VipAddress>> {
    let own = |one: &std::sync::Arc<VipAddress>| (one.spec.node == node).then(|| VipAddress::clone(one));
    match change {
        Change::Reset(all) => Some(Change::Reset(all.iter().filter_map(own).collect())),
        Change::Apply(one) => own(one).map(Change::Apply),
        Change::Delete(one) => own(one).map(Change::Delete),
    }
}
