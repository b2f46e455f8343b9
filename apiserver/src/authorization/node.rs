//! The node authorizer: a node may read what its agent or kubelet needs for its own pods, and write only objects that
//! belong to it. What a request's path cannot tell is checked at admission: for Nodes and Leases here, for the rest by
//! the `NodeRestriction` plugin.

pub(super) mod graph;
mod images;
mod policies;

use litek8s_daemon::streams;
use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::selector::FieldSelector;
use litek8s_machinery::status::Status;
use litek8s_store::{ObjectKey, View};
use serde_json::Value;

use super::{Attributes, Authorizer, Decision};
use crate::node_index::NODE_NAME;
use crate::request::{UserInfo, kubelet_operation};
use graph::Graph;

/// The namespace of the nodes' Leases.
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The namespace of the VIP agents' Leases, and the prefix of their names; the node's name follows.
const AGENT_LEASE: (&str, &str) = ("kube-system", "netwrangler-agent.");
/// The namespace and the name of each ConfigMap that configures DNS on all nodes.
const DNS_CONFIG: [(&str, &str); 2] = [("kube-system", "litek8s-dns"), ("kube-system", "coredns-custom")];
/// The namespace and the name of the Secret with the passwords of BGP sessions.
const BGP_SECRET: (&str, &str) = (AGENT_LEASE.0, litek8s_crds::names::BGP_SECRET);
/// The API group of the VIP resources.
const VIP_GROUP: &str = "netwrangler.dev";
/// The API groups of storage and of dynamic resource allocation.
const STORAGE: &str = "storage.k8s.io";
const DEVICES: &str = "resource.k8s.io";
/// Labels that decide which traffic or workloads a node carries; only administrators may set them.
const PROTECTED_LABELS: [&str; 2] = ["litek8s.dev/relay", "litek8s.dev/trusted-lan"];
/// The domains of labels with a meaning in Kubernetes, subdomains included. Nodes may not set these labels, with the
/// exceptions below.
const KUBERNETES: [&str; 2] = ["kubernetes.io", "k8s.io"];
/// Domains, subdomains included, whose labels a node may set (`kubeletLabelNamespaces` upstream).
const KUBELET: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
/// Single labels that a node may set (`kubeletLabels` upstream).
const KUBELET_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
];

/// Decides whether the node of `graph` may do this to the objects that `fields` selects; a denial has a reason.
pub(super) fn authorize(graph: &Graph<'_>, wanted: &Attributes<'_>, fields: &FieldSelector) -> Decision {
    let Graph { node, view, .. } = *graph;
    if !wanted.is_resource {
        return match streams::node_of(wanted.path) {
            Some(own) if own == node && wanted.verb == "get" => Decision::Allow(format!("node {node:?}")),
            Some(_) => Decision::Deny(format!("node {node:?} can only offer streams of its own")),
            None if kubelet_operation(wanted.path).is_some_and(|(own, _)| own == node) => {
                Decision::Allow(format!("node {node:?}"))
            }
            None => Decision::Deny(String::new()),
        };
    }
    let allow = || Decision::Allow(format!("node {node:?}"));
    let read = matches!(wanted.verb, "get" | "list" | "watch");
    let write = matches!(wanted.verb, "update" | "patch");
    match (wanted.group, wanted.resource, wanted.subresource) {
        // Upstream shows a node only itself, but the mesh needs every node.
        (VIP_GROUP, _, "") | ("", "nodes", "") if read => allow(),
        ("", "services", "") | ("node.k8s.io", "runtimeclasses", "") | (STORAGE, "csidrivers", "")
            if read =>
        {
            allow()
        }
        // Upstream gives these to kube-proxy's own account; the agent is the node's proxy and DNS server.
        ("discovery.k8s.io", "endpointslices", "") if read => allow(),
        ("certificates.k8s.io", "clustertrustbundles", "") if read => allow(),
        ("", "endpoints", "") if wanted.verb == "get" => allow(),
        // With these, a kubelet authenticates and authorizes its own clients.
        ("authentication.k8s.io", "tokenreviews", "")
        | ("authorization.k8s.io", "subjectaccessreviews" | "localsubjectaccessreviews", "")
            if wanted.verb == "create" =>
        {
            allow()
        }
        (VIP_GROUP, "vipaddresses", "status") if write => {
            if holds_vip(node, wanted, view) {
                allow()
            } else {
                Decision::Deny(format!(
                    "node {node:?} can only update the status of VIPs that are placed on it"
                ))
            }
        }
        (litek8s_crds::policy::GROUP, "nodepolicies", _) => policies::authorize(node, view, wanted, fields),
        // The request does not contain the new object's name; `check_node` checks the object itself.
        ("", "nodes", "") if wanted.verb == "create" => allow(),
        ("", "nodes", "" | "status") if write => {
            if wanted.name == node {
                allow()
            } else {
                Decision::Deny(format!("node {node:?} is not allowed to modify node {:?}", wanted.name))
            }
        }
        ("coordination.k8s.io", "leases", "") => lease(node, wanted),
        ("", "pods", "") if read => own_pods(graph, wanted, fields),
        // `NodeRestriction` checks whose pod it is.
        ("", "pods", "" | "eviction") if wanted.verb == "create" => allow(),
        ("", "pods", "") if wanted.verb == "delete" => allow(),
        ("", "pods", "status") if write => allow(),
        ("", "configmaps", "") if read && DNS_CONFIG.contains(&(wanted.namespace, wanted.name)) => allow(),
        ("", "secrets", "") if read && (wanted.namespace, wanted.name) == BGP_SECRET => allow(),
        ("", "secrets" | "configmaps" | "persistentvolumeclaims", "") => referred(graph, wanted),
        ("", "persistentvolumes", "") | (STORAGE, "volumeattachments", "") if read => related(graph, wanted),
        ("", "persistentvolumeclaims", "status") if write || wanted.verb == "get" => related(graph, wanted),
        ("", "serviceaccounts", "token") if wanted.verb == "create" => related(graph, wanted),
        ("", "serviceaccounts", "") | (DEVICES, "resourceclaims", "") if wanted.verb == "get" => {
            related(graph, wanted)
        }
        ("k8s.cni.cncf.io", "network-attachment-definitions", "") if wanted.verb == "get" => {
            related(graph, wanted)
        }
        (STORAGE, "csinodes", "") => csi_node(node, wanted),
        (DEVICES, "resourceslices", "") => resource_slices(graph, wanted, fields),
        ("" | "events.k8s.io", "events", "") if matches!(wanted.verb, "create" | "update" | "patch") => {
            allow()
        }
        _ => Decision::Deny(String::new()),
    }
}

/// A node may read Secrets, ConfigMaps and PersistentVolumeClaims that its pods refer to, one at a time by name.
fn referred(graph: &Graph<'_>, wanted: &Attributes<'_>) -> Decision {
    if !matches!(wanted.verb, "get" | "list" | "watch") {
        return Decision::Deny("can only read resources of this type".to_owned());
    }
    if wanted.name.is_empty() || wanted.namespace.is_empty() {
        return Decision::Deny("can only read namespaced object of this type".to_owned());
    }
    related(graph, wanted)
}

fn related(graph: &Graph<'_>, wanted: &Attributes<'_>) -> Decision {
    let node = graph.node;
    if graph.reaches(wanted.resource, wanted.namespace, wanted.name) {
        return Decision::Allow(format!("node {node:?}"));
    }
    Decision::Deny(format!("no relationship found between node {node:?} and this object"))
}

fn own_pods(graph: &Graph<'_>, wanted: &Attributes<'_>, fields: &FieldSelector) -> Decision {
    if wanted.verb != "get" && fields.exact(NODE_NAME) == Some(graph.node) {
        return Decision::Allow(format!("node {:?}", graph.node));
    }
    if wanted.name.is_empty() {
        return Decision::Deny("can only list/watch pods with spec.nodeName field selector".to_owned());
    }
    related(graph, wanted)
}

fn csi_node(node: &str, wanted: &Attributes<'_>) -> Decision {
    let own = wanted.name == node && matches!(wanted.verb, "get" | "update" | "patch" | "delete");
    if own || wanted.verb == "create" {
        return Decision::Allow(format!("node {node:?}"));
    }
    Decision::Deny("can only access CSINode with the same name as the requesting node".to_owned())
}

fn resource_slices(graph: &Graph<'_>, wanted: &Attributes<'_>, fields: &FieldSelector) -> Decision {
    match wanted.verb {
        "get" | "update" | "patch" | "delete" => related(graph, wanted),
        "create" => Decision::Allow(format!("node {:?}", graph.node)),
        "list" | "watch" | "deletecollection" if fields.exact(NODE_NAME) == Some(graph.node) => {
            Decision::Allow(format!("node {:?}", graph.node))
        }
        _ => Decision::Deny(
            "can only list/watch/deletecollection resourceslices with nodeName field selector".to_owned(),
        ),
    }
}

fn lease(node: &str, wanted: &Attributes<'_>) -> Decision {
    let named = wanted.verb == "create" || is_lease_of(node, wanted.namespace, wanted.name);
    let own = named && [LEASE_NAMESPACE, AGENT_LEASE.0].contains(&wanted.namespace);
    if own && matches!(wanted.verb, "get" | "create" | "update" | "patch" | "delete") {
        return Decision::Allow(format!("node {node:?}"));
    }
    Decision::Deny(format!(
        "can only access node lease with the same name as the requesting node in the {LEASE_NAMESPACE:?} namespace"
    ))
}

/// Whether a Lease belongs to the node or to its VIP agent.
fn is_lease_of(node: &str, namespace: &str, name: &str) -> bool {
    match namespace {
        LEASE_NAMESPACE => name == node,
        namespace if namespace == AGENT_LEASE.0 => name.strip_prefix(AGENT_LEASE.1) == Some(node),
        _ => false,
    }
}

/// Whether the VipAddress of the request is placed on the node.
fn holds_vip(node: &str, wanted: &Attributes<'_>, view: &View) -> bool {
    let resource = litek8s_store::GroupResource::new(VIP_GROUP, "vipaddresses");
    let key = ObjectKey::new(resource, wanted.namespace, wanted.name);
    let Some(object) = view.get(&key) else { return false };
    serde_json::from_slice::<Value>(&object.json).is_ok_and(|value| value["spec"]["node"] == node)
}

impl Authorizer {
    /// Checks what a node writes into an object; users that are not nodes pass.
    ///
    /// `old` is the stored object, `None` for a create; `new` is the object to store.
    ///
    /// # Errors
    /// 403 if the object belongs to another node, or if the node changes fields of its own Node that only
    /// administrators and controllers may set: taints, protected labels, pod CIDRs, and owner references, which could
    /// have the Node garbage-collected (CVE-2025-5187).
    pub fn check_node(
        &self,
        user: &UserInfo,
        group: &str,
        resource: &str,
        old: Option<&Value>,
        new: &Value,
    ) -> Result<(), Status> {
        let Some(node) = user.node_name() else { return Ok(()) };
        let name = new["metadata"]["name"].as_str().unwrap_or_default();
        let refuse = |why: String| Err(Status::forbidden(&GroupResource::new(group, resource), name, why));
        let own = match (group, resource) {
            ("", "nodes") => name == node,
            ("coordination.k8s.io", "leases") => {
                is_lease_of(node, new["metadata"]["namespace"].as_str().unwrap_or_default(), name)
            }
            _ => true,
        };
        if !own {
            return refuse(format!("node {node:?} is not allowed to write an object of another node"));
        }
        if (group, resource) != ("", "nodes") {
            return Ok(());
        }
        if let Some(label) = changed_protected_label(old, new) {
            return refuse(format!("node {node:?} is not allowed to set or change its label {label:?}"));
        }
        // A node may create its Node with taints: nothing else could taint it before pods are scheduled to it.
        if old.is_some_and(|old| differs(old, new, "/spec/taints")) {
            return refuse(format!("node {node:?} is not allowed to modify taints"));
        }
        // Every other node would route traffic for these networks to this node.
        let networks = ["/spec/podCIDR", "/spec/podCIDRs"];
        if networks.iter().any(|field| differs(old.unwrap_or(&Value::Null), new, field)) {
            return refuse(format!("node {node:?} is not allowed to choose its pod networks"));
        }
        let peers = litek8s_crds::names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS;
        if old.unwrap_or(&Value::Null)["metadata"]["annotations"][peers]
            != new["metadata"]["annotations"][peers]
        {
            return refuse(format!("node {node:?} is not allowed to choose its MeshPeers"));
        }
        if differs(old.unwrap_or(&Value::Null), new, "/metadata/ownerReferences") {
            return refuse(format!("node {node:?} is not allowed to modify ownerReferences"));
        }
        Ok(())
    }
}

/// Whether the values at a JSON pointer differ; an absent list equals an empty one.
fn differs(old: &Value, new: &Value, pointer: &str) -> bool {
    let is_set = |value: &&Value| !value.is_null() && !value.as_array().is_some_and(Vec::is_empty);
    old.pointer(pointer).filter(is_set) != new.pointer(pointer).filter(is_set)
}

/// Whether only administrators may set a label on a Node.
pub fn is_protected(label: &str) -> bool {
    let prefix = label.split_once('/').map_or("", |(prefix, _)| prefix);
    let under = |domains: &[&str]| {
        domains.iter().any(|domain| {
            prefix.strip_suffix(domain).is_some_and(|front| front.is_empty() || front.ends_with('.'))
        })
    };
    let of_kubelet = under(&KUBELET) || KUBELET_LABELS.contains(&label);
    PROTECTED_LABELS.contains(&label) || (under(&KUBERNETES) && !of_kubelet)
}

fn changed_protected_label<'a>(old: Option<&'a Value>, new: &'a Value) -> Option<&'a str> {
    let labels = |object: &'a Value| object["metadata"]["labels"].as_object();
    let before = old.and_then(labels);
    let after = labels(new);
    let names = before.into_iter().chain(after).flat_map(|labels| labels.keys());
    names.map(String::as_str).find(|name| {
        is_protected(name) && before.and_then(|l| l.get(*name)) != after.and_then(|l| l.get(*name))
    })
}
