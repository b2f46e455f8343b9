//! A series of probes over one path: when the next is due, its size, and which were answered. Times are in milliseconds.
//!
//! Probes never add to congestion. While the latest is unanswered they are a second apart, whatever the round trip, and
//! after a loss they are small until one is answered.

use std::collections::VecDeque;

use super::timeout::{MAX_TIMEOUT, MAX_TIMER_LAG, ProbeTimeout};

/// The number of consecutive losses after which a path has failed.
pub(super) const MAX_LOSSES: u32 = 3;
/// After this many, the WireGuard session may have ended.
const OUTAGE_LOSSES: u32 = 12;
/// The least time between an unanswered probe and the next, unless it is lost earlier.
const PENDING_INTERVAL: u64 = 1000;
/// One in this many probes has the full size while a path is sent large packets.
const FULL_EVERY: u64 = 5;
/// The time between probes of the full size while it is not.
const IDLE_FULL_INTERVAL: u64 = 120_000;
/// The loss rate is a moving average over about this many answers.
const LOSS_MEMORY: u32 = 100;
const MILLION: u32 = 1_000_000;

/// The probes over one path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Pulse {
    /// The unanswered probes, oldest first. Lost ones stay for [`MAX_TIMEOUT`], because a late answer counts.
    sent: VecDeque<Sent>,
    /// When the latest probe was sent, and the latest of full size.
    last: Option<u64>,
    last_full: u64,
    /// The highest sequence number that was answered.
    highest_answered: u64,
    pub(super) timeout: ProbeTimeout,
    /// Answers since the latest loss.
    pub(super) streak: u32,
    /// Losses of probes that were sent after every answered one.
    losses: u32,
    /// Consecutive losses of full-size probes on a path that answers.
    full_losses: u32,
    /// Whether a full-size probe was answered since one was lost or the path failed.
    pub(super) carries_full: bool,
    /// Whether the next probe is sent at once, and has the full size.
    pub(super) is_full_due: bool,
    /// The share of lost probes, in parts per million. Outages and late answers do not count.
    pub(super) loss_rate: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sent {
    sequence: u64,
    at: u64,
    full: bool,
    lost: bool,
    /// Whether this agent was stalled since.
    stalled: bool,
}

impl Pulse {
    /// Gives up the probes whose time is over, and returns whether there were any. They count as one loss, so that a
    /// stall of this agent fails no path, however long it was.
    pub(super) fn expire(&mut self, now: u64) -> bool {
        self.detect_stall(now);
        let timeout = self.timeout.get();
        let mut newest = None;
        for sent in self.sent.iter_mut().filter(|sent| !sent.lost && now >= sent.at + timeout) {
            (sent.lost, newest) = (true, Some(sent.sequence));
            self.full_losses = self.full_losses.saturating_add(sent.full.into());
            self.carries_full &= !sent.full;
        }
        self.sent.retain(|sent| now <= sent.at + MAX_TIMEOUT);
        let Some(newest) = newest else { return false };
        // On a slow path the probes of an outage expire after its end.
        let is_current = newest > self.highest_answered;
        self.losses = self.losses.saturating_add(is_current.into());
        if self.losses() > 0 {
            self.streak = 0;
        }
        if self.losses >= MAX_LOSSES {
            (self.full_losses, self.carries_full) = (0, false);
        }
        true
    }

    fn detect_stall(&mut self, now: u64) {
        if self.deadline().is_some_and(|deadline| now > deadline + MAX_TIMER_LAG) {
            self.sent.iter_mut().for_each(|sent| sent.stalled = true);
        }
    }

    fn pending(&self) -> impl Iterator<Item = &Sent> {
        self.sent.iter().filter(|sent| !sent.lost)
    }

    fn deadline(&self) -> Option<u64> {
        self.pending().next().map(|sent| sent.at + self.timeout.get())
    }

    /// The consecutive losses of all probes, or of the full-size ones. Those get one more try, which leaves time to
    /// search for a size that gets through.
    pub(super) fn losses(&self) -> u32 {
        self.losses.max(self.full_losses.saturating_sub(1))
    }

    /// Whether full-size probes keep being lost while later small ones are answered, which congestion does not explain.
    pub(super) fn is_black_hole(&self) -> bool {
        self.full_losses > 1 && self.losses == 0
    }

    /// Whether the latest probe is neither answered nor lost.
    pub(super) fn is_waiting(&self) -> bool {
        self.pending().any(|sent| sent.sequence > self.highest_answered)
    }

    /// Whether any probe was answered.
    pub(super) fn has_answered(&self) -> bool {
        self.highest_answered > 0
    }

    /// Resets the losses after a search found the size that gets through; that is the full size from now on.
    pub(super) fn resized(&mut self) {
        self.sent.retain(|sent| !sent.full);
        (self.losses, self.full_losses) = (0, 0);
    }

    /// When this state has to be looked at again, if probes are `interval` apart.
    pub(super) fn wake(&self, interval: u64) -> u64 {
        self.next(interval).min(self.deadline().unwrap_or(u64::MAX))
    }

    fn next(&self, interval: u64) -> u64 {
        let Some(last) = self.last else { return 0 };
        if self.is_waiting() {
            last + interval.max(PENDING_INTERVAL)
        } else if (self.is_full_due || !self.carries_full)
            && self.may_send_full()
            && self.losses() < MAX_LOSSES
        {
            last
        } else {
            last + interval
        }
    }

    fn may_send_full(&self) -> bool {
        self.losses == 0 && !self.pending().any(|sent| sent.full)
    }

    /// Records a probe with the next `sequence` number if one is due, and returns whether it has the full size.
    /// `large_sent` is when the path may last have been sent a large packet.
    pub(super) fn send(
        &mut self,
        now: u64,
        interval: u64,
        large_sent: u64,
        sequence: &mut u64,
    ) -> Option<bool> {
        if now < self.next(interval) {
            return None;
        }
        let is_used = large_sent > self.last_full;
        let pause = if is_used { FULL_EVERY * interval.max(PENDING_INTERVAL) } else { IDLE_FULL_INTERVAL };
        let is_turn = self.is_full_due || now >= self.last_full + pause;
        let full = self.may_send_full() && (is_turn || !self.carries_full);
        *sequence += 1;
        self.sent.push_back(Sent { sequence: *sequence, at: now, full, lost: false, stalled: false });
        self.last = Some(now);
        if full {
            (self.last_full, self.is_full_due) = (now, false);
        }
        Some(full)
    }

    /// Records an answer. Returns false if it belongs to no remembered probe.
    pub(super) fn answered(&mut self, now: u64, sequence: u64) -> bool {
        self.detect_stall(now);
        let index = self.sent.iter().position(|sent| sent.sequence == sequence);
        let Some(sent) = index.and_then(|index| self.sent.remove(index)) else { return false };
        if !sent.stalled {
            self.timeout.record(now, now.saturating_sub(sent.at), self.losses >= OUTAGE_LOSSES);
        }
        let dropped = if sent.lost || self.losses >= MAX_LOSSES { 0 } else { self.losses };
        self.loss_rate = self.loss_rate - self.loss_rate / LOSS_MEMORY + dropped * (MILLION / LOSS_MEMORY);
        (self.losses, self.highest_answered) = (0, self.highest_answered.max(sequence));
        if sent.full {
            (self.full_losses, self.carries_full) = (0, true);
        }
        // After the loss of a full-size probe, the answer to a small one does not show that the path works.
        self.streak = self.streak.saturating_add((self.full_losses == 0).into());
        true
    }
}
