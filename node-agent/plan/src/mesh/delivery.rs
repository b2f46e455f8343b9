//! Whether packets reach a peer's pods and return, whichever route they take. Times are in milliseconds.
//!
//! The probes of the direct path cannot show that: they are answered even if the two ends disagree on the route. So
//! only small probes between the nodes' pod-side addresses count as answers here. While all is well, few are sent: the
//! path's own probes are the first to be lost. A change of the route changes no verdict.

/// The interval of probes while the path's own do not stand for the route, or the peer is unreachable.
const INTERVAL: u64 = 1000;
/// The interval while a route is being proven, or has just changed.
const QUICK_INTERVAL: u64 = 250;
/// For how long after a change of the route the other end may still follow it.
pub(super) const SETTLE_TIME: u64 = 2000;
/// One probe accompanies this many of the path's own.
const PATH_PROBES: u32 = 10;
/// The consecutive losses, of these probes and the path's together, that make a peer unreachable: three timeouts.
const MAX_LOSSES: u32 = 5;
/// The consecutive answers that a peer needs after its first failure, and at most.
const MIN_PROOF: u32 = 3;
const MAX_PROOF: u32 = 24;
/// A failure within this time of a recovery doubles the proof.
const FLAP_WINDOW: u64 = 10_000;
/// For how many further probes a late answer still shows that the peer is alive.
const MAX_LATE: u64 = 3;
/// Sequence numbers start here, so they differ from the path's.
const FIRST_SEQUENCE: u64 = 1 << 62;

/// The probes of the route to one peer's pods.
#[derive(Debug, Clone)]
pub(super) struct Delivery {
    /// `None` until a probe is answered or enough are lost.
    pub(super) works: Option<bool>,
    /// When `works` last changed.
    pub(super) since: u64,
    /// Losses since the latest answer.
    pub(super) losses: u32,
    /// Timely answers since the latest loss, and how many are needed.
    streak: u32,
    proof: u32,
    /// The latest probe: its number, when it was sent, and when it is lost unless it has been answered.
    sequence: u64,
    sent: u64,
    deadline: Option<u64>,
    /// How many more of the path's probes go without one of these.
    skip: u32,
    settles: u64,
}

impl Delivery {
    pub(super) fn new(now: u64) -> Self {
        Self {
            works: None,
            since: now,
            losses: 0,
            streak: 0,
            proof: 1,
            sequence: FIRST_SEQUENCE,
            sent: now,
            deadline: None,
            skip: 0,
            settles: now,
        }
    }

    /// Starts any proof again, and watches the new route closely.
    pub(super) fn route_changed(&mut self, now: u64) {
        (self.skip, self.streak, self.settles) = (0, 0, now + SETTLE_TIME);
    }

    /// Records that the path has sent a probe.
    pub(super) fn path_probed(&mut self) {
        self.skip = self.skip.saturating_sub(1);
    }

    /// Records the answer to any probe of the peer. Returns whether it was one of these.
    pub(super) fn answered(&mut self, now: u64, sequence: u64) -> bool {
        if sequence <= FIRST_SEQUENCE {
            if self.works == Some(false) && self.streak == 0 {
                self.skip = 0;
            }
            return false;
        }
        if self.sequence.checked_sub(sequence).is_some_and(|late| late <= MAX_LATE) {
            self.losses = 0;
            // WireGuard queues packets during a handshake. Their answers arrive together, and count as one.
            let timely = sequence == self.sequence && self.deadline.take().is_some();
            self.streak = self.streak.saturating_add(u32::from(timely)).max(1);
            if self.works != Some(true) && self.streak >= self.proof {
                (self.works, self.since) = (Some(true), now);
            }
        }
        true
    }

    /// Records the loss of a probe on the route, be it one of these or of the path.
    pub(super) fn lost(&mut self, now: u64) {
        self.losses = self.losses.saturating_add(1);
        if self.losses < MAX_LOSSES || self.works == Some(false) {
            return;
        }
        let flaps = now < self.since + FLAP_WINDOW;
        self.proof = if flaps { (2 * self.proof).clamp(MIN_PROOF, MAX_PROOF) } else { MIN_PROOF };
        (self.works, self.since, self.streak) = (Some(false), now, 0);
    }

    /// The sequence number of a probe to send now, which is lost after `timeout`. The route is `covered` if the path's
    /// own probes are likely to be lost when it fails.
    pub(super) fn poll(&mut self, now: u64, timeout: u64, covered: bool) -> Option<u64> {
        if self.deadline.take_if(|deadline| now >= *deadline).is_some() {
            self.streak = 0;
            self.lost(now);
        }
        if self.wake(covered) > now {
            return None;
        }
        self.sequence += 1;
        (self.sent, self.deadline, self.skip) = (now, Some(now + timeout), PATH_PROBES);
        Some(self.sequence)
    }

    /// When to [`poll`](Self::poll) next; [`u64::MAX`] if only the path's events matter.
    pub(super) fn wake(&self, covered: bool) -> u64 {
        let failed = self.works == Some(false);
        if let Some(deadline) = self.deadline {
            deadline
        } else if self.skip == 0 || self.losses > 0 && !failed {
            self.sent
        } else if self.sent < self.settles || failed && self.streak > 0 {
            self.sent + QUICK_INTERVAL
        } else if failed || !covered {
            self.sent + INTERVAL
        } else {
            u64::MAX
        }
    }
}
