//! Why the PersistentVolumes that exist do not fit a claim for which none is provisioned, and which one has the data of a
//! deleted claim. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `VolumeMismatch`: No PersistentVolume matches the PVC.
//! - `VolumeReleased`: The PersistentVolume still refers to an earlier PVC.

use crate::inspect::objects::title;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod};
use kube::ResourceExt;
use litek8s_podspec::{claim_name, matches_labels, quantity};
use litek8s_protocol::local_path::inventory::Generation;

use crate::{Area, Finding, Severity, Snapshot};

const MAX_VOLUMES: usize = 3;
/// No object says which of a claim's former volumes is the wanted one. The newest is often empty.
const CHOICE: &str = "choose the VOLUME that has your data";
const PLACEHOLDER: &str = "VOLUME";

/// The closest to a fit first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mismatch {
    /// It was that of an earlier claim of this name, and has its data.
    Released,
    Size(String),
    AccessMode(String),
    VolumeMode,
    Selector,
    /// With the claim for which it is or was reserved.
    Taken(String),
}

/// `None` if no volume has its class, or one fits and will be bound.
pub(super) fn problem(cluster: &Snapshot, claim: &PersistentVolumeClaim) -> Option<Finding> {
    let spec = claim.spec.as_ref()?;
    let (class, named) =
        (spec.storage_class_name.as_deref().unwrap_or_default(), spec.volume_name.as_deref());
    let named = named.filter(|name| !name.is_empty());
    let provisioner = cluster.storage_classes.named("", class).map(|class| class.provisioner.as_str());
    if named.is_none() && provisioner.is_some_and(|name| name != "kubernetes.io/no-provisioner") {
        return None;
    }
    let is_candidate = |volume: &&PersistentVolume| match named {
        Some(name) => volume.name_any() == name,
        None => volume
            .spec
            .as_ref()
            .is_some_and(|own| own.storage_class_name.as_deref().unwrap_or_default() == class),
    };
    let candidates = cluster.volumes.iter().filter(is_candidate);
    let mismatches: Option<Vec<_>> =
        candidates.map(|one| Some((mismatch(claim, one)?, one.name_any()))).collect();
    let mut mismatches = mismatches?;
    mismatches.sort();
    let found = |reason: &str, message: String| {
        Finding::new(Severity::Warning, Area::Runtime, title(claim), reason, message)
    };
    let released = mismatches.iter().filter(|(mismatch, _)| *mismatch == Mismatch::Released);
    let released = Vec::from_iter(released.map(|(_, name)| name.clone()));
    if released.len() > 1 {
        let message = format!(
            "the PersistentVolumes {} are Released, and each has the data of an earlier PVC with this \
             name",
            released.join(", ")
        );
        let fix = format!("{CHOICE}: run {} to bind it to this PVC", reserve_command(PLACEHOLDER));
        return Some(found("VolumeReleased", message).with_cure(fix));
    }
    if let (Mismatch::Released, name) = mismatches.first()? {
        let message = format!(
            "the PersistentVolume {name} is Released, and has the data of an earlier PVC with this name"
        );
        let fix = format!("run {} to bind the volume to this PVC", reserve_command(name));
        return Some(found("VolumeReleased", message).with_cure(fix));
    }
    let causes = mismatches.iter().take(MAX_VOLUMES).map(|(mismatch, name)| match mismatch {
        Mismatch::Released => format!("{name} is Released"),
        Mismatch::Size(size) => format!("{name} has only {size}"),
        Mismatch::AccessMode(mode) => format!("{name} lacks the access mode {mode}"),
        Mismatch::VolumeMode => format!("{name} has a different volumeMode"),
        Mismatch::Selector => format!("{name} does not match the PVC's selector"),
        Mismatch::Taken(other) => format!("{name} belongs to the PVC {other}"),
    });
    let message = format!("no PersistentVolume matches: {}", Vec::from_iter(causes).join("; "));
    Some(found("VolumeMismatch", message))
}

/// Makes a released volume wait for a claim of the same name.
fn reserve_command(volume: &str) -> String {
    format!(r#"`kubectl patch pv {volume} -p '{{"spec":{{"claimRef":{{"uid":null}}}}}}'`"#)
}

/// The cause and the fix for a pod whose claim is gone, while a retained volume has its data.
pub(crate) fn of_deleted_claim(cluster: &Snapshot, pod: &Pod) -> Option<(String, String)> {
    cluster.claims.complete().ok()?;
    let namespace = pod.namespace()?;
    let names =
        pod.spec.as_ref()?.volumes.iter().flatten().filter_map(|one| claim_name(&pod.name_any(), one));
    let missing = Vec::from_iter(names.filter(|name| cluster.claims.named(&namespace, name).is_none()));
    let retained = cluster.volumes.iter().filter_map(|volume| {
        let spec = volume.spec.as_ref()?;
        let holder =
            spec.claim_ref.as_ref().filter(|holder| holder.namespace.as_ref() == Some(&namespace))?;
        let claim = holder.name.as_ref().filter(|name| missing.contains(name))?;
        (volume.status.as_ref()?.phase.as_deref() == Some("Released")
            && spec.persistent_volume_reclaim_policy.as_deref() == Some("Retain"))
        .then_some((volume, spec, claim))
    });
    let mut retained = Vec::from_iter(retained);
    let &(volume, spec, claim) = retained.first()?;
    retained.retain(|(.., other)| *other == claim);
    let names = Vec::from_iter(retained.iter().map(|(volume, ..)| volume.name_any()));
    if let [name] = names.as_slice() {
        let cause =
            format!(" The PersistentVolume {name} is Released, and has the data of the pod's PVC {claim}.");
        return Some((cause, restore_steps(name, volume, spec)));
    }
    let cause = format!(
        " The PersistentVolumes {} are Released, and each has data of the pod's PVC {claim}.",
        names.join(", ")
    );
    let steps = restore_steps(PLACEHOLDER, volume, spec);
    let fits_all = retained.iter().all(|(volume, spec, _)| restore_steps(PLACEHOLDER, volume, spec) == steps);
    Some((cause, if fits_all { format!("{CHOICE}: {steps}") } else { String::new() }))
}

/// How a deleted claim gets this volume back.
fn restore_steps(name: &str, volume: &PersistentVolume, spec: &PersistentVolumeSpec) -> String {
    match spec.local.as_ref().and_then(|local| Generation::of(volume.annotations(), &local.path)) {
        Some(stored) => {
            let claim = spec.claim_ref.clone().unwrap_or_default();
            let claim = [claim.namespace, claim.name].map(Option::unwrap_or_default).join("/");
            let id = litek8s_protocol::backup::copies::id(stored.location());
            let choice = if name == PLACEHOLDER { "ID` with its ID from `litek8s restore list" } else { &id };
            format!("run `litek8s restore claim {claim} --point {choice}`, and only then recreate the PVC")
        }
        None => format!(
            "run {}, and then recreate the PVC with volumeName: {name} and storageClassName: {:?}",
            reserve_command(name),
            spec.storage_class_name.as_deref().unwrap_or_default()
        ),
    }
}

fn mismatch(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<Mismatch> {
    let (wanted, own) = (claim.spec.as_ref()?, volume.spec.as_ref()?);
    if let Some(holder) = &own.claim_ref {
        let key = format!("{}/{}", holder.namespace.as_ref()?, holder.name.as_ref()?);
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        if (&holder.namespace, &holder.name) != (&claim.metadata.namespace, &claim.metadata.name) {
            return Some(Mismatch::Taken(if phase == Some("Released") {
                format!("{key}, and is Released")
            } else {
                key
            }));
        }
        if phase == Some("Released") && own.persistent_volume_reclaim_policy.as_deref() == Some("Retain") {
            return Some(Mismatch::Released);
        }
    }
    let size = own.capacity.as_ref()?.get("storage")?;
    let offered = own.access_modes.as_deref().unwrap_or_default();
    if quantity::units(size) < quantity::units(wanted.resources.as_ref()?.requests.as_ref()?.get("storage")?)
    {
        Some(Mismatch::Size(size.0.clone()))
    } else if let Some(mode) = wanted.access_modes.iter().flatten().find(|mode| !offered.contains(mode)) {
        Some(Mismatch::AccessMode(mode.clone()))
    } else if wanted.volume_mode != own.volume_mode {
        Some(Mismatch::VolumeMode)
    } else {
        let selector = wanted.selector.as_ref()?;
        (!matches_labels(selector, volume.labels())).then_some(Mismatch::Selector)
    }
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::local_path::NODE;
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn a_deleted_claim_gets_its_retained_volume_back() {
        let pod = json!({"metadata": {"namespace": "n"},
            "spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}});
        let (mut cluster, pod) = (cluster(&[]), from_value(pod).unwrap());
        for (namespace, policy, node, expected) in [
            ("n", "Retain", json!({NODE: "a"}), Some("run `litek8s restore claim n/")),
            ("n", "Retain", json!({}), Some(r#"volumeName: v and storageClassName: """#)),
            ("n", "Delete", json!({}), None),
            ("other", "Retain", json!({}), None),
        ] {
            cluster.volumes =
                all(json!([{"metadata": {"name": "v", "annotations": node}, "status": {"phase": "Released"},
                "spec": {"local": {"path": "/s/v"}, "persistentVolumeReclaimPolicy": policy,
                    "claimRef": {"namespace": namespace, "name": "data"}}}]));
            let fix = of_deleted_claim(&cluster, &pod).map(|(_, fix)| fix);
            assert_eq!(fix.is_some(), expected.is_some(), "{fix:?}");
            assert!(fix.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }

    #[test]
    fn of_several_former_volumes_none_is_chosen() {
        let volume = |name: &str| {
            json!({"metadata": {"name": name}, "status": {"phase": "Released"},
                "spec": {"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"namespace": "n", "name": "data"}}})
        };
        let mut cluster = cluster(&[]);
        cluster.volumes = all(json!([volume("v1"), volume("v2")]));
        let pod = json!({"metadata": {"namespace": "n"},
            "spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}});
        let claim = json!({"metadata": {"namespace": "n", "name": "data"}, "spec": {}});
        let of_pod = of_deleted_claim(&cluster, &from_value(pod).unwrap()).unwrap();
        let of_claim = problem(&cluster, &from_value(claim).unwrap()).unwrap();
        for (cause, fix) in [of_pod, (of_claim.message, of_claim.cure)] {
            assert!(cause.contains("v1, v2"), "{cause}");
            assert!(fix.starts_with(CHOICE) && fix.contains("patch pv VOLUME"), "{fix}");
        }
    }

    #[test]
    fn only_the_claims_own_former_volume_is_offered_to_it() {
        let claim = json!({"metadata": {"namespace": "n", "name": "data"},
            "spec": {"storageClassName": "manual", "resources": {"requests": {"storage": "2Gi"}}}});
        let mut cluster = cluster(&[]);
        for (holder, size, expected) in [
            (Some("data"), "2Gi", Some(("VolumeReleased", true))),
            (Some("other"), "2Gi", Some(("VolumeMismatch", false))),
            (None, "1Gi", Some(("VolumeMismatch", false))),
            (None, "2Gi", None),
        ] {
            cluster.volumes = all(json!([{"metadata": {"name": "v"}, "status": {"phase": "Released"},
                "spec": {"storageClassName": "manual", "capacity": {"storage": size}, "persistentVolumeReclaimPolicy": "Retain",
                    "claimRef": holder.map(|name| json!({"namespace": "n", "name": name}))}}]));
            let found = problem(&cluster, &from_value(claim.clone()).unwrap());
            assert_eq!(found.as_ref().map(|one| (&*one.reason, !one.cure.is_empty())), expected);
        }
    }
}
