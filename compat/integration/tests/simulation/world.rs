//! The simulated world: time, packets, the API, and the controller that decides on routes.

#[path = "world/other_paths.rs"]
mod other_paths;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use litek8s_controllers::mesh::{NodeFact, decide};
use litek8s_crds::{NatClass, Routes};

use crate::agent::{Act, Agent, PORT, cidr, key, name, path_reports, pod};
use crate::nat::{Router, Rules};
use crate::random::Random;
use crate::wireguard::Message;

const STUN: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(203, 0, 113, 250), 3478);
/// The interval at which agents run, and the interval of the test traffic between pods, in milliseconds.
const STEP: u64 = 50;
pub(crate) const TRAFFIC: u64 = 200;
/// The delay before a failed write is repeated, in milliseconds.
const RETRY: u64 = 250;

/// The mesh annotations of a Node, by the last part of their names.
#[derive(Debug, Clone, Default)]
pub(crate) struct Annotations(BTreeMap<&'static str, String>);

impl Annotations {
    pub(crate) fn get(&self, kind: &str) -> &str {
        self.0.get(kind).map(String::as_str).unwrap_or_default()
    }
}

/// A packet inside the tunnel.
#[derive(Debug, Clone)]
pub(crate) struct Inner {
    pub(crate) from: IpAddr,
    pub(crate) to: IpAddr,
    pub(crate) size: u64,
    payload: Payload,
    passed: Vec<usize>,
}

#[derive(Debug, Clone)]
pub(crate) enum Payload {
    Probe(u64),
    Echo(u64),
    Traffic,
}

impl Inner {
    pub(crate) fn new(from: IpAddr, to: IpAddr, size: u64, payload: Payload) -> Self {
        Self { from, to, size, payload, passed: Vec::new() }
    }
}

#[derive(Debug, Clone)]
enum Body {
    WireGuard(Message),
    /// An opener whose TTL expires on the way, or a packet of a spray.
    Small,
    /// A question outside the tunnel, and its answer.
    Ask,
    Answer,
}

impl Body {
    /// Its bytes on the wire, unless it is traffic of pods.
    fn overhead(&self) -> u64 {
        match self {
            Self::WireGuard(Message::Data(_, Some(Inner { payload: Payload::Traffic, .. }))) => 0,
            Self::WireGuard(Message::Data(_, inner)) => 60 + inner.as_ref().map_or(0, |inner| inner.size),
            Self::WireGuard(Message::Initiation(_)) => 176,
            Self::WireGuard(Message::Response(_)) => 120,
            Self::Small | Self::Ask | Self::Answer => 102,
        }
    }
}

#[derive(Debug)]
enum Event {
    Packet {
        from: usize,
        seen: SocketAddrV4,
        to: SocketAddrV4,
        body: Body,
    },
    Written(usize, &'static str, String),
    Notify(usize),
    /// The Nodes arrive over a slow line.
    Watched(usize, Vec<Annotations>),
    Mapped {
        id: usize,
        peer: usize,
        port: u16,
        at: SocketAddrV4,
    },
    /// A message of WireGuard arrives through a TLS connection.
    Tunnelled {
        from: usize,
        to: usize,
        seen: SocketAddrV4,
        message: Message,
    },
    Decide,
}

/// A fault of the path between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Cut,
    /// This percentage of packets is lost, in one direction only.
    Loss(u64),
    /// Packets above 1000 bytes are lost.
    Large,
    /// An MTU black hole: packets above 1350 bytes are lost without an ICMP error.
    Hole,
    /// Packets between the nodes' LAN addresses are lost, and those through their router are not.
    Lan,
    /// Unencrypted packets with the addresses of pods are lost.
    Plain,
}

/// How a node falls silent. It also loses the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// All its packets are lost.
    Cable,
    /// Those from and to other sites are lost.
    Line,
    /// It does not run, and packets wait for it.
    Pause,
}

/// A node's connection to other sites and to the API.
#[derive(Debug, Clone, Default)]
pub(crate) struct Line {
    /// What it adds to a round trip, in milliseconds.
    pub(crate) delay: u64,
    /// The latest outage, and its end.
    pub(crate) outage: Option<(Outage, u64)>,
    /// When the API is reached again.
    pub(crate) reconnects: u64,
    /// The bytes that the mesh has sent over it, without the pods' traffic.
    pub(crate) overhead: u64,
    /// Whether it carries only TCP.
    pub(crate) blocks_udp: bool,
    /// The servers to which the node has a TLS connection, and when the latest message through one arrives.
    tls: Vec<usize>,
    tunnelled: u64,
    /// When the latest write and the latest watch event arrive. TCP keeps their order.
    written: u64,
    watched: u64,
}

pub(crate) struct World {
    pub(crate) now: u64,
    pub(crate) random: Random,
    queue: BTreeMap<(u64, u64), Event>,
    events: u64,
    pub(crate) agents: Vec<Agent>,
    /// When each agent starts.
    pub(crate) starts: Vec<u64>,
    pub(crate) addresses: Vec<Ipv4Addr>,
    pub(crate) routers: Vec<Router>,
    pub(crate) site: Vec<Option<usize>>,
    pub(crate) faults: BTreeMap<(usize, usize), Fault>,
    pub(crate) lines: Vec<Line>,
    pub(crate) nodes: Vec<Annotations>,
    /// The number of annotations that were written.
    pub(crate) writes: u64,
    /// Whether the API is unavailable. Failed writes are repeated.
    pub(crate) away: bool,
    /// Whether pods also send large packets. Only WireGuard's counters show them.
    pub(crate) busy: bool,
    deciding: bool,
    told: Vec<bool>,
    /// When the last packet between the pods of two nodes arrived.
    pub(crate) arrived: BTreeMap<(usize, usize), u64>,
    pub(crate) loops: Vec<String>,
    /// When the route of each pair changed, and to what.
    pub(crate) changes: BTreeMap<(usize, usize), Vec<(u64, String)>>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            now: 0,
            random: Random(seed),
            queue: BTreeMap::new(),
            events: 0,
            agents: Vec::new(),
            starts: Vec::new(),
            addresses: Vec::new(),
            routers: Vec::new(),
            site: Vec::new(),
            faults: BTreeMap::new(),
            lines: Vec::new(),
            nodes: Vec::new(),
            writes: 0,
            away: false,
            busy: false,
            deciding: false,
            told: Vec::new(),
            arrived: BTreeMap::new(),
            loops: Vec::new(),
            changes: BTreeMap::new(),
        }
    }

    /// Adds a node: whether it is a relay, and the router that it is behind.
    pub(crate) fn add(&mut self, relay: bool, site: Option<usize>) {
        let id = self.agents.len();
        let octet = u8::try_from(id + 1).unwrap();
        let rules = site.map(|site| self.routers[site].rules);
        let (class, public) = match rules {
            None => (NatClass::Open, true),
            Some(Rules { firewall: true, .. }) => (NatClass::Firewalled, true),
            Some(Rules { hard: true, .. }) => (NatClass::Hard, false),
            Some(_) => (NatClass::Easy, false),
        };
        let address = match (site, public) {
            (Some(site), true) => self.routers[site].public,
            (None, _) => Ipv4Addr::new(203, 0, 113, octet),
            (Some(_), false) => Ipv4Addr::new(192, 168, 1, octet),
        };
        self.agents.push(Agent::new(id, relay, class, address, public));
        self.addresses.push(address);
        self.site.push(site);
        self.starts.push(0);
        self.lines.push(Line::default());
        self.told.push(false);
        let mut node = Annotations::default();
        node.0.insert("relay", relay.to_string());
        self.nodes.push(node);
    }

    pub(crate) fn relay(&self, id: usize) -> bool {
        self.nodes[id].get("relay") == "true"
    }

    pub(crate) fn route(&self, from: usize, to: usize) -> String {
        let routes: Routes = self.nodes[from].get("routes").parse().unwrap_or_default();
        routes.to(&name(to)).map(ToString::to_string).unwrap_or_default()
    }

    /// Turns a node off for good, and marks its Node.
    pub(crate) fn power_off(&mut self, id: usize) {
        self.starts[id] = u64::MAX;
        self.at(0, Event::Written(id, "ready", "false".to_owned()));
    }

    fn outage(&self, id: usize) -> Option<Outage> {
        self.lines[id].outage.filter(|(_, end)| self.now < *end).map(|(outage, _)| outage)
    }

    fn at(&mut self, delay: u64, event: Event) {
        self.events += 1;
        self.queue.insert((self.now + delay, self.events), event);
    }

    pub(crate) fn fault(&mut self, a: usize, b: usize, fault: Option<Fault>) {
        match fault {
            None => {
                self.faults.remove(&(a, b));
                self.faults.remove(&(b, a));
            }
            Some(loss @ Fault::Loss(_)) => drop(self.faults.insert((a, b), loss)),
            Some(fault) => self.faults.extend([((a, b), fault), ((b, a), fault)]),
        }
    }

    /// Runs until the time `until`, and calls `look` every 100 ms.
    pub(crate) fn run(&mut self, until: u64, mut look: impl FnMut(&Self)) {
        while self.now < until {
            if self.now.is_multiple_of(STEP) {
                self.step();
                if self.now.is_multiple_of(100) {
                    look(self);
                }
            }
            while let Some(entry) = self.queue.first_entry() {
                if entry.key().0 > self.now {
                    break;
                }
                let event = entry.remove();
                self.event(event);
            }
            let next = self.queue.first_key_value().map_or(u64::MAX, |((at, _), _)| *at);
            self.now = next.max(self.now + 1).min((self.now / STEP + 1) * STEP);
        }
    }

    fn step(&mut self) {
        for id in 0..self.agents.len() {
            if self.now < self.starts[id] || self.outage(id) == Some(Outage::Pause) {
                continue;
            }
            if self.now == self.starts[id] {
                self.agents[id].read(self.now, &self.nodes.clone());
            }
            // These questions also keep the NAT mapping of WireGuard's port alive.
            if self.site[id].is_some() && (self.now - self.starts[id]).is_multiple_of(25_000) {
                let seen = self.discover(id, PORT);
                self.agents[id].external(self.now, seen);
            }
            for act in self.agents[id].step(self.now) {
                self.act(id, act);
            }
            self.follow_tls(id);
            if (self.now + 50 * id as u64).is_multiple_of(TRAFFIC) {
                for peer in (0..self.agents.len()).filter(|peer| *peer != id) {
                    if self.route_plainly(id, peer) {
                        continue;
                    }
                    let inner =
                        Inner { passed: vec![id], ..Inner::new(pod(id), pod(peer), 200, Payload::Traffic) };
                    self.agents[id].device.send(self.now, inner);
                    self.agents[id].device.count_sent(pod(peer), if self.busy { 1452 } else { 0 });
                }
            }
            self.flush(id);
        }
    }

    /// Sends the packets that the WireGuard device has produced.
    fn flush(&mut self, id: usize) {
        for (to, message) in std::mem::take(&mut self.agents[id].device.out) {
            if to.ip().is_loopback() {
                self.tunnel(id, to, message);
                continue;
            }
            let from = self.agents[id].port(to);
            self.emit(id, from, to, Body::WireGuard(message), false);
        }
    }

    fn act(&mut self, id: usize, act: Act) {
        match act {
            Act::Say(kind, text) => {
                // The paths are written in one request with the annotation before them.
                let delay = if kind == "paths" { 10 } else { 10 + self.random.below(40) };
                let line = &mut self.lines[id];
                line.written = line.written.max(self.now.max(line.reconnects) + line.delay / 2 + delay);
                let delay = line.written - self.now;
                self.at(delay, Event::Written(id, kind, text));
            }
            Act::Discover { peer, port } => {
                let at = self.discover(id, port);
                self.at(self.lines[id].delay, Event::Mapped { id, peer, port, at });
            }
            Act::Ask { to } => self.emit(id, self.agents[id].port(to), to, Body::Ask, false),
            Act::LanProbe { to, number } => self.probe_lan(id, to, number),
            Act::Open { from, to } => self.emit(id, from, to, Body::Small, true),
            Act::Spray { from, to, count } => {
                for _ in 0..count {
                    let port = 1024 + u16::try_from(self.random.below(64_512)).unwrap();
                    self.emit(id, from, SocketAddrV4::new(*to.ip(), port), Body::Small, false);
                }
            }
        }
    }

    fn discover(&mut self, id: usize, port: u16) -> SocketAddrV4 {
        let source = SocketAddrV4::new(self.addresses[id], port);
        match self.site[id] {
            Some(site) => self.routers[site].out(self.now, &mut self.random, source, STUN),
            None => source,
        }
    }

    fn emit(&mut self, id: usize, from: u16, to: SocketAddrV4, body: Body, short: bool) {
        let source = SocketAddrV4::new(self.addresses[id], from);
        let lan = to.ip().is_private();
        let seen = match self.site[id] {
            Some(site) if !lan => self.routers[site].out(self.now, &mut self.random, source, to),
            _ => source,
        };
        let here = self.site[id].is_some_and(|site| self.routers[site].public == *to.ip());
        if short || !lan && !here && self.lines[id].blocks_udp {
            return;
        }
        let mut delay = 1;
        if !lan && !here {
            let public =
                |id: usize| self.site[id].map_or(self.addresses[id], |site| self.routers[site].public);
            let receiver = (0..self.agents.len()).find(|id| public(*id) == *to.ip());
            let slow = self.lines[id].delay + receiver.map_or(0, |id| self.lines[id].delay);
            delay = 10 + self.random.below(20) + slow / 2;
            self.lines[id].overhead += body.overhead();
        }
        self.at(delay, Event::Packet { from: id, seen, to, body });
    }

    fn event(&mut self, event: Event) {
        match event {
            Event::Packet { from, seen, to, body } => self.packet(from, seen, to, body),
            Event::Tunnelled { from, to, seen, message } => self.receive(from, to, seen, message),
            Event::Mapped { id, peer, port, at } => self.agents[id].mapped(peer, port, at),
            Event::Watched(id, nodes) => self.agents[id].read(self.now, &nodes),
            Event::Notify(id) if self.now < self.lines[id].reconnects => {
                self.at(self.lines[id].reconnects - self.now, Event::Notify(id))
            }
            Event::Notify(id) => {
                self.told[id] = false;
                if self.now >= self.starts[id] {
                    let line = &mut self.lines[id];
                    line.watched = line.watched.max(self.now + line.delay / 2);
                    self.at(self.lines[id].watched - self.now, Event::Watched(id, self.nodes.clone()));
                }
            }
            event @ Event::Written(..) if self.away => self.at(RETRY, event),
            Event::Written(id, kind, text) => {
                if kind == "routes" && !text.is_empty() {
                    self.note(id, &text);
                }
                self.nodes[id].0.insert(kind, text);
                // An agent writes it in one request with its other annotations.
                self.writes += u64::from(kind != "paths");
                for agent in 0..self.agents.len() {
                    // A notification that is already on its way will deliver this change too.
                    if !std::mem::replace(&mut self.told[agent], true) {
                        let delay = 5 + self.random.below(40);
                        self.at(delay, Event::Notify(agent));
                    }
                }
                if !std::mem::replace(&mut self.deciding, true) {
                    self.at(20, Event::Decide);
                }
            }
            Event::Decide => self.decide(),
        }
    }

    fn note(&mut self, id: usize, text: &str) {
        let routes: Routes = text.parse().unwrap();
        for peer in id + 1..self.agents.len() {
            let Some(route) = routes.to(&name(peer)) else { continue };
            let changes = self.changes.entry((id, peer)).or_default();
            if changes.last().is_none_or(|(_, last)| *last != route.to_string()) {
                changes.push((self.now, route.to_string()));
            }
        }
    }

    fn decide(&mut self) {
        self.deciding = false;
        let fact = |(id, node): (usize, &Annotations)| NodeFact {
            name: name(id),
            key: Some(node.get("key").to_owned()).filter(|key| !key.is_empty()),
            pod_cidrs: vec![cidr(id)],
            relay: node.get("relay") == "true",
            reports: node.get("peers").parse().unwrap_or_default(),
            routes: node.get("routes").parse().unwrap_or_default(),
            ..NodeFact::default()
        };
        let facts: Vec<NodeFact> = self.nodes.iter().enumerate().map(fact).collect();
        let decision = decide(&facts, &path_reports(&self.nodes));
        for id in 0..self.nodes.len() {
            // The controller writes both annotations in one request, so they have the same delay.
            let delay = 5 + self.random.below(20);
            for (kind, decided) in [("standby", &decision.standbys), ("routes", &decision.routes)] {
                let text = decided.get(&name(id)).map(ToString::to_string).unwrap_or_default();
                if text != self.nodes[id].get(kind) {
                    self.at(delay, Event::Written(id, kind, text));
                }
            }
        }
    }

    /// The node that a packet reaches, and the port at which it arrives.
    fn reached(&mut self, from: usize, seen: SocketAddrV4, to: SocketAddrV4) -> Option<(usize, u16)> {
        if to.ip().is_private() {
            let near = |id: &usize| self.addresses[*id] == *to.ip() && self.site[*id] == self.site[from];
            return (0..self.agents.len()).find(near).map(|id| (id, to.port()));
        }
        if let Some(site) = self.routers.iter().position(|router| router.public == *to.ip()) {
            let router = &mut self.routers[site];
            let inside = if self.site[from] == Some(site) {
                router.loop_back(to)
            } else {
                router.inward(self.now, seen, to)
            }?;
            let id = (0..self.agents.len())
                .find(|id| self.site[*id] == Some(site) && self.addresses[*id] == *inside.ip())?;
            return Some((id, inside.port()));
        }
        let open = |id: &usize| self.site[*id].is_none() && self.addresses[*id] == *to.ip();
        (0..self.agents.len()).find(open).map(|id| (id, to.port()))
    }

    fn packet(&mut self, from: usize, seen: SocketAddrV4, to: SocketAddrV4, body: Body) {
        let Some((id, port)) = self.reached(from, seen, to) else { return };
        for end in [from, id] {
            match self.outage(end) {
                Some(Outage::Cable) => return,
                Some(Outage::Line) if !to.ip().is_private() => return,
                Some(Outage::Pause) if end == id => {
                    let resumes = self.lines[id].outage.unwrap().1;
                    return self.at(resumes - self.now, Event::Packet { from, seen, to, body });
                }
                Some(Outage::Line | Outage::Pause) | None => {}
            }
        }
        let fault = self.faults.get(&(from, id)).copied();
        let size = match &body {
            Body::WireGuard(Message::Data(_, Some(inner))) => inner.size,
            Body::WireGuard(_) | Body::Small | Body::Ask | Body::Answer => 0,
        };
        let lost = match fault {
            None | Some(Fault::Plain) => false,
            Some(Fault::Lan) => to.ip().is_private(),
            Some(Fault::Cut) => true,
            Some(Fault::Loss(percent)) => self.random.chance(percent),
            Some(Fault::Large) => size > 1000,
            Some(Fault::Hole) => size > 1350,
        };
        let is_blocked = self.lines[id].blocks_udp && self.site[from] != self.site[id];
        if lost || is_blocked || self.now < self.starts[id] {
            return;
        }
        match body {
            Body::Small => self.agents[id].hit(self.now, from, port),
            Body::Ask => self.emit(id, port, seen, Body::Answer, false),
            Body::Answer => self.agents[id].answered_outside(from, seen),
            Body::WireGuard(message) if port == PORT || self.agents[id].port(seen) == port => {
                self.receive(from, id, seen, message);
            }
            Body::WireGuard(_) => {}
        }
        self.flush(id);
    }

    fn receive(&mut self, from: usize, id: usize, seen: SocketAddrV4, message: Message) {
        if let Some(inner) = self.agents[id].device.receive(self.now, key(from), seen, message) {
            self.inner(id, inner);
        }
        self.flush(id);
    }

    /// Processes a packet that leaves the tunnel at a node: delivers or forwards it.
    fn inner(&mut self, id: usize, mut inner: Inner) {
        let Some(owner) = (0..self.agents.len()).find(|owner| cidr(*owner).contains(&inner.to)) else {
            return;
        };
        if owner != id {
            if inner.passed.contains(&id) || inner.passed.len() > 3 {
                self.loops.push(format!("{} ms: {:?} comes to n{id}", self.now, inner.passed));
            } else if self.relay(id) {
                inner.passed.push(id);
                self.agents[id].device.send(self.now, inner);
            }
            return;
        }
        let Some(peer) = (0..self.agents.len()).find(|peer| cidr(*peer).contains(&inner.from)) else {
            return;
        };
        match inner.payload {
            Payload::Traffic => drop(self.arrived.insert((peer, id), self.now)),
            Payload::Probe(sequence) => {
                // The kernel fragments its echo replies if the route has a smaller MTU (`icmp_sk`, `IP_PMTUDISC_DONT`).
                let size = inner.size.min(self.agents[id].mtu(peer).into());
                let echo = Inner::new(inner.to, inner.from, size, Payload::Echo(sequence));
                self.agents[id].device.send(self.now, echo);
            }
            Payload::Echo(sequence) => {
                self.agents[id].answered(self.now, inner.from, sequence);
            }
        }
    }

    /// All pairs of nodes.
    pub(crate) fn pairs(&self) -> Vec<(usize, usize)> {
        let size = self.agents.len();
        (0..size).flat_map(|a| (a + 1..size).map(move |b| (a, b))).collect()
    }

    /// Whether two nodes can reach each other directly without hole punching: the path has no fault, and one of them
    /// has a public address or both are on the same LAN.
    pub(crate) fn linked(&self, a: usize, b: usize) -> bool {
        let open = |id: usize| self.site[id].is_none();
        let wrong = self.faults.contains_key(&(a, b)) || self.faults.contains_key(&(b, a));
        let lan = self.site[a].is_some() && self.site[a] == self.site[b];
        (open(a) || open(b) || lan) && !wrong
    }

    /// Whether the rules of the world allow some path between two nodes.
    pub(crate) fn has_way(&self, a: usize, b: usize) -> bool {
        let joins = |relay: usize| {
            ![a, b].contains(&relay) && self.relay(relay) && self.linked(a, relay) && self.linked(relay, b)
        };
        self.linked(a, b) || (0..self.agents.len()).any(joins)
    }
}
