//! Which pods of a ReplicaSet may be replaced while they may still be running, and how soon.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, PodSpec, Taint, Toleration};
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::seconds_after;
use litek8s_podspec::tolerates;
use litek8s_protocol::failover::{ANNOTATION_SINGLE_INSTANCE, may_run_twice};
use litek8s_store::Object;
use serde::Deserialize;
use serde_json::Value;

use crate::action::Action;
use crate::facts::Facts;
use crate::failover::DEFAULT_TOLERATION_SECONDS;
use crate::kind::Kind;
use crate::nodes::UNREACHABLE;
use crate::pod::Pod;
use crate::triggers::owner;
use crate::{placement, read};

/// From when a pod gets a stand-in; `None` if it gets none, or its node is neither dead nor cut off.
pub(crate) fn stand_in_time(facts: &Facts<'_>, pod: &Pod<'_>) -> Option<Timestamp> {
    let (_, since) = facts.index.nodes().get(&pod.node_name)?.verdict?;
    let tolerated_until = replaceable_from(facts, pod.object, since)?;
    Some(facts.evidence(&pod.node_name)?.stand_in_time()?.max(tolerated_until))
}

/// From when a pod may be replaced whose node has been dead or cut off `since`: at once, or when a toleration of the
/// user's own ends. `None` if it may not run twice, or tolerates that forever.
fn replaceable_from(facts: &Facts<'_>, object: &Object, since: Timestamp) -> Option<Timestamp> {
    // The pod may not have been marked yet.
    let set = owner(facts.view, object, Kind::ReplicaSet).filter(|set| !is_single_instance(facts, set))?;
    let spec = read::typed::<core::Pod>(object).filter(may_run_twice)?.spec?;
    let Some(tolerated) = toleration(&spec) else { return Some(since) };
    let seconds = tolerated.toleration_seconds?;
    let template = placement::constraints(&read::value(set)?["spec"]["template"]["spec"])?;
    // A pod may be older than the flag. Any other number comes from a webhook or an edit of the pod.
    let defaults = [DEFAULT_TOLERATION_SECONDS, facts.index.failover.default_toleration_seconds];
    let is_default = toleration(&template).is_none() && defaults.map(i64::from).contains(&seconds);
    Some(if is_default { since } else { seconds_after(since, seconds.max(0)) })
}

/// The toleration that applies to an unreachable node.
fn toleration(spec: &PodSpec) -> Option<&Toleration> {
    let taint = Taint { key: UNREACHABLE.to_owned(), effect: "NoExecute".to_owned(), ..Taint::default() };
    spec.tolerations.iter().flatten().find(|toleration| tolerates(toleration, &taint))
}

/// Whether a set belongs to a Deployment with the strategy `Recreate`.
pub(super) fn is_single_instance(facts: &Facts<'_>, set: &Object) -> bool {
    owner(facts.view, set, Kind::Deployment).is_some_and(|deployment| recreates(deployment))
}

/// Whether a Deployment has the strategy `Recreate`.
pub(crate) fn recreates(deployment: &Object) -> bool {
    #[derive(Deserialize)]
    struct Deployment {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        strategy: Strategy,
    }
    #[derive(Deserialize)]
    struct Strategy {
        r#type: String,
    }
    serde_json::from_slice::<Deployment>(&deployment.json)
        .is_ok_and(|it| it.spec.strategy.r#type == "Recreate")
}

/// Tells a pod's node that it never runs twice. In the template the mark would change the hash, and restart all pods.
pub(super) fn mark(pod: &mut Value) {
    metadata::object(metadata::object(pod, "metadata"), "annotations")[ANNOTATION_SINGLE_INSTANCE] =
        "true".into();
}

/// Marks the pods that are older than their Deployment's strategy, or than this release.
pub(super) fn mark_existing(pods: &[Pod<'_>]) -> Vec<Action> {
    let update = |pod: &Pod<'_>| {
        let mut value = read::value(pod.object)?;
        mark(&mut value);
        Some(Action::update(Kind::Pod, value))
    };
    pods.iter().filter(|pod| pod.is_active() && !pod.is_single_instance).filter_map(update).collect()
}
