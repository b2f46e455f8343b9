//! The `NodeRestriction` plugin: limits what a node writes to its own pods, their tokens and their volumes. The node
//! authorizer sees only a request's path; this plugin sees the objects. It also binds a node that RBAC allows more.
//!
//! The fields of Nodes and Leases that a node may never write are checked by
//! [`Authorizer::check_node`](crate::authorization::Authorizer::check_node).

mod network;
mod pods;
mod tokens;

use serde_json::Value;

use super::{Attributes, Operation};
use crate::response::Failure;

/// The fields of a claim's status in which a kubelet reports the expansion of its file system.
const CLAIM_STATUS_OF_NODE: [&str; 4] =
    ["capacity", "conditions", "allocatedResources", "allocatedResourceStatuses"];

/// Why a node may not make a write.
type Verdict = Result<(), String>;

/// Checks a write; users that are not nodes pass. `object` is the request's body, `None` for a delete.
///
/// # Errors
/// 403 with the reason.
pub(super) fn admit(attributes: &Attributes<'_>, object: Option<&Value>) -> Result<(), Failure> {
    let cx = attributes.cx;
    let Some(node) = cx.user.node_name().filter(|_| attributes.operation != Operation::Connect) else {
        return Ok(());
    };
    let mut versions = object.into_iter().chain(attributes.old);
    let verdict = match (&*cx.resource.group, &*cx.resource.plural, cx.subresource) {
        ("", "pods", _) => pods::admit(node, attributes, object),
        ("", "nodes", _) => object
            .map_or(Ok(()), |new| network::node(node, new, attributes.old.unwrap_or(&Value::Null), cx.view)),
        ("", "serviceaccounts", "token") => tokens::admit(node, attributes, object.unwrap_or(&Value::Null)),
        ("", "persistentvolumeclaims", "status") => match (object, attributes.old) {
            (Some(new), Some(old)) => claim_status(node, new, old),
            _ => Ok(()),
        },
        ("storage.k8s.io", "csinodes", _) if attributes.name != node => {
            Err("can only access CSINode with the same name as the requesting node".to_owned())
        }
        ("resource.k8s.io", "resourceslices", _)
            if versions.any(|slice| slice["spec"]["nodeName"] != node) =>
        {
            Err("can only write ResourceSlice with the same NodeName as the requesting node".to_owned())
        }
        ("litek8s.dev", "nodepolicies", subresource)
            if subresource != "status" || attributes.old.is_none_or(|old| old["spec"]["node"] != node) =>
        {
            Err(format!("node {node:?} can only update the status of its own NodePolicies"))
        }
        _ => Ok(()),
    };
    verdict.map_err(|why| attributes.forbidden(why))
}

fn claim_status(node: &str, new: &Value, old: &Value) -> Verdict {
    let others_fields = |claim: &Value| {
        let mut claim = claim.clone();
        if let Some(metadata) = claim["metadata"].as_object_mut() {
            metadata.remove("managedFields");
        }
        if let Some(status) = claim["status"].as_object_mut() {
            status.retain(|field, _| !CLAIM_STATUS_OF_NODE.contains(&field.as_str()));
        }
        claim
    };
    if others_fields(new) == others_fields(old) {
        return Ok(());
    }
    Err(format!(
        "node {node:?} is not allowed to update fields other than status.capacity and status.conditions"
    ))
}

/// A list in an object; empty if it is absent.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
