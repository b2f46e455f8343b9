//! The navigator's part in the relay over TLS: when a connection to a server is wanted, and when it becomes the endpoint of
//! that server's node. Times are in milliseconds.
//!
//! Through a connection the server's node is an ordinary relay, and probes, routes and WireGuard itself work as on any
//! other path. It is the last resort, so a node opens another only to a server that the first does not lead to. It keeps
//! the first meanwhile, because a silence may be that of the node's own line.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use litek8s_crds::{NatClass, PathKind, PathState};

use super::{Member, Navigator, Pair};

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
/// How long the routes through a new connection may take, before the next one is opened.
const SETTLE_TIME: u64 = 15_000;

#[derive(Debug, Clone, Default)]
pub(super) struct Tls {
    wanted: BTreeSet<String>,
    /// By the server's node.
    links: BTreeMap<String, Link>,
}

#[derive(Debug, Clone)]
struct Link {
    endpoint: SocketAddr,
    since: u64,
    /// When it last became the endpoint.
    aimed: Option<u64>,
    has_answered: bool,
}

impl Navigator {
    /// The servers' nodes that only TLS would reach. The agent keeps its connections to them. If any has none, it opens
    /// one more, to the first by name that answers.
    pub fn tls_servers(&self) -> &BTreeSet<String> {
        &self.best.tls.wanted
    }

    /// Updates the open connections: each server's node, and the loopback endpoint that leads to its WireGuard device.
    pub fn set_tls_links(&mut self, now: u64, endpoints: BTreeMap<String, SocketAddr>) {
        let links = &mut self.best.tls.links;
        links.retain(|server, link| endpoints.get(server) == Some(&link.endpoint));
        for (server, endpoint) in endpoints {
            links.entry(server).or_insert(Link { endpoint, since: now, aimed: None, has_answered: false });
        }
        self.update_wanted(now);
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
        let link = self.best.tls.links.get(peer);
        link.zip(self.pairs.get(peer)).is_some_and(|(link, pair)| pair.choice.endpoint == Some(link.endpoint))
    }

    pub(super) fn steer_tls(&mut self, now: u64) {
        self.update_wanted(now);
        for server in self.best.tls.wanted.clone() {
            self.steer_link(now, &server);
        }
    }

    /// The relays to try for a peer whose route has failed, if one of the two ends reaches the controller's relay over TLS.
    /// The controller knows no standby then. They are the other servers that answer, in the order in which the end
    /// without UDP connects to them.
    pub(super) fn spare_relays(&self, peer: &str) -> Vec<Arc<str>> {
        let Some(path) = self.pairs.get(peer).map(|pair| &pair.path) else { return Vec::new() };
        let Some(assigned) = path.assigned().relay() else { return Vec::new() };
        let is_due = if self.pairs.get(assigned).is_some_and(|pair| pair.choice.kind == Some(PathKind::Tls)) {
            // The server may still answer this node, and be cut off from the others.
            path.lacks_relay() || path.relays().count() == 1
        } else {
            path.lacks_relay() && self.reported_kind(peer, assigned) == Some(PathKind::Tls)
        };
        let servers = self.relays.intersection(&self.best.facts.servers).map(String::as_str);
        let others = servers.filter(|server| is_due && ![assigned, peer].contains(server));
        let answers = |server: &&str| self.pairs.get(*server).is_some_and(|pair| pair.path.is_answering());
        others.filter(answers).map(Into::into).collect()
    }

    fn update_wanted(&mut self, now: u64) {
        let links = &self.best.tls.links;
        let is_settling = links.iter().any(|(server, link)| {
            let has_failed =
                link.has_answered && self.pairs.get(server).is_none_or(|pair| pair.path.is_down());
            now < link.since + SETTLE_TIME && !has_failed
        });
        let servers =
            self.best.facts.servers.iter().filter(|server| !is_settling || links.contains_key(*server));
        self.best.tls.wanted = servers.filter(|server| self.wants_tls(now, server)).cloned().collect();
    }

    /// Makes the connection to a wanted server that server's endpoint, when it is time.
    fn steer_link(&mut self, now: u64, server: &str) {
        let is_known_without_udp = self.tls_carrier(server).is_some();
        let (Some(link), Some(pair)) = (self.best.tls.links.get_mut(server), self.pairs.get_mut(server))
        else {
            return;
        };
        link.has_answered |= pair.path.is_proven();
        if pair.choice.upgrade.is_on_trial() {
            return;
        }
        pair.path.pin_endpoint(now + PINNED);
        pair.puncher.postpone(now + PINNED);
        let was_tls = pair.choice.endpoint.is_some_and(|at| at.ip().is_loopback());
        let delay = 2 * pair.path.line_rtt();
        let due = match link.aimed {
            Some(aimed) => aimed + HANDSHAKE_TIMEOUT + delay,
            None if was_tls || is_known_without_udp => link.since,
            None => link.since + UDP_TIMEOUT + delay,
        };
        if now >= due
            && !pair.hushed
            && !pair.path.is_answering()
            && pair.choice.endpoint != Some(link.endpoint)
        {
            (link.aimed, self.changed) = (Some(now), true);
            self.aims.insert(server.to_owned(), link.endpoint);
        }
    }

    /// The relay through which a server's pods have answered last, if this node reaches that relay over TLS.
    fn tls_carrier(&self, server: &str) -> Option<&Pair> {
        let relay = self.pairs.get(self.pairs.get(server)?.last_relay.as_deref()?)?;
        (relay.choice.kind == Some(PathKind::Tls)).then_some(relay)
    }

    fn wants_tls(&self, now: u64, server: &str) -> bool {
        let Some(pair) = self.pairs.get(server) else { return false };
        let is_offered = self.relays.contains(server) && self.best.facts.reports.contains_key(server);
        if !is_offered || self.has_udp_relay_to(server) {
            return false;
        }
        if pair.choice.upgrade.is_on_trial() {
            // The trial may have to return to it.
            return self.best.tls.links.contains_key(server);
        }
        let is_lost = pair.delivery.works == Some(false);
        let is_overdue = match self.tls_carrier(server) {
            // No relay over UDP is to be waited for.
            Some(carrier) => carrier.path.is_down() || is_lost && carrier.path.is_answering(),
            None if self.may_punch(server) => is_lost && now >= pair.delivery.since + PUNCH_TIMEOUT,
            None => is_lost && now >= pair.delivery.since + RELAY_TIMEOUT,
        };
        let has_failed = pair.path.is_down() && is_overdue;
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
