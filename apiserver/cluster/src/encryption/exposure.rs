//! Where each node's key is, as its agent reports in the Node's condition `SecretsEncrypted`.

use litek8s_store::{GroupResource, View};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const CONDITION: &str = "SecretsEncrypted";

/// What a Node says about the Secrets that it saves for its pods.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeReport {
    /// The name of the Node.
    pub name: String,
    /// The reason of the condition. It is empty if the Node lacks the condition.
    pub reason: String,
    /// The message of the condition, which says where the key is.
    pub message: String,
}

impl NodeReport {
    pub(super) fn all(view: &View) -> Vec<Self> {
        let nodes = view.list(&GroupResource::new("", "nodes"), None);
        nodes.filter_map(|node| Self::of(&serde_json::from_slice(&node.json).ok()?)).collect()
    }

    /// `None` for a node that saves nothing, because it runs no pods or has upstream's kubelet.
    fn of(node: &Value) -> Option<Self> {
        let status = &node["status"];
        let condition =
            status["conditions"].as_array().into_iter().flatten().find(|it| it["type"] == CONDITION);
        let runtime = status["nodeInfo"]["containerRuntimeVersion"].as_str().unwrap_or_default();
        if condition.is_none() && !["crun", "runc"].iter().any(|ours| runtime.starts_with(ours)) {
            return None;
        }
        let text = |field: &str| condition.and_then(|it| it[field].as_str()).unwrap_or_default().to_owned();
        let name = node["metadata"]["name"].as_str()?.to_owned();
        Some(Self { name, reason: text("reason"), message: text("message") })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_node_that_runs_pods_with_our_agent_has_a_report() {
        for (runtime, type_, expected) in [
            ("crun", CONDITION, Some("Tpm")),
            ("crun", "Ready", Some("")),
            ("none", "Ready", None),
            ("containerd://2", "Ready", None),
        ] {
            let conditions = json!([{"type": type_, "reason": "Tpm"}]);
            let status = json!({"nodeInfo": {"containerRuntimeVersion": runtime}, "conditions": conditions});
            let report = NodeReport::of(&json!({"metadata": {"name": "a"}, "status": status}));
            assert_eq!(report.map(|it| it.reason).as_deref(), expected, "{runtime}, {type_}");
        }
    }
}
