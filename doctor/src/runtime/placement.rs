//! Why no node takes a pod. The scheduler names only the first obstacle of each node, so the objects are asked first.
//! Pure.

use crate::inspect::objects::containers;
use k8s_openapi::api::core::v1::{Node, NodeSelector, Pod, PodSpec, Taint};
use kube::ResourceExt;
use litek8s_podspec::{claim_name, matches_labels, matches_node, matches_node_selector, untolerated};
use litek8s_protocol::local_path::inventory::Generation;
use litek8s_protocol::local_path::transfer;

use crate::events::fix_for;
use crate::{Snapshot, claims};

const MAX_NODES: usize = 3;
/// By the words that the scheduler shares with kube-scheduler, for what holds on every node.
const CLAIM_FIXES: [(&str, &str); 5] = [
    (
        "is being deleted",
        "to keep the data, first set the PersistentVolume's reclaim policy to Retain. Then delete the \
         pods that still use the PVC. A recreated PVC starts empty unless you run `litek8s restore \
         claim` first",
    ),
    (
        "non-existent persistentvolume",
        "run `litek8s restore list` to see whether a node or a backup has the data",
    ),
    (
        "ReadWriteOncePod",
        "run one replica with the strategy Recreate, or use a StatefulSet with one PVC for each replica",
    ),
    (
        "persistentvolumeclaim \"",
        "create that PVC in the pod's namespace, or correct claimName; a new PVC starts empty unless you \
         run `litek8s restore claim` first",
    ),
    ("unbound immediate", "run `kubectl describe pvc` to see why the PVC has no volume"),
];
/// The last resort. The obstacle of the node that came closest is first. The keys are kube-scheduler's words, or the
/// types of node conditions.
const NODE_FIXES: [(&str, &str); 11] = [
    ("pod affinity", "start the pods that this pod must run beside, or correct its podAffinity"),
    ("anti-affinity", "add a node, or make the podAntiAffinity preferred instead of required"),
    (
        "missing required label",
        "label the nodes with the topologyKey, or set whenUnsatisfiable: ScheduleAnyway",
    ),
    (
        "topology spread",
        "allow the pod on nodes with other values of the topologyKey, or set whenUnsatisfiable: \
         ScheduleAnyway",
    ),
    (
        "persistent volumes to bind",
        "create a PersistentVolume with the class, size and access mode of the pod's PVC",
    ),
    (
        "Insufficient",
        "lower the pod's resources.requests, add a node, or free resources on a node (see `kubectl \
         describe nodes`)",
    ),
    ("free ports", "only one pod on each node can use a hostPort; use a Service or another port"),
    ("litek8s.dev/DiskFailure", "repair the failed disk; `litek8s doctor` shows which node has it"),
    (
        "litek8s.dev/KernelFeatureMissing",
        "load the missing kernel module; `litek8s doctor` names it and the node",
    ),
    ("NetworkUnavailable", "reconnect that node to the mesh; `litek8s doctor` shows how"),
    (
        "were unschedulable",
        "run `kubectl uncordon` on a suitable node; to retire a node, first move its volumes with \
         `litek8s volume move`",
    ),
];

/// What the objects prove.
enum Obstacle<'a> {
    /// With a label of the nodeSelector that no node has.
    NoNodeMatches(Option<String>),
    VolumeElsewhere {
        claim: String,
        is_movable: bool,
        holders: Vec<&'a Node>,
        wanted: Vec<&'a Node>,
    },
    /// With the name of a PersistentVolume that no node matches, and its nodeAffinity.
    VolumeNowhere(String, &'a NodeSelector),
    NoNodeOffers(&'a str),
    /// Every node that fits has one of the user's taints.
    Tainted(&'a Node, &'a Taint),
}

/// What to add to the scheduler's message, and the fix. Either may be empty.
pub(super) fn explain(cluster: &Snapshot, pod: &Pod, message: &str) -> (String, String) {
    if let Some(found) = claims::volumes::of_deleted_claim(cluster, pod) {
        return found;
    }
    if let Some(fix) = fix_for(message, &CLAIM_FIXES) {
        return (String::new(), fix.to_owned());
    }
    if has_moving_volume(cluster, pod) {
        let fix = "wait for `litek8s volume move` to finish; if it is no longer running, run it again, or run \
                   it with --cancel";
        return (String::new(), fix.to_owned());
    }
    match obstacle(cluster, pod) {
        Some(Obstacle::NoNodeMatches(label)) => (
            label.map(|label| format!(" No node has the label {label}.")).unwrap_or_default(),
            "compare the pod's nodeSelector and affinity with the output of `kubectl get nodes \
             --show-labels`"
                .to_owned(),
        ),
        Some(Obstacle::VolumeElsewhere { claim, is_movable, holders, wanted }) => {
            let mut fix = format!("change the pod's nodeSelector and affinity to allow {}", names(&holders));
            if let (true, Some(target)) = (is_movable, wanted.first()) {
                fix.push_str(&format!(
                    ", or run `litek8s volume move {claim} --to {} --evict`",
                    target.name_any()
                ));
            }
            let (holders, wanted) = (names(&holders), names(&wanted));
            (
                format!(
                    " The volume of the PVC {claim} is on {holders}, but the pod can run only on \
                     {wanted}."
                ),
                fix,
            )
        }
        Some(Obstacle::VolumeNowhere(volume, selector)) => {
            let terms = selector.node_selector_terms.iter();
            let wanted =
                terms.flat_map(|term| term.match_expressions.iter().chain(&term.match_fields).flatten());
            let wanted = wanted.take(MAX_NODES).map(|one| {
                format!(
                    "{} {} [{}]",
                    one.key,
                    one.operator,
                    one.values.as_deref().unwrap_or_default().join(", ")
                )
            });
            let wanted = Vec::from_iter(wanted).join(", ");
            (
                format!(" No node matches the nodeAffinity of the PersistentVolume {volume}: {wanted}."),
                "compare that nodeAffinity with the output of `kubectl get nodes --show-labels`".to_owned(),
            )
        }
        Some(Obstacle::NoNodeOffers(resource)) => (
            format!(" No eligible node offers {resource}."),
            format!(
                "run the device plugin of {resource} on a node that has the device, or remove that request"
            ),
        ),
        Some(Obstacle::Tainted(node, Taint { key, value, effect, .. })) => {
            let (suffix, test) = match value.as_deref().filter(|value| !value.is_empty()) {
                Some(value) => (format!("={value}"), format!("value: {value:?}")),
                None => (String::new(), "operator: Exists".to_owned()),
            };
            (
                format!(
                    " The pod does not tolerate the taint {key}{suffix}:{effect} of {}.",
                    node.name_any()
                ),
                format!(
                    "give the pod the toleration `{{key: {key:?}, {test}, effect: {effect}}}`, or remove \
                     the taint"
                ),
            )
        }
        None => (String::new(), fix_for(message, &NODE_FIXES).unwrap_or_default().to_owned()),
    }
}

/// The same for a DaemonSet, which counts nodes only by their labels and taints.
pub(crate) fn explain_daemon_set(cluster: &Snapshot, template: &PodSpec) -> (String, String) {
    let spec = PodSpec { containers: Vec::new(), init_containers: None, volumes: None, ..template.clone() };
    let mut pod = Pod { spec: Some(spec), ..Pod::default() };
    pod.metadata.namespace = Some(String::new());
    explain(cluster, &pod, "")
}

/// Whether a required podAntiAffinity of `spec` selects a pod of its namespace.
pub(crate) fn repels(spec: &PodSpec, pod: &Pod) -> bool {
    let rules = spec.affinity.iter().filter_map(|all| all.pod_anti_affinity.as_ref());
    let terms =
        rules.flat_map(|rules| rules.required_during_scheduling_ignored_during_execution.iter().flatten());
    terms
        .filter_map(|term| term.label_selector.as_ref())
        .any(|selector| matches_labels(selector, pod.labels()))
}

fn names(nodes: &[&Node]) -> String {
    let first = Vec::from_iter(nodes.iter().take(MAX_NODES).map(|node| node.name_any())).join(" or ");
    if nodes.len() > MAX_NODES { format!("{first} and others") } else { first }
}

/// Whether `litek8s volume move` keeps the pod from one of its volumes.
fn has_moving_volume(cluster: &Snapshot, pod: &Pod) -> bool {
    let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut bound = volumes.filter_map(|volume| {
        let claim = cluster.claims.named(&namespace, &claim_name(&name, volume)?)?;
        cluster.volumes.named("", claim.spec.as_ref()?.volume_name.as_ref()?)
    });
    bound.any(|volume| transfer::refusal(&volume.name_any(), volume.annotations()).is_some())
}

fn obstacle<'a>(cluster: &'a Snapshot, pod: &'a Pod) -> Option<Obstacle<'a>> {
    cluster.nodes.complete().ok().filter(|all| !all.is_empty())?;
    let (spec, namespace) = (pod.spec.as_ref()?, pod.namespace()?);
    let mut fitting = Vec::from_iter(cluster.nodes.iter().filter(|node| matches_node(spec, node)));
    if fitting.is_empty() {
        let mut labels = spec.node_selector.iter().flatten();
        let unknown = labels.find(|(label, value)| {
            cluster.nodes.iter().all(|node| node.labels().get(*label) != Some(*value))
        });
        return Some(Obstacle::NoNodeMatches(unknown.map(|(label, value)| format!("{label}={value}"))));
    }
    for name in spec.volumes.iter().flatten().filter_map(|volume| claim_name(&pod.name_any(), volume)) {
        let claim = cluster.claims.named(&namespace, &name).and_then(|claim| claim.spec.as_ref());
        let volume = claim.and_then(|claim| cluster.volumes.named("", claim.volume_name.as_ref()?));
        let Some((volume, source)) = volume.and_then(|volume| Some((volume, volume.spec.as_ref()?))) else {
            continue;
        };
        let Some(selector) = source.node_affinity.as_ref().and_then(|all| all.required.as_ref()) else {
            continue;
        };
        let holds = |node: &&Node| matches_node_selector(selector, node);
        if !fitting.iter().any(holds) {
            let holders = Vec::from_iter(cluster.nodes.iter().filter(holds));
            if holders.is_empty() {
                return Some(Obstacle::VolumeNowhere(volume.name_any(), selector));
            }
            let local =
                source.local.as_ref().and_then(|local| Generation::of(volume.annotations(), &local.path));
            let (claim, is_movable) = (format!("{namespace}/{name}"), local.is_some());
            return Some(Obstacle::VolumeElsewhere { claim, is_movable, holders, wanted: fitting });
        }
        fitting.retain(holds);
    }
    let limits = containers(pod).filter_map(|container| container.resources.as_ref()?.limits.as_ref());
    let mut devices = limits.flatten().filter(|(name, amount)| name.contains('/') && amount.0 != "0");
    if let Some((resource, _)) =
        devices.find(|(resource, _)| !fitting.iter().any(|node| offers(node, resource)))
    {
        return Some(Obstacle::NoNodeOffers(resource));
    }
    let tainted: Option<Vec<_>> = fitting.iter().map(|node| Some((*node, own_taint(spec, node)?))).collect();
    tainted?.first().map(|(node, taint)| Obstacle::Tainted(node, taint))
}

fn offers(node: &Node, resource: &str) -> bool {
    let amount = node.status.as_ref().and_then(|status| status.allocatable.as_ref()?.get(resource));
    amount.is_some_and(|amount| amount.0 != "0")
}

/// Those of Kubernetes and litek8s tell a node's state, and are neither to be tolerated nor removed.
fn own_taint<'a>(spec: &'a PodSpec, node: &'a Node) -> Option<&'a Taint> {
    let is_state = |taint: &&Taint| {
        let domain = taint.key.split('/').next().unwrap_or_default();
        ["node.kubernetes.io", "litek8s.dev", "netwrangler.dev"].iter().any(|end| domain.ends_with(end))
    };
    untolerated(spec, node.spec.as_ref()?.taints.as_ref()?, &["NoSchedule", "NoExecute"])
        .find(|one| !is_state(one))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn the_fix_follows_from_the_objects_or_is_left_out() {
        let node = |[name, taint]: [&str; 2]| {
            json!({"metadata": {"name": name, "labels": {"host": name}},
                "spec": {"taints": [{"key": taint, "value": "true", "effect": "NoSchedule"}]}})
        };
        let mut cluster = cluster(&[]);
        cluster.nodes = all(json!([["a", "gpu"], ["b", "node.kubernetes.io/disk-pressure"]].map(node)));
        cluster.claims =
            all(json!([{"metadata": {"namespace": "n", "name": "data"}, "spec": {"volumeName": "v"}}]));
        cluster.volumes = all(json!([{"metadata": {"name": "v"}, "spec": {"nodeAffinity": {"required": {
            "nodeSelectorTerms": [{"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]}]}}}}]));
        for (host, claim, expected) in [
            (
                "c",
                "none",
                "compare the pod's nodeSelector and affinity with the output of `kubectl get nodes --show-labels`",
            ),
            ("b", "data", "change the pod's nodeSelector and affinity to allow a"),
            (
                "a",
                "data",
                r#"give the pod the toleration `{key: "gpu", value: "true", effect: NoSchedule}`, or remove the taint"#,
            ),
            ("b", "none", ""),
        ] {
            let pod = json!({"metadata": {"namespace": "n"}, "spec": {"nodeSelector": {"host": host},
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]}});
            let message =
                "1 node(s) didn't match Pod's node affinity/selector, 1 node(s) had untolerated taint(s)";
            assert_eq!(explain(&cluster, &from_value(pod).unwrap(), message).1, expected);
        }
    }

    #[test]
    fn a_moving_volume_is_recognized_whatever_the_scheduler_says() {
        let mut cluster = cluster(&[]);
        cluster.claims =
            all(json!([{"metadata": {"namespace": "n", "name": "data"}, "spec": {"volumeName": "v"}}]));
        cluster.volumes =
            all(json!([{"metadata": {"name": "v", "annotations": {transfer::TARGET: "b:/data/v"}}}]));
        let pod = json!({"metadata": {"namespace": "n"},
            "spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}});
        let (_, fix) = explain(&cluster, &from_value(pod).unwrap(), "any words");
        assert!(fix.starts_with("wait for `litek8s volume move`"), "{fix}");
    }
}
