//! Marks a pod, when it gets its node, with the network policies that exist at that moment. The node starts a marked pod
//! only when it has the pod's rules. A pod that no policy can select has no mark and waits for nothing.
//!
//! Only the server writes the mark: a client can neither set, change nor remove it.

use litek8s_crds::policy::{ANNOTATION_FENCE, Fence};
use litek8s_machinery::object::metadata;
use litek8s_store::{GroupResource, ObjectKey, Revision};
use serde_json::Value;

use super::WriteContext;

/// Without this definition no policy is compiled, and nothing would end a pod's wait.
const NODE_POLICIES: &str = "nodepolicies.litek8s.dev";

/// Sets or removes the mark of a pod. `old` is `None` for a create.
pub(super) fn prepare(cx: &WriteContext<'_>, pod: &mut Value, old: Option<&Value>) {
    let has_node = |pod: &Value| pod["spec"]["nodeName"].as_str().is_some_and(|node| !node.is_empty());
    let fence = match old.filter(|old| has_node(old)) {
        Some(old) => old["metadata"]["annotations"].get(ANNOTATION_FENCE).cloned(),
        None if has_node(pod) && pod["spec"]["hostNetwork"] != true => {
            fence(cx).map(|fence| Value::from(fence.to_string()))
        }
        None => None,
    };
    if let Some(fence) = fence {
        metadata::object(metadata::object(pod, "metadata"), "annotations")[ANNOTATION_FENCE] = fence;
    } else if let Some(Value::Object(annotations)) = pod.pointer_mut("/metadata/annotations")
        && annotations.remove(ANNOTATION_FENCE).is_some()
        && annotations.is_empty()
    {
        metadata::set(pod, "annotations", None);
    }
}

fn fence(cx: &WriteContext<'_>) -> Option<Fence> {
    let view = cx.view;
    let newest = |group, resource, namespace| -> Revision {
        let policies = view.list(&GroupResource::new(group, resource), namespace);
        policies.map(|policy| policy.revision).max().unwrap_or(0)
    };
    let fence = Fence {
        namespaced: newest("networking.k8s.io", "networkpolicies", Some(cx.namespace)),
        cluster: newest("policy.networking.k8s.io", "clusternetworkpolicies", None),
    };
    let is_compiled = || {
        let definitions = GroupResource::new("apiextensions.k8s.io", "customresourcedefinitions");
        view.get(&ObjectKey::new(definitions, "", NODE_POLICIES)).is_some() && cx.enforces_network_policy()
    };
    (fence != Fence::default() && is_compiled()).then_some(fence)
}
