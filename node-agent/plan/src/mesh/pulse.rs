//! A series of probes over one path: which of them were answered, and the round trip time.

use std::collections::VecDeque;

/// How many probes are remembered. Answers to older ones are ignored.
const REMEMBERED: usize = 8;
/// The shortest and the longest time, in milliseconds, after which an unanswered probe counts as lost.
const PATIENCE: (u64, u64) = (250, 1000);
/// The same time before the first answer, when the round trip time is unknown.
const FIRST_PATIENCE: u64 = 500;

/// The probes over one path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Pulse {
    sent: VecDeque<Sent>,
    /// The latest probe, until it is answered or lost.
    waiting: Option<Sent>,
    /// When the latest probe was sent.
    last: Option<u64>,
    /// The smoothed round trip time in milliseconds, with the weights of TCP (RFC 6298).
    rtt: Option<u64>,
    /// Answers since the latest loss.
    pub(super) streak: u32,
    /// Losses since the latest answer.
    pub(super) losses: u32,
    /// Whether a probe of full size was lost. All following probes have full size too, until one is answered.
    full_lost: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sent {
    sequence: u64,
    at: u64,
    full: bool,
}

impl Pulse {
    /// Whether the latest probe has just been lost; returns true once for each loss.
    pub(super) fn lost(&mut self, now: u64) -> bool {
        let Some(waiting) = self.waiting.filter(|sent| now >= sent.at + self.patience()) else {
            return false;
        };
        self.waiting = None;
        self.streak = 0;
        self.losses += 1;
        self.full_lost |= waiting.full;
        true
    }

    /// Whether a probe is due: `interval` milliseconds after the previous one was sent, and never while that one is
    /// unresolved.
    pub(super) fn due(&self, now: u64, interval: u64) -> bool {
        self.waiting.is_none() && now >= self.next(interval)
    }

    /// Whether the latest probe is neither answered nor lost.
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Whether a probe of full size was lost and none was answered since.
    pub(super) fn lacks_full(&self) -> bool {
        self.full_lost
    }

    /// Resets the losses after a search found the size that gets through; that is the full size from now on.
    pub(super) fn works(&mut self) {
        (self.waiting, self.losses, self.full_lost) = (None, 0, false);
    }

    /// When this state has to be looked at again.
    pub(super) fn wake(&self, interval: u64) -> u64 {
        self.waiting.map_or_else(|| self.next(interval), |sent| sent.at + self.patience())
    }

    fn next(&self, interval: u64) -> u64 {
        self.last.map_or(0, |last| last + interval)
    }

    /// Records a probe. Returns whether it has to have full size, because the caller asks for it or because one was
    /// lost.
    pub(super) fn send(&mut self, now: u64, sequence: u64, full: bool) -> bool {
        let full = full || self.full_lost;
        let sent = Sent { sequence, at: now, full };
        self.sent.truncate(REMEMBERED - 1);
        self.sent.push_front(sent);
        (self.waiting, self.last) = (Some(sent), Some(now));
        full
    }

    /// Records an answer. Returns false if it belongs to no remembered probe.
    pub(super) fn answered(&mut self, now: u64, sequence: u64) -> bool {
        let Some(at) = self.sent.iter().position(|sent| sent.sequence == sequence) else { return false };
        let Some(sent) = self.sent.remove(at) else { return false };
        if self.waiting == Some(sent) {
            self.waiting = None;
        }
        let took = now.saturating_sub(sent.at);
        self.rtt = Some(self.rtt.map_or(took, |rtt| (7 * rtt + took) / 8));
        // After the loss of a full-size probe, the answer to a small one does not show that the path works.
        if sent.full || !self.full_lost {
            self.full_lost = false;
            self.losses = 0;
            self.streak += 1;
        }
        true
    }

    /// The smoothed round trip time in milliseconds.
    pub(super) fn rtt(&self) -> Option<u64> {
        self.rtt
    }

    /// After how many milliseconds an unanswered probe counts as lost.
    pub(super) fn patience(&self) -> u64 {
        self.rtt.map_or(FIRST_PATIENCE, |rtt| (2 * rtt + 100).clamp(PATIENCE.0, PATIENCE.1))
    }
}
