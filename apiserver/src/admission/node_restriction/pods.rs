//! What a node may do to pods: create mirror pods, and report on, delete and evict the pods that are bound to it.

use litek8s_store::{GroupResource, ObjectKey, View};
use serde_json::Value;

use super::super::{Attributes, Operation};
use super::{Verdict, list, network};
use crate::authorization::{MIRROR, first_reference};
use crate::{node_index, node_keys};

/// Checks a node's write of a pod or of one of its subresources.
pub(super) fn admit(node: &str, attributes: &Attributes<'_>, object: Option<&Value>) -> Verdict {
    let (new, old) = (object.unwrap_or(&Value::Null), attributes.old.unwrap_or(&Value::Null));
    match (attributes.cx.subresource, attributes.operation) {
        ("", Operation::Create) => mirror_pod(node, new, attributes.cx.view),
        ("" | "eviction", Operation::Delete) => own(node, old["spec"]["nodeName"].as_str(), "delete pods"),
        ("status", Operation::Update) => {
            status(node, new, old).and_then(|()| network::pod(node, new, old, attributes.cx.view))
        }
        ("eviction", _) => {
            let key = ObjectKey::new(node_index::pods(), attributes.cx.namespace, attributes.name);
            // The eviction itself answers 404 for a pod that is gone.
            let Some(pod) = attributes.cx.view.get(&key) else { return Ok(()) };
            own(node, node_index::node_name(pod).as_deref(), "evict pods")
        }
        ("", operation) => Err(format!(
            "unexpected operation {:?}, node {node:?} can only create and delete mirror pods",
            operation.as_str()
        )),
        (other, _) => {
            Err(format!("unexpected pod subresource {other:?}, only 'status' and 'eviction' are allowed"))
        }
    }
}

fn own(node: &str, bound_to: Option<&str>, action: &str) -> Verdict {
    if bound_to == Some(node) {
        return Ok(());
    }
    Err(format!("node {node:?} can only {action} with spec.nodeName set to itself"))
}

fn status(node: &str, new: &Value, old: &Value) -> Verdict {
    own(node, old["spec"]["nodeName"].as_str(), "update pod status for pods")?;
    // With other labels, the pod would get the traffic of any Service of its namespace.
    let labels = |pod: &Value| pod["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    if labels(new) != labels(old) {
        return Err(format!("node {node:?} cannot update labels through pod status"));
    }
    // The node may read the ResourceClaims that are named there.
    let (now, before) = (&new["status"], &old["status"]);
    if list(&now["resourceClaimStatuses"]) != list(&before["resourceClaimStatuses"])
        || now["extendedResourceClaimStatus"] != before["extendedResourceClaimStatus"]
    {
        return Err(format!("node {node:?} cannot update resource claim statuses"));
    }
    Ok(())
}

/// A mirror pod shows a kubelet's static pod in the API. It must not give the node access to any other object.
fn mirror_pod(node: &str, pod: &Value, view: &View) -> Verdict {
    if pod["metadata"]["annotations"][MIRROR].is_null() {
        return Err(format!(
            "pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods"
        ));
    }
    // With a namespace and labels of its choice, the pod would join any Service, gateway and policy.
    if node_keys::is_of_agent(view, node) {
        return Err(format!("node {node:?} cannot create mirror pods: a litek8s agent runs no static pods"));
    }
    own(node, pod["spec"]["nodeName"].as_str(), "create pods")?;
    let [owner] = list(&pod["metadata"]["ownerReferences"]) else {
        return Err(format!(
            "node {node:?} can only create pods with a single owner reference set to itself"
        ));
    };
    let stored = view.get(&ObjectKey::new(GroupResource::new("", "nodes"), "", node));
    let is_node = owner["apiVersion"] == "v1" && owner["kind"] == "Node" && owner["name"] == node;
    if !is_node || stored.is_none_or(|stored| owner["uid"] != *stored.meta.uid) {
        return Err(format!("node {node:?} can only create pods with an owner reference set to itself"));
    }
    if owner["controller"] != true {
        return Err(format!(
            "node {node:?} can only create pods with a controller owner reference set to itself"
        ));
    }
    if owner["blockOwnerDeletion"] == true {
        return Err(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
    }
    match first_reference(pod) {
        Some(resource) => Err(format!("node {node:?} can not create pods that reference {resource}")),
        None => Ok(()),
    }
}
