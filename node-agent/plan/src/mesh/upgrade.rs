//! Moves a peer to a better endpoint while its path works. Times are in milliseconds.
//!
//! WireGuard has one endpoint per peer, so the better ones are asked outside the tunnel. One that answers three times in
//! a row replaces the endpoint in place, which keeps the session. The peer follows as soon as a packet arrives from there.

use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The pause between two rounds of questions. It doubles with each move, up to the limit, so that an endpoint that answers
/// questions and then fails does not cause flapping.
const PAUSE: u64 = 15_000;
const MAX_PAUSE: u64 = 600_000;
/// A move that was this long ago no longer counts.
const FORGIVEN: u64 = 2 * MAX_PAUSE;
/// The questions of a round, and the least time between them.
const QUESTIONS: u32 = 3;
const STEP: u64 = 500;
/// How long a new endpoint is on trial.
const TRIAL: u64 = 10_000;
/// Packets that are still under way on the old path move the endpoint back. For this long it is checked closely, at that
/// interval.
const ROAMING: u64 = 2000;
const ROAMING_INTERVAL: u64 = 50;
/// The consecutive lost probes that end a trial.
const TRIAL_LOSSES: u32 = 2;

/// What an [`Upgrade`] needs to know about the path.
#[derive(Debug)]
pub(super) struct UpgradeFacts {
    /// The peer's endpoint in the device.
    pub(super) endpoint: Option<SocketAddr>,
    /// The endpoints of a better kind, best first.
    pub(super) better: Vec<SocketAddr>,
    pub(super) is_proven: bool,
    pub(super) losses: u32,
    pub(super) rtt: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UpgradeEffect {
    Ask(SocketAddr),
    Move(SocketAddr),
}

/// The search for a better endpoint of one peer.
#[derive(Debug, Clone, Default)]
pub(super) struct Upgrade {
    state: State,
    /// When the state is next looked at.
    due: u64,
    /// The number of recent moves, and the time of the latest.
    moves: (u32, u64),
}

#[derive(Debug, Clone, Default)]
enum State {
    #[default]
    Resting,
    /// How often the endpoints were asked, and how often each has answered.
    Asking(u32, BTreeMap<SocketAddr, u32>),
    Trial {
        endpoint: SocketAddr,
        previous: Option<SocketAddr>,
        /// Whether the previous endpoint worked.
        may_revert: bool,
    },
}

impl Upgrade {
    /// Records that the peer has answered a question at this endpoint.
    pub(super) fn answered(&mut self, at: SocketAddr) {
        if let State::Asking(_, answers) = &mut self.state {
            answers.entry(at).and_modify(|count| *count += 1);
        }
    }

    pub(super) fn is_on_trial(&self) -> bool {
        matches!(self.state, State::Trial { .. })
    }

    /// Whether [`poll`](Self::poll) may have something to do.
    pub(super) fn is_due(&self, now: u64) -> bool {
        now >= self.due || self.is_on_trial()
    }

    /// When to [`poll`](Self::poll) next, if that cannot wait for the next regular reading of the device.
    pub(super) fn wake(&self) -> Option<u64> {
        (!matches!(self.state, State::Resting)).then_some(self.due)
    }

    pub(super) fn poll(&mut self, now: u64, facts: &UpgradeFacts) -> Vec<UpgradeEffect> {
        match std::mem::take(&mut self.state) {
            State::Resting if facts.better.is_empty() => Vec::new(),
            State::Resting => self.ask(now, facts, 0, facts.better.iter().map(|at| (*at, 0)).collect()),
            State::Asking(asked, mut answers) => {
                answers.retain(|at, count| *count >= asked && facts.better.contains(at));
                match facts.better.iter().find(|at| answers.contains_key(at)) {
                    None => self.rest(now, None),
                    Some(_) if asked < QUESTIONS => self.ask(now, facts, asked, answers),
                    Some(&endpoint) => {
                        self.moves = (self.recent_moves(now) + 1, now);
                        self.state =
                            State::Trial { endpoint, previous: facts.endpoint, may_revert: facts.is_proven };
                        self.due = now + ROAMING_INTERVAL;
                        vec![UpgradeEffect::Move(endpoint)]
                    }
                }
            }
            State::Trial { previous, may_revert, .. } if may_revert && facts.losses >= TRIAL_LOSSES => {
                self.rest(now, previous)
            }
            State::Trial { .. } if now >= self.moves.1 + TRIAL + 2 * facts.rtt => self.rest(now, None),
            trial @ State::Trial { endpoint, previous, .. } => {
                let is_early = now < self.moves.1 + ROAMING + 2 * facts.rtt;
                (self.state, self.due) = (trial, now + if is_early { ROAMING_INTERVAL } else { STEP });
                Vec::from_iter(
                    (is_early && facts.endpoint == previous).then_some(UpgradeEffect::Move(endpoint)),
                )
            }
        }
    }

    fn ask(
        &mut self,
        now: u64,
        facts: &UpgradeFacts,
        asked: u32,
        answers: BTreeMap<SocketAddr, u32>,
    ) -> Vec<UpgradeEffect> {
        let questions = answers.keys().copied().map(UpgradeEffect::Ask).collect();
        (self.state, self.due) = (State::Asking(asked + 1, answers), now + STEP + 2 * facts.rtt);
        questions
    }

    fn rest(&mut self, now: u64, back_to: Option<SocketAddr>) -> Vec<UpgradeEffect> {
        let doublings = self.recent_moves(now).saturating_sub(1);
        self.due = now + PAUSE.saturating_mul(2_u64.saturating_pow(doublings)).min(MAX_PAUSE);
        Vec::from_iter(back_to.map(UpgradeEffect::Move))
    }

    fn recent_moves(&self, now: u64) -> u32 {
        if now < self.moves.1 + FORGIVEN { self.moves.0 } else { 0 }
    }

    /// Records that the peer has stayed on a path that nothing beats, so that the next search starts without a long pause.
    pub(super) fn settled(&mut self, now: u64) {
        if matches!(self.state, State::Resting) && now >= self.moves.1 + 4 * PAUSE {
            (self.moves.0, self.due) = (0, now);
        }
    }
}
