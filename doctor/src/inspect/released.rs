//! Shorthands that only callers of earlier releases need.

use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kube::Client;

use crate::inspect::doctor::{MeshDiagnosis, VipDiagnosis};
use crate::inspect::node_state::NodeStates;
use crate::inspect::snapshot::{Scope, Snapshot};

/// Lists the objects and judges them. `agent_namespace` is that of the agents' Leases; all are searched without it.
///
/// # Errors
/// When the API does not answer, or refuses to list a kind.
pub fn diagnose_vips(
    client: Client,
    agent_namespace: Option<String>,
) -> BoxFuture<'static, anyhow::Result<VipDiagnosis>> {
    Box::pin(async move {
        Ok(VipDiagnosis::new(&Snapshot::read(&client, Scope::Network, agent_namespace.as_deref()).await)?)
    })
}

/// Judges every pair of nodes from the Nodes alone.
pub fn diagnose_mesh(nodes: &[Arc<Node>]) -> MeshDiagnosis {
    MeshDiagnosis::of(nodes, &NodeStates::without_leases(nodes))
}
