//! The state of the path to one peer, as probes show it. It is a state machine over time in milliseconds, of any
//! monotonic clock.
//!
//! A probe is an echo request through the tunnel to the peer's probe address; some are as large as the tunnel's MTU
//! allows. Only answers count, because a WireGuard handshake or keepalive does not show that payload arrives. A path
//! has failed after three consecutive losses. The probes after a loss follow each other at once, so a cut is detected
//! within about two seconds on a fast line. A path that fails repeatedly within a short time needs more consecutive
//! answers each time before it is used again, so traffic of a lossy path settles on a relay.

mod relay;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use litek8s_crds::{PathState, PeerReport, Route};

use super::fit::Fit;
use super::pulse::{MAX_LOSSES, Pulse};
use super::timeout::covering;

/// The interval between probes of a path that carries traffic or does not work, in milliseconds, as all times here.
const INTERVAL: u64 = 1000;
/// The interval between probes of a path that has answered, but is not proven yet.
const QUICK: u64 = 250;
/// The longest interval between probes of an idle path.
const IDLE_MOST: u64 = 10_000;
/// The shortest interval between probes of a path that leaves the LAN and has carried nothing else for a while.
const QUIET: u64 = 10_000;
/// A path is idle if its byte counters grow by no more than this between two readings: the size of probes and
/// keepalives.
const IDLE_BYTES: u64 = 4096;
/// The size of a keepalive, which gets no answer.
const KEEPALIVE_BYTES: u64 = 32;
/// The maximum number of probes per second that a node sends to all idle peers together.
const IDLE_RATE: u64 = 50;
/// How long a new path may take to answer before it is reported as unreachable.
const GRACE: u64 = 3000;
/// The number of consecutive answers that a failed path needs: after the first failure, and at most.
const PROOF: (u32, u32) = (3, 48);
/// A path that worked for this long starts again with the lowest number of answers after its next failure.
const FORGIVEN: u64 = 60_000;
/// How long each candidate endpoint is tried, unless the line is known to be slower.
const TRIAL: u64 = 2000;
/// The next candidate aborts a handshake. So while no route shows the round trip, some rounds through the candidates
/// leave time for a slow line: one in this many for a path that has never answered, and for one that has.
const SLOW_TRIAL: u64 = 4000;
const SLOW_ROUND_EVERY: (u32, u32) = (3, 8);
/// For how long after its failure a path is expected to return as it was. A WireGuard session has at least a minute
/// left at any time (`REJECT_AFTER_TIME` less `REKEY_AFTER_TIME`).
const SHORT_OUTAGE: u64 = 45_000;
/// How long a path counts as new, and how long each candidate endpoint is tried during that time.
const EARLY: (u64, u64) = (1200, 400);
/// How long a failed path keeps its endpoint before others are tried.
const FALLEN: u64 = 10_000;
/// How long the endpoint stays unchanged after an attempt at hole punching.
const OPENED: u64 = 5000;
/// How long the endpoint stays unchanged after a packet from the peer arrived.
const HEARD: u64 = 5000;

/// The two paths to a peer that are probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbeWay {
    /// Between the nodes' probe addresses, which are always in the peer's own WireGuard entry.
    Direct,
    /// Between the nodes' addresses on the pod side. These packets take the same route as those of pods.
    Pods,
}

/// An input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathEvent {
    /// The probe with this sequence number was answered.
    Answer(u64),
    /// WireGuard's byte counters, and the endpoint of the peer's latest packets. While the path does not work, this
    /// event must precede every [`poll`](Path::poll): a peer that has just made contact by itself must not be recreated
    /// with another endpoint.
    Counters {
        /// The endpoint.
        endpoint: Option<SocketAddr>,
        /// Received.
        received: u64,
        /// Sent.
        sent: u64,
    },
    /// The endpoints at which the peer may be reached, best first.
    Aims(Vec<SocketAddr>),
    /// The controller's route to the peer's pods.
    Route(Route),
    /// The relay to use if that of the route fails, before the controller knows about the failure.
    Standby(Option<Arc<str>>),
    /// Whether nothing may be sent to the peer because hole punching is in progress.
    Hush(bool),
    /// The state that an earlier agent reported. It counts until probes show more.
    Known(PathState),
}

/// An output of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathEffect {
    /// Send a probe.
    Probe {
        /// Which path it tests.
        way: ProbeWay,
        /// The number that the answer repeats.
        sequence: u64,
        /// The size of the packet in bytes, limited by the device's MTU.
        size: u32,
    },
    /// Set the peer's endpoint once, in the next pass.
    Aim(SocketAddr),
}

/// The path to one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    state: PathState,
    born: u64,
    /// When the current state began.
    since: u64,
    /// Whether the state is that of an earlier agent, not yet confirmed by a probe.
    inherited: bool,
    direct: Pulse,
    pods: Pulse,
    /// The largest packet that gets through, for each of the two paths.
    fits: (Fit, Fit),
    sequence: u64,
    idle: u64,
    /// The number of consecutive answers that prove the path.
    proof: u32,
    hushed: bool,
    aims: Vec<SocketAddr>,
    /// The index of the next candidate endpoint, and when to try it.
    aim: (usize, u64),
    /// The completed rounds through the candidates.
    rounds: u32,
    /// Until when the endpoint stays, whatever other candidates appear.
    pinned: u64,
    /// Until when the latest failure counts as a short outage.
    short_outage: u64,
    context: RouteContext,
    /// The endpoint in use, if the peer has stopped offering it.
    withdrawn: Option<SocketAddr>,
    counters: Counters,
    /// The current route to the peer's pods, and when it began.
    route: (Route, u64),
    /// The route and the standby relay that the controller determined.
    told: (Route, Option<Arc<str>>),
    /// The route that this node has chosen instead.
    fallback: Option<Route>,
    /// Failed relays, and until when each is reported.
    blamed: BTreeMap<Arc<str>, u64>,
}

/// What other probes than a path's own show about the route to its peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RouteContext {
    /// The round trip time to the peer's pods, or to their relay if that is longer.
    pub(super) rtt: u64,
    /// Whether the peer's pods are reached.
    pub(super) works: bool,
    /// Whether this node reaches neither the assigned relay nor its standby.
    pub(super) relays_down: bool,
    /// When a large packet may last have been sent to the peer, and to the relay of its route.
    pub(super) large_sent: (u64, u64),
    /// Whether the direct path leaves the LAN, and carries only probes.
    pub(super) is_quiet: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Counters {
    endpoint: Option<SocketAddr>,
    received: u64,
    sent: u64,
    /// When the last packet from the peer arrived.
    heard: Option<u64>,
    /// The time until which the path counts as busy.
    busy: u64,
    /// The bytes received and sent at the last reading of the device, be it for another path.
    sampled: (u64, u64),
    /// Whether the direct path was answering when `endpoint` was read.
    proven: bool,
}

/// The interval between probes of an idle path in milliseconds, for a node with this many peers.
pub fn idle_interval(peers: usize) -> u64 {
    let fair = u64::try_from(peers).unwrap_or(u64::MAX).saturating_mul(1000) / IDLE_RATE;
    fair.clamp(INTERVAL, IDLE_MOST)
}

/// The number of consecutive answers that prove a path for which an earlier agent reported this state.
fn first_proof(known: PathState) -> u32 {
    if known == PathState::Unreachable { PROOF.0 } else { 1 }
}

impl Path {
    /// Creates a path in the state that an earlier agent reported. `idle` is the interval of probes while it is idle
    /// (see [`idle_interval`]).
    pub fn new(now: u64, known: PathState, idle: u64) -> Self {
        Self {
            state: known,
            born: now,
            since: now,
            inherited: true,
            direct: Pulse::default(),
            pods: Pulse::default(),
            fits: (Fit::default(), Fit::default()),
            sequence: 0,
            idle,
            proof: first_proof(known),
            hushed: false,
            aims: Vec::new(),
            aim: (0, now),
            rounds: 0,
            pinned: 0,
            short_outage: 0,
            context: RouteContext::default(),
            withdrawn: None,
            counters: Counters::default(),
            route: (Route::Direct, now),
            told: (Route::Direct, None),
            fallback: None,
            blamed: BTreeMap::new(),
        }
    }

    /// The state of the direct path.
    pub fn state(&self) -> PathState {
        self.state
    }

    /// The endpoint of the peer's latest packets, when the device was last read.
    pub fn endpoint(&self) -> Option<SocketAddr> {
        self.counters.endpoint
    }

    /// The smoothed round trip time of the direct path, in milliseconds.
    pub fn rtt(&self) -> Option<u64> {
        self.direct.timeout.rtt()
    }

    /// The round trip time to the peer by whichever route is known. Waits for the other end grow with it.
    pub(super) fn line_rtt(&self) -> u64 {
        self.context.rtt.max(self.route_pulse().timeout.rtt().unwrap_or_default())
    }

    pub(super) fn set_context(&mut self, context: RouteContext) {
        (self.context, self.pods.timeout.expected) = (context, context.rtt);
    }

    /// The controller's relay and its standby.
    pub(super) fn relays(&self) -> impl Iterator<Item = &str> {
        self.told.0.relay().into_iter().chain(self.told.1.as_deref())
    }

    /// Whether the direct path has failed recently, and the peer has offered no new endpoint since.
    pub(super) fn is_in_short_outage(&self, now: u64) -> bool {
        self.state == PathState::Unreachable && now < self.short_outage
    }

    /// Tries no other endpoint before `until`, which keeps the WireGuard session.
    pub(super) fn pin_endpoint(&mut self, until: u64) {
        (self.pinned, self.aim.1) = (self.pinned.max(until), self.aim.1.max(until));
    }

    /// Whether the direct path has answered since its latest loss, be it proven or not.
    pub(super) fn is_answering(&self) -> bool {
        !self.hushed && self.direct.streak > 0
    }

    /// Whether a probe of the direct path was answered since the last attempt at hole punching.
    pub(super) fn has_answered(&self) -> bool {
        !self.hushed && self.direct.has_answered()
    }

    /// The current route to the peer's pods.
    pub fn route(&self) -> &Route {
        &self.route.0
    }

    /// The controller's route.
    pub(super) fn assigned(&self) -> &Route {
        &self.told.0
    }

    /// Sets the controller's route, and the one that replaces it.
    pub(super) fn set_route(&mut self, now: u64, assigned: Route, fallback: Option<Route>) {
        self.fallback = fallback;
        self.on(now, PathEvent::Route(assigned));
    }

    /// Whether the direct path works, and has answered its latest probe.
    pub(super) fn is_proven(&self) -> bool {
        self.state == PathState::Direct && self.direct.streak > 0
    }

    /// Whether the direct path has failed, and shows no sign of a recovery.
    pub(super) fn is_down(&self) -> bool {
        self.state == PathState::Unreachable && !self.is_answering()
    }

    /// The endpoint from which the peer answers, as opposed to one that is only tried.
    pub(super) fn proven_endpoint(&self) -> Option<SocketAddr> {
        self.counters.endpoint.filter(|_| self.counters.proven)
    }

    /// The endpoints at which the peer may be reached, best first.
    pub(super) fn aims(&self) -> &[SocketAddr] {
        &self.aims
    }

    /// The probes of the direct path.
    pub(super) fn direct(&self) -> &Pulse {
        &self.direct
    }

    /// Sends a probe of the full size at once, because that size may no longer get through.
    pub(super) fn check_mtu(&mut self, way: ProbeWay) {
        match way {
            ProbeWay::Direct => self.direct.is_full_due = true,
            ProbeWay::Pods => self.pods.is_full_due = true,
        }
    }

    /// The consecutive losses on the current route.
    pub(super) fn route_losses(&self) -> u32 {
        self.route_pulse().losses()
    }

    /// After how many milliseconds a probe on the current route is lost.
    pub(super) fn route_timeout(&self) -> u64 {
        self.route_pulse().timeout.get()
    }

    fn route_pulse(&self) -> &Pulse {
        if self.route.0.relay().is_some() { &self.pods } else { &self.direct }
    }

    /// Whether these probes stand for the route: they take it, or the other end has no reason to take another.
    pub(super) fn covers_route(&self) -> bool {
        self.route.0.relay().is_some() || self.state == PathState::Direct && self.fallback.is_none()
    }

    /// Discards an earlier agent's report, because the device has no session, as after a boot. Endpoints are then
    /// tried at once, and one answer proves the path.
    pub(super) fn lost_session(&mut self) {
        (self.state, self.inherited) = (PathState::Unknown, false);
        self.proof = first_proof(self.state);
    }

    /// Ends the long pause between the probes of an idle path if packets were sent to the peer and none came back.
    pub(super) fn sample(&mut self, now: u64, received: u64, sent: u64) {
        let before = std::mem::replace(&mut self.counters.sampled, (received, sent));
        if received == before.0 && sent > before.1 + KEEPALIVE_BYTES && !self.direct.is_waiting() {
            self.counters.busy = now + 2 * INTERVAL;
        }
    }

    /// The largest packet that reaches the peer's pods, in bytes. [`u32::MAX`] means that only the device's MTU limits
    /// it.
    pub fn mtu(&self) -> u32 {
        match self.route.0 {
            Route::Via(_) => self.fits.1.size,
            Route::Direct | Route::Unreachable => self.fits.0.size,
        }
    }

    /// The report on this peer, for the annotation of the own Node.
    pub fn report(&self) -> PeerReport {
        PeerReport {
            state: self.state,
            // A loopback address stands for a TLS connection, and means nothing to other nodes.
            endpoint: self
                .counters
                .endpoint
                .filter(|at| self.state == PathState::Direct && !at.ip().is_loopback()),
            failed: self.blamed.keys().map(ToString::to_string).collect(),
        }
    }

    /// Processes an event.
    pub fn on(&mut self, now: u64, event: PathEvent) {
        match event {
            PathEvent::Answer(sequence) => self.answered(now, sequence),
            PathEvent::Counters { endpoint, received, sent } => self.counted(now, endpoint, received, sent),
            PathEvent::Aims(aims) => {
                if aims != self.aims {
                    let offered = self.counters.endpoint.filter(|at| self.aims.contains(at));
                    self.withdrawn = offered.or(self.withdrawn).filter(|at| !aims.contains(at));
                    if aims.iter().any(|at| !self.aims.contains(at) && Some(*at) != self.endpoint()) {
                        self.short_outage = 0;
                    }
                    self.aims = aims;
                    self.aim = (0, now.max(self.pinned));
                }
            }
            PathEvent::Route(route) => {
                self.told.0 = route;
                self.take_way(now);
            }
            PathEvent::Standby(relay) => {
                self.told.1 = relay;
                self.take_way(now);
            }
            PathEvent::Hush(hushed) => {
                if self.hushed && !hushed {
                    // Nothing was sent meanwhile, so nothing was lost.
                    self.direct = Pulse::default();
                    self.direct.timeout.expected = self.line_rtt();
                    self.pinned = now + OPENED + 2 * self.line_rtt();
                    self.aim.1 = self.pinned;
                }
                self.hushed = hushed;
            }
            PathEvent::Known(state) => {
                let silent = !self.direct.has_answered() && self.direct.losses() == 0;
                // The saved state may be older than the report. A path that worked last is given up only after as many
                // losses as the earlier agent would have waited for.
                let works = state == PathState::Direct && self.direct.losses() < MAX_LOSSES;
                if self.inherited && (silent || works) {
                    (self.state, self.since, self.proof) = (state, now, first_proof(state));
                }
            }
        }
    }

    /// Returns what has to be done now.
    pub fn poll(&mut self, now: u64) -> Vec<PathEffect> {
        let mut effects = Vec::new();
        self.blamed.retain(|_, until| *until > now);
        if !self.hushed {
            if self.direct.expire(now) {
                self.missed(now);
            }
            // A relay that carries IPv6 is better than a direct path that does not.
            let last_resort = self.lacks_relay() || !self.blamed.is_empty();
            effects.extend(self.next_aim(now).map(PathEffect::Aim));
            effects.extend(search(
                ProbeWay::Direct,
                now,
                last_resort,
                &mut self.direct,
                &mut self.fits.0,
                &mut self.sequence,
            ));
            let (interval, large_sent) = (self.interval(now), self.context.large_sent.0);
            if let Some(full) = self.direct.send(now, interval, large_sent, &mut self.sequence) {
                let size = if full { self.fits.0.size } else { 0 };
                effects.push(PathEffect::Probe { way: ProbeWay::Direct, sequence: self.sequence, size });
            }
        }
        effects.extend(self.poll_relay(now));
        self.take_way(now);
        effects
    }

    /// When to [`poll`](Self::poll) next.
    pub fn wake(&self, now: u64) -> u64 {
        let relayed = matches!(self.route.0, Route::Via(_));
        let pods = relayed.then(|| self.pods.wake(self.relay_interval()));
        let direct = (!self.hushed).then(|| self.direct.wake(self.interval(now)));
        let aim = (self.silent(now) && !self.hushed && !self.aims.is_empty()).then_some(self.aim.1);
        let blame = self.blamed.values().copied();
        let search = [self.fits.0.wake().filter(|_| !self.hushed), self.fits.1.wake()].into_iter().flatten();
        [pods, direct, aim].into_iter().flatten().chain(blame).chain(search).min().unwrap_or(now + INTERVAL)
    }

    fn interval(&self, now: u64) -> u64 {
        let proving = self.state != PathState::Direct && self.direct.streak > 0;
        if self.direct.losses() > 0 && self.state != PathState::Unreachable {
            0
        } else if proving {
            QUICK
        } else if self.state == PathState::Direct && now >= self.counters.busy {
            if self.context.is_quiet { self.idle.max(QUIET) } else { self.idle }
        } else if self.is_in_short_outage(now) {
            INTERVAL.min(self.idle / 2)
        } else {
            INTERVAL
        }
    }

    fn answered(&mut self, now: u64, sequence: u64) {
        if self.fits.0.answered(sequence) || self.fits.1.answered(sequence) {
            return;
        }
        if self.pods.answered(now, sequence) {
            if let Route::Via(relay) = &self.route.0 {
                self.blamed.remove(relay);
            }
            return;
        }
        if self.direct.answered(now, sequence)
            && self.state != PathState::Direct
            && self.direct.streak >= self.proof
            && self.direct.carries_full
        {
            (self.state, self.since, self.inherited) = (PathState::Direct, now, false);
        }
    }

    fn missed(&mut self, now: u64) {
        let early = self.state == PathState::Unknown && now < self.born + GRACE;
        if self.direct.losses() < MAX_LOSSES || early || self.state == PathState::Unreachable {
            return;
        }
        if self.state == PathState::Direct {
            let soon = now < self.since + FORGIVEN && self.proof >= PROOF.0;
            self.proof = if soon { (self.proof * 2).min(PROOF.1) } else { PROOF.0 };
            (self.short_outage, self.rounds) = (now + SHORT_OUTAGE, 0);
        }
        if self.state == PathState::Direct && self.withdrawn.is_none_or(|at| Some(at) != self.endpoint()) {
            // A path usually recovers with the same endpoint. Trying others would end the WireGuard session.
            self.aim.1 = now + FALLEN;
        }
        (self.state, self.since, self.inherited) = (PathState::Unreachable, now, false);
    }

    fn counted(&mut self, now: u64, endpoint: Option<SocketAddr>, received: u64, sent: u64) {
        self.counters.proven = self.is_proven();
        let before = &mut self.counters;
        before.endpoint = endpoint;
        // The counters of a recreated peer start at zero.
        if received > before.received {
            before.heard = Some(now);
        }
        let moved = received.abs_diff(before.received) + sent.abs_diff(before.sent);
        if moved > IDLE_BYTES {
            before.busy = now + 2 * INTERVAL;
        }
        (before.received, before.sent) = (received, sent);
    }

    /// Whether the peer may have moved to another endpoint, because nothing has arrived from it for a while.
    fn silent(&self, now: u64) -> bool {
        let heard = self.counters.heard.is_some_and(|heard| now < heard + HEARD);
        self.state != PathState::Direct && self.direct.streak == 0 && !heard
    }

    fn next_aim(&mut self, now: u64) -> Option<SocketAddr> {
        if !self.silent(now) || now < self.aim.1 || self.aims.is_empty() {
            return None;
        }
        let aim = self.aims[self.aim.0 % self.aims.len()];
        // The peer of a new path may not know this node yet, and then drops its first packets.
        let early = now < self.born + EARLY.0;
        let trial = if early { EARLY.1 } else { self.trial() };
        self.aim = ((self.aim.0 + 1) % self.aims.len(), now + trial);
        self.rounds = self.rounds.wrapping_add((self.aim.0 == 0 && !early).into());
        Some(aim)
    }

    fn trial(&self) -> u64 {
        let every = if self.direct.has_answered() { SLOW_ROUND_EVERY.1 } else { SLOW_ROUND_EVERY.0 };
        let slow = !self.context.works && self.rounds % every == every - 1;
        covering(self.line_rtt()).max(if slow { SLOW_TRIAL } else { TRIAL })
    }
}

/// Searches for the largest packet that gets through, after full-size probes were lost. An answer during the search
/// shows that the path works, if only for smaller packets.
fn search(
    way: ProbeWay,
    now: u64,
    last_resort: bool,
    pulse: &mut Pulse,
    fit: &mut Fit,
    sequence: &mut u64,
) -> Vec<PathEffect> {
    if fit.end(now) {
        pulse.resized();
    }
    if !fit.due(now, pulse) {
        return Vec::new();
    }
    let sizes = fit.begin(now, pulse.timeout.get(), last_resort, sequence);
    sizes.into_iter().map(|(sequence, size)| PathEffect::Probe { way, sequence, size }).collect()
}

#[cfg(test)]
mod tests;
