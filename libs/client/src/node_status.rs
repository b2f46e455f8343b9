//! The one writer of this Node's status. Components set their parts; the writer merges them, and writes when the Node
//! differs. An agent that registers its Node also renews the Node's Lease here, unless its heartbeats do that.

mod declared;
mod desired;
mod part;
mod register;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeStatus, Taint};
use k8s_openapi::jiff::Timestamp;
use kube::api::{GetParams, Patch, PatchParams};
use kube::core::Request;
use litek8s_reconcile::rtt::RttEstimator;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Backoff;
use crate::FIELD_MANAGER;
use declared::Declared;
use desired::Desired;
pub use part::{Condition, ConditionStatus, NodeStatusPart};
pub use register::Registration;

/// The interval at which the Node is compared and the Lease is renewed: a kubelet's default.
const INTERVAL: Duration = Duration::from_secs(10);
/// The same while heartbeats renew the Lease, and the watch shows no change: how often a kubelet reports its status.
const IDLE_INTERVAL: Duration = Duration::from_secs(300);
/// For how long a heartbeat counts.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(4);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));
/// The bounds of one round's time limit, which grows on a slow line. A hanging request must not let the Lease expire.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(15);
const NODES: &str = "/api/v1/nodes";

/// Takes the parts of the Node's status. No method waits.
#[derive(Debug, Clone, Default)]
pub struct NodeStatusWriter {
    reported: watch::Sender<Reported>,
    connected: watch::Sender<bool>,
    is_registered: watch::Sender<bool>,
    /// When a heartbeat last renewed the Node's Lease.
    heartbeat: watch::Sender<Option<Instant>>,
    /// The nodes that the agent's Lease last named as being on a LAN of this one.
    lan_peers: watch::Sender<BTreeSet<String>>,
}

/// What the components have set.
#[derive(Debug, Clone, Default)]
struct Reported {
    declared: Arc<Declared>,
    parts: BTreeMap<&'static str, NodeStatusPart>,
    stopping: bool,
    kubelet_port: Option<u16>,
    /// The internal addresses, once they differ from those of the registration.
    internal: Option<Vec<IpAddr>>,
}

/// What is read of the Node. A spec that cannot be decoded does not end the heartbeat.
#[derive(Deserialize)]
struct Observed {
    metadata: Metadata,
    status: Option<NodeStatus>,
}

#[derive(Deserialize)]
struct Metadata {
    uid: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

impl NodeStatusWriter {
    /// Replaces the part of `component`. A change is written at once.
    pub fn set(&self, component: &'static str, part: NodeStatusPart) {
        self.reported.send_if_modified(|reported| {
            let differs = reported.parts.get(component) != Some(&part);
            reported.parts.insert(component, part);
            differs
        });
    }

    /// Sets the labels and taints with which the Node is created. One that exists gets the labels, once.
    pub fn declare(&self, labels: BTreeMap<String, String>, taints: Vec<Taint>) {
        self.reported.send_modify(|reported| reported.declared = Arc::new(Declared::new(labels, taints)));
    }

    /// Replaces the `InternalIP`s of a Node that this agent has registered.
    pub fn set_internal_addresses(&self, addresses: Vec<IpAddr>) {
        self.reported.send_modify(|reported| reported.internal = Some(addresses));
    }

    /// Reports that the machine is shutting down: the Node is no longer `Ready`.
    pub fn set_stopping(&self) {
        self.reported.send_modify(|reported| reported.stopping = true);
    }

    /// Names the port at which the node serves a kubelet's paths; 0 for none.
    pub fn set_kubelet_port(&self, port: u16) {
        self.reported.send_if_modified(|reported| reported.kubelet_port.replace(port) != Some(port));
    }

    /// Compares the Node now, for a caller that knows that it has been replaced.
    pub fn refresh(&self) {
        self.reported.send_modify(|_| {});
    }

    /// Whether the last round with the API succeeded.
    pub fn connected(&self) -> watch::Receiver<bool> {
        self.connected.subscribe()
    }

    /// Whether the Node's Lease is this agent's, and the Node is up to date. A heartbeat may then renew that Lease.
    pub fn has_lease(&self) -> bool {
        *self.is_registered.borrow() && *self.connected.borrow()
    }

    /// Reports that a heartbeat has renewed the Node's Lease.
    pub fn record_heartbeat(&self) {
        self.heartbeat.send_replace(Some(Instant::now()));
    }

    /// Reports which nodes are on a LAN of this one.
    pub fn record_lan_peers(&self, nodes: BTreeSet<String>) {
        self.lan_peers.send_replace(nodes);
    }

    /// Whether that node is known to be on a LAN of this one.
    pub fn shares_a_lan(&self, node: &str) -> bool {
        self.lan_peers.borrow().contains(node)
    }

    /// Keeps the Node and the Lease up to date; never returns. `watched` is needed only with a `registration`.
    pub(crate) async fn run(
        &self,
        kube: kube::Client,
        name: &str,
        registration: Option<&Registration>,
        watched: impl Fn() -> Option<Arc<Node>>,
    ) {
        let _disconnected = Disconnected(&self.connected);
        self.is_registered.send_replace(registration.is_some());
        let mut reported = self.reported.subscribe();
        let mut node = NodeWriter { kube, name, registration, written: None };
        let (mut backoff, mut failing) = (BACKOFF, None::<Instant>);
        let mut rounds = RttEstimator::default();
        loop {
            let wanted = reported.borrow_and_update().clone();
            let compared = registration.and_then(|_| watched());
            let (start, timeout) = (Instant::now(), rounds.timeout(MIN_TIMEOUT, MAX_TIMEOUT));
            let error = match tokio::time::timeout(timeout, node.sync(&wanted)).await {
                Ok(result) => result.err().map(|error| error.to_string()),
                Err(_) => Some("no answer in time".to_owned()),
            };
            rounds.record(start.elapsed().min(timeout));
            self.connected.send_replace(error.is_none());
            match (error, failing) {
                (Some(error), None) => {
                    tracing::warn!(error, retry = true, "failed to update the Node, retrying");
                    failing = Some(Instant::now());
                }
                (None, Some(since)) => {
                    tracing::info!(outage = ?since.elapsed(), "the Node is reached again");
                    failing = None;
                    backoff.reset();
                }
                (Some(_), Some(_)) | (None, None) => {}
            }
            let is_idle = || {
                failing.is_none()
                    && start.elapsed() < IDLE_INTERVAL
                    && self.heartbeat.borrow().is_some_and(|at| at.elapsed() < HEARTBEAT_TIMEOUT)
                    && compared.as_ref().is_some_and(|old| watched().is_some_and(|new| is_same(old, &new)))
            };
            let delay = if failing.is_some() { backoff.next_delay() } else { INTERVAL };
            while tokio::time::timeout(delay, reported.changed()).await.is_err() && is_idle() {}
        }
    }
}

/// Whether two states of the Node agree in what a round reads.
fn is_same(old: &Node, new: &Node) -> bool {
    (&old.metadata.uid, &old.metadata.labels, &old.status)
        == (&new.metadata.uid, &new.metadata.labels, &new.status)
}

/// Clears the flag when the session ends.
struct Disconnected<'a>(&'a watch::Sender<bool>);

impl Drop for Disconnected<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

struct NodeWriter<'a> {
    kube: kube::Client,
    name: &'a str,
    registration: Option<&'a Registration>,
    /// The last write and what the server made of it, which may spell quantities differently.
    written: Option<(Desired, NodeStatus)>,
}

impl NodeWriter<'_> {
    async fn sync(&mut self, reported: &Reported) -> anyhow::Result<()> {
        let nodes = Request::new(NODES);
        if self.registration.is_none() && reported.parts.is_empty() {
            self.kube.request_text(nodes.get_metadata(self.name, &GetParams::default())?).await?;
            return Ok(());
        }
        let node: Observed = match self.kube.request(nodes.get(self.name, &GetParams::default())?).await {
            Err(kube::Error::Api(status)) if status.code == 404 && self.registration.is_some() => {
                self.kube.request(register::create_node(self.name, &reported.declared)?).await?
            }
            node => node?,
        };
        // Before the status offers room for pods.
        if self.registration.is_some()
            && !node.metadata.labels.contains_key(register::AGENT_LABEL)
            && let Err(error) = register::label_node(&self.kube, self.name).await
        {
            tracing::warn!(
                %error,
                label = register::AGENT_LABEL,
                retry = true,
                "failed to label the Node, retrying"
            );
        }
        if self.registration.is_some()
            && let Err(error) = reported.declared.apply_once(&self.kube, self.name).await
        {
            tracing::warn!(%error, retry = true, "failed to apply --node-label, retrying");
        }
        // The Lease is renewed even if the status is refused.
        let written = self.write_status(reported, node.status.unwrap_or_default()).await;
        if self.registration.is_some() {
            register::renew_lease(&self.kube, self.name, node.metadata.uid).await?;
        }
        written
    }

    async fn write_status(&mut self, reported: &Reported, observed: NodeStatus) -> anyhow::Result<()> {
        let own = self
            .registration
            .map(|registration| registration.status(self.name, reported.internal.as_deref()));
        let (desired, now) = (Desired::new(reported, own, &observed), Timestamp::now());
        let is_written = self.written.as_ref().is_some_and(|last| last.0 == desired && last.1 == observed);
        // Conditions are written once even if the Node has them: their heartbeat shows that this agent has confirmed them.
        let is_confirmed = self.written.as_ref().is_some_and(|last| last.0.conditions == desired.conditions);
        let is_current = is_written || (is_confirmed && desired.holds_in(&observed));
        if is_current && !desired.is_heartbeat_due(&observed, now) {
            return Ok(());
        }
        let patch = Patch::Strategic(desired.patch(&observed, now));
        let request = Request::new(NODES).patch_subresource("status", self.name, &patch_params(), &patch)?;
        let node: Observed = self.kube.request(request).await?;
        self.written = node.status.map(|status| (desired, status));
        Ok(())
    }
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}
