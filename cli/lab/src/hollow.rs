//! Hollow nodes: Node objects with agents that only talk to the API. They give a cluster a realistic size without its
//! machines.
//!
//! A hollow agent reports each of its VIPs as programmed, and releases it when it is deleted. It handles no packets.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::watcher::Event;
use kube::{Api, Client, ResourceExt};
use litek8s_client::transport::http1_client;
use litek8s_client::{Selector, watcher};
use litek8s_crds::{VipAddress, names};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::ready;

/// The interval at which an agent renews its Lease, and the number of such intervals between two renewals of the
/// kubelet's Lease.
const RENEW: Duration = Duration::from_secs(2);
const KUBELET: usize = 5;
/// The namespace of the Leases that kubelets maintain.
const NODE_LEASES: &str = "kube-node-lease";
/// The number of parallel requests while the nodes are created.
const AT_ONCE: usize = 16;
/// How often an agent tries to write a status, and the pause after a failure.
const STATUS_ATTEMPTS: usize = 20;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A set of hollow nodes. Their objects exist as long as the cluster. When this handle is dropped, the agents stop.
#[derive(Debug)]
pub struct HollowNodes {
    names: Vec<String>,
    told: Arc<AtomicUsize>,
    /// The agents' tasks. They end when this is dropped.
    _agents: JoinSet<()>,
}

impl HollowNodes {
    /// Creates `count` nodes named `hollow-1`, `hollow-2` and so on, and starts their agents.
    ///
    /// # Errors
    /// When the API refuses an object.
    pub async fn start(kubeconfig: &Path, count: u16) -> Result<Self> {
        let config = ready::config(kubeconfig).await?;
        let client = http1_client(config.clone())?;
        let names: Vec<String> = (1..=count).map(|number| format!("hollow-{number}")).collect();
        stream::iter(&names)
            .map(|name| register(&client, name))
            .buffer_unordered(AT_ONCE)
            .try_collect::<()>()
            .await?;
        let told = Arc::new(AtomicUsize::new(0));
        let mut agents = JoinSet::new();
        for name in &names {
            // A client keeps only two idle connections, so agents that shared one would mostly wait for TLS handshakes.
            let client = http1_client(config.clone())?;
            agents.spawn(renew(client.clone(), name.clone()));
            agents.spawn(hold(client, name.clone(), told.clone()));
        }
        Ok(Self { names, told, _agents: agents })
    }

    /// The names of the nodes.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The number of status updates that the agents have written.
    pub fn told(&self) -> usize {
        self.told.load(Ordering::Relaxed)
    }
}

/// Creates the Node as a kubelet does, in state Ready, and both Leases.
async fn register(client: &Client, name: &str) -> Result<()> {
    let nodes = Api::<Node>::all(client.clone());
    let node: Node = litek8s_codec::decode_value(&json!({"metadata": {"name": name,
        "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}}}))?;
    nodes.create(&PostParams::default(), &node).await.with_context(|| format!("Node {name}"))?;
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True", "reason": "KubeletReady",
        "message": "a hollow node"}]}});
    nodes.patch_status(name, &PatchParams::default(), &Patch::Merge(&ready)).await?;
    for (namespace, lease) in leases(name) {
        let object: Lease =
            litek8s_codec::decode_value(&json!({"metadata": {"name": lease}, "spec": lease_spec(name)}))?;
        let api = Api::<Lease>::namespaced(client.clone(), namespace);
        api.create(&PostParams::default(), &object).await.with_context(|| format!("Lease {lease}"))?;
    }
    Ok(())
}

/// The namespaces and names of the agent's and the kubelet's Lease.
fn leases(node: &str) -> [(&'static str, String); 2] {
    [
        (names::AGENT_LEASE_NAMESPACE, format!("{}{node}", names::AGENT_LEASE_PREFIX)),
        (NODE_LEASES, node.to_owned()),
    ]
}

fn lease_spec(node: &str) -> Value {
    json!({"holderIdentity": node, "leaseDurationSeconds": 40, "renewTime": format!("{:.6}", Timestamp::now())})
}

/// Renews both Leases, without end.
async fn renew(client: Client, node: String) {
    let mut round = 0;
    loop {
        tokio::time::sleep(RENEW).await;
        round += 1;
        let due = if round % KUBELET == 0 { 2 } else { 1 };
        for (namespace, lease) in leases(&node).into_iter().take(due) {
            let body = json!({"spec": lease_spec(&node)});
            let api = Api::<Lease>::namespaced(client.clone(), namespace);
            // The next renewal makes up for a failed one.
            let _ = api.patch(&lease, &PatchParams::default(), &Patch::Merge(&body)).await;
        }
    }
}

/// Writes the status of every VipAddress of this node once, without end.
async fn hold(client: Client, node: String, told: Arc<AtomicUsize>) {
    let mine = Selector::all().labels(&format!("{}={node}", names::LABEL_NODE_NAME));
    let mut seen = watcher::<VipAddress, _>(client.clone(), mine, |_| None).boxed();
    // The next event may still show the object as it was before our update.
    let mut said = BTreeSet::new();
    while let Some(next) = seen.next().await {
        let (Event::InitApply(address) | Event::Apply(address)) = next else { continue };
        let Some(conditions) = conditions(&address) else { continue };
        let saying = (address.uid(), address.metadata.deletion_timestamp.is_some());
        if said.contains(&saying) {
            continue;
        }
        let body = json!({"metadata": {"uid": address.uid()},
            "status": {"observedGeneration": address.metadata.generation, "conditions": conditions}});
        let api = Api::<VipAddress>::namespaced(client.clone(), &address.namespace().unwrap_or_default());
        if write_status(&api, &address.name_any(), &body).await {
            told.fetch_add(1, Ordering::Relaxed);
            said.insert(saying);
        }
    }
}

/// Returns whether the status was written. It retries by itself, because an object that nobody changes causes no further
/// event.
async fn write_status(api: &Api<VipAddress>, name: &str, body: &Value) -> bool {
    for _ in 0..STATUS_ATTEMPTS {
        match api.patch_status(name, &PatchParams::default(), &Patch::Merge(body)).await {
            Ok(_) => return true,
            // The object is gone, or was replaced.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 422) => break,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
    false
}

/// The conditions that an agent would report for a VipAddress; `None` when the status already has them.
fn conditions(address: &VipAddress) -> Option<Value> {
    let leaving = address.metadata.deletion_timestamp.is_some();
    let (status, reason) = if leaving { ("False", names::REASON_RELEASED) } else { ("True", "Programmed") };
    let said = address.status.iter().flat_map(|status| &status.conditions);
    if said.clone().any(|said| said.type_ == names::CONDITION_PROGRAMMED && said.status == status) {
        return None;
    }
    let kinds = [names::CONDITION_READY, names::CONDITION_PROGRAMMED, names::CONDITION_ANNOUNCED];
    let condition = |kind| {
        json!({"type": kind, "status": status, "reason": reason, "message": "",
        "observedGeneration": address.metadata.generation, "lastTransitionTime": Timestamp::now()})
    };
    Some(kinds.map(condition).into())
}
