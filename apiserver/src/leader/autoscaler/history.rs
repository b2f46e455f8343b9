//! An autoscaler's recent recommendations and changes. As in kube-controller-manager they are kept in memory only.

use jiff::{SignedDuration, Timestamp};

/// The longest stabilization window that validation allows. Periods of policies are shorter.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(1);

#[derive(Debug, Default)]
pub(super) struct History {
    /// Replica counts that the metrics asked for.
    recommendations: Vec<(Timestamp, i32)>,
    /// Replicas that were added or, if negative, removed.
    changes: Vec<(Timestamp, i32)>,
}

fn within(entries: &[(Timestamp, i32)], window: SignedDuration, now: Timestamp) -> impl Iterator<Item = i32> {
    entries.iter().filter(move |(at, _)| now.duration_since(*at) < window).map(|(_, count)| *count)
}

fn push(entries: &mut Vec<(Timestamp, i32)>, count: i32, now: Timestamp) {
    entries.retain(|(at, _)| now.duration_since(*at) < MAX_AGE);
    entries.push((now, count));
}

impl History {
    /// The present size counts as the first recommendation, so that a new leader does not scale down at once.
    pub(super) fn start_from(&mut self, replicas: i32, now: Timestamp) {
        if self.recommendations.is_empty() {
            self.recommend(replicas, now);
        }
    }

    pub(super) fn recommend(&mut self, replicas: i32, now: Timestamp) {
        push(&mut self.recommendations, replicas, now);
    }

    pub(super) fn recommendations(
        &self,
        window: SignedDuration,
        now: Timestamp,
    ) -> impl Iterator<Item = i32> {
        within(&self.recommendations, window, now)
    }

    pub(super) fn scaled(&mut self, change: i32, now: Timestamp) {
        push(&mut self.changes, change, now);
    }

    /// By how many replicas the target has grown in the last `period`.
    pub(super) fn growth(&self, period: SignedDuration, now: Timestamp) -> i64 {
        within(&self.changes, period, now).map(i64::from).sum()
    }
}
