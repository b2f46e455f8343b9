//! Extends the fix for a Helm hook that needs an object which does not exist. The hook runs before the chart's other
//! objects are created, and Helm refuses to install over one that was made by hand. Pure.

use crate::inspect::objects::{controller, title};
use kube::ResourceExt;

use crate::claims::volumes::of_deleted_claim;
use crate::{Report, Snapshot};

const HOOK: &str = "helm.sh/hook";
const EARLY_HOOKS: [&str; 2] = ["pre-install", "pre-upgrade"];
/// The reasons with which the API, the scheduler and the kubelet report a missing object.
const REASONS: [&str; 4] = ["FailedCreate", "Unschedulable", "FailedMount", "CreateContainerConfigError"];
/// A claim must not become a hook: Helm deletes a hook's object before it creates that again.
const FIX: &str = "this Job is a Helm hook, and runs before the chart's other objects exist. If the chart contains the \
     missing object, run the Job as a post-install or post-upgrade hook, or make that object (unless it \
     is a PVC) a hook with a lower hook-weight; otherwise";

/// Runs after the checks of the pods and workloads.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let is_early = |hooks: &String| hooks.split(',').any(|hook| EARLY_HOOKS.contains(&hook.trim()));
    for job in cluster.jobs.iter().filter(|job| job.annotations().get(HOOK).is_some_and(is_early)) {
        let pods = cluster.pods.in_namespace(&job.namespace().unwrap_or_default());
        let own =
            pods.filter(|pod| controller(&pod.metadata).map(|owner| &owner.uid) == job.metadata.uid.as_ref());
        // The chart would create an empty claim, so the fix that keeps the data stands alone.
        let own = own.filter(|pod| of_deleted_claim(cluster, pod).is_none());
        let objects = Vec::from_iter(own.map(title).chain([title(job)]));
        for found in report.findings.iter_mut().filter(|found| objects.contains(&found.object)) {
            if REASONS.contains(&found.reason.as_str()) && found.message.contains("\" not found") {
                found.cure = format!("{FIX} {}", found.cure);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn only_an_early_hook_is_told_about_the_order_of_its_chart() {
        let mut cluster = cluster(&[]);
        for (hooks, message, is_extended) in [
            ("post-delete, pre-install", r#"configmap "env" not found"#, true),
            ("post-install", r#"configmap "env" not found"#, false),
            ("pre-upgrade", "container has runAsNonRoot", false),
        ] {
            cluster.jobs = all(
                json!([{"metadata": {"namespace": "n", "name": "j", "uid": "u", "annotations": {HOOK: hooks}}}]),
            );
            let waiting = json!({"reason": "CreateContainerConfigError", "message": message});
            cluster.pods = all(
                json!([{"status": {"containerStatuses": [{"name": "c", "state": {"waiting": waiting}}]},
                "metadata": {"namespace": "n", "name": "p", "ownerReferences": [{"kind": "Job", "uid": "u", "controller": true}]}}]),
            );
            let mut report = Report::default();
            crate::runtime::check(&cluster, &mut report);
            check(&cluster, &mut report);
            assert_eq!(report.findings[0].cure.starts_with(FIX), is_extended, "{}", report.findings[0]);
        }
    }

    #[test]
    fn a_hook_whose_claim_has_retained_data_is_only_told_to_get_that_back() {
        let (mut cluster, mut report) = (cluster(&[]), Report::default());
        cluster.jobs = all(
            json!([{"metadata": {"namespace": "n", "name": "j", "uid": "u", "annotations": {HOOK: "pre-install"}}}]),
        );
        cluster.volumes = all(json!([{"metadata": {"name": "v"}, "status": {"phase": "Released"},
            "spec": {"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"namespace": "n", "name": "data"}}}]));
        cluster.pods = all(json!([{
            "metadata": {"namespace": "n", "name": "p", "ownerReferences": [{"kind": "Job", "uid": "u", "controller": true}]},
            "spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]},
            "status": {"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
                "message": r#"persistentvolumeclaim "data" not found"#}]}}]));
        crate::runtime::check(&cluster, &mut report);
        check(&cluster, &mut report);
        assert!(report.findings[0].cure.starts_with("run `kubectl patch pv v"), "{}", report.findings[0]);
    }
}
