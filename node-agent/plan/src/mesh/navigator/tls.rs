//! The navigator's part in the relay over TLS: when a connection to a server is wanted, and when it becomes the endpoint of
//! that server's node. Times are in milliseconds.
//!
//! The connection is the last resort, so a node has at most one. Through it the server's node is an ordinary relay, and
//! probes, routes and WireGuard itself work as on any other path.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use litek8s_crds::{NatClass, PathKind, PathState};

use super::{Member, Navigator};

/// How long a server's pods have to be unreachable, so that the controller can find a relay over UDP first.
const RELAY_TIMEOUT: u64 = 2000;
/// The same while hole punching may still open a path.
const PUNCH_TIMEOUT: u64 = 30_000;
/// How long a new connection stays unused. After an outage of the line, UDP returns together with TCP.
const UDP_TIMEOUT: u64 = 2000;
/// How long a handshake through the connection may take.
const HANDSHAKE_TIMEOUT: u64 = 5000;
/// For how long after each look at the connection no other endpoint is tried.
const PINNED: u64 = 2000;

#[derive(Debug, Clone, Default)]
pub(super) struct Tls {
    wanted: BTreeSet<String>,
    link: Option<Link>,
}

#[derive(Debug, Clone)]
struct Link {
    server: String,
    endpoint: SocketAddr,
    since: u64,
    /// When it last became the endpoint.
    aimed: Option<u64>,
}

impl Navigator {
    /// The servers' nodes that only TLS would reach. The agent keeps a connection to one of them.
    pub fn tls_servers(&self) -> &BTreeSet<String> {
        &self.best.tls.wanted
    }

    /// Updates the open connection: the server's node, and the loopback endpoint that leads to its WireGuard device.
    pub fn set_tls_link(&mut self, now: u64, link: Option<(String, SocketAddr)>) {
        self.best.tls.link =
            link.map(|(server, endpoint)| Link { server, endpoint, since: now, aimed: None });
    }

    /// Whether UDP leads to no other network, although the API shows that a node there is alive.
    pub fn lacks_udp(&self) -> bool {
        let misses_this_node = |(name, member): (&String, &Member)| {
            let is_reported = member.reports.state(&self.own.name) == PathState::Unreachable;
            self.uses_own_tls_link(name) || is_reported && self.is_ready(name)
        };
        self.observers().is_empty() && self.members.iter().any(misses_this_node)
    }

    pub(super) fn uses_own_tls_link(&self, peer: &str) -> bool {
        let link = self.best.tls.link.as_ref().filter(|link| link.server == peer);
        link.zip(self.pairs.get(peer)).is_some_and(|(link, pair)| pair.choice.endpoint == Some(link.endpoint))
    }

    pub(super) fn steer_tls(&mut self, now: u64) {
        let servers = self.best.facts.servers.iter().filter(|server| self.wants_tls(now, server));
        self.best.tls.wanted = servers.cloned().collect();
        let Tls { wanted, link: Some(link) } = &mut self.best.tls else { return };
        let Some(pair) = self.pairs.get_mut(&link.server).filter(|_| wanted.contains(&link.server)) else {
            return;
        };
        if pair.choice.upgrade.is_on_trial() {
            return;
        }
        pair.path.pin_endpoint(now + PINNED);
        pair.puncher.postpone(now + PINNED);
        let was_tls = pair.choice.endpoint.is_some_and(|at| at.ip().is_loopback());
        let delay = 2 * pair.path.line_rtt();
        let due = match link.aimed {
            Some(aimed) => aimed + HANDSHAKE_TIMEOUT + delay,
            None if was_tls => link.since,
            None => link.since + UDP_TIMEOUT + delay,
        };
        if now >= due
            && !pair.hushed
            && !pair.path.is_answering()
            && pair.choice.endpoint != Some(link.endpoint)
        {
            (link.aimed, self.changed) = (Some(now), true);
            self.aims.insert(link.server.clone(), link.endpoint);
        }
    }

    fn wants_tls(&self, now: u64, server: &str) -> bool {
        let Some(pair) = self.pairs.get(server) else { return false };
        let is_offered = self.relays.contains(server) && self.best.facts.reports.contains_key(server);
        if !is_offered || self.has_udp_relay_to(server) {
            return false;
        }
        if pair.choice.upgrade.is_on_trial() {
            // The trial may have to return to it.
            return self.best.tls.link.as_ref().is_some_and(|link| link.server == server);
        }
        let timeout = if self.may_punch(server) { PUNCH_TIMEOUT } else { RELAY_TIMEOUT };
        let has_failed =
            pair.path.is_down() && pair.delivery.works == Some(false) && now >= pair.delivery.since + timeout;
        let was_tls = pair.choice.endpoint.is_some_and(|at| at.ip().is_loopback());
        let is_needed =
            has_failed || was_tls && !pair.path.is_answering() && pair.delivery.works != Some(true);
        self.uses_own_tls_link(server) || is_needed && self.is_ready(server)
    }

    /// Whether a relay exists that both this node and the server reach by UDP.
    fn has_udp_relay_to(&self, server: &str) -> bool {
        self.relays.iter().any(|relay| {
            let (Some(pair), Some(member)) = (self.pairs.get(relay), self.members.get(relay)) else {
                return false;
            };
            pair.path.report().endpoint.is_some()
                && member.reports.state(server) == PathState::Direct
                && self.reported_kind(relay, server) != Some(PathKind::Tls)
        })
    }

    fn may_punch(&self, server: &str) -> bool {
        let is_possible = match self.members.get(server).map(|member| member.nat).unwrap_or_default() {
            NatClass::Easy | NatClass::Firewalled => true,
            NatClass::Hard => self.nat != NatClass::Hard,
            NatClass::Open | NatClass::Unknown | NatClass::UdpBlocked => false,
        };
        is_possible
            && self.pairs.get(server).is_some_and(|pair| pair.path.is_down())
            && !self.observers().is_empty()
    }
}
