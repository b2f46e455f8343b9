//! CSI volumes that pods wait for, and drivers that lack a setting. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `DriverNotRegistered`: The CSI driver is not registered on the pod's node.
//! - `AttachFailed`, `DetachFailed`: The CSI driver cannot attach or detach the volume.
//! - `KubeletRootDirUnset`: The CSI driver needs the setting that names the kubelet's directory.

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::Listed;
use crate::inspect::objects::key;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::{CSINode, VolumeAttachment};
use kube::ResourceExt;
use litek8s_podspec::claim_name;

use crate::events::with_error;
use crate::runtime::pods;
use crate::servers::is_litek8s;
use crate::{Area, Finding, Report, Severity, Snapshot};

/// The age from which a pod's driver is missed. The two are often installed together.
const GRACE: SignedDuration = SignedDuration::from_secs(30);
const KUBELET_ROOT: &str = "/var/lib/kubelet";
/// The name of the Deployment that installs Longhorn's CSI driver, and of its container.
const LONGHORN_DEPLOYER: &str = "longhorn-driver-deployer";

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    if let Some(csi_nodes) = report.need(&cluster.csi_nodes, Area::Runtime, "the nodes' CSI drivers") {
        report.findings.extend(unregistered_drivers(cluster, csi_nodes));
    }
    if let Some(attachments) = report.need(&cluster.attachments, Area::Runtime, "the volumes' attachments") {
        report.findings.extend(attachments.iter().filter_map(failed_attachment));
    }
    report.findings.extend(cluster.active_pods().find_map(|pod| longhorn_without_root(cluster, pod)));
}

/// One finding for each driver that is missing on a ready node whose pods need it.
fn unregistered_drivers(cluster: &Snapshot, csi_nodes: &Listed<CSINode>) -> Vec<Finding> {
    let by_claim: BTreeMap<_, _> = cluster.volumes.iter().filter_map(claim_and_driver).collect();
    let ready: BTreeSet<String> = cluster.ready_nodes().iter().map(|node| node.name_any()).collect();
    let is_old =
        |pod: &&Pod| pod.creation_timestamp().is_some_and(|time| cluster.now.duration_since(time.0) > GRACE);
    let mut needed: BTreeMap<(&str, &str), BTreeSet<String>> = BTreeMap::new();
    for pod in cluster.active_pods().filter(is_old) {
        let Some(spec) = &pod.spec else { continue };
        let Some(node) = spec.node_name.as_deref().filter(|node| ready.contains(*node)) else { continue };
        for volume in spec.volumes.iter().flatten() {
            let claimed = || by_claim.get(&(pod.namespace()?, claim_name(&pod.name_any(), volume)?)).copied();
            if let Some(driver) = volume.csi.as_ref().map(|inline| inline.driver.as_str()).or_else(claimed) {
                needed.entry((node, driver)).or_default().insert(key(pod));
            }
        }
    }
    for csi_node in csi_nodes.iter() {
        let node = csi_node.metadata.name.as_deref().unwrap_or_default();
        for driver in &csi_node.spec.drivers {
            needed.remove(&(node, driver.name.as_str()));
        }
    }
    needed.iter().filter_map(|((node, driver), pods)| unregistered(node, driver, pods)).collect()
}

/// The namespace and name of a bound CSI volume's claim, and its driver.
fn claim_and_driver(volume: &PersistentVolume) -> Option<((String, String), &str)> {
    volume.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"))?;
    let spec = volume.spec.as_ref()?;
    let claim = spec.claim_ref.as_ref()?;
    Some(((claim.namespace.clone()?, claim.name.clone()?), spec.csi.as_ref()?.driver.as_str()))
}

fn unregistered(node: &str, driver: &str, pods: &BTreeSet<String>) -> Option<Finding> {
    let first = pods.first()?;
    let more = if pods.len() > 1 { format!(" and {} more", pods.len() - 1) } else { String::new() };
    let message = format!(
        "the CSI driver {driver} is not registered on this node, so the volumes of pod {first}{more} \
         cannot be mounted or unmounted"
    );
    let cure = format!(
        "check that the driver has a pod on {node}, and read the log of its registrar container; on a \
         litek8s node, the driver's kubelet directory must be {KUBELET_ROOT}"
    );
    let object = format!("Node {node}");
    Some(
        Finding::new(Severity::Warning, Area::Runtime, object, "DriverNotRegistered", message)
            .with_cure(cure),
    )
}

fn failed_attachment(attachment: &VolumeAttachment) -> Option<Finding> {
    let (spec, status) = (&attachment.spec, attachment.status.as_ref()?);
    let (reason, action, error) = match attachment.metadata.deletion_timestamp {
        Some(_) => ("DetachFailed", "detach the volume from", status.detach_error.as_ref()?),
        None if status.attached => return None,
        None => ("AttachFailed", "attach the volume to", status.attach_error.as_ref()?),
    };
    let object = match &spec.source.persistent_volume_name {
        Some(volume) => format!("PersistentVolume {volume}"),
        None => format!("VolumeAttachment {}", attachment.name_any()),
    };
    let message = format!("{} failed to {action} {}", spec.attacher, spec.node_name);
    let finding = Finding::new(Severity::Warning, Area::Runtime, object, reason, message);
    let finding = with_error(finding, error.message.as_deref().unwrap_or_default());
    Some(finding.with_cure("read the log of the driver's controller; its attacher keeps retrying"))
}

/// Unless it is told the kubelet's directory, Longhorn reads it from the arguments of a process named `kubelet` or
/// `k3s`, and installs no driver if there is none.
fn longhorn_without_root(cluster: &Snapshot, pod: &Pod) -> Option<Finding> {
    let lacks_root = pod.spec.as_ref()?.containers.iter().any(longhorn_lacks_root);
    let mut infos = cluster.nodes.iter().filter_map(|node| node.status.as_ref()?.node_info.as_ref());
    let is_replaced = pod.metadata.deletion_timestamp.is_some();
    if is_replaced || !lacks_root || !infos.any(|info| is_litek8s(&info.kubelet_version)) {
        return None;
    }
    let message = "Longhorn looks for a process named kubelet, which a litek8s node does not have, and so does not \
         install its driver";
    let cure = format!(
        "set the chart's value csi.kubeletRootDir={KUBELET_ROOT}, or run `kubectl set env -n {} \
         deployment/{LONGHORN_DEPLOYER} KUBELET_ROOT_DIR={KUBELET_ROOT}`",
        pod.namespace()?
    );
    Some(pods::finding(pod, "KubeletRootDirUnset", message, cure))
}

/// Whether a container is Longhorn's driver deployer, and is not told the kubelet's directory.
pub fn longhorn_lacks_root(container: &Container) -> bool {
    container.name == LONGHORN_DEPLOYER && !may_know_root(container)
}

/// Whether the directory is given, or may be by a ConfigMap or Secret.
fn may_know_root(deployer: &Container) -> bool {
    let mut words = deployer.command.iter().chain(&deployer.args).flatten();
    let mut variables = deployer.env.iter().flatten().filter(|variable| variable.name == "KUBELET_ROOT_DIR");
    words.any(|word| word.contains("-kubelet-root-dir"))
        || variables
            .any(|root| root.value_from.is_some() || root.value.as_ref().is_some_and(|path| !path.is_empty()))
        || deployer.env_from.as_ref().is_some_and(|sources| !sources.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::fixture::{all, cluster, found};

    const READY: &[[&str; 3]] = &[["Ready", "True", "R"]];
    const EARLIER: &str = "2026-01-01T00:00:00Z";

    fn pod(name: &str, node: &str, volume: Value) -> Value {
        json!({"metadata": {"namespace": "n", "name": name, "creationTimestamp": EARLIER},
            "spec": {"nodeName": node, "containers": [], "volumes": [volume]}})
    }

    #[test]
    fn a_missing_driver_is_reported_once_for_each_ready_node_that_needs_it() {
        let mut cluster = cluster(&[("a", READY), ("b", READY), ("off", &[["Ready", "False", "R"]])]);
        let volume = |claim: &str, phase: &str, driver: &str| {
            json!({"metadata": {}, "status": {"phase": phase},
                "spec": {"claimRef": {"namespace": "n", "name": claim}, "csi": {"driver": driver, "volumeHandle": "h"}}})
        };
        cluster.volumes = all(json!([
            volume("data", "Bound", "disk"),
            volume("data", "Released", "former"),
            volume("scratch-v", "Bound", "disk")
        ]));
        let claim = || json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
        let (mut young, mut ended) = (pod("young", "b", claim()), pod("ended", "b", claim()));
        young["metadata"]["creationTimestamp"] = json!("2026-01-01T00:59:50Z");
        ended["status"] = json!({"phase": "Succeeded"});
        cluster.pods = all(json!([
            pod("served", "a", claim()),
            pod("inline", "a", json!({"name": "v", "csi": {"driver": "secrets"}})),
            pod("db", "b", claim()),
            pod("scratch", "b", json!({"name": "v", "ephemeral": {}})),
            pod("away", "off", claim()),
            young,
            ended,
        ]));
        let on_a = json!({"metadata": {"name": "a"}, "spec": {"drivers": [{"name": "disk", "nodeID": "a"}]}});
        let findings = unregistered_drivers(&cluster, &all(json!([on_a])));
        let expected =
            [["Node a", "driver secrets", "n/inline can"], ["Node b", "driver disk", "n/db and 1 more"]];
        assert_eq!(findings.len(), expected.len(), "{findings:?}");
        for (finding, parts) in findings.iter().zip(expected) {
            assert!(parts.iter().all(|part| finding.to_string().contains(*part)), "{finding}");
        }
    }

    #[test]
    fn only_the_error_of_an_attachments_current_step_is_reported() {
        for (deleted, attached, error, expected) in [
            (None, false, "attachError", Some("disk failed to attach the volume to a")),
            (None, true, "attachError", None),
            (Some(EARLIER), false, "attachError", None),
            (Some(EARLIER), true, "detachError", Some("disk failed to detach the volume from a")),
        ] {
            let attachment = json!({"metadata": {"deletionTimestamp": deleted},
                "spec": {"attacher": "disk", "nodeName": "a", "source": {"persistentVolumeName": "pv"}},
                "status": {"attached": attached, error: {"message": "busy"}}});
            let finding = failed_attachment(&from_value(attachment).unwrap());
            assert!(finding.iter().all(|finding| finding.output == "the error is: \"busy\""));
            assert_eq!(finding.map(|finding| finding.message).as_deref(), expected);
        }
    }

    #[test]
    fn longhorn_needs_the_directory_only_where_no_kubelet_runs() {
        let variable = |value: &str| json!({"env": [{"name": "KUBELET_ROOT_DIR", "value": value}]});
        for (version, mut deployer, is_reported) in [
            ("v1.37.0+litek8s", json!({}), true),
            ("v1.37.0+litek8s", variable(""), true),
            ("v1.37.0+litek8s", variable(KUBELET_ROOT), false),
            ("v1.37.0+litek8s", json!({"args": ["--kubelet-root-dir", KUBELET_ROOT]}), false),
            ("v1.37.0", json!({}), false),
        ] {
            deployer["name"] = json!(LONGHORN_DEPLOYER);
            let node = json!({"metadata": {}, "status": {"nodeInfo": {"kubeletVersion": version}}});
            let mut cluster = cluster(&[]);
            cluster.nodes = all(json!([node]));
            cluster.pods = all(
                json!([{"metadata": {"namespace": "n", "name": "p"}, "spec": {"containers": [deployer]}}]),
            );
            let expected = Vec::from_iter(is_reported.then_some("warning Pod n/p: KubeletRootDirUnset"));
            assert_eq!(found(|report| check(&cluster, report)), expected, "{deployer}");
        }
    }
}
