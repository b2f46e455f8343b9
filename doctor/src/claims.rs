//! Why a PersistentVolumeClaim has no volume. One that waits for its first pod is well. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `NoStorageClass`: The PVC has no StorageClass, or one that does not exist.
//! - `SchedulerBypassed`: The PVC waits for the scheduler to choose a node, but its pod has a `nodeName`.
//! - `NoVolume`: The PVC's PersistentVolume does not exist.
//! - `NotProvisioned`, `ProvisioningFailed`, `FailedBinding`: No provisioner has acted on the PVC, it has failed, or
//!   the PVC cannot be bound.

pub(crate) mod size;
pub(crate) mod volumes;

use crate::inspect::objects::title;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use litek8s_podspec::claim_name;

use crate::events::{RESTORE_COMMAND, VOLUME_COMMAND, Warnings, mentions};
use crate::{Area, Finding, Report, Severity, Snapshot};

/// How long a provisioner may be silent.
const GRACE: SignedDuration = SignedDuration::from_secs(30);
const BYPASS_GRACE: SignedDuration = SignedDuration::from_secs(10);
/// Set once a provisioner is asked for a volume.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";

/// Set by the scheduler, before it gives the claim's first pod a node.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The titles of a pod's claims.
pub(crate) fn of(pod: &Pod) -> impl Iterator<Item = String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |volume| {
        Some(format!("PersistentVolumeClaim {}/{}", pod.namespace()?, claim_name(&pod.name_any(), volume)?))
    })
}

pub(crate) fn is_unscheduled(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none())
}

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(claims) = report.need(&cluster.claims, Area::Runtime, "the PVCs") else { return };
    if report.need(&cluster.storage_classes, Area::Runtime, "the StorageClasses").is_some() {
        let warnings = Warnings::of(cluster);
        report.findings.extend(claims.iter().filter_map(|claim| problem(cluster, claim, &warnings)));
    }
}

/// A pod of an unbound claim that has a node, which the scheduler has not chosen, and that node.
fn bypassing_pod<'a>(cluster: &'a Snapshot, claim: &PersistentVolumeClaim) -> Option<(&'a Pod, &'a String)> {
    let spec = claim.spec.as_ref().filter(|spec| spec.volume_name.as_ref().is_none_or(String::is_empty))?;
    let class = cluster.storage_classes.named("", spec.storage_class_name.as_ref()?)?;
    if class.volume_binding_mode.as_deref() != Some("WaitForFirstConsumer")
        || claim.annotations().contains_key(SELECTED_NODE)
    {
        return None;
    }
    // The claim may have been listed just before the scheduler chose a node, and the pod just after.
    let has_waited = |pod: &&Pod| {
        pod.creation_timestamp().is_some_and(|created| cluster.now.duration_since(created.0) > BYPASS_GRACE)
    };
    let pods = cluster.pods.in_namespace(&claim.namespace()?).filter(has_waited);
    pods.filter(|pod| !litek8s_podspec::is_terminal(pod) && of(pod).any(|used| used == title(claim)))
        .find_map(|pod| Some((pod, pod.spec.as_ref()?.node_name.as_ref()?)))
}

fn problem(cluster: &Snapshot, claim: &PersistentVolumeClaim, warnings: &Warnings<'_>) -> Option<Finding> {
    claim.status.as_ref().filter(|status| status.phase.as_deref() != Some("Bound"))?;
    if let Some(finding) = volumes::problem(cluster, claim) {
        return Some(finding);
    }
    let found = |reason: &str, message: String, cure: &str| {
        Some(Finding::new(Severity::Warning, Area::Runtime, title(claim), reason, message).with_cure(cure))
    };
    let spec = claim.spec.as_ref()?;
    let classes = Vec::from_iter(cluster.storage_classes.iter().map(ResourceExt::name_any));
    let or_another = match classes.is_empty() {
        true => String::new(),
        false => format!(", or recreate the PVC with the storageClassName {}", classes.join(" or ")),
    };
    let volume = spec.volume_name.as_deref().unwrap_or_default();
    match (volume, spec.storage_class_name.as_deref().unwrap_or_default()) {
        ("", "") => {
            let message = "the PVC has no StorageClass, and no PersistentVolume is bound to it".to_owned();
            return found(
                "NoStorageClass",
                message,
                &format!("create a matching PersistentVolume{or_another}"),
            );
        }
        ("", class) if cluster.storage_classes.named("", class).is_none() => {
            let message =
                format!("there is no StorageClass {class}, and no PersistentVolume of that class matches");
            return found(
                "NoStorageClass",
                message,
                &format!("install the storage driver that provides {class}{or_another}"),
            );
        }
        ("", _) => {}
        _ if cluster.volumes.complete().is_ok() && cluster.volumes.named("", volume).is_none() => {
            let message = format!("the PVC's PersistentVolume {volume} does not exist");
            return found(
                "NoVolume",
                message,
                "if a node still has the volume's directory, `litek8s restore list` shows it, and `litek8s restore claim` uses it; \
                 otherwise create the PersistentVolume. A PVC that you recreate without volumeName \
                 starts empty",
            );
        }
        _ => {}
    }
    if let Some((reason, message)) =
        warnings.newest(&claim.metadata, &["ProvisioningFailed", "FailedBinding", "VolumeMismatch"])
    {
        // A message that names several volumes leaves the choice between them to the user.
        let named = cluster.volumes.iter().filter(|volume| mentions(message, &volume.name_any()));
        let cure =
            if [RESTORE_COMMAND, VOLUME_COMMAND].iter().any(|it| message.contains(it)) || named.count() > 1 {
                "follow the message to choose which data the PVC gets; `litek8s restore list` shows the age \
             and size of each copy"
            } else {
                "recreate the PVC with settings that its StorageClass or volume supports; it has no data yet"
            };
        return found(reason, message.to_owned(), cure);
    }
    if let Some((pod, node)) = bypassing_pod(cluster, claim) {
        let message = format!(
            "the PVC gets its volume when the scheduler chooses a node, but pod {} has nodeName: {node} and so \
             bypasses the scheduler",
            pod.name_any()
        );
        let label =
            cluster.nodes.named("", node).and_then(|node| node.labels().get("kubernetes.io/hostname"));
        let cure = format!(
            "replace the pod's nodeName with `nodeSelector: {{kubernetes.io/hostname: {}}}`",
            label.unwrap_or(node)
        );
        return found("SchedulerBypassed", message, &cure);
    }
    claim.creation_timestamp().filter(|created| cluster.now.duration_since(created.0) > GRACE)?;
    let message = format!(
        "the provisioner {} has not created a volume for this PVC",
        claim.annotations().get(PROVISIONER)?
    );
    found("NotProvisioned", message, "check that the provisioner is installed, and read its log")
}
