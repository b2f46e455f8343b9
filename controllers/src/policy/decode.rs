//! Decoding that never skips an object. A skipped policy would leave its pods open.

use std::borrow::Cow;

use kube::Resource;
use kube::api::ObjectMeta;
use litek8s_crds::policy::{ClusterNetworkPolicy, ClusterNetworkPolicySpec, ClusterPeer, ClusterRule};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// An object, or as much of it as identifies it.
#[derive(Debug, Clone)]
pub(super) enum Decoded<K> {
    Readable(K),
    Unreadable(Box<Unreadable>),
}

/// An object that does not fit its type.
#[derive(Debug, Clone)]
pub(super) struct Unreadable {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: Value,
    pub(super) error: String,
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Decoded<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = Value::deserialize(deserializer)?;
        Ok(match K::deserialize(&object) {
            Ok(readable) => Self::Readable(readable),
            Err(error) => Self::Unreadable(Box::new(Unreadable {
                metadata: metadata(&object["metadata"]),
                spec: object["spec"].clone(),
                error: error.to_string(),
            })),
        })
    }
}

/// All of the metadata if it can be read, else the fields that the server sets.
fn metadata(metadata: &Value) -> ObjectMeta {
    let text = |field: &str| metadata[field].as_str().map(str::to_owned);
    ObjectMeta::deserialize(metadata).unwrap_or_else(|_| ObjectMeta {
        name: text("name"),
        namespace: text("namespace"),
        uid: text("uid"),
        resource_version: text("resourceVersion"),
        generation: metadata["generation"].as_i64(),
        ..ObjectMeta::default()
    })
}

/// In place of an unreadable ClusterNetworkPolicy, one that denies everything in the directions for which it has rules:
/// a peer without a field is unknown, and matches all in a `Deny`. `None` if not even its subject can be read.
pub(super) fn denying(policy: &Unreadable) -> Option<ClusterNetworkPolicy> {
    let spec = &policy.spec;
    let (deny, all) =
        (
            ClusterRule { action: "Deny".to_owned(), ..ClusterRule::default() },
            || vec![ClusterPeer::default()],
        );
    let rules = |field: &str, rule| if spec[field].is_null() { Vec::new() } else { vec![rule] };
    let spec = ClusterNetworkPolicySpec {
        tier: if spec["tier"] == "Baseline" { "Baseline" } else { "Admin" }.to_owned(),
        priority: spec["priority"].as_i64().unwrap_or(0),
        subject: ClusterPeer::deserialize(&spec["subject"]).ok()?,
        ingress: rules("ingress", ClusterRule { from: all(), ..deny.clone() }),
        egress: rules("egress", ClusterRule { to: all(), ..deny }),
    };
    Some(ClusterNetworkPolicy { metadata: policy.metadata.clone(), spec, status: None })
        .filter(|policy| !policy.spec.ingress.is_empty() || !policy.spec.egress.is_empty())
}

impl<K: Resource<DynamicType = ()>> Resource for Decoded<K> {
    type DynamicType = ();
    type Scope = K::Scope;

    fn kind((): &()) -> Cow<'_, str> {
        K::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        K::group(&())
    }

    fn version((): &()) -> Cow<'_, str> {
        K::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        K::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        match self {
            Self::Readable(object) => object.meta(),
            Self::Unreadable(object) => &object.metadata,
        }
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        match self {
            Self::Readable(object) => object.meta_mut(),
            Self::Unreadable(object) => &mut object.metadata,
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::networking::v1::NetworkPolicy;
    use kube::ResourceExt;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_that_does_not_fit_its_type_keeps_its_identity() {
        for (labels, ingress) in [(json!({}), json!([null])), (json!({"a": 1}), json!([]))] {
            let stored = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "u", "labels": labels},
                "spec": {"podSelector": {}, "ingress": ingress}});
            let policy: Decoded<NetworkPolicy> = serde_json::from_value(stored).unwrap();
            assert!(matches!(&policy, Decoded::Unreadable(why) if why.error.contains("invalid type")));
            assert_eq!((policy.namespace().unwrap(), policy.name_any()), ("shop".into(), "web".into()));
        }
    }
}
