//! Everything that the node knows about the mesh, as a state machine without I/O.
//!
//! [`State::update`] takes an [`Event`]. What follows from it is read from the state (the plan, the annotations, the
//! wanted connections) or, if it happens only once, taken as an [`Effect`]. The choice of paths is the [`Navigator`]'s.

mod exposure;
mod report;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use litek8s_crds::{Endpoint, MappedPort, NatClass, PathState};
use litek8s_plan::mesh::{
    External, ExternalFilter, FirewallDrops, Member, Mesh, MeshTask, Navigator, ObservedDevice, Own,
    Rewritten, Surroundings,
};
use litek8s_plan::{PeerKey, VipPorts};
use litek8s_tunnel::Carrier;

use super::external::Externals;
use super::mapping::Preference;
use super::members::{Heard, Nodes, Seen};
use super::probes::Answer;
use super::say::Says;
use super::scout::Found;
use exposure::Exposure;
use report::Health;

/// The MTU of Ethernet, in bytes.
const USUAL_MTU: u32 = 1500;

/// What does not change while the agent runs.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) node: String,
    /// The UDP port of the WireGuard device.
    pub(super) port: u16,
    /// The public addresses and further endpoints that the administrator has configured.
    pub(super) external: Vec<IpAddr>,
    pub(super) names: Vec<Endpoint>,
    /// Whether the agent has joined a litek8s cluster, and connects the pods itself.
    pub(super) is_standalone: bool,
    /// The agent's start, from which the navigator counts its milliseconds, and the same in seconds since 1970.
    pub(super) begun: Instant,
    pub(super) epoch: u64,
    /// The ports with which an earlier agent punched holes.
    pub(super) punched: Rewritten,
}

/// A WireGuard device that was opened.
#[derive(Debug, Clone)]
pub(super) struct OpenedDevice {
    pub(super) key: PeerKey,
    pub(super) carrier: Carrier,
    /// Its state, if an earlier agent has configured it. That may be newer than the saved Nodes.
    pub(super) inherited: Option<ObservedDevice>,
}

/// Something that has happened.
#[derive(Debug)]
pub(super) enum Event {
    /// Changes of Nodes, and the addresses at which the API server is reached.
    Nodes(Vec<Heard>, BTreeSet<IpAddr>),
    /// The destinations of gateways that are reached over the mesh, each with its pod.
    Gateways(BTreeMap<IpNet, IpAddr>),
    /// The VIPs that this node may hold.
    Vips(BTreeMap<IpNet, VipPorts>),
    /// The node's own addresses that other nodes can reach.
    Addresses(Vec<IpAddr>),
    /// The start of a full pass: the addresses and MTUs of the node's links if they could be read, and the addresses of
    /// DNS names.
    Around(Option<Vec<(IpNet, u32)>>, BTreeMap<String, BTreeSet<IpAddr>>),
    /// The port that the router forwards.
    Mapped(Option<MappedPort>),
    /// The kind of NAT and the endpoints that a round of the scout has found.
    Scouted(NatClass, BTreeSet<SocketAddr>),
    Found(Found),
    Answered(Answer),
    /// The server's node and the endpoint of each open TLS connection.
    TlsLinks(super::tls::Links),
    FirewallDrops(FirewallDrops),
    /// The result of applying the plan.
    Applied(Result<(), String>),
    /// Another program has changed what was applied.
    Disturbed,
    /// The result of replacing a device that was gone.
    Reopened(Result<OpenedDevice, String>),
}

/// Something to do once.
#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    Send(MeshTask),
    /// These are the other nodes now.
    Members(BTreeMap<String, Member>),
    /// Find out again how other nodes see this one.
    RestartScout,
    /// Ask the router again, because it may have lost the mapping.
    RenewMapping,
    FullPass,
}

#[derive(Debug)]
pub(super) struct State {
    settings: Settings,
    device: OpenedDevice,
    pub(super) nodes: Nodes,
    /// `None` while this node has no pod networks, without which it cannot take part in the mesh.
    pub(super) navigator: Option<Navigator>,
    pub(super) externals: Externals,
    gateways: Option<BTreeMap<IpNet, IpAddr>>,
    vips: BTreeMap<IpNet, VipPorts>,
    exposure: Exposure,
    health: Health,
    pub(super) says: Says,
    effects: Vec<Effect>,
}

impl State {
    /// `saved` are the Nodes that an earlier agent knew.
    pub(super) fn new(
        settings: Settings,
        device: OpenedDevice,
        mut nodes: Nodes,
        saved: Vec<Seen>,
        says: Says,
    ) -> Self {
        // With another key than the saved Nodes know, this may be a clone, which would take over its original's sessions.
        let own = saved.iter().find(|node| node.name == settings.node).and_then(|own| own.member.as_ref());
        if own.is_some_and(|own| own.node.key == device.key) {
            nodes.remember(saved);
        }
        Self {
            exposure: Exposure::new(&settings),
            settings,
            device,
            nodes,
            navigator: None,
            externals: Externals::default(),
            gateways: None,
            vips: BTreeMap::new(),
            health: Health::default(),
            says,
            effects: Vec::new(),
        }
    }

    pub(super) fn update(&mut self, event: Event, at: Instant) {
        let now = self.millis(at);
        match event {
            Event::Nodes(changes, dialled) => {
                changes.into_iter().for_each(|change| self.nodes.hear(change));
                self.follow_nodes(now, &dialled);
            }
            Event::Gateways(gateways) => {
                self.navigate(|navigator| navigator.set_gateways(gateways.clone()));
                self.gateways = Some(gateways);
            }
            Event::Vips(vips) => {
                self.vips = vips;
                if self.own().is_some_and(|own| !own.external_peers.is_empty()) {
                    self.navigate(Navigator::again);
                }
            }
            Event::Addresses(addresses) => self.effects.extend(self.exposure.renumber(addresses)),
            Event::Around(links, resolved) => self.follow_surroundings(now, links, resolved),
            Event::Mapped(mapped) => self.exposure.mapped = mapped,
            Event::Scouted(nat, seen) => {
                let effects = self
                    .navigator
                    .as_ref()
                    .map(|known| self.exposure.scouted(nat, &seen, known.surroundings()));
                self.effects.extend(effects.into_iter().flatten());
            }
            Event::Found(Found::Mapped(peer, port, at)) => {
                self.navigate(|navigator| navigator.mapped(&peer, port, at))
            }
            Event::Found(Found::Answered(peer, at)) => {
                self.navigate(|navigator| navigator.answered_outside(&peer, at))
            }
            Event::Found(Found::Hit(peer, port)) => {
                let tasks = self.navigator.iter_mut().flat_map(|navigator| navigator.hit(now, &peer, port));
                self.effects.extend(tasks.map(Effect::Send));
            }
            Event::Answered((from, number)) => {
                self.navigate(|navigator| navigator.answered(now, from, number))
            }
            Event::TlsLinks(links) => self.navigate(|navigator| navigator.set_tls_links(now, links)),
            Event::FirewallDrops(drops) => self.navigate(|navigator| navigator.set_firewall_drops(drops)),
            Event::Applied(result) => self.health.applied(result, at),
            Event::Disturbed => self.navigate(Navigator::again),
            Event::Reopened(Ok(device)) => self.device = device,
            Event::Reopened(Err(error)) => self.health.lost_device(error, at),
        }
    }

    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// The navigator's time.
    pub(super) fn millis(&self, at: Instant) -> u64 {
        u64::try_from(at.duration_since(self.settings.begun).as_millis()).unwrap_or(u64::MAX)
    }

    /// When the navigator has to be polled.
    pub(super) fn next_poll(&self, at: Instant) -> Option<Instant> {
        let wake = self.navigator.as_ref()?.wake(self.millis(at))?;
        Some(self.settings.begun + Duration::from_millis(wake))
    }

    /// When a plan that could not be applied is tried again.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.health.next_retry()
    }

    /// The desired state of the kernel, if it may have changed since the last call.
    pub(super) fn plan(&mut self, at: Instant) -> Option<(Mesh, ExternalFilter)> {
        let navigator = self.navigator.as_mut()?;
        if self.health.next_retry().is_some_and(|retry| retry <= at) {
            navigator.again();
        }
        let (mut mesh, rejected) = navigator.mesh()?;
        self.health.set_rejected(rejected);
        let mut external = self.externals.plan(&mut mesh, navigator.own(), at);
        external.allow_vips(&self.vips);
        Some((mesh, external))
    }

    /// The nodes that can tell how they see this one. Until the scout has had an answer, their reports are used.
    pub(super) fn observers(&mut self) -> Vec<(PeerKey, SocketAddr)> {
        let Some(navigator) = &self.navigator else { return Vec::new() };
        let observers = navigator.observers();
        if self.exposure.is_unclassified() {
            let seen =
                self.nodes.seen_by(&self.settings.node, &observers.iter().map(|(key, _)| *key).collect());
            self.effects.extend(self.exposure.found_at(&seen, BTreeSet::new(), navigator.surroundings()));
        }
        observers
    }

    pub(super) fn nat(&self) -> NatClass {
        self.exposure.nat
    }

    /// The longest round trip of a direct path.
    pub(super) fn longest_rtt(&self) -> Duration {
        let direct =
            self.navigator.iter().flat_map(Navigator::paths).filter(|path| path.state == PathState::Direct);
        Duration::from_millis(direct.filter_map(|path| path.rtt).max().unwrap_or_default())
    }

    /// Which port to ask the router for; `None` until the own Node is known, and while no peer needs one.
    pub(super) fn mapping_preference(&self) -> Option<Preference> {
        let held = |own: &Seen| Some(own.paths.as_ref()?.mapped?.port);
        let has_remote_node = || self.navigator.as_ref().is_some_and(Navigator::has_remote_peer);
        let own = self.own().filter(|own| !own.external_peers.is_empty() || has_remote_node());
        own.map(|own| Preference { is_relay: own.relay, held: held(own) })
    }

    fn own(&self) -> Option<&Seen> {
        self.nodes.get(&self.settings.node)
    }

    fn navigate(&mut self, change: impl FnOnce(&mut Navigator)) {
        if let Some(navigator) = &mut self.navigator {
            change(navigator);
        }
    }

    fn follow_nodes(&mut self, now: u64, dialled: &BTreeSet<IpAddr>) {
        let own = self.own().cloned();
        let has_key = own
            .as_ref()
            .and_then(|own| own.member.as_ref())
            .is_some_and(|own| own.node.key == self.device.key);
        if self.health.is_forgotten(has_key, own.as_ref().and_then(|own| own.uid.as_deref())) {
            tracing::warn!("the Node has lost its mesh annotations, writing them again");
            self.says.again();
        }
        if self.nodes.listed() {
            self.device.inherited = None;
            self.exposure.follow_node(own.as_ref(), &self.settings);
        }
        self.follow_external_peers();
        let Some(own) = own.filter(|own| !own.pod_cidrs.is_empty()) else { return };
        let mut navigator = self.navigator.take().unwrap_or_else(|| self.new_navigator(&own));
        if self.nodes.listed() {
            navigator.listed(now, own.reports);
        }
        // Until its Node shows the key, this node has no claim to it against any other.
        let created = if has_key { own.created } else { i64::MAX };
        let (pod_cidrs, relay, key) = (own.pod_cidrs, own.relay, self.device.key);
        navigator.set_own(Own { pod_cidrs, relay, created, key, ..navigator.own().clone() });
        navigator.set_relays(self.nodes.names(|node| node.relay));
        navigator.set_ready(self.nodes.names(|node| node.ready));
        navigator.set_path_facts(self.nodes.path_facts(self.settings.is_standalone));
        let members = self.nodes.members(&self.settings.node, dialled);
        self.effects.push(Effect::Members(members.clone()));
        navigator.set_members(now, members, own.routes, &own.standbys);
        self.navigator = Some(navigator);
        self.effects.extend(self.exposure.follow_reports(&self.nodes.seen_at(&self.settings.node)));
    }

    fn new_navigator(&mut self, own: &Seen) -> Navigator {
        let Settings { node, port, epoch, punched, .. } = self.settings.clone();
        let key = self.device.key;
        let bare = Own {
            name: node,
            key,
            pod_cidrs: Vec::new(),
            port,
            link_mtu: USUAL_MTU,
            relay: false,
            created: 0,
        };
        let mut navigator = Navigator::new(bare, own.reports.clone(), punched, epoch);
        if let Some(gateways) = self.gateways.clone() {
            navigator.set_gateways(gateways);
        }
        // It needs the networks around the node before its first poll.
        self.effects.push(Effect::FullPass);
        navigator
    }

    fn follow_external_peers(&mut self) {
        // An earlier agent may have removed a saved MeshPeer of this node, or given it other addresses.
        let is_revoked = |peer: &External| {
            let is_own = self.own().is_some_and(|own| own.external_peers.contains(peer));
            self.device.inherited.as_ref().filter(|_| is_own).is_some_and(|device| {
                let allowed_ips = device.peers.get(&peer.key).map(|found| &found.allowed_ips);
                !peer
                    .addresses
                    .iter()
                    .all(|ip| allowed_ips.is_some_and(|all| all.contains(&ip.addr().into())))
            })
        };
        let peers = self.nodes.iter().flat_map(|node| &node.external_peers).filter(|peer| !is_revoked(peer));
        if self.externals.set(peers.cloned().collect()) {
            self.navigate(Navigator::again);
        }
    }

    fn follow_surroundings(
        &mut self,
        now: u64,
        links: Option<Vec<(IpNet, u32)>>,
        resolved: BTreeMap<String, BTreeSet<IpAddr>>,
    ) {
        let Some(navigator) = &mut self.navigator else { return };
        self.exposure.follow_udp(now, navigator.lacks_udp(), navigator.is_udp_blocked());
        navigator.again();
        let (Some(links), node_ips) = (links, &self.exposure.addresses) else { return };
        let mtus =
            links.iter().filter(|(address, _)| node_ips.contains(&address.addr())).map(|(_, mtu)| *mtu);
        navigator.set_own(Own {
            link_mtu: mtus.min().unwrap_or(navigator.own().link_mtu),
            ..navigator.own().clone()
        });
        let surroundings = Surroundings {
            inner: self.nodes.pod_cidrs().collect(),
            own: links.iter().map(|(address, _)| address.addr()).collect(),
            node_ips: node_ips.iter().copied().collect(),
            links: links.iter().map(|(address, _)| address.trunc()).collect(),
            external: self.exposure.public_addresses(),
            resolved,
        };
        navigator.set_surroundings(now, surroundings, self.exposure.nat);
    }
}
