//! The simulated agent of one node: the real [`Navigator`] with a simulated WireGuard device.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use litek8s_crds::{Candidate, CandidateKind, Endpoint, NatClass, PathKind, PathReport};
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::{
    Lane, Member, MeshNode, MeshOp, MeshTask, Missing, Navigator, Own, PathFacts, PathTask, Rewritten,
    Surroundings, diff,
};

use crate::wireguard::Device;
use crate::world::{Annotations, Inner, Payload};

pub(crate) const PORT: u16 = 51820;
/// When the first agent started, in seconds since 1970. Others started hours later, as machines are set up one by one.
const EPOCH: u64 = 1_800_000_000;

/// What an agent does in the simulated world.
pub(crate) enum Act {
    Discover { peer: usize, port: u16 },
    Open { from: u16, to: SocketAddrV4 },
    Spray { from: u16, to: SocketAddrV4, count: u16 },
    Ask { to: SocketAddrV4 },
    LanProbe { to: IpAddr, number: u64 },
    Say(&'static str, String),
}

pub(crate) struct Agent {
    class: NatClass,
    around: Surroundings,
    candidates: Vec<Candidate>,
    pub(crate) device: Device,
    navigator: Navigator,
    /// The local port that replaces WireGuard's for packets to and from an endpoint.
    rewritten: BTreeMap<SocketAddr, u16>,
    said: BTreeMap<&'static str, String>,
    /// The MTU of routes that have one of their own.
    mtus: BTreeMap<ipnet::IpNet, Option<u32>>,
}

pub(crate) fn name(id: usize) -> String {
    format!("n{id}")
}

fn id(name: &str) -> usize {
    name[1..].parse().unwrap()
}

pub(crate) fn key(id: usize) -> PeerKey {
    PeerKey([u8::try_from(id).unwrap() + 1; 32])
}

pub(crate) fn cidr(id: usize) -> ipnet::IpNet {
    format!("10.42.{id}.0/24").parse().unwrap()
}

pub(crate) fn pod(id: usize) -> IpAddr {
    format!("10.42.{id}.7").parse().unwrap()
}

fn v4(address: SocketAddr) -> SocketAddrV4 {
    match address {
        SocketAddr::V4(address) => address,
        SocketAddr::V6(_) => panic!("IPv4 alone"),
    }
}

pub(crate) fn path_reports(nodes: &[Annotations]) -> BTreeMap<String, PathReport> {
    nodes
        .iter()
        .enumerate()
        .filter_map(|(id, node)| Some((name(id), node.get("paths").parse().ok()?)))
        .collect()
}

/// Creates a navigator that starts with what the own Node last reported.
fn begin(own: Own, epoch: u64, said: &Annotations, punched: Rewritten) -> Navigator {
    let known = said.get("peers").parse().unwrap_or_default();
    let mut navigator = Navigator::new(own, known, punched, epoch);
    navigator.set_gateways(BTreeMap::new());
    navigator
}

impl Agent {
    pub(crate) fn new(id: usize, relay: bool, class: NatClass, lan: Ipv4Addr, public: bool) -> Self {
        let kind = if public { CandidateKind::Announced } else { CandidateKind::Lan };
        let at = SocketAddr::new(lan.into(), PORT);
        let around = Surroundings {
            inner: ["10.42.0.0/16".parse().unwrap()].into(),
            own: [lan.into()].into(),
            node_ips: [lan.into()].into(),
            links: if public { BTreeSet::new() } else { ["192.168.1.0/24".parse().unwrap()].into() },
            ..Surroundings::default()
        };
        let own = Own {
            name: name(id),
            key: key(id),
            pod_cidrs: vec![cidr(id)],
            port: PORT,
            link_mtu: 1500,
            relay,
            created: 0,
        };
        Self {
            class,
            around,
            candidates: vec![Candidate { kind, endpoint: Endpoint::Address(at) }],
            device: Device::default(),
            navigator: begin(own, EPOCH + 3600 * (id as u64 % 3), &Annotations::default(), Rewritten::new()),
            rewritten: BTreeMap::new(),
            said: BTreeMap::new(),
            mtus: BTreeMap::new(),
        }
    }

    /// Sets the address at which other nodes see this one.
    pub(crate) fn external(&mut self, now: u64, at: SocketAddrV4) {
        self.around.external = [IpAddr::from(*at.ip())].into();
        self.candidates.truncate(1);
        self.candidates
            .push(Candidate { kind: CandidateKind::External, endpoint: Endpoint::Address(at.into()) });
        self.navigator.set_surroundings(now, self.around.clone(), self.class);
    }

    /// Replaces the agent by a new one, which starts with a saved state of the Nodes. The device stays as it is.
    pub(crate) fn begin_anew(&mut self, now: u64, memory: &[Annotations]) {
        let own = self.navigator.own().clone();
        let said = &memory[id(&own.name)];
        self.navigator = begin(own, EPOCH + 3 * 3600 + now, said, self.navigator.punched());
        self.take_in(now, memory);
    }

    /// Reads the changed Nodes.
    pub(crate) fn read(&mut self, now: u64, nodes: &[Annotations]) {
        let own = id(&self.navigator.own().name);
        self.navigator.listed(now, nodes[own].get("peers").parse().unwrap_or_default());
        self.take_in(now, nodes);
    }

    fn take_in(&mut self, now: u64, nodes: &[Annotations]) {
        self.navigator.set_surroundings(now, self.around.clone(), self.class);
        let own = id(&self.navigator.own().name);
        let member = |id: usize, node: &Annotations| Member {
            node: MeshNode {
                name: name(id),
                key: key(id),
                pod_cidrs: vec![cidr(id)],
                candidates: node.get("endpoint").parse().unwrap_or_default(),
                created: 0,
            },
            reports: node.get("peers").parse().unwrap_or_default(),
            punches: node.get("punch").parse().unwrap_or_default(),
            nat: NatClass::of_reason(node.get("nat")),
        };
        let there = nodes.iter().enumerate().filter(|(id, node)| *id != own && !node.get("key").is_empty());
        let members = there.map(|(id, node)| (name(id), member(id, node))).collect();
        let said = |kind| nodes[own].get(kind).parse().unwrap_or_default();
        self.navigator
            .set_relays((0..nodes.len()).filter(|id| nodes[*id].get("relay") == "true").map(name).collect());
        self.navigator
            .set_ready((0..nodes.len()).filter(|id| nodes[*id].get("ready") != "false").map(name).collect());
        let marked = |kind| (0..nodes.len()).filter(|id| nodes[*id].get(kind) == "true").map(name).collect();
        let mut facts = PathFacts::default();
        (facts.reports, facts.servers, facts.trusted) =
            (path_reports(nodes), marked("server"), marked("trusted"));
        self.navigator.set_path_facts(facts);
        self.navigator.set_members(now, members, said("routes"), &said("standby"));
    }

    /// The kind of the direct path to another node, as the agent reports it.
    pub(crate) fn kind(&self, peer: usize) -> Option<PathKind> {
        Some(self.navigator.path_details().get(&name(peer))?.kind)
    }

    pub(crate) fn lane(&self, peer: usize) -> Option<Lane> {
        self.navigator.lanes().find(|lane| lane.pods == cidr(peer))
    }

    /// The servers to which the agent wants a TLS connection.
    pub(crate) fn tls_servers(&self) -> Vec<usize> {
        self.navigator.tls_servers().iter().map(|server| id(server)).collect()
    }

    pub(crate) fn set_tls_links(&mut self, now: u64, links: impl Iterator<Item = (usize, SocketAddrV4)>) {
        self.navigator.set_tls_links(now, links.map(|(server, at)| (name(server), at.into())).collect());
    }

    /// Reports that a peer has answered a question outside the tunnel.
    pub(crate) fn answered_outside(&mut self, peer: usize, at: SocketAddrV4) {
        self.navigator.answered_outside(&name(peer), at.into());
    }

    /// Whether the agent thinks that it reaches the pods of another node.
    pub(crate) fn reaches(&self, peer: usize) -> Option<bool> {
        self.navigator.reach().find(|(found, _)| id(found) == peer)?.1.reachable
    }

    /// Whether the agent reports that its node has no path in the mesh.
    pub(crate) fn is_isolated(&self) -> bool {
        !self.navigator.isolated_from().is_empty()
    }

    /// The largest packet that is sent to the pods of another node.
    pub(crate) fn mtu(&self, peer: usize) -> u32 {
        self.mtus.get(&cidr(peer)).copied().flatten().unwrap_or(1420)
    }

    /// The local port for packets to and from an endpoint.
    pub(crate) fn port(&self, with: SocketAddrV4) -> u16 {
        let any = SocketAddr::new((*with.ip()).into(), 0);
        let found = self.rewritten.get(&with.into()).or_else(|| self.rewritten.get(&any));
        found.copied().unwrap_or(PORT)
    }

    /// Reports from which address and port others see packets of a local port.
    pub(crate) fn mapped(&mut self, peer: usize, port: u16, at: SocketAddrV4) {
        self.navigator.mapped(&name(peer), port, at.into());
    }

    /// Reports that a packet of another node's spray arrived at a port.
    pub(crate) fn hit(&mut self, now: u64, peer: usize, port: u16) {
        let tasks = self.navigator.hit(now, &name(peer), port);
        self.carry_out(now, tasks);
        self.settle();
    }

    /// Reports the answer to a probe.
    pub(crate) fn answered(&mut self, now: u64, from: IpAddr, number: u64) {
        self.navigator.answered(now, from, number);
    }

    /// Does everything that is due, and returns what affects the world.
    pub(crate) fn step(&mut self, now: u64) -> Vec<Act> {
        self.device.tick(now);
        let mut acts = Vec::new();
        if self.navigator.wake(now).is_some_and(|wake| wake <= now) {
            let tasks = self.navigator.poll(now, &self.device.observed());
            for task in self.navigator.take_path_tasks() {
                match task {
                    PathTask::Ask(_, to) => acts.push(Act::Ask { to: v4(to) }),
                    PathTask::Move(key, endpoint) => {
                        self.device.apply(&MeshOp::SetEndpoint { key, endpoint })
                    }
                    PathTask::LanProbe { to, number, .. } => acts.push(Act::LanProbe { to, number }),
                }
            }
            acts.extend(self.carry_out(now, tasks));
        }
        self.settle();
        acts.extend(self.say());
        acts
    }

    fn carry_out(&mut self, now: u64, tasks: Vec<MeshTask>) -> Vec<Act> {
        let mut acts = Vec::new();
        for task in tasks {
            match task {
                MeshTask::Probe { from, to, number, size, .. } => {
                    let size = u64::from(size.clamp(64, 1420));
                    self.device.send(now, Inner::new(from, to, size, Payload::Probe(number)));
                }
                MeshTask::Discover { peer, port } => acts.push(Act::Discover { peer: id(&peer), port }),
                MeshTask::Open { ports: (first, count), to, .. } => {
                    acts.extend((first..first + count).map(|from| Act::Open { from, to: v4(to) }));
                }
                MeshTask::Spray { from, to, count, .. } => acts.push(Act::Spray { from, to: v4(to), count }),
            }
        }
        acts
    }

    /// Applies the desired state to the device.
    fn settle(&mut self) {
        let Some((mesh, rejected)) = self.navigator.mesh() else { return };
        assert_eq!(rejected, []);
        if mesh.missing != Missing::Nodes {
            self.rewritten.clone_from(&mesh.filter.rewritten);
        }
        self.mtus = mesh.routes.iter().map(|(network, route)| (*network, route.mtu)).collect();
        for op in diff(&mesh, &self.device.observed()) {
            self.device.apply(&op);
        }
    }

    fn say(&mut self) -> Vec<Act> {
        let texts = [
            ("key", self.navigator.own().key.to_string()),
            ("endpoint", self.around.offered(self.candidates.clone()).to_string()),
            ("nat", self.class.reason().to_owned()),
            ("peers", self.navigator.reports().to_string()),
            ("punch", self.navigator.punches().to_string()),
            ("paths", PathReport::new(PORT, None, self.navigator.path_details()).to_string()),
        ];
        if !self.navigator.is_listed() {
            return Vec::new();
        }
        let changed = texts.into_iter().filter(|(kind, text)| self.said.get(kind) != Some(text));
        let changed: Vec<_> = changed.collect();
        self.said.extend(changed.iter().cloned());
        changed.into_iter().map(|(kind, text)| Act::Say(kind, text)).collect()
    }
}
