//! A Node without what agents do not read. The lists below name what is left out, so a new field or annotation reaches
//! agents without a change here.
//!
//! Agents do need each other's reports in `wireguard-peers`. Those give them endpoints to try, a relay without the
//! controller, and the evidence that they are isolated.

use serde_json::Value;

/// The annotations that only a Node's own agent, the controllers and people read.
const OWN_ANNOTATIONS: [&str; 5] = [
    "litek8s.dev/local-path-inventory",
    "litek8s.dev/service-ports",
    "litek8s.dev/wireguard-external-sessions",
    "litek8s.dev/wireguard-routes",
    "litek8s.dev/wireguard-standby",
];
/// The same for the fields of `status`, and for those of each condition.
const OWN_STATUS: [&str; 7] = [
    "allocatable",
    "capacity",
    "declaredFeatures",
    "features",
    "runtimeHandlers",
    "volumesAttached",
    "volumesInUse",
];
const OWN_CONDITION: [&str; 2] = ["lastHeartbeatTime", "message"];

/// How every text begins: the keys are sorted, and there are only `metadata`, `spec` and `status`.
const START: &str = r#"{"metadata":{"#;

/// A Node as one agent gets it. Every Node lacks `managedFields` and `status.images`, and the Nodes of others lack more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrimmedNode {
    /// Its name.
    pub name: String,
    /// Its `resourceVersion`.
    pub resource_version: String,
    /// Its JSON without `apiVersion`, `kind` and `resourceVersion`. It is the same text however the Node was formatted, and
    /// whether or not a server has trimmed it before.
    pub text: String,
}

impl TrimmedNode {
    /// The Node in `json` for the agent of the Node `reader`; `None` if it is no JSON object with a name.
    pub fn of(json: &[u8], reader: &str) -> Option<Self> {
        let mut node: Value = serde_json::from_slice(json).ok()?;
        node.as_object_mut()?.retain(|field, _| matches!(field.as_str(), "metadata" | "spec" | "status"));
        let metadata = node.get("metadata")?;
        let name = metadata.get("name")?.as_str()?.to_owned();
        let resource_version = metadata["resourceVersion"].as_str().unwrap_or_default().to_owned();
        remove(node.get_mut("metadata"), &["managedFields", "resourceVersion"]);
        remove(node.get_mut("status"), &["images"]);
        if name != reader {
            remove(node.pointer_mut("/metadata/annotations"), &OWN_ANNOTATIONS);
            remove(node.get_mut("status"), &OWN_STATUS);
            let conditions = node.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
            conditions.into_iter().flatten().for_each(|condition| remove(Some(condition), &OWN_CONDITION));
        }
        // A program that uses this crate may have turned on serde_json's `preserve_order`.
        node.sort_all_objects();
        Some(Self { name, resource_version, text: node.to_string() })
    }

    /// The JSON of the Node with this [`text`](Self::text) and `resourceVersion`.
    pub fn json(text: &str, resource_version: &str) -> String {
        let rest = text.strip_prefix(START).unwrap_or(text);
        format!(r#"{START}"resourceVersion":{},{rest}"#, Value::from(resource_version))
    }
}

fn remove(object: Option<&mut Value>, fields: &[&str]) {
    if let Some(object) = object.and_then(Value::as_object_mut) {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node() -> Value {
        json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "a", "resourceVersion": "7", "managedFields": [{}], "annotations": {
                "example.com/new": "kept", "litek8s.dev/wireguard-peers": "{}", "litek8s.dev/wireguard-routes": "{}"}},
            "spec": {"podCIDRs": ["10.42.1.0/24"]},
            "status": {"images": [{}], "capacity": {"pods": "110"}, "newField": 1, "conditions": [
                {"type": "Ready", "status": "True", "reason": "Fine", "message": "m", "lastHeartbeatTime": "t"}]},
        })
    }

    fn trimmed(json: impl ToString, reader: &str) -> TrimmedNode {
        TrimmedNode::of(json.to_string().as_bytes(), reader).unwrap()
    }

    #[test]
    fn released_agents_and_servers_trim_alike() {
        let lists = [&OWN_ANNOTATIONS[..], &OWN_STATUS, &OWN_CONDITION].concat().join(" ");
        assert_eq!(
            (crate::watch::NODE_VIEW_HEADER, lists.replace("litek8s.dev/", "").as_str()),
            (
                "litek8s-node-view-v1",
                "local-path-inventory service-ports wireguard-external-sessions wireguard-routes wireguard-standby \
                 allocatable capacity declaredFeatures features runtimeHandlers volumesAttached volumesInUse \
                 lastHeartbeatTime message"
            ),
            "other lists need a header with another number"
        );
        assert_eq!(
            trimmed(node(), "b").text,
            concat!(
                r#"{"metadata":{"annotations":{"example.com/new":"kept","litek8s.dev/wireguard-peers":"{}"},"name":"a"},"#,
                r#""spec":{"podCIDRs":["10.42.1.0/24"]},"#,
                r#""status":{"conditions":[{"reason":"Fine","status":"True","type":"Ready"}],"newField":1}}"#
            )
        );
    }

    #[test]
    fn the_own_node_lacks_only_managed_fields_and_images() {
        let (own, mut expected) = (trimmed(node(), "a"), node());
        remove(Some(&mut expected), &["apiVersion", "kind"]);
        remove(expected.get_mut("metadata"), &["managedFields"]);
        remove(expected.get_mut("status"), &["images"]);
        let json = TrimmedNode::json(&own.text, &own.resource_version);
        assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), expected);
    }

    #[test]
    fn the_text_is_the_same_from_every_server() {
        for reader in ["a", "b"] {
            let once = trimmed(node(), reader);
            assert_eq!(trimmed(format!("{:#}", node()), reader), once);
            assert_eq!(trimmed(TrimmedNode::json(&once.text, "7"), reader), once);
        }
    }

    #[test]
    fn what_is_no_node_is_refused_and_odd_fields_stay_for_the_decoder() {
        for json in ["", "[]", "{}", r#"{"metadata":[]}"#, r#"{"metadata":{"name":1}}"#] {
            assert_eq!(TrimmedNode::of(json.as_bytes(), "a"), None, "{json}");
        }
        let odd = r#"{"metadata":{"annotations":1,"name":"a"},"status":{"conditions":[null]}}"#;
        assert_eq!(trimmed(odd, "b").text, odd);
    }
}
