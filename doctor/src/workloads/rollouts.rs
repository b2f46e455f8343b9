//! Rollouts that do not go on by themselves. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `RolloutPaused`, `RolloutStuck`: A rollout is paused, or makes no progress.

use std::collections::BTreeSet;

use crate::inspect::objects::{is_pod_ready, title};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use kube::ResourceExt;

use super::{Workload, warning};
use crate::events::excerpt;
use crate::runtime::pods::kubectl;
use crate::{Finding, Snapshot};

/// For a Deployment none of whose pods has a finding.
pub(super) fn stalled(cluster: &Snapshot, workload: &Workload<'_>) -> Option<Finding> {
    let (namespace, name) = (workload.metadata.namespace.as_ref()?, workload.metadata.name.as_ref()?);
    let is_it = |one: &&Deployment| title(*one) == workload.title;
    let Deployment { metadata, spec, status } = cluster.deployments.named(namespace, name).filter(is_it)?;
    let status = status.as_ref().filter(|status| status.observed_generation >= metadata.generation)?;
    let (updated, wanted) = (status.updated_replicas.unwrap_or(0), spec.replicas.unwrap_or(1));
    if spec.paused == Some(true) {
        let message =
            format!("the rollout is paused, and {updated} of {wanted} pods use the current template");
        let fix =
            format!("resume the rollout with `kubectl rollout resume -n {namespace} deployment/{name}`");
        return (updated < wanted).then(|| warning(&workload.title, "RolloutPaused", &message, &fix));
    }
    let progress =
        status.conditions.iter().flatten().find(|one| one.type_.as_deref() == Some("Progressing"))?;
    let message = excerpt(progress.message.as_deref().unwrap_or_default());
    (progress.status.as_deref() == Some("False"))
        .then(|| warning(&workload.title, "RolloutStuck", &message, ""))
}

/// A StatefulSet replaces no pod while one is not ready, even if the new template mends it. Also returns that pod's title.
pub(super) fn blocked(
    cluster: &Snapshot,
    workload: &Workload<'_>,
    failing: &BTreeSet<String>,
) -> Option<(Finding, String)> {
    let (namespace, name) = (workload.metadata.namespace.as_ref()?, workload.metadata.name.as_ref()?);
    let is_it = |one: &&StatefulSet| title(*one) == workload.title;
    let StatefulSet { spec, status, .. } = cluster.stateful_sets.named(namespace, name).filter(is_it)?;
    let partition =
        spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref()?.partition);
    let revision = status.as_ref()?.update_revision.as_ref().filter(|_| partition.unwrap_or(0) == 0)?;
    let pod = workload.pods.iter().copied().find(|pod| {
        pod.labels().get("controller-revision-hash").is_some_and(|own| own != revision)
            && failing.contains(&title(*pod))
            && !is_pod_ready(pod)
            && pod.metadata.deletion_timestamp.is_none()
            && crate::stranded::problem(cluster, pod).is_none()
    })?;
    let message =
        format!("pod {} uses an earlier template, and is not replaced while it is failing", pod.name_any());
    let fix = format!("if the current template fixes that failure, run {}", kubectl("delete pod", pod, ""));
    Some((warning(&workload.title, "RolloutStuck", &message, &fix), title(pod)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::fixture::{all, cluster, found};
    use crate::workloads::check;

    #[test]
    fn a_deployment_is_reported_only_while_its_rollout_is_unfinished() {
        let mut cluster = cluster(&[]);
        for (paused, updated, progressing, expected) in [
            (true, 0, "Unknown", Some("RolloutPaused")),
            (true, 1, "Unknown", None),
            (false, 0, "False", Some("RolloutStuck")),
            (false, 0, "True", None),
        ] {
            cluster.deployments = all(
                json!([{"metadata": {"namespace": "n", "name": "web"}, "spec": {"paused": paused},
                "status": {"updatedReplicas": updated, "conditions": [{"type": "Progressing", "status": progressing}]}}]),
            );
            let expected =
                Vec::from_iter(expected.map(|reason| format!("warning Deployment n/web: {reason}")));
            assert_eq!(found(|report| check(&cluster, report)), expected);
        }
    }
}
