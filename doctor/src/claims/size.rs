//! The local volumes that hold more than their claims ask for. Nothing enforces that size, so only a finding tells the owner
//! before the disk is full. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `VolumeOutgrown`: A local volume holds more than the size of its PVC.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use litek8s_command::output::describe_size;
use litek8s_podspec::quantity;
use litek8s_protocol::local_path::space::Space;

use crate::inspect::objects::title;
use crate::{Area, Finding, Report, Severity, Snapshot};

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    for node in cluster.nodes.iter() {
        let (name, space) = (node.name_any(), Space::of(node.annotations()));
        for (volume, key) in cluster.bound_on(&name) {
            let claim =
                key.split_once('/').and_then(|(namespace, name)| cluster.claims.named(namespace, name));
            report
                .findings
                .extend(claim.and_then(|claim| outgrown(cluster, claim, &volume.name_any(), &space)));
        }
    }
}

fn outgrown(
    cluster: &Snapshot,
    claim: &PersistentVolumeClaim,
    volume: &str,
    space: &Space,
) -> Option<Finding> {
    let size = claim.status.as_ref()?.capacity.as_ref()?.get("storage")?;
    let used = space.outgrown(volume, u64::try_from(quantity::units(size)).ok()?)?;
    let message = format!(
        "the volume holds about {}, but its PVC has a size of {}; nothing limits it until the node's disk is nearly full",
        describe_size(used),
        size.0
    );
    let class = cluster
        .storage_classes
        .named("", claim.spec.as_ref()?.storage_class_name.as_deref().unwrap_or_default());
    let first = match class.filter(|class| class.allow_volume_expansion != Some(true)) {
        Some(class) => {
            format!("set allowVolumeExpansion: true in the StorageClass {}, and ", class.name_any())
        }
        None => String::new(),
    };
    // Half as much again, so that the finding does not come back tomorrow.
    let gibibytes = used.saturating_add(used / 2).div_ceil(1 << 30);
    let fix = format!(
        r#"delete files that you do not need; or {first}enlarge the PVC in its manifest, or with `kubectl patch pvc -n {} {} -p '{{"spec":{{"resources":{{"requests":{{"storage":"{gibibytes}Gi"}}}}}}}}'`"#,
        claim.namespace()?,
        claim.name_any()
    );
    Some(
        Finding::new(Severity::Warning, Area::Runtime, title(claim), "VolumeOutgrown", message)
            .with_cure(fix),
    )
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::local_path::space::SPACE;
    use serde_json::json;

    use super::*;
    use crate::fixture::all;
    use crate::standbys::fixture::cluster_with;

    #[test]
    fn a_volume_is_found_until_its_claim_is_large_enough() {
        let (mut cluster, space) =
            (cluster_with(&[], None), json!({"used": {"pvc-db": 2_u64 << 30}}).to_string());
        cluster.nodes = all(json!([{"metadata": {"name": "a", "annotations": {SPACE: space}}}]));
        for (size, expected) in [("50Mi", 1), ("2Gi", 0)] {
            cluster.claims = all(json!([{"metadata": {"namespace": "n", "name": "db"}, "spec": {},
                "status": {"capacity": {"storage": size}}}]));
            let mut report = Report::default();
            check(&cluster, &mut report);
            assert_eq!(report.findings.len(), expected, "{size}");
            assert!(report.findings.iter().all(|it| it.cure.ends_with(r#"{"storage":"3Gi"}}}}'`"#)));
        }
    }
}
