//! Objects that stay although they were deleted, and what holds them. Pods that have not finished have their
//! own check. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `StuckTerminating`: The object was deleted, but still exists.

use std::collections::BTreeSet;

use crate::inspect::Listed;
use crate::inspect::objects::title;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};

use crate::events::excerpt;
use crate::evidence::Kinds;
use crate::{Area, Finding, Report, Severity, Snapshot, claims};

const GRACE: SignedDuration = SignedDuration::from_mins(2);
/// In place of [`GRACE`], where what holds the object is not being deleted itself.
const HELD_GRACE: SignedDuration = SignedDuration::from_secs(30);
/// The finalizers that Kubernetes itself removes once nothing needs the object.
const BUILT_IN: [&str; 5] = [
    "foregroundDeletion",
    "orphan",
    "kubernetes.io/pvc-protection",
    "kubernetes.io/pv-protection",
    "batch.kubernetes.io/job-tracking",
];

/// Runs after the checks of the pods and the conditions, whose findings it refers to.
pub(crate) fn check(cluster: &Snapshot, kinds: &Kinds, report: &mut Report) {
    let mut failing = report.failing();
    let is_late = |metadata: &ObjectMeta, grace: SignedDuration| {
        metadata.deletion_timestamp.as_ref().is_some_and(|time| cluster.now.duration_since(time.0) > grace)
    };
    let claims = cluster.claims.iter().filter(|one| is_late(&one.metadata, HELD_GRACE));
    let mut found = Vec::from_iter(claims.filter_map(|claim| claim_in_use(cluster, claim, &mut failing)));
    let volumes = cluster.volumes.iter().filter(|one| is_late(&one.metadata, HELD_GRACE));
    found.extend(volumes.filter_map(|volume| volume_in_use(cluster, volume)));
    let others = kinds.objects.iter().map(|one| (one.title.clone(), &one.metadata));
    let deleted = others
        .chain(deleted(&cluster.claims))
        .chain(deleted(&cluster.volumes))
        .chain(deleted(&cluster.services))
        .chain(deleted(&cluster.ingresses))
        .chain(deleted(&cluster.deployments))
        .chain(deleted(&cluster.stateful_sets))
        .chain(deleted(&cluster.daemon_sets))
        .chain(deleted(&cluster.replica_sets))
        .chain(deleted(&cluster.cron_jobs))
        .chain(deleted(&cluster.jobs))
        .chain(deleted(&cluster.pods))
        .chain(deleted(&cluster.policies))
        .chain(deleted(&cluster.ingress_classes))
        .chain(deleted(&cluster.storage_classes))
        .chain(deleted(&cluster.nodes));
    found.extend(
        deleted.filter(|(_, one)| is_late(one, GRACE)).filter_map(|(object, one)| finalized(object, one)),
    );
    report.findings.extend(found.into_iter().filter(|finding| failing.insert(finding.object.clone())));
    for namespace in cluster.namespaces.iter().filter(|one| is_late(&one.metadata, HELD_GRACE)) {
        let own = format!(" {}/", namespace.name_any());
        let stuck = report.findings.iter().filter(|one| one.reason == "StuckTerminating");
        let content =
            Vec::from_iter(stuck.map(|one| one.object.clone()).filter(|object| object.contains(&own)));
        let found = not_emptied(namespace).following(content);
        // Its pods may still be ending, so at first only a question about this namespace gets the answer.
        if is_late(&namespace.metadata, GRACE) { report.add(found) } else { report.chain_only.push(found) }
    }
}

fn deleted<K: Resource<DynamicType = ()>>(all: &Listed<K>) -> impl Iterator<Item = (String, &ObjectMeta)> {
    all.iter().filter(|one| one.meta().deletion_timestamp.is_some()).map(|one| (title(one), one.meta()))
}

fn finding(object: String, cause: &str) -> Finding {
    let message = format!("the object was deleted, but {cause}");
    Finding::new(Severity::Warning, Area::Runtime, object, "StuckTerminating", message)
}

fn finalized(object: String, metadata: &ObjectMeta) -> Option<Finding> {
    let all = metadata.finalizers.as_ref().filter(|all| !all.is_empty())?;
    let found = finding(object, &format!("still has the finalizer {}", all.join(" and ")));
    Some(match all.iter().find(|one| !BUILT_IN.contains(&one.as_str())) {
        Some(name) => found.with_cure(format!(
            "start the controller that removes {name}; if that controller is gone permanently, remove \
             the finalizer by hand, which skips its cleanup"
        )),
        None => found,
    })
}

fn claim_in_use(
    cluster: &Snapshot,
    claim: &PersistentVolumeClaim,
    failing: &mut BTreeSet<String>,
) -> Option<Finding> {
    let own = title(claim);
    let pods = cluster.pods.in_namespace(&claim.namespace()?);
    let users = Vec::from_iter(pods.filter(|pod| claims::of(pod).any(|used| used == own)));
    // The finding of a pod that cannot be scheduled for this reason has the fix.
    if users.iter().any(|pod| failing.contains(&title(*pod)) && claims::is_unscheduled(pod)) {
        failing.insert(own);
        return None;
    }
    let user = users.iter().find(|pod| pod.metadata.deletion_timestamp.is_none())?;
    let volume = claim.spec.as_ref().and_then(|spec| cluster.volumes.named("", spec.volume_name.as_ref()?));
    let policy = volume.and_then(|volume| volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref());
    let data = match policy {
        Some("Retain") => "the volume and its data are retained",
        _ => {
            "that also deletes the data, unless you first set the PersistentVolume's reclaim policy to \
             Retain"
        }
    };
    let found = finding(own, &format!("{} still uses it", title(*user)));
    Some(found.with_cure(format!("the PVC is removed when that pod is deleted; {data}")))
}

fn volume_in_use(cluster: &Snapshot, volume: &PersistentVolume) -> Option<Finding> {
    let bound = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let claim = cluster.claims.named(bound.namespace.as_ref()?, bound.name.as_ref()?)?;
    let cause = format!("remains as long as {} is bound to it", title(claim));
    (claim.metadata.uid == bound.uid).then(|| finding(title(volume), &cause).following([title(claim)]))
}

fn not_emptied(namespace: &Namespace) -> Finding {
    let conditions = namespace.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let causes = conditions.filter(|one| one.status == "True").filter_map(|one| one.message.as_deref());
    let mut causes = Vec::from_iter(causes.map(excerpt));
    causes
        .extend(namespace.finalizers().iter().map(|name| format!("the namespace has the finalizer {name}")));
    causes.insert(0, "still exists".to_owned());
    finding(title(namespace), &causes.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    fn metadata(name: &str, deleted: &str, finalizer: &str) -> Value {
        json!({"namespace": "n", "name": name, "deletionTimestamp": format!("2026-01-01T00:{deleted}Z"),
            "finalizers": [finalizer]})
    }

    #[test]
    fn what_holds_a_deleted_object_is_named_and_a_recent_deletion_is_well() {
        let (mut cluster, mut report) = (cluster(&[]), Report::default());
        cluster.claims = all(json!([{"metadata": metadata("data", "59:00", BUILT_IN[2])}]));
        cluster.pods = all(json!([{"metadata": {"namespace": "n", "name": "db"},
            "spec": {"nodeName": "a", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}}]));
        cluster.services = all(json!([{"metadata": metadata("old", "50:00", "example.com/dns")},
            {"metadata": metadata("new", "59:00", "example.com/dns")}]));
        cluster.namespaces =
            all(json!([{"metadata": {"name": "n", "deletionTimestamp": "2026-01-01T00:50:00Z"}}]));
        check(&cluster, &Kinds::default(), &mut report);
        let [claim, service] = &Finding::group(report.findings)[..] else { panic!("not two findings") };
        assert!(
            claim.message.ends_with("Pod n/db still uses it") && claim.cure.contains("Retain"),
            "{claim}"
        );
        assert_eq!(claim.effects[0].object, "Namespace n");
        assert!(service.object == "Service n/old" && service.cure.contains("example.com/dns"), "{service}");
    }

    #[test]
    fn a_namespace_that_stays_is_shown_in_its_chain_before_it_is_a_finding() {
        for (time, expected) in [("59:50", [0, 0]), ("59:00", [0, 1]), ("50:00", [1, 0])] {
            let (mut cluster, mut report) = (cluster(&[]), Report::default());
            cluster.namespaces = all(
                json!([{"metadata": {"name": "n", "deletionTimestamp": format!("2026-01-01T00:{time}Z")}}]),
            );
            check(&cluster, &Kinds::default(), &mut report);
            assert_eq!([report.findings.len(), report.chain_only.len()], expected, "{time}");
        }
    }

    #[test]
    fn a_finished_pod_that_a_finalizer_holds_is_named() {
        let mut cluster = cluster(&[]);
        let pod = |name, time| json!({"metadata": metadata(name, time, "example.com/x"), "status": {"phase": "Failed"}});
        cluster.pods = all(json!([pod("old", "50:00"), pod("new", "59:00")]));
        let found = crate::fixture::found(|report| check(&cluster, &Kinds::default(), report));
        assert_eq!(found, ["warning Pod n/old: StuckTerminating"]);
    }
}
