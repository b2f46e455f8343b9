//! The mesh's annotations and conditions on the Node object, and the task that writes them.
//!
//! # Reasons: Nodes
//!
//! - `InMesh`: The node is in the mesh.
//! - `NoMeshPath`: The node has no path to the other nodes.
//! - `NoWireGuard`: The WireGuard device cannot be created, or its port, key or pod network is in use.
//! - `NoLowPathMTU`, `BelowIPv6Minimum`: Whether some path is too small for IPv6.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::{Api, Resource, ResourceExt};
use litek8s_client::{Client, Condition, ConditionStatus, EventType, FIELD_MANAGER, NodeStatusPart, Session};
use litek8s_crds::node_claims::WIREGUARD_KEY_TAKEN;
use litek8s_crds::{NatClass, names};
use litek8s_plan::mesh::LEAST_IPV4_MTU;
use litek8s_tunnel::Carrier;
use serde_json::json;
use tokio::sync::watch;

/// The pause after a failed write, and the time limit of one write.
const RETRY: Duration = Duration::from_millis(250);
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the watch has to show a write, before other annotations in the Node count as wrong.
const RESYNC_DELAY: Duration = Duration::from_secs(2);
/// Condition of a Node, as in Kubernetes: its pod network does not work.
const NETWORK_UNAVAILABLE: &str = "NetworkUnavailable";
/// How many peers a condition names.
const MOST_NAMED: usize = 5;

/// The desired annotations and conditions of this node's Node object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Says {
    pub(crate) annotations: BTreeMap<&'static str, String>,
    /// The conditions, by type.
    conditions: BTreeMap<&'static str, Condition>,
    /// How often the Node object was found without the annotations. A change makes the task write everything again.
    forgotten: u64,
}

impl Says {
    /// Reports that the node is in the mesh.
    pub(crate) fn works(&mut self, carrier: Carrier) {
        let message = format!("WireGuard carries the pods' packets ({carrier})");
        self.set(NETWORK_UNAVAILABLE, ConditionStatus::False, "InMesh", message);
    }

    /// Reports that the node has no path to these peers, the larger part of the mesh. That keeps new pods off it.
    pub(crate) fn isolated(&mut self, peers: &[String], port: u16) {
        let message = format!(
            "no path leads to {}, directly or through a relay: allow UDP port {port} between this node and a relay",
            list(peers)
        );
        self.set(NETWORK_UNAVAILABLE, ConditionStatus::True, "NoMeshPath", message);
    }

    /// Requests that everything is written again, because the Node object was recreated or its annotations were
    /// removed.
    pub(crate) fn again(&mut self) {
        self.forgotten += 1;
    }

    /// Reports that the node is not in the mesh, with the reason.
    pub(crate) fn broken(&mut self, error: &str) {
        self.set(NETWORK_UNAVAILABLE, ConditionStatus::True, "NoWireGuard", error.to_owned());
    }

    /// Reports what kind of NAT the node is behind, whether it keeps WireGuard's port, and the port that the router has
    /// mapped on request.
    pub(crate) fn behind(&mut self, nat: NatClass, port_kept: bool, mapped: Option<u16>) {
        let port = match nat {
            NatClass::Easy if port_kept => "; port kept",
            NatClass::Easy | NatClass::Hard => "; the router does not preserve the port",
            NatClass::Unknown | NatClass::Open | NatClass::Firewalled | NatClass::UdpBlocked => "",
        };
        let mapping = match mapped {
            Some(port) => format!("; the router mapped port {port} on request"),
            None if matches!(nat, NatClass::Easy | NatClass::Hard) => {
                "; no mapping by PCP, NAT-PMP or UPnP".to_owned()
            }
            None => String::new(),
        };
        let status = match nat.status() {
            "True" => ConditionStatus::True,
            "False" => ConditionStatus::False,
            _ => ConditionStatus::Unknown,
        };
        self.set(
            names::CONDITION_BEHIND_NAT,
            status,
            nat.reason(),
            format!("{}{port}{mapping}", nat.message()),
        );
    }

    /// Reports the peers whose path is too small for IPv6.
    pub(crate) fn low_mtu(&mut self, peers: &[&str]) {
        let type_ = names::CONDITION_LOW_PATH_MTU;
        if peers.is_empty() {
            let message = "no path is known to be too small for IPv6".to_owned();
            self.set(type_, ConditionStatus::False, "NoLowPathMTU", message);
        } else {
            let named = list(peers);
            let message = format!(
                "the path to {named} carries packets of at most {LEAST_IPV4_MTU} bytes: IPv4 adapts, but \
                 larger IPv6 packets are lost; raise the MTU of the link between the nodes to 1360"
            );
            self.set(type_, ConditionStatus::True, "BelowIPv6Minimum", message);
        }
    }

    /// The annotations that are not the `written` ones, or not those of the `observed` Node.
    fn outdated(&self, written: &Self, observed: Option<&Node>) -> BTreeMap<&str, &String> {
        let is_outdated = |&(name, text): &(&str, &String)| {
            written.annotations.get(name) != Some(text)
                || observed.is_some_and(|node| node.annotations().get(name) != Some(text))
        };
        self.annotations.iter().map(|(name, text)| (*name, text)).filter(is_outdated).collect()
    }

    fn set(&mut self, type_: &'static str, status: ConditionStatus, reason: &str, message: String) {
        self.conditions.insert(type_, Condition::new(type_, status, reason, message));
    }
}

fn list(peers: &[impl Borrow<str>]) -> String {
    let more = if peers.len() > MOST_NAMED { " and others" } else { "" };
    peers[..peers.len().min(MOST_NAMED)].join(", ") + more
}

/// Writes every change to the Node object at once, and repeats failed writes. The conditions follow the annotations,
/// through the writer of the Node's status.
///
/// A write that has timed out may still be stored when the line returns, even after a later one. So the Node is watched.
pub(crate) async fn keep(client: &Client, session: &Session, mut says: watch::Receiver<Says>) {
    let nodes = Api::<Node>::all(session.kube());
    let (mut written, mut node) = (Says::default(), client.node());
    let (mut failing, mut was_refused) = (false, false);
    loop {
        let wanted = says.borrow_and_update().clone();
        if wanted.forgotten != written.forgotten {
            client.node_status().refresh();
            written = Says { forgotten: wanted.forgotten, ..Says::default() };
        }
        let outdated = wanted.outdated(&written, node.borrow().as_deref());
        match tokio::time::timeout(PATIENCE, write(&nodes, client.node_name(), outdated)).await {
            Ok(Ok(())) => {
                report(client, &written, &wanted);
                written = wanted;
                (failing, was_refused) = (false, false);
                let diverged = async {
                    drop(node.wait_for(|node| !written.outdated(&written, node.as_deref()).is_empty()).await);
                    tokio::time::sleep(RESYNC_DELAY).await;
                };
                tokio::select! {
                    Ok(()) = says.changed() => {}
                    () = diverged => {}
                }
            }
            // 422 is the answer of an admission policy. Other refusals may pass, as before a role is in force.
            Ok(Err(kube::Error::Api(status)))
                if matches!(status.code, 403 | 422) && status.message.contains(WIREGUARD_KEY_TAKEN) =>
            {
                let mut refused = Says { annotations: BTreeMap::new(), ..wanted };
                refused.broken(&status.message);
                if refused != written {
                    tracing::warn!(
                        error = status.message,
                        retry = true,
                        "failed to publish the WireGuard key, retrying"
                    );
                    report(client, &written, &refused);
                }
                written = refused;
                tokio::time::sleep(RESYNC_DELAY).await;
            }
            failed => {
                written.annotations.clear();
                let is_refused = matches!(&failed, Ok(Err(kube::Error::Api(status))) if status.code == 422);
                let error = match failed {
                    Ok(Err(error)) => error.to_string(),
                    _ => "no answer in time".to_owned(),
                };
                // At startup the Node object may not be registered yet.
                if is_refused && !std::mem::replace(&mut was_refused, true) {
                    tracing::warn!(
                        error,
                        retry = true,
                        "failed to publish how this node is reached, retrying"
                    );
                } else if !std::mem::replace(&mut failing, true) {
                    tracing::debug!(error, "cannot say yet how this node is reached");
                }
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

fn report(client: &Client, before: &Says, now: &Says) {
    if !now.conditions.is_empty() {
        let conditions = now.conditions.values().cloned().collect();
        client.node_status().set("mesh", NodeStatusPart { conditions, ..NodeStatusPart::default() });
    }
    record_unavailable(client, before, now);
}

/// Records an Event when the pod network becomes unavailable, or is so for another reason.
fn record_unavailable(client: &Client, before: &Says, now: &Says) {
    if let Some(condition) = now.conditions.get(NETWORK_UNAVAILABLE)
        && condition.status == ConditionStatus::True
        && before.conditions.get(NETWORK_UNAVAILABLE).is_none_or(|before| before.reason != condition.reason)
        && let Some(node) = client.node().borrow().as_deref()
    {
        let Condition { reason, message, .. } = condition;
        client.recorder().record(node.object_ref(&()), EventType::Warning, reason, message.clone());
    }
}

async fn write(nodes: &Api<Node>, name: &str, annotations: BTreeMap<&str, &String>) -> kube::Result<()> {
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    if !annotations.is_empty() {
        let body = json!({"metadata": {"annotations": annotations}});
        nodes.patch_metadata(name, &params, &Patch::Merge(&body)).await?;
    }
    Ok(())
}
