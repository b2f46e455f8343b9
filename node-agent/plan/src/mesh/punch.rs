//! UDP hole punching between two nodes behind NATs or firewalls, one attempt after the other. It is a state machine
//! over time in milliseconds.
//!
//! The NAT of Linux gives a flow another port if an unanswered packet from the other side arrived before and the router
//! did not drop it. Neither end may therefore send a packet that arrives before both ends have opened their NATs. Each
//! end stops sending, sends openers whose TTL expires on the way, and announces that in its Node ([`Punch`]). It starts
//! to send once the other end has announced the same. WireGuard's own port may have received such a packet before. Each
//! attempt therefore uses a fresh port, with a new mapping, to which packets of this peer alone are rewritten.
//!
//! A hard NAT maps each destination to another port. A node behind one opens many ports, and the other end sends to
//! many ports of the router: by the birthday paradox, 256 open ports and 1024 tried ones meet in 98 of 100 attempts.
//! Two nodes behind hard NATs use a relay.

use std::net::SocketAddr;

use litek8s_crds::{NatClass, Punch, PunchStep};

/// How long an attempt may take until both ends have opened their NATs, and then until the path works. Both are shorter
/// than the 30 s for which Linux keeps the mapping of an unanswered packet.
const OPENING: u64 = 10_000;
const TRYING: u64 = 6000;
/// How long the path may take to be proven once a probe was answered through the hole.
const PROVING: u64 = 20_000;
/// Each of these steps gets four round trips more, for messages through the API and a handshake, but at most this.
const MAX_EXTENSION: u64 = 18_000;
/// How long an end has to be silent before it opens its NAT.
const QUIET: u64 = 300;
/// Within this time the other end joins an attempt, if both have the API.
const JOIN_TIME: u64 = 1000;
/// The pauses before attempts. The first ones are short but not zero, because a path may come up without hole punching;
/// later ones grow, because no attempt may ever succeed.
const PAUSES: [u64; 8] = [2000, 2000, 10_000, 60_000, 120_000, 240_000, 480_000, 900_000];
/// The pause after a path failed. Its mappings still exist for a while, so it may recover by itself.
const FALLEN: u64 = 12_000;
/// The first local port for attempts, and the number of blocks of [`OPENED_PORTS`] that follow. All of them are below
/// the ephemeral ports of the kernel (`ip_local_port_range`).
const PORTS: (u16, u64) = (20_000, 48);
/// How many ports a node behind a hard NAT opens, and how many the other end tries.
const OPENED_PORTS: u16 = 256;
const TRIED_PORTS: u16 = 1024;

/// What the next step of an attempt depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PunchFacts {
    /// Whether this end starts the attempts: the one whose name sorts first does.
    pub leads: bool,
    /// The kind of NAT that this end is behind.
    pub own: NatClass,
    /// The kind of NAT that the other end is behind.
    pub other: NatClass,
    /// Whether the direct path works.
    pub direct: bool,
    /// What the other end announces about its attempt.
    pub theirs: Option<Punch>,
}

/// An output of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PunchEffect {
    /// Remove the peer's endpoint so that nothing is sent to it, or allow an endpoint again.
    Hush(bool),
    /// Ask two peers with public addresses from which address and port they see packets of this local port. The answer
    /// is passed to [`mapped`](Puncher::mapped).
    Discover {
        /// The local port.
        port: u16,
    },
    /// Send openers from each of these ports: small packets whose TTL expires between the NATs of both ends.
    Open {
        /// The first local port, and the number of ports.
        ports: (u16, u16),
        /// The destination.
        to: SocketAddr,
    },
    /// Send small packets to random ports of an address, as the right port is unknown.
    Spray {
        /// The local port.
        from: u16,
        /// The destination address. Its port is ignored.
        to: SocketAddr,
        /// The number of packets.
        count: u16,
    },
    /// Rewrite WireGuard's port to this one, in packets to and from the peer's address. `None` removes the rewriting.
    Rewrite(Option<u16>),
    /// Set the peer's endpoint.
    Aim(SocketAddr),
}

/// The attempts with one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Puncher {
    step: Step,
    /// Identifies the current or last attempt. The leading end chooses it.
    epoch: u64,
    /// The last attempt of the other end that this one took part in.
    followed: Option<u64>,
    attempt: usize,
    /// The local port of the current attempt.
    port: u16,
    /// The address and port from which others see packets of that port.
    at: Option<SocketAddr>,
    /// Whether a [`Rewrite`](PunchEffect::Rewrite) is in effect.
    rewritten: bool,
    /// Whether a probe was answered in the current attempt.
    answered: bool,
    /// The round trip time to the peer, by any route.
    rtt: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// No attempt is in progress until this time.
    Idle(u64),
    /// Silent since this time, and waiting for the other end.
    Ready(u64),
    Opened(u64),
    Trying(u64),
    /// The direct path works.
    Done,
}

impl Puncher {
    /// Creates the state before the first attempt. An epoch must never be reused, so `epoch` has to be higher than
    /// those of all earlier agents; the current time in seconds since 1970 is. `rewritten` tells whether a
    /// [`Rewrite`](PunchEffect::Rewrite) of an earlier agent is in effect.
    pub fn new(now: u64, epoch: u64, rewritten: bool) -> Self {
        let step = Step::Idle(now + PAUSES[0]);
        Self {
            step,
            epoch,
            followed: None,
            attempt: 0,
            port: PORTS.0,
            at: None,
            rewritten,
            answered: false,
            rtt: 0,
        }
    }

    /// What to announce in the own Node; `None` if no attempt is in progress.
    pub fn said(&self) -> Option<Punch> {
        let step = match self.step {
            Step::Idle(_) | Step::Done => return None,
            Step::Ready(_) => PunchStep::Ready,
            Step::Opened(_) | Step::Trying(_) => PunchStep::Opened,
        };
        Some(Punch { epoch: self.epoch, step, at: self.at })
    }

    /// Records from which address and port others see packets of a local port.
    pub fn mapped(&mut self, port: u16, at: SocketAddr) {
        if port == self.port {
            self.at = Some(at);
        }
    }

    /// Processes the arrival of one of the packets that the other end sent to many ports.
    pub fn hit(&mut self, port: u16, facts: &PunchFacts) -> Vec<PunchEffect> {
        let Some(at) = facts.theirs.as_ref().and_then(|theirs| theirs.at) else { return Vec::new() };
        let trying = matches!(self.step, Step::Opened(_) | Step::Trying(_));
        let opened = (self.port..self.port.saturating_add(OPENED_PORTS)).contains(&port);
        if facts.own != NatClass::Hard || !trying || !opened || self.rewritten {
            return Vec::new();
        }
        self.rewritten = true;
        vec![PunchEffect::Rewrite(Some(port)), PunchEffect::Hush(false), PunchEffect::Aim(at)]
    }

    /// Records that a probe was answered. The hole is open then, and a busy machine gets more time to prove the path.
    pub(super) fn answered(&mut self) {
        self.answered = matches!(self.step, Step::Trying(_));
    }

    /// Processes a packet from the peer that has arrived although this end is silent. The hole is open then, and waiting
    /// for an end that has not heard of the attempt would only keep ending the session.
    pub(super) fn received(&mut self, now: u64, facts: &PunchFacts) -> Vec<PunchEffect> {
        let has_joined = facts.theirs.as_ref().is_some_and(|theirs| theirs.epoch == self.epoch);
        let is_overdue = matches!(self.step, Step::Ready(since) if now >= since + JOIN_TIME);
        if is_overdue && !has_joined { self.give_up(now) } else { Vec::new() }
    }

    pub(super) fn set_rtt(&mut self, rtt: u64) {
        self.rtt = rtt;
    }

    /// Starts no attempt before `until`. One would close the hole that there is.
    pub(super) fn postpone(&mut self, until: u64) {
        if let Step::Idle(next) = &mut self.step {
            *next = until.max(*next);
        }
    }

    fn extended(&self, timeout: u64) -> u64 {
        timeout + (4 * self.rtt).min(MAX_EXTENSION)
    }

    /// Makes the next attempt soon, because the network of one end has changed and hole punching may work now.
    pub fn moved(&mut self, now: u64) {
        self.attempt = 0;
        if let Step::Idle(until) = self.step {
            self.step = Step::Idle(until.min(now + PAUSES[0]));
        }
    }

    /// Returns what has to be done now.
    pub fn poll(&mut self, now: u64, facts: &PunchFacts) -> Vec<PunchEffect> {
        if facts.direct && self.step != Step::Done {
            let under_way = self.said().is_some();
            self.step = Step::Done;
            return if under_way { vec![PunchEffect::Hush(false)] } else { Vec::new() };
        }
        let is_superseded = !facts.leads
            && worthwhile(facts.own, facts.other)
            && facts.theirs.as_ref().is_some_and(|theirs| theirs.epoch != self.epoch);
        match self.step {
            Step::Done if !facts.direct => {
                (self.step, self.attempt) = (Step::Idle(now + FALLEN), 0);
                Vec::new()
            }
            Step::Done => Vec::new(),
            Step::Idle(until) => self.idle(now, until, facts),
            // The leading end has given this attempt up, so waiting for it would only miss the next one too.
            Step::Ready(_) if is_superseded => self.idle(now, now, facts),
            Step::Ready(since) => self.ready(now, since, facts),
            Step::Opened(since) => self.opened(now, since, facts),
            Step::Trying(since)
                if now >= since + self.extended(if self.answered { PROVING } else { TRYING }) =>
            {
                self.give_up(now)
            }
            Step::Trying(_) => Vec::new(),
        }
    }

    fn idle(&mut self, now: u64, until: u64, facts: &PunchFacts) -> Vec<PunchEffect> {
        if !worthwhile(facts.own, facts.other) {
            return Vec::new();
        }
        let epoch = match &facts.theirs {
            _ if facts.leads && now >= until => self.epoch.saturating_add(1),
            // The epochs of two agents come from different clocks and starts: they are never ordered.
            Some(theirs) if !facts.leads && self.followed != Some(theirs.epoch) => {
                *self.followed.insert(theirs.epoch)
            }
            Some(_) | None => return Vec::new(),
        };
        (self.epoch, self.at, self.step, self.answered) = (epoch, None, Step::Ready(now), false);
        self.port = PORTS.0 + u16::try_from(epoch % PORTS.1).unwrap_or_default() * OPENED_PORTS;
        let mut effects = vec![PunchEffect::Hush(true)];
        if std::mem::take(&mut self.rewritten) {
            effects.push(PunchEffect::Rewrite(None));
        }
        effects.push(PunchEffect::Discover { port: self.port });
        effects
    }

    fn ready(&mut self, now: u64, since: u64, facts: &PunchFacts) -> Vec<PunchEffect> {
        if now >= since + self.extended(OPENING) {
            return self.give_up(now);
        }
        let theirs = facts.theirs.as_ref().filter(|theirs| theirs.epoch == self.epoch);
        let Some(to) = theirs.and_then(|theirs| theirs.at).filter(|_| self.at.is_some()) else {
            return Vec::new();
        };
        if now < since + QUIET.max(self.rtt) {
            return Vec::new();
        }
        self.step = Step::Opened(now);
        let ports = (self.port, if facts.own == NatClass::Hard { OPENED_PORTS } else { 1 });
        vec![PunchEffect::Open { ports, to }]
    }

    fn opened(&mut self, now: u64, since: u64, facts: &PunchFacts) -> Vec<PunchEffect> {
        if now >= since + self.extended(OPENING) {
            return self.give_up(now);
        }
        let theirs = facts.theirs.as_ref().filter(|theirs| theirs.epoch == self.epoch);
        let opened = theirs.filter(|theirs| theirs.step == PunchStep::Opened);
        let Some(to) = opened.and_then(|theirs| theirs.at) else { return Vec::new() };
        self.step = Step::Trying(now);
        // A node behind a hard NAT waits for a packet from the other end to arrive, which shows the port to use.
        if facts.own == NatClass::Hard {
            return Vec::new();
        }
        self.rewritten = true;
        let mut effects = vec![PunchEffect::Rewrite(Some(self.port))];
        if facts.other == NatClass::Hard {
            // The peer has no endpoint yet, so WireGuard sends nothing until a packet from the other end arrives.
            let spray = PunchEffect::Spray { from: self.port, to, count: TRIED_PORTS };
            effects.extend([PunchEffect::Hush(false), spray]);
        } else {
            effects.extend([PunchEffect::Hush(false), PunchEffect::Aim(to)]);
        }
        effects
    }

    fn give_up(&mut self, now: u64) -> Vec<PunchEffect> {
        self.attempt += 1;
        self.step = Step::Idle(now + PAUSES[self.attempt.min(PAUSES.len() - 1)]);
        let mut effects = vec![PunchEffect::Hush(false)];
        if std::mem::take(&mut self.rewritten) {
            effects.push(PunchEffect::Rewrite(None));
        }
        effects
    }
}

/// Whether an attempt is needed and can succeed. A node without NAT or firewall is reachable anyway, and two hard NATs
/// cannot be traversed.
fn worthwhile(own: NatClass, other: NatClass) -> bool {
    let of = |class| matches!(class, NatClass::Firewalled | NatClass::Easy | NatClass::Hard);
    of(own) && of(other) && (own, other) != (NatClass::Hard, NatClass::Hard)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_from_the_peer_ends_an_attempt_that_it_has_not_joined() {
        let ends = |now, theirs| {
            let facts =
                PunchFacts { leads: true, own: NatClass::Easy, other: NatClass::Easy, direct: false, theirs };
            let mut puncher = Puncher { step: Step::Ready(0), ..Puncher::new(0, 1, false) };
            puncher.received(now, &facts).contains(&PunchEffect::Hush(false))
        };
        assert!(ends(JOIN_TIME, None) && !ends(JOIN_TIME - 1, None));
        assert!(!ends(JOIN_TIME, Some(Punch { epoch: 1, step: PunchStep::Ready, at: None })));
    }

    #[test]
    fn an_attempt_whose_probes_are_answered_gets_more_time() {
        let facts = PunchFacts {
            leads: true,
            own: NatClass::Easy,
            other: NatClass::Easy,
            direct: false,
            theirs: None,
        };
        let mut silent = Puncher { step: Step::Trying(0), ..Puncher::new(0, 1, true) };
        let mut answered = silent.clone();
        answered.answered();
        assert!(silent.poll(TRYING, &facts).contains(&PunchEffect::Rewrite(None)));
        assert_eq!(answered.poll(TRYING, &facts), []);
        assert!(answered.poll(PROVING, &facts).contains(&PunchEffect::Rewrite(None)));
    }
}
