//! The labels and taints that nodes lose in the move, and the pods that count on those of k3s. Pure.

use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};
use kube::ResourceExt;
use serde::Deserialize;
use serde_json::Value;

use crate::node::quoted;
use crate::report::{Judgement, Verdict};

pub(crate) const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// k3s' servers have these too.
const ROLES: [&str; 2] = ["node-role.kubernetes.io/master", "node-role.kubernetes.io/etcd"];
/// The domains of labels and taints that programs set.
const AUTOMATIC: [&str; 5] = ["kubernetes.io", "k3s.io", "k3s.cattle.io", "upgrade.cattle.io", "litek8s.dev"];
/// The keys in those domains that people set.
const MANUAL: [&str; 3] =
    ["node-role.kubernetes.io/", "topology.kubernetes.io/", "node.kubernetes.io/exclude-"];

fn is_manual(key: &str) -> bool {
    let domain = key.split_once('/').unwrap_or_default().0;
    MANUAL.iter().any(|prefix| key.starts_with(prefix)) || !AUTOMATIC.iter().any(|it| domain.ends_with(it))
}

/// No manifest has what `kubectl label` and `kubectl taint` have set.
pub(crate) fn of_node(node: &Value) -> Vec<Judgement> {
    let node = Node::deserialize(node).unwrap_or_default();
    let is_lost = |key: &str| is_manual(key) && key != CONTROL_PLANE && !ROLES.contains(&key);
    let labels = node.labels().iter().filter(|(key, _)| is_lost(key));
    let labels: Vec<String> = labels.map(|(key, value)| quoted(&format!("{key}={value}"))).collect();
    let taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten().filter(|it| is_manual(&it.key));
    let taints: Vec<String> = taints
        .map(|it| format!("{}={}:{}", it.key, it.value.as_deref().unwrap_or_default(), it.effect))
        .collect();
    let mut advice = Vec::new();
    if !labels.is_empty() {
        let (name, labels) = (quoted(&node.name_any()), labels.join(" "));
        advice.push(format!("the new Node lacks these labels, unless `node-label` or an add-on sets them:\nkubectl label node {name} {labels}"));
    }
    if !taints.is_empty() {
        advice.push(format!(
            "the new Node gets these taints only if you pass --node-taint {}",
            quoted(&taints.join(","))
        ));
    }
    if node.labels().keys().any(|key| key.starts_with("svccontroller.k3s.cattle.io/")) {
        advice.push(
            "ServiceLB's labels are not read: all nodes open LoadBalancer ports, except those with --disable-loadbalancer-ports"
                .to_owned(),
        );
    }
    advice.into_iter().map(|advice| (Verdict::Note, advice)).collect()
}

/// The label that the servers need so that a pod goes where it went in k3s.
pub(crate) fn of_pod(spec: &PodSpec) -> Option<Judgement> {
    let affinity = spec.affinity.iter().flat_map(|it| &it.node_affinity);
    let required = affinity.flat_map(|it| &it.required_during_scheduling_ignored_during_execution);
    let terms: Vec<&NodeSelectorTerm> = required.flat_map(|it| &it.node_selector_terms).collect();
    // Terms are alternatives, and many manifests have one for the old label and one for the new.
    let admits_servers = terms.iter().any(|term| {
        matches!(term.match_expressions.as_deref(), Some([only]) if only.key == CONTROL_PLANE && only.operator == "Exists")
    });
    let expressions = terms.iter().filter(|_| !admits_servers).flat_map(|it| &it.match_expressions).flatten();
    let differs = |it: &&NodeSelectorRequirement| {
        let has = |wanted: &str| it.values.iter().flatten().any(|value| value == wanted);
        ROLES.contains(&it.key.as_str()) || (it.key == CONTROL_PLANE && has("true") && !has(""))
    };
    let selected =
        spec.node_selector.iter().flatten().find(|(key, value)| {
            *value == "true" && (*key == CONTROL_PLANE || ROLES.contains(&key.as_str()))
        });
    let label = selected
        .map(|(key, _)| key)
        .into_iter()
        .chain(expressions.filter(differs).map(|it| &it.key))
        .next()?;
    let fix = format!("kubectl label nodes --overwrite -l {CONTROL_PLANE} {label}=true");
    Some((
        Verdict::Edit,
        format!(
            "it selects nodes by a label that k3s sets on servers, and that is empty or missing in \
         litek8s:\n{fix}"
        ),
    ))
}
