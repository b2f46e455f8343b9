//! Why a pod gets no fence. It then runs like any other: stopping it would gain nothing, or releasing it would lose data.
//!
//! # Reasons: Pods
//!
//! - `LocalVolume`: The pod is not fenced, because it has data that exists only on this node, or whose standby copy has no
//!   `litek8s.dev/standby-max-loss`.
//! - `VolumeNotDetachable`: The pod is not fenced, because a block device's driver has `attachRequired: false`.
//! - `NotReplaceable`: The pod is not fenced, because it has no controller or belongs to a DaemonSet.
//! - `SupervisorTooOld`: The pod was started by a release without fencing.
//! - `WatchdogUnavailable`: The pod is not fenced, because the node's watchdog cannot be used.
//! - `NotRequested`, `InvalidAnnotation`: The annotation `litek8s.dev/fence` is not `true`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::ResourceExt;
use litek8s_daemon::mountinfo::{self, Mount};
use litek8s_protocol::fence::{ANNOTATION_FENCE, is_replaceable};
use litek8s_protocol::local_path;
use litek8s_protocol::local_path::standby::MAX_LOSS;

use crate::host::Host;
use crate::offline::names_one_node;
use crate::pod::{is_written, pod_spec, uid};
use crate::volumes::{PodVolumes, used_volumes};

/// The text is the message of the pod's condition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the pod does not request fencing")]
    NotRequested,
    #[error("the annotation {ANNOTATION_FENCE} must be \"true\" or \"false\"")]
    InvalidAnnotation,
    #[error("no controller would replace the pod on another node: use a Deployment or a StatefulSet")]
    NotReplaceable,
    #[error(
        "volume {0:?} is only on this node: failover needs NFS, CSI storage that other nodes can reach, or a \
         standby copy with the PVC annotation {MAX_LOSS}"
    )]
    LocalClaim(String),
    #[error(
        "volume {0:?} is a hostPath, whose files a replacement pod would not have: if the pod does not \
         need them after a failover, mount the volume readOnly"
    )]
    HostPath(String),
    #[error(
        "volume {0:?} is a file system on a block device that its driver cannot detach (attachRequired: false), \
         so this node could damage it after a failover"
    )]
    NotDetachable(String),
    #[error("the pod was started by an earlier version of litek8s: recreate the pod to enable fencing")]
    OldSupervisor,
    #[error("{0}; correct --watchdog-device, and restart the agent")]
    Watchdog(String),
}

impl Obstacle {
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::NotRequested => "NotRequested",
            Self::InvalidAnnotation => "InvalidAnnotation",
            Self::NotReplaceable => "NotReplaceable",
            Self::LocalClaim(_) | Self::HostPath(_) => "LocalVolume",
            Self::NotDetachable(_) => "VolumeNotDetachable",
            Self::OldSupervisor => "SupervisorTooOld",
            Self::Watchdog(_) => "WatchdogUnavailable",
        }
    }

    /// One in the pod's metadata, which can change at any time.
    pub(super) fn of_metadata(pod: &Pod) -> Option<Self> {
        match pod.annotations().get(ANNOTATION_FENCE).map(String::as_str) {
            Some("true") => (!is_replaceable(pod)).then_some(Self::NotReplaceable),
            Some("false") | None => Some(Self::NotRequested),
            Some(_) => Some(Self::InvalidAnnotation),
        }
    }
}

/// The paths of the volumes that `pod` writes and would hand to its replacement. They must be set up.
pub(super) async fn shared_paths(
    host: &Host,
    pod: &Pod,
    volumes: &PodVolumes,
) -> Result<Vec<PathBuf>, Obstacle> {
    let (persistent, mounted) = (volumes.objects().persistent_volumes().await, volumes.mounted());
    let attached = host.plugins.as_ref().map(|plugins| plugins.csi.attached(uid(pod))).unwrap_or_default();
    let table = mountinfo::parse(tokio::fs::read("/proc/self/mountinfo").await.unwrap_or_default());
    let mut paths = Vec::new();
    for name in shared_volumes(pod, &persistent)? {
        let Some(path) = mounted.get(name).map(|volume| volume.path.clone()) else { continue };
        if !attached.contains(&path) && is_on_own_device(&table, uid(pod), &path) {
            return Err(Obstacle::NotDetachable(name.to_owned()));
        }
        paths.push(path);
    }
    Ok(paths)
}

/// The PersistentVolumes of `pod` that only a standby copy could hand to its replacement, by the name of the pod's volume.
pub(super) fn local_claims(
    pod: &Pod,
    persistent: &BTreeMap<String, Arc<PersistentVolume>>,
) -> BTreeMap<String, String> {
    let claims = used_volumes(pod).filter(|volume| volume.persistent_volume_claim.is_some());
    claims
        .filter_map(|volume| Some((volume.name.clone(), persistent.get(&volume.name)?)))
        .filter(|(_, found)| found.annotations().contains_key(local_path::NODE))
        .map(|(name, found)| (name, found.name_any()))
        .collect()
}

/// Without the [`local_claims`]. An ephemeral or inline volume ends with its pod, and does not matter.
fn shared_volumes<'a>(
    pod: &'a Pod,
    persistent: &BTreeMap<String, Arc<PersistentVolume>>,
) -> Result<Vec<&'a str>, Obstacle> {
    let (mut shared, local) = (Vec::new(), local_claims(pod, persistent));
    for volume in used_volumes(pod).filter(|volume| !local.contains_key(&volume.name)) {
        let (name, is_claim) = (&volume.name, volume.persistent_volume_claim.is_some());
        let spec = persistent.get(name).and_then(|found| found.spec.as_ref());
        let nodes = spec.and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
        let is_remote = spec.is_some_and(|spec| spec.csi.is_some() || spec.nfs.is_some());
        if is_claim && (!is_remote || nodes.is_some_and(names_one_node)) {
            return Err(Obstacle::LocalClaim(name.clone()));
        }
        if !is_written(pod_spec(pod), volume) {
            continue;
        }
        if volume
            .host_path
            .as_ref()
            .is_some_and(|path| !matches!(path.type_.as_deref(), Some("CharDevice" | "Socket")))
        {
            return Err(Obstacle::HostPath(name.clone()));
        }
        shared.extend((is_claim || volume.nfs.is_some()).then_some(name.as_str()));
    }
    Ok(shared)
}

/// Whether the whole file system of a block device is mounted at `path`. The kernel writes to that even without a
/// process, at the latest when it is unmounted.
fn is_on_own_device(table: &[Mount], pod_uid: &str, path: &Path) -> bool {
    // What comes before the pod's directory may have links.
    let in_pod: PathBuf = path.iter().skip_while(|part| *part != pod_uid).collect();
    table.iter().any(|Mount { root, point, source, .. }| {
        root == Path::new("/")
            && point.ends_with(&in_pod)
            && source.starts_with("/dev/")
            && source != "/dev/fuse"
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::{parse, pod};

    #[test]
    fn only_storage_that_another_node_reaches_is_fenced() {
        let here = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]});
        let here = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}});
        let (claim, local) = (json!({"persistentVolumeClaim": {}}), Err(Obstacle::LocalClaim("v".into())));
        for (mut volume, spec, expected) in [
            (claim.clone(), json!({"csi": {}}), Ok(vec!["v"])),
            (claim.clone(), json!({"nfs": {}}), Ok(vec!["v"])),
            (claim.clone(), json!({"csi": {}, "nodeAffinity": here}), local.clone()),
            (claim, json!({"local": {}}), local),
            (json!({"ephemeral": {}}), json!({"local": {}}), Ok(vec![])),
            (json!({"nfs": {}}), json!({}), Ok(vec!["v"])),
            (json!({"nfs": {"readOnly": true}}), json!({}), Ok(vec![])),
            (json!({"hostPath": {}}), json!({}), Err(Obstacle::HostPath("v".into()))),
            (json!({"hostPath": {"type": "CharDevice"}}), json!({}), Ok(vec![])),
        ] {
            volume["name"] = json!("v");
            let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/data"}]});
            let pod = pod(json!({"volumes": [volume], "containers": [container]}));
            assert_eq!(
                shared_volumes(&pod, &parse(json!({"v": {"spec": spec}}))),
                expected,
                "{volume} {spec}"
            );
        }
    }

    #[test]
    fn a_claim_of_local_path_is_left_to_its_standby() {
        let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/data"}]});
        let pod =
            pod(json!({"volumes": [{"name": "v", "persistentVolumeClaim": {}}], "containers": [container]}));
        let metadata = json!({"name": "pvc-1", "annotations": {local_path::NODE: "a"}});
        let persistent = parse(json!({"v": {"metadata": metadata, "spec": {"local": {}}}}));
        assert_eq!(shared_volumes(&pod, &persistent), Ok(vec![]));
        assert_eq!(local_claims(&pod, &persistent), [("v".to_owned(), "pvc-1".to_owned())].into());
    }

    #[test]
    fn a_disk_is_told_from_an_export_and_a_directory() {
        let table = "1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:16 / /my\\040root/u1/disk rw shared:5 - xfs /dev/sdb rw
3 1 0:50 / /my\\040root/u1/export rw - nfs4 nas:/data rw
4 1 8:1 /srv /my\\040root/u1/directory rw - ext4 /dev/sda1 rw";
        let found = ["disk", "export", "directory"]
            .map(|name| is_on_own_device(&mountinfo::parse(table), "u1", &Path::new("/link/u1").join(name)));
        assert_eq!(found, [true, false, false]);
    }
}
