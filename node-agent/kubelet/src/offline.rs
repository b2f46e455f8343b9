//! Which pods may start from their checkpoints, while no server can say whether they still exist. Pure.
//!
//! The node may have been off for any time, and its pods may have been replaced. So a pod starts only if a replacement
//! can run beside it, or cannot run on another node. A standby copy lets it run there, so its node is asked too.
//!
//! Without a server, the agent first restores everything that restricts traffic: policies, the routes of gateways and
//! required egress. Services and DNS follow, then pods, and VIPs last. A pod also waits if a file that it depends on is
//! missing or damaged, such as its checkpoint, its saved objects, the pods' addresses or the node's policies.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorTerm, PersistentVolume, Pod, PodSpec, Volume};
use litek8s_protocol::failover::may_run_twice;
use litek8s_protocol::fence::is_acknowledged;

use crate::pod::{is_written, pod_spec};

const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";
/// The controllers that give each of their pods the same constraints. An operator may choose a node for each.
const TEMPLATED: [&str; 4] = ["ReplicaSet", "ReplicationController", "StatefulSet", "Job"];

/// Why a pod waits for a server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Hold {
    #[error("it belongs to a Node with a different name")]
    OtherNode,
    #[error("its restart policy is Never, and it may have run already")]
    RunsOnce,
    #[error("it is fenced, and runs only with a lease")]
    Fenced,
    #[error("a replacement on another node may be writing to its volume {0:?}")]
    SharedVolume(String),
    #[error("its CSI volume {0:?} may have been given to another node")]
    CsiVolume(String),
    #[error("its {0} may have replaced it on another node, and it must not run twice")]
    Replaceable(String),
    #[error("its standby on {0} may have taken over, and that node has not confirmed otherwise")]
    Standby(String),
    #[error("the node's list of standbys is damaged, and one may have taken over")]
    UnknownStandby,
}

/// What the node has saved of a pod.
pub(crate) struct SavedPod<'a> {
    pub(crate) pod: &'a Pod,
    /// See [`is_preassigned`].
    pub(crate) preassigned: bool,
    /// By the name of the pod's volume.
    pub(crate) persistent_volumes: &'a BTreeMap<String, Arc<PersistentVolume>>,
}

impl SavedPod<'_> {
    /// `None` if the pod may start on `node`.
    pub(crate) fn hold(&self, node: &str) -> Option<Hold> {
        let spec = pod_spec(self.pod);
        let mut owners = self.pod.metadata.owner_references.iter().flatten();
        let controller = owners.find(|owner| owner.controller == Some(true)).map(|owner| owner.kind.as_str());
        if spec.node_name.as_deref() != Some(node) {
            return Some(Hold::OtherNode);
        }
        if spec.restart_policy.as_deref() == Some("Never") {
            return Some(Hold::RunsOnce);
        }
        if is_acknowledged(self.pod) {
            return Some(Hold::Fenced);
        }
        let volumes = || spec.volumes.iter().flatten();
        if let Some(volume) = volumes().find(|volume| self.is_csi_claim(volume)) {
            return Some(Hold::CsiVolume(volume.name.clone()));
        }
        if may_run_twice(self.pod) || controller == Some("DaemonSet") {
            return None;
        }
        // What ties a pod below is what a person changes when its node has died.
        if let Some(shared) = volumes().find(|volume| self.is_shared(volume) && is_written(spec, volume)) {
            return Some(Hold::SharedVolume(shared.name.clone()));
        }
        if volumes().any(|volume| self.is_local_claim(volume)) {
            return None;
        }
        let is_pinned =
            |kind: &&str| TEMPLATED.contains(kind) && (self.preassigned || selects_one_node(spec));
        controller.filter(|kind| !is_pinned(kind)).map(|kind| Hold::Replaceable(kind.to_owned()))
    }

    fn is_csi_claim(&self, volume: &Volume) -> bool {
        let spec = self.persistent_volumes.get(&volume.name).and_then(|found| found.spec.as_ref());
        spec.is_some_and(|spec| spec.csi.is_some())
    }

    /// Whether a replacement would need this node for the volume. An ephemeral claim is replaced with its pod.
    fn is_local_claim(&self, volume: &Volume) -> bool {
        let spec = self.persistent_volumes.get(&volume.name).and_then(|found| found.spec.as_ref());
        let nodes = spec.and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
        volume.persistent_volume_claim.is_some() && nodes.is_some_and(names_one_node)
    }

    /// Whether other nodes can mount the volume. That is assumed of a claim whose volume was not saved.
    fn is_shared(&self, volume: &Volume) -> bool {
        let spec = self.persistent_volumes.get(&volume.name).and_then(|found| found.spec.as_ref());
        let is_on_node = spec.is_some_and(|spec| spec.host_path.is_some() || spec.local.is_some());
        volume.nfs.is_some() || (volume.persistent_volume_claim.is_some() && !is_on_node)
    }
}

/// Whether a pod that is new on the node was created with its `nodeName`. Its first status hides that.
pub(crate) fn is_preassigned(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.all(|condition| condition.type_ != "PodScheduled")
}

fn selects_one_node(spec: &PodSpec) -> bool {
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required =
        affinity.and_then(|nodes| nodes.required_during_scheduling_ignored_during_execution.as_ref());
    spec.node_selector.as_ref().is_some_and(|labels| labels.contains_key(LABEL_HOSTNAME))
        || required.is_some_and(names_one_node)
}

/// That node is this one: it has admitted the pod.
pub(crate) fn names_one_node(selector: &NodeSelector) -> bool {
    let mut names = selector.node_selector_terms.iter().map(only_name);
    names.next().flatten().is_some_and(|first| names.all(|name| name == Some(first)))
}

fn only_name(term: &NodeSelectorTerm) -> Option<&str> {
    let labels = term.match_expressions.iter().flatten().filter(|label| label.key == LABEL_HOSTNAME);
    let fields = term.match_fields.iter().flatten().filter(|field| field.key == "metadata.name");
    labels.chain(fields).find_map(|requirement| match requirement.values.as_deref()? {
        [name] if requirement.operator == "In" => Some(name.as_str()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{parse, pod};

    fn nodes(names: &[&str]) -> Value {
        let requirement = json!({"key": LABEL_HOSTNAME, "operator": "In", "values": names});
        json!({"nodeSelectorTerms": [{"matchExpressions": [requirement]}]})
    }

    /// The claims `local`, `nfs` and `csi` have such volumes.
    fn hold(kind: &str, mut spec: Value, preassigned: bool) -> Option<Hold> {
        let volumes = spec["volumes"].as_array().into_iter().flatten();
        let mounts =
            Vec::from_iter(volumes.map(|volume| json!({"name": volume["name"], "mountPath": "/data"})));
        spec["containers"] = json!([{"name": "c", "volumeMounts": mounts}]);
        spec.as_object_mut().unwrap().entry("nodeName").or_insert(json!("a"));
        let mut pod = pod(spec);
        let owner = json!({"apiVersion": "apps/v1", "kind": kind, "controller": true});
        pod.metadata.owner_references = (!kind.is_empty()).then(|| vec![parse(owner)]);
        let volumes = parse(json!({
            "local": {"spec": {"local": {"path": "/a"}, "nodeAffinity": {"required": nodes(&["a"])}}},
            "csi": {"spec": {"csi": {"driver": "d"}, "nodeAffinity": {"required": nodes(&["a"])}}},
            "nfs": {"spec": {"nfs": {"server": "nas", "path": "/"}}},
        }));
        SavedPod { pod: &pod, preassigned, persistent_volumes: &volumes }.hold("a")
    }

    #[test]
    fn a_pod_starts_if_it_may_run_twice_or_is_tied_to_the_node() {
        let claim =
            |name: &str| json!({"volumes": [{"name": name, "persistentVolumeClaim": {"claimName": "c"}}]});
        let on = |names: &[&str]| json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": nodes(names)}}});
        let replaceable = |kind: &str| Some(Hold::Replaceable(kind.to_owned()));
        let shared = |name: &str| Some(Hold::SharedVolume(name.to_owned()));
        for (kind, spec, expected) in [
            ("", json!({}), None),
            ("", json!({"nodeName": "b"}), Some(Hold::OtherNode)),
            ("", json!({"restartPolicy": "Never"}), Some(Hold::RunsOnce)),
            ("", claim("nfs"), shared("nfs")),
            ("", claim("unsaved"), shared("unsaved")),
            ("", json!({"volumes": [{"name": "v", "nfs": {"readOnly": true}}]}), None),
            ("DaemonSet", claim("nfs"), None),
            ("DaemonSet", claim("csi"), Some(Hold::CsiVolume("csi".to_owned()))),
            ("ReplicaSet", json!({}), None),
            ("ReplicaSet", json!({"volumes": [{"name": "v", "hostPath": {}}]}), replaceable("ReplicaSet")),
            ("Job", json!({"restartPolicy": "OnFailure"}), replaceable("Job")),
            ("StatefulSet", json!({}), replaceable("StatefulSet")),
            ("StatefulSet", claim("local"), None),
            (
                "StatefulSet",
                json!({"volumes": [{"name": "local", "ephemeral": {}}]}),
                replaceable("StatefulSet"),
            ),
            ("StatefulSet", json!({"nodeSelector": {LABEL_HOSTNAME: "a"}}), None),
            ("StatefulSet", on(&["a"]), None),
            ("StatefulSet", on(&["a", "b"]), replaceable("StatefulSet")),
            ("Database", on(&["a"]), replaceable("Database")),
        ] {
            assert_eq!(hold(kind, spec.clone(), false), expected, "{kind} {spec}");
        }
        assert_eq!(hold("StatefulSet", json!({}), true), None);
        assert_eq!(hold("StatefulSet", claim("nfs"), true), shared("nfs"));
        for (read_only, expected) in [(false, shared("media")), (true, None)] {
            let media = json!({"name": "media", "nfs": {"readOnly": read_only}});
            let spec = json!({"volumes": [claim("local")["volumes"][0], media]});
            assert_eq!(hold("StatefulSet", spec, false), expected);
        }
    }
}
