//! Whether a pod must wait for an earlier pod of its node that has the same volume. Pure.
//!
//! Controllers replace a pod as soon as it is being deleted, so only the node can keep the two apart. Pods that are all
//! meant to run share a volume as in Kubernetes.

use k8s_openapi::api::core::v1::{Pod, Volume};
use kube::ResourceExt;
use litek8s_podspec::claim_name;

use crate::pod::{is_written, name, namespace, pod_spec};
use crate::volumes::used_volumes;

/// Why a volume is not free yet, with the name of the pod that has it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod: {0}")]
    Exclusive(String),
    #[error("waiting for the terminating pod {0}, which can still write to it")]
    Predecessor(String),
}

/// Storage that outlives a pod.
#[derive(PartialEq)]
enum Storage<'a> {
    Claim(String),
    HostPath(&'a str),
    Nfs { server: &'a str, path: &'a str },
}

impl<'a> Storage<'a> {
    fn of(pod: &Pod, volume: &'a Volume) -> Option<Self> {
        let host_path = || volume.host_path.as_ref().map(|source| Self::HostPath(&source.path));
        let nfs = || volume.nfs.as_ref().map(|nfs| Self::Nfs { server: &nfs.server, path: &nfs.path });
        claim_name(name(pod), volume).map(Self::Claim).or_else(host_path).or_else(nfs)
    }
}

/// Whether there can be a [`conflict`] between two pods.
pub(crate) fn share_storage(pod: &Pod, other: &Pod) -> bool {
    used_volumes(pod).any(|volume| !same_storage(pod, volume, other).is_empty())
}

/// What keeps `pod` from `volume` until `earlier` has stopped for good. Only a claim has `access_modes`.
pub(crate) fn conflict(
    pod: &Pod,
    volume: &Volume,
    access_modes: &[String],
    earlier: &Pod,
    is_terminating: bool,
) -> Option<Conflict> {
    let has_mode = |wanted: &str| access_modes.iter().any(|mode| mode == wanted);
    let shared = same_storage(pod, volume, earlier);
    if has_mode("ReadWriteOncePod") && !shared.is_empty() {
        return Some(Conflict::Exclusive(name(earlier).to_owned()));
    }
    let both_write =
        is_written(pod_spec(pod), volume) && shared.iter().any(|same| is_written(pod_spec(earlier), same));
    // Unrelated applications share host paths and exports, and one that is stuck must not hold up the others.
    let is_for_many = access_modes.is_empty() || has_mode("ReadWriteMany");
    let is_replaced = is_terminating && (!is_for_many || workload(pod) == workload(earlier));
    (both_write && is_replaced).then(|| Conflict::Predecessor(name(earlier).to_owned()))
}

/// The volumes of `other` that are the same as this one of `pod`.
pub(crate) fn same_storage<'a>(pod: &Pod, volume: &Volume, other: &'a Pod) -> Vec<&'a Volume> {
    let Some(storage) = Storage::of(pod, volume).filter(|_| namespace(pod) == namespace(other)) else {
        return Vec::new();
    };
    used_volumes(other).filter(|theirs| Storage::of(other, theirs).as_ref() == Some(&storage)).collect()
}

/// A kind and a name that a pod has in common with its replacements.
fn workload(pod: &Pod) -> (&str, &str) {
    let controller = pod.owner_references().iter().find(|owner| owner.controller == Some(true));
    let Some(owner) = controller.filter(|owner| owner.kind != "StatefulSet") else {
        return ("Pod", name(pod));
    };
    // A Deployment names its ReplicaSets by a hash, and a CronJob its Jobs by the time.
    let is_generated = |suffix: &str| match owner.kind.as_str() {
        "Job" => suffix.parse::<u64>().is_ok(),
        _ => pod.labels().get("pod-template-hash").is_some_and(|hash| hash == suffix),
    };
    let parts = owner.name.rsplit_once('-').filter(|(_, suffix)| is_generated(suffix));
    (&owner.kind, parts.map_or(owner.name.as_str(), |(stem, _)| stem))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{parse, pod};

    /// A pod of the controller `KIND/NAME` that mounts a volume.
    fn user(controller: &str, mut volume: Value) -> Pod {
        volume["name"] = json!("v");
        let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/data"}]});
        let mut pod = pod(json!({"volumes": [volume], "containers": [container]}));
        let (kind, name) = controller.split_once('/').unwrap();
        pod.owner_references_mut().push(parse(json!({"kind": kind, "name": name, "controller": true})));
        pod.labels_mut().insert("pod-template-hash".into(), name.rsplit('-').next().unwrap().into());
        pod
    }

    fn claim(name: &str, read_only: bool) -> Value {
        json!({"persistentVolumeClaim": {"claimName": name, "readOnly": read_only}})
    }

    fn waits(pod: &Pod, mode: Option<&str>, earlier: &Pod, is_terminating: bool) -> bool {
        let (volume, modes) = (used_volumes(pod).next().unwrap(), Vec::from_iter(mode.map(str::to_owned)));
        share_storage(pod, earlier) && conflict(pod, volume, &modes, earlier, is_terminating).is_some()
    }

    #[test]
    fn a_writer_of_a_claim_waits_for_any_terminating_writer() {
        let (writer, once) = (user("ReplicaSet/db-a", claim("data", false)), Some("ReadWriteOnce"));
        let (mut other, reader) = (user("Job/fix", claim("data", false)), user("Job/b", claim("data", true)));
        assert!(waits(&writer, once, &other, true));
        assert!(!waits(&writer, once, &other, false));
        assert!(!waits(&writer, once, &reader, true) && !waits(&reader, once, &writer, true));
        assert!(!waits(&writer, once, &user("ReplicaSet/db-a", claim("logs", false)), true));
        other.metadata.namespace = Some("other".into());
        assert!(!waits(&writer, once, &other, true));
    }

    #[test]
    fn read_write_once_pod_excludes_readers_and_pods_that_stay() {
        let reader = user("Job/backup", claim("data", true));
        assert!(waits(&reader, Some("ReadWriteOncePod"), &reader, false));
    }

    #[test]
    fn on_storage_for_many_only_a_replacement_waits() {
        for (volume, mode) in [
            (claim("data", false), Some("ReadWriteMany")),
            (json!({"hostPath": {"path": "/srv"}}), None),
            (json!({"nfs": {"server": "nas", "path": "/"}}), None),
        ] {
            let waits = |new, old| waits(&user(new, volume.clone()), mode, &user(old, volume.clone()), true);
            assert!(waits("ReplicaSet/db-a", "ReplicaSet/db-b") && waits("Job/dump-100", "Job/dump-160"));
            assert!(!waits("ReplicaSet/db-a", "ReplicaSet/web-a") && !waits("Job/db-dump", "Job/db-check"));
        }
    }
}
