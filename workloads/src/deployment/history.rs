//! Deletes old ReplicaSets without pods beyond `revisionHistoryLimit`. The remaining ones allow rollbacks.

use super::set::Set;
use super::{Deployment, annotation};
use crate::action::Action;
use crate::kind::Kind;
use crate::read;

/// The deletions of the oldest surplus ReplicaSets.
pub(super) fn clean_up(deployment: &Deployment<'_>) -> Vec<Action> {
    let limit = deployment.spec()["revisionHistoryLimit"].as_i64();
    let Some(limit) = limit.filter(|limit| *limit != i64::from(i32::MAX)) else { return Vec::new() };
    let mut old: Vec<&Set<'_>> =
        deployment.old_sets().filter(|set| !set.object.meta.is_terminating()).collect();
    old.sort_by_key(|set| annotation::revision(&set.value));
    let surplus = old.len().saturating_sub(read::size(limit));
    let gone = old.into_iter().take(surplus).filter(|set| {
        let seen = set.counted("observedGeneration") >= set.object.meta.generation;
        set.counted("replicas") == 0 && set.replicas() == 0 && seen
    });
    gone.map(|set| Action::delete(Kind::ReplicaSet, set.object)).collect()
}
