//! The objects that several checks share, with the states of nodes and mesh that follow from them.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Client, ResourceExt};
use litek8s_controllers::inspect::{MeshDiagnosis, NodeState, NodeStates};

use crate::api::{self, Listed};

/// What the nodes' states are read from.
pub(crate) struct Nodes {
    nodes: Listed<Arc<Node>>,
    leases: Listed<Lease>,
    pub(crate) states: NodeStates,
}

impl Nodes {
    pub(crate) async fn read(client: &Client) -> Self {
        // A slow list must not make the Leases look old.
        let before = Timestamp::now();
        let (nodes, leases) = tokio::join!(api::list::<Node>(client), api::list::<Lease>(client));
        let nodes: Listed<Arc<Node>> = nodes.map(|nodes| nodes.into_iter().map(Arc::new).collect());
        let states = NodeStates::new(
            nodes.as_deref().unwrap_or_default(),
            leases.as_deref().unwrap_or_default(),
            before,
        );
        Self { nodes, leases, states }
    }
}

pub(crate) struct Cluster {
    pub(crate) nodes: Listed<Arc<Node>>,
    pub(crate) pods: Listed<Pod>,
    pub(crate) services: Listed<Service>,
    pub(crate) slices: Listed<EndpointSlice>,
    pub(crate) leases: Listed<Lease>,
    pub(crate) volumes: Listed<PersistentVolume>,
    pub(crate) states: NodeStates,
    pub(crate) mesh: MeshDiagnosis,
    /// A time after the lists were made.
    pub(crate) now: Timestamp,
}

impl Cluster {
    pub(crate) async fn read(client: &Client) -> Self {
        let (pods, services, slices, volumes) =
            tokio::join!(api::list(client), api::list(client), api::list(client), api::list(client));
        // Last, so that the failure of a node is known if its effects are.
        let Nodes { nodes, leases, states } = Nodes::read(client).await;
        let mesh = MeshDiagnosis::of(nodes.as_deref().unwrap_or_default(), &states);
        Self { nodes, pods, services, slices, leases, volumes, states, mesh, now: Timestamp::now() }
    }

    /// The nodes whose reports are current.
    pub(crate) fn ready_nodes(&self) -> Vec<&Node> {
        let nodes = self.nodes.iter().flatten().map(|node| &**node);
        nodes.filter(|node| self.states.of(&node.name_any()) == NodeState::Ready).collect()
    }
}
