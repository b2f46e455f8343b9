//! Finds and decodes the agents' Leases, in which they report on their peers.

use std::collections::BTreeMap;

use litek8s_liveness::AgentLease;
use litek8s_store::{Object, ObjectKey};
use serde::Deserialize;

use crate::kind::Kind;

const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "netwrangler-agent.";

/// The key of the Lease of a node's agent.
pub(crate) fn lease_of_agent(node: &str) -> ObjectKey {
    Kind::Lease.key(NAMESPACE, &format!("{PREFIX}{node}"))
}

/// The node whose agent has the Lease with this key.
pub(crate) fn node_of_lease(key: &ObjectKey) -> Option<&str> {
    key.name.strip_prefix(PREFIX).filter(|_| &*key.namespace == NAMESPACE)
}

#[derive(Deserialize, Default)]
struct Lease {
    metadata: Metadata,
    spec: Option<Spec>,
}

#[derive(Deserialize, Default)]
struct Metadata {
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct Spec {
    acquire_time: Option<String>,
    renew_time: Option<String>,
}

/// One that cannot be decoded counts as deleted.
pub(super) fn decode(object: &Object) -> AgentLease {
    let Lease { metadata, spec } = serde_json::from_slice(&object.json).unwrap_or_default();
    let (mut lease, spec) = (AgentLease::default(), spec.unwrap_or_default());
    lease.annotations = metadata.annotations.unwrap_or_default();
    (lease.acquire_time, lease.renew_time) = (spec.acquire_time, spec.renew_time);
    lease
}
