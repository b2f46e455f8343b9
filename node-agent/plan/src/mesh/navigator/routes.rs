//! The navigator's part that needs no API: which route each peer's pods take, and whether it works.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::{PathKind, PathState, Route};

use super::{Navigator, Pair};
use crate::mesh::candidates::Locality;
use crate::mesh::diff::ObservedDevice;
use crate::mesh::fallback::Fallback;
use crate::mesh::path::{PathEffect, PathEvent, ProbeWay, RouteContext};

/// How long a path has to answer after the first sign that an outage is over, in milliseconds.
const RETURN_TIMEOUT: u64 = 2000;

/// What the probes of one peer show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerReach {
    /// Whether packets reach its pods and return; `None` until a probe is answered or enough are lost.
    pub reachable: Option<bool>,
    /// The address from which it answers on the direct path, and where that is; `None` while it does not.
    pub address: Option<(IpAddr, Locality)>,
}

impl Navigator {
    /// Updates the names of the nodes that relay.
    pub fn set_relays(&mut self, relays: BTreeSet<String>) {
        self.relays = relays;
    }

    /// What the probes of each peer show, ordered by name.
    pub fn reach(&self) -> impl Iterator<Item = (&str, PeerReach)> {
        self.pairs.iter().zip(self.members.values()).map(|((name, pair), member)| {
            let endpoint = pair.path.proven_endpoint().filter(|at| !at.ip().is_loopback());
            let address = endpoint.map(|at| (at.ip(), self.around.locality(at, &member.node.candidates)));
            (name.as_str(), PeerReach { reachable: pair.delivery.works, address })
        })
    }

    /// Corrects what was saved about a peer by what an earlier agent has left in the device, once.
    pub(super) fn adopt(&mut self, now: u64, peer: &str, device: &ObservedDevice) {
        let (Some(pair), Some(member)) = (self.pairs.get_mut(peer), self.members.get(peer)) else { return };
        if std::mem::replace(&mut pair.adopted, true) {
            return;
        }
        if device.peers.get(&member.node.key).is_none_or(|found| found.endpoint.is_none()) {
            pair.path.lost_session();
        }
        let Some(pods) = member.node.pod_cidrs.first().filter(|_| !self.listed) else { return };
        let holder = device.peers.iter().find(|(_, found)| found.allowed_ips.contains(&pods.trunc()));
        let holder =
            holder.and_then(|(key, _)| self.members.iter().find(|(_, other)| other.node.key == *key));
        match holder {
            Some((name, _)) if name != peer => pair.assign(now, Route::Via(name.as_str().into())),
            Some(_) if pair.path.route().relay().is_some() => pair.assign(now, Route::Direct),
            Some(_) | None => {}
        }
    }

    pub(super) fn sample_large_packets(&mut self, now: u64, device: &ObservedDevice) {
        let mut relayed = BTreeMap::<&str, u64>::new();
        let relays = self.pairs.values().filter_map(|pair| pair.path.route().relay());
        for (relay, _) in relays.filter_map(|relay| self.members.get_key_value(relay)) {
            *relayed.entry(relay.as_str()).or_default() += 1;
        }
        for (pair, (name, member)) in self.pairs.values_mut().zip(&self.members) {
            if let Some(found) = device.peers.get(&member.node.key) {
                let paths = 1 + relayed.get(name.as_str()).copied().unwrap_or_default();
                pair.large.sample(now, (found.received, found.sent), device.mtu, paths);
            }
        }
    }

    /// Has the MTU of a path, and of the routes through it, checked when a transfer on it stalls.
    pub(super) fn sample_traffic(&mut self, now: u64, device: &ObservedDevice) {
        let mut stalled = BTreeSet::new();
        for (pair, (name, member)) in self.pairs.values_mut().zip(&self.members) {
            let found = device.peers.get(&member.node.key);
            let (received, sent) = found.map_or((0, 0), |found| (found.received, found.sent));
            if pair.traffic.sample(now, received, sent) {
                pair.path.check_mtu(ProbeWay::Direct);
                stalled.insert(name.as_str());
            }
        }
        for pair in self.pairs.values_mut() {
            if pair.path.route().relay().is_some_and(|relay| stalled.contains(relay)) {
                pair.path.check_mtu(ProbeWay::Pods);
            }
        }
    }

    /// Passes on to a peer's path and hole punching what other probes and the peer's report show.
    ///
    /// Trying another endpoint ends the WireGuard session, and hole punching closes the hole. Neither helps while one
    /// end is cut off altogether. So in a short outage both wait until the peer shows that it is there, through a relay
    /// or by reporting the failure.
    pub(super) fn update_context(&mut self, now: u64, peer: &str) {
        let (Some(pair), Some(member)) = (self.pairs.get(peer), self.members.get(peer)) else { return };
        let path_to = |relay: &str| self.pairs.get(relay).map(|pair| &pair.path);
        let is_down = |relay: &str| path_to(relay).is_some_and(|path| path.state() == PathState::Unreachable);
        let relay = pair.path.route().relay().and_then(|relay| self.pairs.get(relay));
        let relay_rtt = relay.and_then(|relay| relay.path.rtt());
        let context = RouteContext {
            rtt: pair.delivery.rtt.max(relay_rtt.unwrap_or_default()),
            works: pair.delivery.works == Some(true),
            relays_down: pair.path.assigned().relay().is_some() && pair.path.relays().all(is_down),
            large_sent: (pair.large.sent_at, relay.map_or(0, |relay| relay.large.sent_at)),
            // Neighbours monitor each other, and their probes cost nothing.
            is_quiet: pair.traffic.is_quiet && pair.choice.kind.is_some_and(|kind| kind > PathKind::Lan),
        };
        let is_cut_off = pair.path.is_in_short_outage(now)
            && !context.works
            && member.reports.state(&self.own.name) == PathState::Direct;
        let Some(pair) = self.pairs.get_mut(peer) else { return };
        pair.path.set_context(context);
        pair.puncher.set_rtt(pair.path.line_rtt());
        let until = now + RETURN_TIMEOUT + pair.path.line_rtt();
        if is_cut_off {
            pair.path.pin_endpoint(until);
        }
        if is_cut_off || pair.path.is_answering() {
            pair.puncher.postpone(until);
        }
    }

    /// Leaves or rejoins the controller's route to a peer. `before` is the route before the latest probes were judged.
    pub(super) fn steer(&mut self, now: u64, peer: &str, before: &Route) {
        let Some(pair) = self.pairs.get(peer) else { return };
        let fallback = pair.fallback.next(
            now,
            &pair.path,
            &pair.delivery,
            || self.common_relay(peer),
            || self.spare_relays(peer),
        );
        let Some(pair) = self.pairs.get_mut(peer) else { return };
        pair.path.set_route(now, pair.path.assigned().clone(), fallback.route());
        pair.fallback = fallback;
        if pair.path.route() != before {
            pair.delivery.route_changed(now);
            (self.changed, self.rerouted) = (true, true);
        }
    }

    /// The first relay by name that this node reaches, preferably one that reached the peer when it last reported.
    /// If one end reaches no relay, it is the one that worked last.
    fn common_relay(&self, peer: &str) -> Option<Arc<str>> {
        let is_reached = |relay: &&String| {
            self.pairs.get(*relay).is_some_and(|pair| pair.path.state() == PathState::Direct)
        };
        let misses_peer = |relay: &&String| {
            self.members.get(*relay).is_none_or(|relay| relay.reports.state(peer) != PathState::Direct)
        };
        let last = self.pairs.get(peer)?.last_relay.as_deref().and_then(|last| self.relays.get(last));
        let rank = |relay: &&String| misses_peer(relay).then(|| Some(*relay) != last);
        self.relays.iter().filter(is_reached).min_by_key(rank).or(last).map(|relay| relay.as_str().into())
    }
}

impl Pair {
    /// Takes the controller's route.
    pub(super) fn assign(&mut self, now: u64, route: Route) {
        if route == *self.path.assigned() {
            return;
        }
        if route.relay() != self.path.route().relay() {
            self.delivery.route_changed(now);
        }
        self.fallback =
            Fallback::on_assignment(now, &route, &self.path, &self.delivery, self.last_relay.clone());
        self.path.set_route(now, route, self.fallback.route());
    }

    pub(super) fn answered(&mut self, now: u64, sequence: u64) {
        if self.delivery.answered(now, sequence) {
            self.last_relay = self.path.route().relay().map(Into::into);
        } else {
            let losses = self.path.route_losses();
            self.path.on(now, PathEvent::Answer(sequence));
            if self.path.route_losses() < losses {
                self.delivery.path_recovered();
            }
        }
    }

    /// Judges the probes of path and route, and returns what has to be done now.
    pub(super) fn poll(&mut self, now: u64) -> Vec<PathEffect> {
        let losses = self.path.route_losses();
        let effects = self.path.poll(now);
        if self.path.route_losses() > losses {
            self.delivery.path_lost(now);
        }
        if !effects.is_empty() {
            self.delivery.path_probed();
        }
        let sequence = self.delivery.poll(now, self.path.route_timeout(), self.path.covers_route());
        let probe = sequence.map(|sequence| PathEffect::Probe { way: ProbeWay::Pods, sequence, size: 0 });
        probe.into_iter().chain(effects).collect()
    }

    pub(super) fn wake(&self, now: u64) -> u64 {
        self.path.wake(now).min(self.delivery.wake(self.path.covers_route()))
    }
}
