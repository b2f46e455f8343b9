//! A session with the API, using one client: watches, the node's own objects, and status patches.
//!
//! A session ends on request, or when the client's certificate has to be renewed. The task that configures the kernel
//! continues without it.

mod registration;
mod vigil;
mod watches;
mod writer;

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use kube::Client;
use litek8s_kernel::Prober;
use serde_json::Value;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::fitness::Says;
use crate::mesh;
use crate::metrics::AgentMetrics;
use crate::owner::Event;
use crate::pods;
use crate::streams::{self, Services};

/// The capacity of the channel to the task that watches the neighbours.
const NEWS: usize = 64;

/// The identity of this node.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) name: String,
    /// The addresses at which other nodes reach it, at most one of each family.
    pub(crate) addresses: Vec<IpAddr>,
    /// Addresses at which other networks reach it, as its administrator declared.
    pub(crate) external: Vec<IpAddr>,
    /// The namespace of the agents' own Leases.
    pub(crate) agent_namespace: String,
    /// Whether the agent writes the Node and its Lease in `kube-node-lease`. On a node with a kubelet, the kubelet
    /// does.
    pub(crate) registers: bool,
}

/// A message of the owner to the API.
#[derive(Debug)]
pub(crate) enum Outgoing {
    Status(StatusPatch),
    Note(Note),
}

/// A merge patch of a VipAddress's status.
#[derive(Debug, Clone)]
pub(crate) struct StatusPatch {
    pub(crate) vip: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) body: Value,
}

/// An Event on a Service.
#[derive(Debug, Clone)]
pub(crate) struct Note {
    pub(crate) namespace: String,
    pub(crate) service: String,
    /// The Service's UID, by which `kubectl describe` finds its Events.
    pub(crate) uid: Option<String>,
    pub(crate) reason: String,
    pub(crate) message: String,
}

/// Everything that the owner reports to the API.
pub(crate) struct Said<'a> {
    pub(crate) outgoing: &'a mut mpsc::Receiver<Outgoing>,
    /// The content of the agent's Lease.
    pub(crate) lease: &'a watch::Receiver<Says>,
    /// Notified when the session has to end, so that the next one lists all objects again.
    pub(crate) anew: &'a Notify,
}

/// What the tasks of a session use.
pub(crate) struct Means<'a> {
    pub(crate) prober: &'a Arc<Prober>,
    pub(crate) services: &'a Services,
    /// Receives this node's pod networks.
    pub(crate) networks: &'a watch::Sender<Option<Vec<IpNet>>>,
    pub(crate) mesh: &'a MeshEnds,
    /// Whether the machine is shutting down.
    pub(crate) stopping: &'a watch::Receiver<bool>,
}

/// The connection between a session and the mesh: it delivers Nodes to the mesh, and publishes the mesh's annotations.
pub(crate) struct MeshEnds {
    /// `None` on a node that is not in the mesh.
    pub(crate) nodes: Option<mpsc::Sender<mesh::Heard>>,
    pub(crate) says: watch::Receiver<mesh::Says>,
}

/// Runs the session until `until` is cancelled.
pub(crate) async fn run(
    client: Client,
    identity: &Identity,
    events: &mpsc::Sender<Event>,
    said: Said<'_>,
    metrics: &AgentMetrics,
    means: Means<'_>,
    until: CancellationToken,
) {
    let mut tasks = JoinSet::new();
    let (news, heard) = mpsc::channel(NEWS);
    watches::spawn(&mut tasks, &client, &identity.name, events, &news, means.mesh.nodes.as_ref());
    if means.mesh.nodes.is_some() {
        tasks.spawn(mesh::keep(client.clone(), identity.name.clone(), means.mesh.says.clone()));
    }
    tasks.spawn(registration::keep(
        client.clone(),
        identity.clone(),
        metrics.clone(),
        means.stopping.clone(),
    ));
    let (sees, sight) = watch::channel(vigil::Sight::default());
    let lease = vigil::LeaseKeeper {
        client: client.clone(),
        identity: identity.clone(),
        sight,
        says: said.lease.clone(),
    };
    tasks.spawn(lease.keep(events.clone()));
    let prober = means.prober.clone();
    tasks.spawn(vigil::watch_over(
        identity.name.clone(),
        heard,
        prober,
        sees,
        events.clone(),
        metrics.clone(),
    ));
    // On a node with a kubelet, the API server sends requests for logs, exec and port forwarding to the kubelet.
    if identity.registers {
        tasks.spawn(streams::keep(client.clone(), identity.name.clone(), means.services.clone()));
    }
    if identity.registers || means.mesh.nodes.is_some() {
        tasks.spawn(pods::follow(client.clone(), identity.name.clone(), means.networks.clone()));
    }
    let writer = writer::Writer { client, node: identity.name.clone(), events: events.clone() };
    tokio::select! {
        () = until.cancelled() => {}
        () = said.anew.notified() => {}
        () = writer.run(said.outgoing) => {}
        // These tasks run for as long as the session. If one ends, the session ends too, and the next one starts all of
        // them again.
        _ = tasks.join_next() => tracing::warn!("a task of the API session ended"),
    }
    metrics.api_connected.set(0);
    tasks.shutdown().await;
    metrics.unreachable.set(0);
}
