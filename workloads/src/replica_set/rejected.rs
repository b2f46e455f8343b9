//! The back-off before pods that their node has rejected are replaced. kube-controller-manager has none, and fills the
//! store with failed pods. The failed pods are its only state, so a new leader continues it.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use litek8s_reconcile::backoff::Exponential;

use crate::action::{Action, Decision};
use crate::kind::Kind;
use crate::pod::Pod;

/// The age at which a rejected pod is replaced, by the number of attempts before it.
const BACKOFF: Exponential = Exponential::new(Duration::from_secs(1), Duration::from_secs(300));
/// With this many attempts the delay is the longest. The pods of earlier ones are deleted.
const MAX_ATTEMPTS: usize = 10;
/// Older pods belong to no present series of attempts.
const MAX_AGE: SignedDuration = SignedDuration::from_hours(1);

/// How many missing pods must not be created yet. An attempt is the pods of one second; a ready pod ends a series.
pub(super) fn back_off(pods: &[Pod<'_>], now: Timestamp, decision: &mut Decision) -> usize {
    let rejected = pods.iter().filter(|pod| pod.is_rejected && !pod.object.meta.is_terminating());
    let mut rejected: Vec<_> = rejected.filter_map(|pod| Some((pod.created()?, pod))).collect();
    if rejected.is_empty() {
        return 0;
    }
    let last_success =
        pods.iter().filter(|pod| pod.is_active() && pod.is_ready()).filter_map(Pod::created).max();
    rejected.retain(|(created, _)| {
        Some(*created) >= last_success && now.duration_since(*created).abs() < MAX_AGE
    });
    let attempts: BTreeSet<Timestamp> = rejected.iter().map(|(created, _)| *created).collect();
    let delay = BACKOFF.delay(u32::try_from(attempts.len().saturating_sub(1)).unwrap_or(u32::MAX));
    let oldest_kept = attempts.iter().rev().nth(MAX_ATTEMPTS - 1);
    let mut waiting = 0;
    for (created, pod) in rejected {
        if let Some(at) = created.checked_add(delay).ok().filter(|at| *at > now) {
            decision.requeue(at);
            waiting += 1;
        } else if Some(&created) < oldest_kept {
            decision.actions.push(Action::end(Kind::Pod, pod.object));
        }
    }
    waiting
}
