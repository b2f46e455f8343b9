//! Which clients have to be served under a set of faults. The model knows the wiring and the running processes. It
//! never asks the cluster what it believes.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_lab::{Home, Layout, Member, Nat};

use crate::failures::{CLOUD, HOME, NODE_1, NODE_2};

pub(super) const HOMES: [Member; 2] = [HOME, Member::Home(2)];
/// The only node of the second home.
pub(super) const NODE_3: Member = Member::Node(3);

/// Two homes whose NATs allow no direct path, and cloud machines that are servers, relays and nodes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sites {
    pub(super) servers: u8,
    /// Whether each home has a further server, which is no node and fails only with its line.
    pub(super) home_servers: bool,
}

impl Sites {
    pub(super) fn in_cloud(servers: u8) -> Self {
        Self { servers, home_servers: false }
    }

    pub(super) fn layout(self) -> Layout {
        let homes = [2, 1].map(|nodes| Home { nodes, nat: Nat::FullyRandom, ..Home::default() }).to_vec();
        let servers = self.servers + 2 * u8::from(self.home_servers);
        Layout { servers, servers_are_nodes: true, homes, ..Layout::default() }
    }

    pub(super) fn servers(self) -> Vec<Member> {
        [CLOUD].into_iter().chain((2..=self.servers).map(Member::Peer)).collect()
    }

    pub(super) fn nodes(self) -> Vec<Member> {
        [NODE_1, NODE_2, NODE_3].into_iter().chain(self.servers()).collect()
    }
}

/// `None` for a machine in the cloud.
pub(super) fn home_of(node: &Member) -> Option<Member> {
    let Member::Node(number) = node else { return None };
    Some(Member::Home(number.div_ceil(2)))
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    PowerOff(Member),
    /// The agent is killed, and its pods keep running.
    AgentDown(Member),
    /// Only the machine's kernel runs.
    Starved(Member),
    /// The machine runs nothing and answers nobody, and then goes on.
    Paused(Member),
    /// The API server is killed, and its machine keeps relaying.
    ServerDown(Member),
    LineCut(Member),
    /// A home's line is slow or lossy, as the steps that follow shape it.
    PoorLine(Member),
    /// No frame passes in a home. The schedule ends it before clients have to be served.
    SilentSwitch(Member),
    InboundLost(Member),
    OutboundLost(Member),
    /// No UDP passes between the homes and a cloud machine, whose API they still reach.
    RelayBlocked(Member),
}

impl Fault {
    /// A machine has one fault of its processes at a time.
    pub(super) fn excludes(&self, other: &Self) -> bool {
        self == other || self.machine().is_some_and(|machine| other.machine() == Some(machine))
    }

    /// Whether a VIP's holder may come back from it without knowing that it has a successor.
    pub(super) fn hides_holder(&self) -> bool {
        matches!(self, Self::Paused(Member::Node(1 | 2)) | Self::SilentSwitch(_))
    }

    fn machine(&self) -> Option<&Member> {
        match self {
            Self::PowerOff(it)
            | Self::AgentDown(it)
            | Self::Starved(it)
            | Self::Paused(it)
            | Self::ServerDown(it) => Some(it),
            Self::LineCut(_)
            | Self::PoorLine(_)
            | Self::SilentSwitch(_)
            | Self::InboundLost(_)
            | Self::OutboundLost(_)
            | Self::RelayBlocked(_) => None,
        }
    }
}

/// A pod with a running process.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Replica {
    pub(super) node: Member,
    pub(super) name: String,
}

/// The application of a pod, by its name.
pub(super) fn app_of(pod: &str) -> &str {
    pod.split_once('-').map_or(pod, |(app, _)| app)
}

#[derive(Debug)]
pub(super) struct Model {
    pub(super) sites: Sites,
    pub(super) faults: BTreeSet<Fault>,
    /// The replicas that each node has used, and so has to remember without a server, also over a boot. The value is
    /// whether the servers may have withdrawn the replica since, which the node learns with its next contact.
    endpoints: BTreeMap<(Member, Replica), bool>,
}

impl Model {
    pub(super) fn new(sites: Sites) -> Self {
        Self { sites, faults: BTreeSet::new(), endpoints: BTreeMap::new() }
    }

    pub(super) fn set(&mut self, fault: &Fault, active: bool) {
        self.faults.remove(fault);
        self.faults.extend(active.then(|| fault.clone()));
        let mut endpoints = std::mem::take(&mut self.endpoints);
        endpoints.retain(|(node, replica), withdrawn| {
            *withdrawn |= !self.has_api(&replica.node);
            !(*withdrawn && self.has_api(node))
        });
        self.endpoints = endpoints;
    }

    /// Records that a node passed a request to a replica.
    pub(super) fn used(&mut self, node: &Member, replica: &Replica) {
        if self.has_api(node) && self.has_api(&replica.node) {
            self.endpoints.insert((node.clone(), replica.clone()), false);
        }
    }

    /// Whether a node has to serve the requests for an application with these replicas: it reaches one that it can know.
    pub(super) fn must_serve(&self, node: &Member, replicas: &[&Replica]) -> bool {
        let can_know = |replica: &Replica| {
            (self.has_api(node) && self.has_api(&replica.node))
                || self.endpoints.contains_key(&(node.clone(), replica.clone()))
        };
        self.faults.is_empty() || replicas.iter().any(|it| self.reaches(node, &it.node) && can_know(it))
    }

    /// The same for a VIP of the first home, which any of its running nodes may hold.
    pub(super) fn must_serve_vip(&self, replicas: &[&Replica]) -> bool {
        let nodes: Vec<Member> = [NODE_1, NODE_2].into_iter().filter(|node| self.is_running(node)).collect();
        !nodes.is_empty() && nodes.iter().all(|node| self.must_serve(node, replicas))
    }

    pub(super) fn is_running(&self, node: &Member) -> bool {
        self.is_free(node, &[Fault::PowerOff, Fault::Paused])
    }

    pub(super) fn is_healthy(&self, node: &Member) -> bool {
        self.is_free(node, &[Fault::PowerOff, Fault::Paused, Fault::Starved, Fault::AgentDown])
    }

    pub(super) fn has_quorum(&self) -> bool {
        let has_second_vote = !self.sites.home_servers || self.has_line(&NODE_1) || self.has_line(&NODE_3);
        has_second_vote
            && self.most_servers(|server| {
                self.is_free(server, &[Fault::PowerOff, Fault::Paused, Fault::Starved, Fault::ServerDown])
            })
    }

    pub(super) fn has_cloud_server(&self) -> bool {
        let faults = [Fault::PowerOff, Fault::Paused, Fault::Starved, Fault::ServerDown];
        self.sites.servers().iter().any(|server| home_of(server).is_none() && self.is_free(server, &faults))
    }

    pub(super) fn nodes_with_api(&self) -> Vec<Member> {
        self.sites.nodes().into_iter().filter(|node| self.has_api(node)).collect()
    }

    pub(super) fn has_api(&self, node: &Member) -> bool {
        self.is_healthy(node) && self.has_line(node) && self.has_quorum()
    }

    fn has_line(&self, node: &Member) -> bool {
        let faults =
            [Fault::LineCut, Fault::PoorLine, Fault::SilentSwitch, Fault::InboundLost, Fault::OutboundLost];
        home_of(node).is_none_or(|home| self.is_free(&home, &faults))
    }

    pub(super) fn reaches(&self, from: &Member, to: &Member) -> bool {
        let is_open =
            |server: &Member| self.is_healthy(server) && self.is_free(server, &[Fault::RelayBlocked]);
        let has_path = match (home_of(from), home_of(to)) {
            (one, other) if one == other => true,
            _ if !self.has_line(from) || !self.has_line(to) => false,
            (None, _) => is_open(from),
            (_, None) => is_open(to),
            // A pair knows two relays, and needs a server to get a third.
            (Some(_), Some(_)) => self.most_servers(is_open),
        };
        has_path && self.is_healthy(from) && self.is_healthy(to)
    }

    fn most_servers(&self, holds: impl Fn(&Member) -> bool) -> bool {
        self.sites.servers().into_iter().filter(holds).count() * 2 > usize::from(self.sites.servers)
    }

    fn is_free(&self, member: &Member, kinds: &[fn(Member) -> Fault]) -> bool {
        kinds.iter().all(|kind| !self.faults.contains(&kind(member.clone())))
    }
}

#[test]
fn a_home_without_its_line_has_to_use_the_replicas_that_it_knew() {
    let [near, new, far] = [NODE_2, NODE_1, NODE_3].map(|node| Replica { node, name: "shop-a".to_owned() });
    let mut model = Model::new(Sites::in_cloud(1));
    model.used(&NODE_1, &near);
    model.used(&NODE_1, &far);
    model.set(&Fault::ServerDown(CLOUD), true);
    assert!(model.must_serve(&NODE_1, &[&far]));
    model.set(&Fault::LineCut(HOME), true);
    assert!(model.must_serve(&NODE_1, &[&near, &far]));
    assert!(!model.must_serve(&NODE_1, &[&new, &far]));
    for off in [true, false] {
        model.set(&Fault::PowerOff(NODE_2), off);
        assert_eq!(model.must_serve(&NODE_1, &[&near]), !off);
    }
}

#[test]
fn a_replica_that_died_in_sight_of_the_servers_is_not_known_at_its_return() {
    let replica = Replica { node: NODE_2, name: "shop-a".to_owned() };
    let mut model = Model::new(Sites::in_cloud(1));
    model.used(&NODE_1, &replica);
    model.set(&Fault::PowerOff(NODE_2), true);
    model.set(&Fault::LineCut(HOME), true);
    model.set(&Fault::PowerOff(NODE_2), false);
    assert!(!model.must_serve(&NODE_1, &[&replica]));
}
