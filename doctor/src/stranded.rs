//! The pods that a failed node keeps from running, and which of them wait for a person. Pure.
//!
//! # Reasons: doctor: nodes
//!
//! - `NodeFailed`: The pod is on a failed node.
//! - `NotReplaced`: The pod is not replaced until its node returns, or you release it.

use crate::inspect::objects::{controller, key};
use crate::inspect::{NodeHealth, NodeState, out_of_service_fix, stand_in_for};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use litek8s_podspec::{claim_name, matches_node, matches_node_selector};
use litek8s_protocol::failover::{ANNOTATION_SINGLE_INSTANCE, may_run_twice};
use litek8s_protocol::fence;
use litek8s_protocol::local_path::inventory::Generation;

use crate::nodes::is_out_of_service;
use crate::restore::lost_node_fix;
use crate::{Area, Finding, Severity, Snapshot};

/// The finding about a pod that is on a failed node, or fits no other.
pub(crate) fn problem(cluster: &Snapshot, pod: &Pod) -> Option<Finding> {
    let spec = pod.spec.as_ref()?;
    let tied_to = || only_failed(cluster, |node| matches_node(spec, node));
    if spec.node_name.is_none() {
        let waits = |node: &NodeHealth| effect(pod, node, "the pod cannot run on any other node");
        return local_volume(cluster, pod).or_else(|| tied_to().map(waits));
    }
    let host = cluster.states.failed_host(pod)?;
    if fence::is_in_force(pod) && tied_to().is_none() {
        return Some(effect(pod, host, "the pod is fenced, and will be replaced when its lease expires"));
    }
    if host.state == NodeState::CutOff || !host.state.is_lost() {
        let stands_in = |other: &&Pod| {
            other.metadata.namespace == pod.metadata.namespace
                && stand_in_for(other) == pod.metadata.name.as_deref()
        };
        let stand_in = cluster.pods.iter().find(stands_in);
        let stand_in =
            stand_in.map(|other| format!("; its stand-in pod is {}", other.name_any())).unwrap_or_default();
        return Some(effect(pod, host, &format!("the pod may still be running there{stand_in}")));
    }
    let is_released =
        cluster.nodes.iter().any(|node| node.name_any() == host.name && is_out_of_service(node));
    Some(if let Some(finding) = local_volume(cluster, pod) {
        finding
    } else if tied_to().is_some() {
        effect(pod, host, "the pod cannot run on any other node")
    } else if may_run_twice(pod) {
        effect(pod, host, "the ReplicaSet replaces the pod, unless the pod tolerates the node's failure")
    } else if is_released {
        effect(pod, host, "the node is out of service, so the pod is being removed")
    } else {
        single(pod, host)
    })
}

/// The failed node on which a pod is, or for which it waits.
pub(crate) fn failed_node<'a>(cluster: &'a Snapshot, pod: &Pod) -> Option<&'a NodeHealth> {
    let spec = pod.spec.as_ref()?;
    match spec.node_name {
        Some(_) => cluster.states.failed_host(pod),
        None => only_failed(cluster, |node| matches_node(spec, node)),
    }
}

/// The failed node that holds a claim's data, if no other node can mount it.
pub(crate) fn failed_holder<'a>(
    cluster: &'a Snapshot,
    claim: &PersistentVolumeClaim,
) -> Option<&'a NodeHealth> {
    let volume = cluster.volumes.named("", claim.spec.as_ref()?.volume_name.as_ref()?)?;
    let selector = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    only_failed(cluster, |node| matches_node_selector(selector, node))
}

/// A node that `fits`, if all that do have failed.
fn only_failed(cluster: &Snapshot, fits: impl Fn(&Node) -> bool) -> Option<&NodeHealth> {
    let fitting = cluster.nodes.iter().filter(|node| fits(node));
    let failed: Option<Vec<_>> = fitting.map(|node| cluster.states.failed(&node.name_any())).collect();
    failed?.first().copied()
}

fn effect(pod: &Pod, node: &NodeHealth, outlook: &str) -> Finding {
    let message = format!("{node}; {outlook}");
    Finding::new(Severity::Warning, Area::Runtime, format!("Pod {}", key(pod)), "NodeFailed", message)
        .caused_by(&node.name)
}

/// An error only if the pod is known not to run.
fn waits(pod: &Pod, node: &NodeHealth, reason: &str, message: String) -> Finding {
    let severity = if node.state == NodeState::Dead { Severity::Error } else { Severity::Warning };
    Finding::new(severity, Area::Runtime, format!("Pod {}", key(pod)), reason, message)
}

/// A pod that must not run twice.
fn single(pod: &Pod, host: &NodeHealth) -> Finding {
    let owner = controller(&pod.metadata);
    let is_exclusive = pod.annotations().get(ANNOTATION_SINGLE_INSTANCE).is_some_and(|value| value == "true");
    let outlook = match owner {
        None => "the pod has no controller, so nothing replaces it".to_owned(),
        Some(owner) if owner.kind == "Node" => {
            return effect(pod, host, "the pod cannot run on any other node");
        }
        Some(owner) if owner.kind == "StatefulSet" || is_exclusive => {
            format!(
                "the pod must not run twice, so {} {} waits until the pod is known to have stopped",
                owner.kind, owner.name
            )
        }
        Some(_) if pod.metadata.deletion_timestamp.is_some() => {
            return effect(pod, host, "the pod was evicted");
        }
        Some(owner) => {
            format!(
                "the pod may be stateful, so {} {} replaces it only when its toleration expires",
                owner.kind, owner.name
            )
        }
    };
    let mut cure = format!("bring {} back online; or {}", host.name, out_of_service_fix(&host.name));
    if owner.is_none() {
        cure.push_str(", and create the pod again");
    }
    if pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| volume.host_path.is_some())
    {
        cure.push_str("; data that the pod wrote to a hostPath stays on that node");
    }
    waits(pod, host, "NotReplaced", format!("{host}, and {outlook}")).with_cure(cure)
}

/// The claims of the pod whose volumes only failed nodes can mount.
fn local_volume(cluster: &Snapshot, pod: &Pod) -> Option<Finding> {
    let (namespace, name) = (pod.namespace()?, pod.name_any());
    let volumes = pod.spec.as_ref()?.volumes.iter().flatten();
    let claims: Vec<String> = volumes.filter_map(|volume| claim_name(&name, volume)).collect();
    let stranded = |volume: &PersistentVolume| {
        // A released volume still names the claim, which may have another one by now.
        volume.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"))?;
        let spec = volume.spec.as_ref()?;
        let bound = spec.claim_ref.as_ref().filter(|claim| claim.namespace.as_ref() == Some(&namespace))?;
        let claim = bound.name.as_ref().filter(|claim| claims.contains(claim))?;
        let selector = spec.node_affinity.as_ref()?.required.as_ref()?;
        let node = only_failed(cluster, |node| matches_node_selector(selector, node))?;
        // Only a volume of `local-path` can get a backup on another node.
        let is_local_path =
            spec.local.as_ref().is_some_and(|it| Generation::of(volume.annotations(), &it.path).is_some());
        Some((node, claim.clone(), is_local_path))
    };
    let all = Vec::from_iter(cluster.volumes.iter().filter_map(stranded));
    let node = all.first()?.0;
    if !node.state.is_lost() {
        return Some(effect(pod, node, "the pod's volume is on that node"));
    }
    let names = Vec::from_iter(all.iter().map(|(_, claim, _)| claim.as_str()));
    let kind = if names.len() == 1 { "PVC" } else { "PVCs" };
    let message = format!(
        "{node}, and holds the data of the {kind} {}, so the pod cannot run anywhere else",
        names.join(" and ")
    );
    let cure = if all.iter().all(|(.., is_local_path)| *is_local_path) {
        lost_node_fix(
            cluster,
            &node.name,
            &Vec::from_iter(names.iter().map(|name| format!("{namespace}/{name}"))),
        )
    } else {
        format!("bring {} back online", node.name)
    };
    Some(waits(pod, node, "VolumeOnLostNode", message).with_cure(cure).following(crate::claims::of(pod)))
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::failover::CONDITION_REACHABLE;
    use litek8s_protocol::local_path::NODE;
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn a_node_is_to_be_deleted_only_for_a_volume_that_can_be_rebound() {
        let mut cluster = cluster(&[("dead", &[[CONDITION_REACHABLE, "False", "Dead"]])]);
        let on_dead = json!({"nodeSelectorTerms": [{"matchFields": [
            {"key": "metadata.name", "operator": "In", "values": ["dead"]}]}]});
        let pod = json!({"metadata": {"namespace": "n", "name": "p"},
            "spec": {"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}});
        for (annotations, is_local_path) in [(json!({NODE: "dead"}), true), (json!({}), false)] {
            cluster.volumes =
                all(json!([{"metadata": {"annotations": annotations}, "status": {"phase": "Bound"},
                "spec": {"local": {"path": "/s/v"}, "claimRef": {"namespace": "n", "name": "data"},
                    "nodeAffinity": {"required": on_dead}}}]));
            let cure = problem(&cluster, &from_value(pod.clone()).unwrap()).unwrap().cure;
            assert_eq!(
                ["delete node", "volume rebind"].map(|it| cure.contains(it)),
                [is_local_path; 2],
                "{cure}"
            );
        }
    }

    #[test]
    fn the_taint_is_advised_only_where_it_helps() {
        let lost = |reason| [[CONDITION_REACHABLE, "False", reason]];
        let mut cluster =
            cluster(&[("up", &[["Ready", "True", "R"]]), ("dead", &lost("Dead")), ("home", &lost("CutOff"))]);
        let on_dead = json!({"nodeSelectorTerms": [{"matchFields": [
            {"key": "metadata.name", "operator": "In", "values": ["dead"]}]}]});
        cluster.volumes = all(json!([{"metadata": {}, "status": {"phase": "Bound"},
            "spec": {"claimRef": {"namespace": "n", "name": "local"}, "nodeAffinity": {"required": on_dead}}}]));
        let claim =
            |name: &str| json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]});
        let pinned = json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": on_dead}}});
        for (owner, node, mut spec, expected) in [
            (Some("StatefulSet"), Some("up"), json!({}), None),
            (Some("StatefulSet"), Some("dead"), claim("nfs"), Some("NotReplaced")),
            (None, Some("dead"), json!({}), Some("NotReplaced")),
            (Some("ReplicaSet"), Some("dead"), claim("nfs"), Some("NotReplaced")),
            (Some("StatefulSet"), Some("dead"), claim("local"), Some("VolumeOnLostNode")),
            (Some("StatefulSet"), None, claim("local"), Some("VolumeOnLostNode")),
            (Some("StatefulSet"), None, claim("nfs"), None),
            (Some("StatefulSet"), Some("home"), json!({}), Some("NodeFailed")),
            (Some("ReplicaSet"), Some("dead"), json!({}), Some("NodeFailed")),
            (Some("DaemonSet"), Some("dead"), pinned, Some("NodeFailed")),
        ] {
            (spec["nodeName"], spec["containers"]) = (json!(node), json!([]));
            let owners: Option<Value> = owner
                .map(|kind| json!([{"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "u", "controller": true}]));
            let pod =
                json!({"metadata": {"namespace": "n", "name": "p", "ownerReferences": owners}, "spec": spec});
            let found = problem(&cluster, &from_value(pod.clone()).unwrap());
            assert_eq!(found.as_ref().map(|found| found.reason.as_str()), expected, "{pod}");
            let advises_taint = found.is_some_and(|found| found.cure.contains("kubectl taint node dead"));
            assert_eq!(advises_taint, expected == Some("NotReplaced"), "{pod}");
        }
    }
}
