//! Settings that have no effect, or keep a Job from ending. Each may be meant, so only a chain shows it. Pure.

use std::collections::BTreeMap;

use crate::inspect::objects::{controller, title};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use litek8s_podspec::matches_labels;

use crate::report::doubt::{CONTAINER_STILL_RUNS, POLICY_SELECTS_NO_POD, UNKNOWN_SERVICE_NAME};
use crate::runtime::pods::finding;
use crate::services::{has_cluster_ip, is_alias};
use crate::workloads::{self, Workload, selects};
use crate::{Area, Finding, Report, Severity, Snapshot};

/// For the objects that are applied together, and the containers that end together.
const GRACE: SignedDuration = SignedDuration::from_secs(20);

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    if cluster.pods.complete().is_err() || cluster.services.complete().is_err() {
        return;
    }
    let (workloads, found) = (workloads::all(cluster), &mut report.chain_only);
    found.extend(cluster.active_pods().filter_map(|pod| outlived(pod, cluster.now)));
    let sets = cluster.stateful_sets.iter().filter(|one| is_settled(*one, cluster.now));
    found.extend(sets.filter_map(|one| service_name(cluster, one)));
    let policies = cluster.policies.iter().filter(|one| is_settled(*one, cluster.now));
    found.extend(policies.filter_map(|one| podless_policy(cluster, &workloads, one)));
}

fn is_settled(object: &impl ResourceExt, now: Timestamp) -> bool {
    object.creation_timestamp().is_some_and(|time| now.duration_since(time.0) > GRACE)
}

fn labels(template: &PodTemplateSpec) -> Option<&BTreeMap<String, String>> {
    template.metadata.as_ref()?.labels.as_ref()
}

/// A Job's pod in which one container has succeeded and another runs on.
fn outlived(pod: &Pod, now: Timestamp) -> Option<Finding> {
    let job = controller(&pod.metadata).filter(|owner| owner.kind == "Job")?;
    let all = pod.status.as_ref()?.container_statuses.as_ref()?;
    let running = all.iter().find(|one| one.state.as_ref().is_some_and(|state| state.running.is_some()))?;
    let (done, since) = all.iter().find_map(|one| {
        let ended = one.state.as_ref()?.terminated.as_ref().filter(|ended| ended.exit_code == 0)?;
        Some((&one.name, ended.finished_at.as_ref()?.0))
    })?;
    let (name, job) = (&running.name, &job.name);
    let message = format!(
        "container {done} finished at {since:.0}, but the Job {job} cannot complete while container \
         {name} is running"
    );
    let fix = format!("if {name} is a sidecar, move it to initContainers with restartPolicy: Always");
    (now.duration_since(since) > GRACE).then(|| finding(pod, CONTAINER_STILL_RUNS, message, fix))
}

/// A StatefulSet needs no Service, but a headless one that selects its pods shows that their names are wanted.
fn service_name(cluster: &Snapshot, set: &StatefulSet) -> Option<Finding> {
    let (namespace, own) = (set.namespace()?, labels(&set.spec.template)?);
    let name = set.spec.service_name.as_deref().filter(|name| !name.is_empty())?;
    let mut services = cluster.services.in_namespace(&namespace);
    let headless =
        services.find(|one| !has_cluster_ip(one) && !is_alias(one) && selects(one, own))?.name_any();
    cluster.services.named(&namespace, name).is_none().then(|| {
        let message = format!(
            "the serviceName {name} does not match any Service, so the pods have no DNS names; the \
             headless Service {headless} selects them"
        );
        let fix = format!(
            "if clients connect to POD.{name}, add a headless Service {name}; if they connect to \
             POD.{headless}, {}",
            workloads::service_name_fix(&set.name_any(), &headless)
        );
        Finding::new(Severity::Warning, Area::Services, title(set), UNKNOWN_SERVICE_NAME, message)
            .with_cure(fix)
    })
}

/// The pods that a workload or CronJob is yet to make count too.
fn podless_policy(cluster: &Snapshot, workloads: &[Workload<'_>], policy: &NetworkPolicy) -> Option<Finding> {
    let (namespace, selector) = (policy.namespace()?, policy.spec.as_ref()?.pod_selector.as_ref()?);
    let wanted = selector.match_labels.as_ref().filter(|all| !all.is_empty())?;
    let neighbours = workloads.iter().filter(|one| one.metadata.namespace == policy.metadata.namespace);
    let mut known = Vec::from_iter(neighbours.filter_map(|one| labels(one.template?)));
    known.extend(cluster.pods.in_namespace(&namespace).map(|pod| pod.labels()));
    let cron_jobs = cluster.cron_jobs.in_namespace(&namespace);
    known.extend(cron_jobs.filter_map(|one| labels(&one.spec.job_template.spec.as_ref()?.template)));
    known.iter().all(|own| !matches_labels(selector, own)).then(|| {
        let wanted = Vec::from_iter(wanted.iter().map(|(label, value)| format!("{label}={value}"))).join(",");
        let message =
            format!("the podSelector {wanted} matches no pod in the namespace, so the policy has no effect");
        Finding::new(Severity::Warning, Area::Services, title(policy), POLICY_SELECTS_NO_POD, message)
            .with_cure(format!(
                "compare the podSelector with the output of `kubectl get pods -n {namespace} \
                 --show-labels`"
            ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};

    const REASONS: [&str; 3] = [CONTAINER_STILL_RUNS, UNKNOWN_SERVICE_NAME, POLICY_SELECTS_NO_POD];

    #[test]
    fn what_has_no_effect_is_shown_in_a_chain_after_a_grace_period() {
        let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-01T00:59:50Z");
        for (time, name, other, count) in
            [(old, "bd", "running", 3), (new, "bd", "running", 0), (old, "db", "waiting", 0)]
        {
            let (mut cluster, mut report, own) = (cluster(&[]), Report::default(), json!({"app": "db"}));
            let metadata = json!({"namespace": "n", "name": "db", "creationTimestamp": time, "labels": own,
                "ownerReferences": [{"kind": "Job", "controller": true}]});
            cluster.pods = all(json!([{"metadata": metadata, "status": {"containerStatuses": [
                {"name": "a", "state": {"terminated": {"exitCode": 0, "finishedAt": time}}},
                {"name": "b", "state": {other: {}}}]}}]));
            cluster.services =
                all(json!([{"metadata": metadata, "spec": {"clusterIP": "None", "selector": own}}]));
            cluster.stateful_sets = all(
                json!([{"metadata": metadata, "spec": {"serviceName": name, "template": {"metadata": metadata}}}]),
            );
            cluster.policies =
                all(json!([{"metadata": metadata, "spec": {"podSelector": {"matchLabels": {"app": name}}}}]));
            check(&cluster, &mut report);
            assert_eq!(Vec::from_iter(report.chain_only.iter().map(|one| &*one.reason)), REASONS[..count]);
            assert!(report.findings.is_empty());
            assert!(count == 0 || report.chain_only[1].cure.contains("--cascade=orphan"));
        }
    }
}
