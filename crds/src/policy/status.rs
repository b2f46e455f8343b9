//! NetworkPolicyStatus: where a NetworkPolicy is in force.
//!
//! A NetworkPolicy has no status. An annotation would make the controller a second writer of an object that belongs to
//! its user's tools, and would need the right to change every policy. So the status is an object of its own.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use serde::{Deserialize, Serialize};

/// Condition of a network policy: it is in force on all nodes with a selected pod.
pub const CONDITION_ENFORCED: &str = "Enforced";

/// Where the NetworkPolicy of the same name, which owns this object, is in force.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, CustomResource)]
#[kube(
    group = "litek8s.dev",
    version = "v1",
    kind = "NetworkPolicyStatus",
    plural = "networkpolicystatuses",
    namespaced,
    status = "Enforcement",
    schema = "disabled",
    derive = "PartialEq",
    doc = "Shows where the NetworkPolicy of the same name is enforced."
)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicyStatusSpec {
    /// The `metadata.generation` of the NetworkPolicy that the status describes.
    pub policy_generation: i64,
}

/// What nodes have acknowledged of a policy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Enforcement {
    /// The nodes that have it in their kernel, of those with a pod that it selects: `2/3`.
    pub nodes: String,
    /// How many pods it selects.
    pub pods: i64,
    /// The condition [`CONDITION_ENFORCED`].
    pub conditions: Vec<Condition>,
}
