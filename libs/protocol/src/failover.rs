//! What server, agent and commands must read alike when a node fails: the agents' reports, the server's verdict, and
//! which pods may be started a second time on a guess.
//!
//! # Reasons: Nodes
//!
//! - `Dead`: The node's Lease is overdue, no node reaches it, and a neighbour finds it absent from their LAN.
//! - `CutOff`: The node's whole site is silent, and its pods may still be running.

use k8s_openapi::api::core::v1::{Pod, PodSpec, Volume};

/// Annotation of an agent's Lease: the peers that its node does not reach, separated by commas. It includes the absent.
pub const ANNOTATION_UNREACHABLE_PEERS: &str = "litek8s.dev/unreachable-peers";
/// Annotation of an agent's Lease: the peers that are silent on a shared LAN on which another host answers.
pub const ANNOTATION_ABSENT_PEERS: &str = "litek8s.dev/absent-peers";
/// Annotation of an agent's Lease: the peers that were last seen on a LAN of its node, whether or not they answer now.
pub const ANNOTATION_LAN_PEERS: &str = "litek8s.dev/lan-peers";

/// Condition of a Node, by the server: `False` with [`REASON_DEAD`] or [`REASON_CUT_OFF`] while that is observed.
pub const CONDITION_REACHABLE: &str = "litek8s.dev/Reachable";
/// The node's Lease is overdue, no peer reaches it, and a live neighbour finds it absent.
pub const REASON_DEAD: &str = "Dead";
/// The node's whole site is silent. Its pods may be running, and serving that site.
pub const REASON_CUT_OFF: &str = "CutOff";

/// Annotation of an EndpointSlice: the addresses, separated by commas, that are not ready only because their node is
/// cut off from the servers. Whoever reaches that node may use them.
pub const ANNOTATION_CUT_OFF_ENDPOINTS: &str = "litek8s.dev/cut-off-endpoints";
/// Annotation of a Pod, by the user: with `true` it never runs twice, so it gets no stand-in.
///
/// The server sets it on the pods of a `Recreate` Deployment, because a node cannot read Deployments.
pub const ANNOTATION_SINGLE_INSTANCE: &str = "litek8s.dev/single-instance";
/// Annotation of a stand-in: the name of the pod on a cut-off node for which it was created.
pub const ANNOTATION_STAND_IN_FOR: &str = "litek8s.dev/stand-in-for";

/// Whether a replacement of `pod` may start while `pod` may still be running: it belongs to a ReplicaSet, is not marked
/// with [`ANNOTATION_SINGLE_INSTANCE`], asks for no fence, and writes to no volume that outlives it.
pub fn may_run_twice(pod: &Pod) -> bool {
    let controller =
        pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let single = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION_SINGLE_INSTANCE));
    controller.is_some_and(|owner| owner.kind == "ReplicaSet" && owner.api_version.starts_with("apps/"))
        && single.is_none_or(|value| value != "true")
        && !crate::fence::is_requested(pod)
        && pod
            .spec
            .as_ref()
            .is_some_and(|spec| spec.volumes.iter().flatten().all(|volume| is_stateless(spec, volume)))
}

/// Lists what is harmless, so that an unknown kind of volume counts as state.
fn is_stateless(spec: &PodSpec, volume: &Volume) -> bool {
    if volume.host_path.is_some() {
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
        return mounts.all(|mount| mount.name != volume.name || mount.read_only == Some(true));
    }
    volume.empty_dir.is_some()
        || volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
        || volume.image.is_some()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(owner: &str, mut volume: Value, read_only: bool) -> Pod {
        volume["name"] = json!("data");
        let owner =
            json!({"apiVersion": "apps/v1", "kind": owner, "name": "a", "uid": "1", "controller": true});
        let mount = json!({"name": "data", "mountPath": "/data", "readOnly": read_only});
        serde_json::from_value(json!({
            "metadata": {"ownerReferences": [owner]},
            "spec": {"containers": [], "initContainers": [{"name": "c", "volumeMounts": [mount]}], "volumes": [volume]},
        })).unwrap()
    }

    #[test]
    fn only_a_replica_without_state_may_run_twice() {
        for (owner, volume, read_only, expected) in [
            ("ReplicaSet", json!({"emptyDir": {}}), false, true),
            ("ReplicaSet", json!({"hostPath": {"path": "/a"}}), true, true),
            ("ReplicaSet", json!({"hostPath": {"path": "/a"}}), false, false),
            ("ReplicaSet", json!({"persistentVolumeClaim": {"claimName": "a"}}), true, false),
            ("ReplicaSet", json!({"nfs": {"server": "a", "path": "/"}}), false, false),
            ("ReplicaSet", json!({"csi": {"driver": "a"}}), false, false),
            ("StatefulSet", json!({"emptyDir": {}}), false, false),
        ] {
            assert_eq!(may_run_twice(&pod(owner, volume.clone(), read_only)), expected, "{owner} {volume}");
        }
        let mut single = pod("ReplicaSet", json!({"emptyDir": {}}), false);
        single.metadata.annotations = Some([(ANNOTATION_SINGLE_INSTANCE.into(), "true".into())].into());
        assert!(!may_run_twice(&single));
    }
}
