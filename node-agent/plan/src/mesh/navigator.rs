//! The agent's part in the mesh, as a state machine without I/O. Its input are Nodes, the state of the WireGuard device
//! and answers to probes. Its output are packets to send, the desired state of the device, and the annotations of the
//! agent's own Node. The simulation runs the same code.

mod best;
mod isolation;
mod punching;
mod routes;
mod tls;
mod trusted_lan;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use litek8s_crds::{
    CandidateKind, NatClass, PathState, PeerReport, PeerReports, Punch, Punches, Route, Routes,
};

use super::candidates::{Surroundings, aims, is_private};
use super::compile::{Rejected, compile};
use super::delivery::Delivery;
use super::desired::{Mesh, Missing};
use super::diff::ObservedDevice;
use super::facts::{MeshFacts, MeshNode, Own};
use super::fallback::Fallback;
use super::lane::ProbedLane;
use super::large::LargePackets;
use super::path::{Path, PathEffect, PathEvent, ProbeWay, idle_interval};
use super::punch::Puncher;
use super::traffic::Traffic;
use super::{LEAST_MTU, pod_side, probe_address};
use crate::{Family, PeerKey};
use best::{Best, Choice};
pub use best::{PathFacts, PathTask};
use isolation::Isolation;
pub use routes::PeerReach;

/// How often attempts at hole punching are polled while one is active, in milliseconds.
const PUNCHING: u64 = 50;
/// The longest time between two readings of the device's counters, in milliseconds.
const SAMPLE_INTERVAL: u64 = 1000;

/// Another node of the mesh, and what its agent reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node.
    pub node: MeshNode,
    /// The state of its direct paths to other nodes.
    pub reports: PeerReports,
    /// The state of its attempts at hole punching.
    pub punches: Punches,
    /// The kind of NAT or firewall that it is behind.
    pub nat: NatClass,
}

/// A packet or a series of packets to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MeshTask {
    /// Send a probe to one of a peer's addresses.
    Probe {
        /// Which path it tests.
        way: ProbeWay,
        /// The own address to send it from.
        from: IpAddr,
        /// The peer's address.
        to: IpAddr,
        /// The number that the answer repeats.
        number: u64,
        /// The size of the packet in bytes, limited by the device's MTU.
        size: u32,
    },
    /// Find out from which address and port others see packets of this local port. The result is passed to
    /// [`Navigator::mapped`].
    Discover {
        /// The peer for which an attempt needs this.
        peer: String,
        /// The local port.
        port: u16,
    },
    /// Send openers, as described at [`PunchEffect::Open`](super::PunchEffect::Open).
    Open {
        /// The peer.
        peer: String,
        /// The first local port, and the number of ports.
        ports: (u16, u16),
        /// The destination.
        to: SocketAddr,
    },
    /// Send packets to random ports, as [`PunchEffect::Spray`](super::PunchEffect::Spray).
    Spray {
        /// The peer.
        peer: String,
        /// The local port.
        from: u16,
        /// The destination address. Its port is ignored.
        to: SocketAddr,
        /// The number of packets.
        count: u16,
    },
}

/// Peers whose hole was punched with another local port than WireGuard's: the peer's endpoint and the local port, by
/// the peer's name.
pub type Rewritten = BTreeMap<String, (SocketAddr, u16)>;

/// The current path to a peer.
#[derive(Debug, Clone, Copy)]
pub struct PeerPath<'a> {
    /// The name of the peer.
    pub peer: &'a str,
    /// The public key of the peer.
    pub key: PeerKey,
    /// The kind of NAT or firewall that the peer is behind.
    pub nat: NatClass,
    /// The state of the direct path.
    pub state: PathState,
    /// The route of packets to the peer's pods.
    pub route: &'a Route,
    /// The round trip time of the direct path, in milliseconds.
    pub rtt: Option<u64>,
}

/// A node's view of the mesh, and the state of the path to each peer.
#[derive(Debug, Clone)]
pub struct Navigator {
    own: Own,
    nat: NatClass,
    around: Surroundings,
    /// What an earlier agent of this node reported, and the ports with which it punched holes.
    known: PeerReports,
    punched: Rewritten,
    /// Whether the members come from the API. Before that they are those that an earlier agent saved.
    listed: bool,
    /// Whether this agent has changed a route or a gateway by itself. From then on the device follows the plan, also
    /// before the API has listed the Nodes.
    rerouted: bool,
    relays: BTreeSet<String>,
    members: BTreeMap<String, Member>,
    pairs: BTreeMap<String, Pair>,
    /// The peer that owns each probed address.
    addresses: BTreeMap<IpAddr, String>,
    /// Destinations of applied gateways, and the IP of the pod that leads to each. `None` until they are known.
    gateways: Option<BTreeMap<IpNet, IpAddr>>,
    /// New endpoints of peers, to be set in the next pass.
    aims: BTreeMap<String, SocketAddr>,
    changed: bool,
    /// The start time of this agent in seconds since 1970, which is higher than every epoch of earlier agents.
    epoch: u64,
    /// When attempts at hole punching were last polled, or `None` if another node has reported something about them
    /// since.
    looked: Option<u64>,
    isolation: Isolation,
    best: Best,
}

#[derive(Debug, Clone)]
struct Pair {
    path: Path,
    delivery: Delivery,
    fallback: Fallback,
    large: LargePackets,
    traffic: Traffic,
    choice: Choice,
    /// The relay through which the peer's pods last answered; `None` if they answered directly.
    last_relay: Option<Arc<str>>,
    /// Whether the device's state from before this agent has been read.
    adopted: bool,
    puncher: Puncher,
    hushed: bool,
    /// The peer's endpoint, and the local port that replaces WireGuard's for packets to and from it.
    rewritten: Option<(SocketAddr, u16)>,
}

impl Navigator {
    /// Creates the view of a node that knows no other node yet. `known` is what the node's earlier agent reported last,
    /// and `punched` the result of its [`punched`](Self::punched). `epoch` must be higher than those of all earlier
    /// agents; the current time in seconds since 1970 is.
    pub fn new(own: Own, known: PeerReports, punched: Rewritten, epoch: u64) -> Self {
        Self {
            own,
            nat: NatClass::Unknown,
            around: Surroundings::default(),
            known,
            punched,
            listed: false,
            rerouted: false,
            relays: BTreeSet::new(),
            members: BTreeMap::new(),
            pairs: BTreeMap::new(),
            addresses: BTreeMap::new(),
            gateways: None,
            aims: BTreeMap::new(),
            changed: true,
            epoch,
            looked: None,
            isolation: Isolation::default(),
            best: Best::default(),
        }
    }

    /// The properties of this node.
    pub fn own(&self) -> &Own {
        &self.own
    }

    /// Updates the properties of this node.
    pub fn set_own(&mut self, own: Own) {
        self.changed |= own != self.own;
        self.own = own;
    }

    /// Updates the gateway destinations that are reached through pods on other nodes.
    pub fn set_gateways(&mut self, gateways: BTreeMap<IpNet, IpAddr>) {
        let gateways = Some(gateways);
        self.changed |= gateways != self.gateways;
        self.rerouted |= self.gateways.is_some() && gateways != self.gateways;
        self.gateways = gateways;
    }

    /// Called once the API has listed the Nodes: from now on the members are complete and current, not those that an
    /// earlier agent saved. `known` is what the own Node reports about them. It does not replace what this agent has
    /// learned from probes.
    pub fn listed(&mut self, now: u64, known: PeerReports) {
        if std::mem::replace(&mut self.listed, true) {
            return;
        }
        for (name, pair) in &mut self.pairs {
            pair.path.on(now, PathEvent::Known(known.state(name)));
        }
        (self.known, self.changed) = (known, true);
    }

    /// Whether the API has listed the Nodes. Before that nothing may be reported.
    pub fn is_listed(&self) -> bool {
        self.listed
    }

    /// Updates the networks around this node, and the kind of NAT or firewall that it is behind.
    pub fn set_surroundings(&mut self, now: u64, around: Surroundings, nat: NatClass) {
        if (nat, &around.external) != (self.nat, &self.around.external) {
            self.pairs.values_mut().for_each(|pair| pair.puncher.moved(now));
        }
        self.nat = nat;
        if around != self.around {
            self.around = around;
            self.aim(now);
        }
    }

    /// The networks around this node.
    pub fn surroundings(&self) -> &Surroundings {
        &self.around
    }

    /// Updates the other nodes, the controller's route to each, and the relays that replace those of routes when they
    /// fail.
    pub fn set_members(
        &mut self,
        now: u64,
        members: BTreeMap<String, Member>,
        routes: Routes,
        standbys: &Routes,
    ) {
        let mesh_nodes = |members: &BTreeMap<String, Member>| -> Vec<MeshNode> {
            members.values().map(|member| member.node.clone()).collect()
        };
        let punches = |members: &BTreeMap<String, Member>| -> Vec<Option<Punch>> {
            members.values().map(|member| member.punches.of(&self.own.name).cloned()).collect()
        };
        if punches(&members) != punches(&self.members) {
            self.looked = None;
        }
        self.changed |= mesh_nodes(&members) != mesh_nodes(&self.members);
        for (name, pair) in &mut self.pairs {
            if self.members.get(name).map(place) != members.get(name).map(place) {
                pair.puncher.moved(now);
            }
        }
        // A peer without a pod network has no address to probe, so its path starts anew when it gets one.
        let bare = |member: Option<&Member>| member.is_some_and(|member| member.node.pod_cidrs.is_empty());
        self.pairs.retain(|name, _| !bare(self.members.get(name)) || bare(members.get(name)));
        self.members = members;
        self.pairs.retain(|name, _| self.members.contains_key(name));
        let idle = idle_interval(self.members.len());
        self.addresses.clear();
        for (name, member) in &self.members {
            let pair = self.pairs.entry(name.clone()).or_insert_with(|| {
                let rewritten = self.punched.remove(name);
                Pair {
                    path: Path::new(now, self.known.state(name), idle),
                    delivery: Delivery::new(now),
                    fallback: Fallback::NONE,
                    large: LargePackets::default(),
                    traffic: Traffic::default(),
                    choice: Choice::default(),
                    last_relay: None,
                    adopted: false,
                    puncher: Puncher::new(now, self.epoch + now / 1000, rewritten.is_some()),
                    hushed: false,
                    rewritten,
                }
            });
            // A saved route may be older than the one in the device.
            if self.listed || !pair.adopted {
                let before = pair.path.route().clone();
                pair.assign(now, routes.to(name).cloned().unwrap_or_default());
                let standby = standbys.to(name).and_then(Route::relay).map(Into::into);
                pair.path.on(now, PathEvent::Standby(standby));
                self.changed |= *pair.path.route() != before;
            }
            for cidr in &member.node.pod_cidrs {
                self.addresses.extend([pod_side(*cidr), probe_address(*cidr)].map(|own| (own, name.clone())));
            }
        }
        self.aim(now);
    }

    /// Updates the endpoints at which each peer may be reached.
    fn aim(&mut self, now: u64) {
        let mut seen: BTreeMap<&str, BTreeSet<SocketAddr>> = BTreeMap::new();
        for member in self.members.values() {
            for (peer, report) in member.reports.iter() {
                if let Some(endpoint) = report.endpoint {
                    seen.entry(peer).or_default().insert(endpoint);
                }
            }
        }
        for (name, member) in &self.members {
            // A hard NAT maps each destination to another port, so an endpoint that works for one node works for no
            // other.
            let seen = seen.get(name.as_str()).filter(|_| member.nat != NatClass::Hard);
            let seen = seen.into_iter().flatten().copied();
            let aims = aims(&self.around, &member.node.candidates, seen);
            if let Some(pair) = self.pairs.get_mut(name) {
                pair.path.on(now, PathEvent::Aims(aims));
            }
        }
    }

    /// Records the answer to a probe.
    pub fn answered(&mut self, now: u64, from: IpAddr, number: u64) {
        let pair = self.addresses.get(&from).and_then(|name| self.pairs.get_mut(name));
        match pair {
            Some(pair) if ProbedLane::owns(number) => pair.choice.lane_answered(now, from, number),
            Some(pair) => pair.answered(now, number),
            None => {}
        }
    }

    /// Returns what has to be sent now. `device` is the current state of the WireGuard device. Call
    /// [`take_path_tasks`](Self::take_path_tasks) afterwards.
    pub fn poll(&mut self, now: u64, device: &ObservedDevice) -> Vec<MeshTask> {
        let mut tasks = Vec::new();
        self.looked = Some(now);
        self.sample_large_packets(now, device);
        self.sample_traffic(now, device);
        let names: Vec<String> = self.pairs.keys().cloned().collect();
        for name in names {
            self.adopt(now, &name, device);
            self.update_context(now, &name);
            if let Some(facts) = self.punch_facts(&name)
                && let Some(pair) = self.pairs.get_mut(&name)
            {
                if pair.path.has_answered() {
                    pair.puncher.answered();
                }
                let mut effects = pair.puncher.poll(now, &facts);
                // During an attempt, only the peer's own packets give it an endpoint.
                let found = self.members.get(&name).and_then(|member| device.peers.get(&member.node.key));
                if pair.hushed && found.is_some_and(|found| found.endpoint.is_some()) {
                    effects.extend(pair.puncher.received(now, &facts));
                }
                self.punch(now, &name, effects, &mut tasks);
            }
            let (Some(pair), Some(member)) = (self.pairs.get_mut(&name), self.members.get(&name)) else {
                continue;
            };
            let found = device.peers.get(&member.node.key);
            if let Some(found) = found {
                pair.path.sample(now, found.received, found.sent);
            }
            if pair.wake(now) > now {
                continue;
            }
            if let Some(found) = found {
                let (endpoint, received, sent) = (found.endpoint, found.received, found.sent);
                let anywhere = pair.rewritten.is_some_and(|(at, _)| at.port() == 0);
                self.changed |= anywhere && endpoint != pair.path.endpoint();
                pair.path.on(now, PathEvent::Counters { endpoint, received, sent });
            }
            let (mtu, route) = (pair.path.mtu(), pair.path.route().clone());
            let effects = pair.poll(now);
            self.changed |= pair.path.mtu() != mtu;
            for effect in effects {
                match effect {
                    PathEffect::Aim(at) => {
                        self.changed = true;
                        self.aims.insert(name.clone(), at);
                    }
                    PathEffect::Probe { way, sequence, size } => {
                        let relay = route.relay().filter(|_| way == ProbeWay::Pods);
                        if let Some(next_hop) = self.pairs.get_mut(relay.unwrap_or(&name)) {
                            next_hop.large.probed(size.min(device.mtu));
                        }
                        let ends = ends(way, &self.own.pod_cidrs, &member.node.pod_cidrs);
                        tasks.extend(ends.map(|(from, to)| MeshTask::Probe {
                            way,
                            from,
                            to,
                            number: sequence,
                            size,
                        }));
                    }
                }
            }
            self.steer(now, &name, &route);
        }
        self.seek_better_paths(now, device);
        self.check_isolation(now);
        tasks
    }

    /// When to call [`poll`](Self::poll) next; `None` without peers.
    pub fn wake(&self, now: u64) -> Option<u64> {
        let wake = |pair: &Pair| {
            let pause = if pair.puncher.said().is_some() { PUNCHING } else { SAMPLE_INTERVAL };
            let regular = pair.wake(now).min(self.looked.map_or(now, |looked| looked + pause));
            pair.traffic.wake().into_iter().chain(pair.choice.wakes()).fold(regular, u64::min)
        };
        self.pairs.values().map(wake).min()
    }

    /// Returns the desired state of device, routes and filter, and the rejected nodes, if any of it may have changed
    /// since the last call.
    pub fn mesh(&mut self) -> Option<(Mesh, Vec<Rejected>)> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        let routes = self.pairs.iter().map(|(name, pair)| (name.clone(), pair.path.route().clone()));
        let hushed = self.pairs.iter().filter(|(_, pair)| pair.hushed);
        Some(compile(&MeshFacts {
            own: self.own.clone(),
            nodes: self.members.values().map(|member| member.node.clone()).collect(),
            routes: routes.collect(),
            aims: std::mem::take(&mut self.aims),
            hushed: hushed.map(|(name, _)| name.clone()).collect(),
            rewritten: self.rewritten(),
            path_mtus: self.pairs.iter().map(|(name, pair)| (name.clone(), pair.path.mtu())).collect(),
            gateways: self.gateways.clone().unwrap_or_default(),
            missing: match (self.listed || self.rerouted, &self.gateways) {
                (false, _) => Missing::Nodes,
                (true, None) => Missing::Gateways,
                (true, Some(_)) => Missing::Nothing,
            },
        }))
    }

    /// Makes [`mesh`](Self::mesh) return the desired state again, because applying it failed or another program changed
    /// something.
    pub fn again(&mut self) {
        self.changed = true;
    }

    /// The state of the direct path to each peer, for the annotation of the own Node.
    pub fn reports(&self) -> PeerReports {
        PeerReports::new(self.pairs.iter().map(|(name, pair)| (name.clone(), pair.path.report())).collect())
    }

    /// The nodes that can report how they see this one, and where to ask them: those with a working direct path through
    /// another network, the ones without NAT or firewall first. Their answers are compared, so all are of one realm:
    /// public addresses if there are any, and of those the ones of IPv4.
    pub fn observers(&self) -> Vec<(PeerKey, SocketAddr)> {
        let observer = |(name, member): (&String, &Member)| {
            let path = &self.pairs.get(name)?.path;
            let endpoint = path.report().endpoint?;
            let at = self.around.observer(endpoint, &member.node.candidates, member.nat)?;
            Some(((is_private(at.ip()), at.is_ipv6()), member.nat != NatClass::Open, member.node.key, at))
        };
        let all: BTreeSet<_> = self.members.iter().filter_map(observer).collect();
        let best = all.first().map(|(realm, ..)| *realm);
        all.into_iter().filter(|(realm, ..)| Some(*realm) == best).map(|(.., key, at)| (key, at)).collect()
    }

    /// Whether UDP seems not to leave this node's network: no path to a public address works, although other nodes
    /// reach a peer without NAT at such an address.
    pub fn is_udp_blocked(&self) -> bool {
        let public = |report: &PeerReport| report.endpoint.is_some_and(|at| !is_private(at.ip()));
        let others_reach =
            |peer| self.members.values().any(|other| other.reports.of(peer).is_some_and(public));
        let mut open = self.paths().filter(|path| matches!(path.nat, NatClass::Open | NatClass::Unknown));
        !self.pairs.values().any(|pair| public(&pair.path.report()))
            && open.any(|path| {
                (path.state == PathState::Unreachable || self.uses_own_tls_link(path.peer))
                    && others_reach(path.peer)
            })
    }

    /// The peers to whose pods only packets smaller than [`LEAST_MTU`] get through.
    pub fn low_mtu_peers(&self) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(|(_, pair)| pair.path.mtu() < LEAST_MTU).map(|(name, _)| name.as_str())
    }

    /// The paths to all peers.
    pub fn paths(&self) -> impl Iterator<Item = PeerPath<'_>> {
        self.pairs.iter().filter_map(|(name, pair)| {
            let member = self.members.get(name)?;
            Some(PeerPath {
                peer: name,
                key: member.node.key,
                nat: member.nat,
                state: pair.path.state(),
                route: pair.path.route(),
                rtt: pair.path.rtt(),
            })
        })
    }
}

/// The kind of NAT that a node is behind, and its public addresses. If either changes, new attempts at hole punching
/// may succeed.
fn place(member: &Member) -> (NatClass, BTreeSet<IpAddr>) {
    let seen = member.node.candidates.addresses(CandidateKind::External);
    (member.nat, seen.map(|at| at.ip()).collect())
}

/// The source and destination address of a probe, in the first address family that both nodes have.
fn ends(way: ProbeWay, own: &[IpNet], peer: &[IpNet]) -> Option<(IpAddr, IpAddr)> {
    let side = match way {
        ProbeWay::Direct => probe_address,
        ProbeWay::Pods => pod_side,
    };
    own.iter().find_map(|own| {
        let same = |peer: &&IpNet| Family::of(peer.addr()) == Family::of(own.addr());
        peer.iter().find(same).map(|peer| (side(*own), side(*peer)))
    })
}
