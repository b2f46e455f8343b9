//! The StatefulSet controller: keeps pods with stable names, ordinals and volumes, as kube-controller-manager does.

mod identity;
mod member;
mod progress;
mod status;
mod storage;

use std::collections::BTreeSet;
use std::sync::Arc;

use litek8s_store::Object;
use serde_json::Value;

use crate::action::Decision;
use crate::claim::{claim, claim_if};
use crate::facts::Facts;
use crate::index::selector;
use crate::kind::Kind;
use crate::read;
use crate::revision::{self, Revision};
use member::Member;

/// The label of a pod that names the revision it was created from.
const REVISION: &str = "controller-revision-hash";
/// The label of a revision that holds its hash.
const HASH: &str = "controller.kubernetes.io/hash";

/// A StatefulSet with its pods.
struct Set<'a> {
    object: &'a Arc<Object>,
    value: Value,
    /// Its pods, sorted by ordinal.
    members: Vec<Member<'a>>,
    /// The revision before the update; pods below the partition keep it.
    current: &'a Revision<'a>,
    /// The revision to which pods are updated.
    update: &'a Revision<'a>,
}

impl Set<'_> {
    fn spec(&self) -> &Value {
        &self.value["spec"]
    }

    fn replicas(&self) -> i64 {
        self.spec()["replicas"].as_i64().unwrap_or(1)
    }

    /// The ordinal of the first pod.
    fn start(&self) -> i64 {
        self.spec()["ordinals"]["start"].as_i64().unwrap_or(0)
    }

    fn is_in_range(&self, ordinal: i64) -> bool {
        (self.start()..self.start() + self.replicas()).contains(&ordinal)
    }

    /// Whether pods are created and deleted one after the other.
    fn is_ordered(&self) -> bool {
        self.spec()["podManagementPolicy"] != "Parallel"
    }

    fn is_rolling(&self) -> bool {
        self.spec()["updateStrategy"]["type"] != "OnDelete"
    }

    /// How many pods, counted from the first ordinal, are excluded from the update.
    fn partition(&self) -> i64 {
        self.spec()["updateStrategy"]["rollingUpdate"]["partition"].as_i64().unwrap_or(0)
    }

    fn min_ready_seconds(&self) -> i64 {
        self.spec()["minReadySeconds"].as_i64().unwrap_or(0)
    }

    fn claim_templates(&self) -> &[Value] {
        read::list(&self.spec()["volumeClaimTemplates"])
    }
}

/// The writes that a StatefulSet needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let Some(value) = read::value(object) else { return Decision::nothing() };
    let selector = selector(Kind::StatefulSet, &value["spec"]["selector"]);
    let me = (Kind::StatefulSet, object);
    let pods =
        claim_if(facts, me, Kind::Pod, &selector, |pod| identity::is_of(&object.key.name, &pod.key.name));
    let kept = claim(facts, me, Kind::ControllerRevision, &selector);
    let revisions = revision::sorted(kept.owned);
    let alive = facts.failed.is_none() && !object.meta.is_terminating();
    if alive {
        let claims: Vec<_> = kept.actions.into_iter().chain(pods.actions).collect();
        if !claims.is_empty() {
            return claims.into();
        }
    }
    let newest = match revision::current(facts, (Kind::StatefulSet, object, &value), &revisions, HASH) {
        Ok(at) => at,
        Err(decision) if alive => return decision,
        Err(_) => match revisions.len().checked_sub(1) {
            Some(last) => last,
            None => return Decision::nothing(),
        },
    };
    let current = read::text(&value["status"]["currentRevision"]).to_owned();
    let update = &revisions[newest];
    let current = revisions.iter().find(|revision| *revision.name() == *current).unwrap_or(update);
    let mut members: Vec<Member<'_>> =
        pods.owned.into_iter().map(|pod| facts.index.pod(pod)).filter_map(Member::of).collect();
    members.sort_by_key(|member| member.ordinal);
    let set = Set { object, value, members, current, update };
    if alive {
        let mut actions = progress::next(facts, &set);
        if actions.is_empty() {
            actions = clean_up(&set, &revisions);
        }
        if !actions.is_empty() {
            return actions.into();
        }
    }
    let mut decision = status::decide(facts, &set);
    let rejected = set.members.iter().filter(|member| member.pod.is_rejected);
    rejected.filter_map(|member| member.pod.kept_until(facts.now)).for_each(|at| decision.requeue(at));
    decision
}

/// Deletes revisions that no pod uses, beyond the history limit.
fn clean_up(set: &Set<'_>, revisions: &[Revision<'_>]) -> Vec<crate::action::Action> {
    let mut used: BTreeSet<String> = set.members.iter().map(|member| member.revision().to_owned()).collect();
    used.extend([set.current.name().to_owned(), set.update.name().to_owned()]);
    revision::clean_up(revisions, &used, set.spec()["revisionHistoryLimit"].as_i64().unwrap_or(10))
}

#[cfg(test)]
mod tests;
