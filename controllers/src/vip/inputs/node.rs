//! A Node as a decision sees it: whether it may hold VIPs, and why not. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{self as core, Taint};
use kube::ResourceExt;
use litek8s_crds::names;
use litek8s_crds::node_claims::{ANNOTATION_VIP_ADDRESSES, unconfirmed};
use serde_json::json;

use super::objects::{is_deleting, node_addresses};
use crate::runtime::liveness::LeaseFact;
use crate::runtime::outage::{Outage, Outages};

/// Taints of a node on which nothing runs any more: an administrator declared it out of service, or the cloud provider
/// shut it down.
const STOPPED: [&str; 2] = ["node.kubernetes.io/out-of-service", "node.cloudprovider.kubernetes.io/shutdown"];

/// A Node. Each reason is the end of a sentence for users.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its labels, for `nodeSelector`.
    pub labels: BTreeMap<String, String>,
    /// Why it must not hold any VIP: it is not ready, out of service, excluded or drained.
    pub ineligible: Option<String>,
    /// Why nothing on it can answer any more. Its VIPs move at once, without waiting for its agent to release them.
    pub(crate) dead: Option<String>,
    /// Whether it does not answer its neighbours. It may return, so its VIPs stay if no other node can take them.
    pub(crate) is_unresponsive: bool,
    /// Why it gets no new VIPs but keeps those it has: its agent is silent while its VIPs may still answer, or it has
    /// no agent while other nodes have one.
    pub(crate) no_new_vips: Option<String>,
    /// The VipNetworks that are unavailable on this node, and why.
    pub(crate) unavailable: BTreeMap<String, String>,
    /// Its own addresses. They cannot be VIPs.
    pub(crate) addresses: Vec<IpAddr>,
    /// Set when its agent is ready but its startup taint is still there, which has to be removed.
    pub freed: Option<Freed>,
}

/// What the removal of a Node's startup taint is based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Freed {
    /// The `resourceVersion` of the Node with the startup taint.
    pub version: String,
    /// `spec.taints` without the startup taint.
    pub taints: serde_json::Value,
}

impl Node {
    /// Reads a Node. `Ready: Unknown` only means that the kubelet is silent. If the node has an agent, its outage says
    /// whether it is dead.
    pub(super) fn read(node: &core::Node, outages: &Outages, leases: &[LeaseFact]) -> Self {
        let name = node.name_any();
        let (lease, outage) = (leases.iter().find(|lease| lease.node == name), outages.get(&name).copied());
        let status = node.status.as_ref();
        let conditions = status.and_then(|status| status.conditions.as_ref());
        let ready = conditions.into_iter().flatten().find(|condition| condition.type_ == "Ready");
        let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
        let drained = node.annotations().get(names::ANNOTATION_DRAIN).is_some_and(|value| value == "true");
        let not_ready = ready.filter(|ready| ready.status != "True").map(|ready| ready.status.as_str());
        let dead = if is_deleting(node) {
            Some("is being deleted")
        } else if outage == Some(Outage::Dead) {
            Some("does not answer")
        } else if not_ready.is_some() && lease.is_none() {
            Some("is not ready")
        } else if taints.into_iter().flatten().any(|taint| STOPPED.contains(&taint.key.as_str())) {
            Some("is out of service")
        } else {
            None
        };
        let ineligible = if dead.is_some() {
            dead
        } else if not_ready == Some("False") {
            Some("is not ready")
        } else if node.labels().contains_key(names::LABEL_NODE_EXCLUDED) {
            Some("is excluded from external load balancers")
        } else if drained {
            Some("is drained")
        } else {
            None
        };
        let no_new_vips = match lease {
            None if !leases.is_empty() => Some("no agent runs there"),
            Some(_) if outage == Some(Outage::CutOff) => Some("its site is cut off"),
            Some(_) if outage == Some(Outage::Silent) => Some("its agent has stopped reporting"),
            Some(_) | None => None,
        };
        let agent_ready = lease.is_some_and(|lease| lease.passed) && outage.is_none();
        let (held, taints): (Vec<&Taint>, Vec<&Taint>) =
            taints.into_iter().flatten().partition(|taint| taint.key == names::TAINT_AGENT_NOT_READY);
        let unconfirmed = unconfirmed(node, ANNOTATION_VIP_ADDRESSES);
        Self {
            name,
            labels: node.labels().clone(),
            ineligible: ineligible.map(str::to_owned),
            dead: dead.map(str::to_owned),
            is_unresponsive: outage == Some(Outage::Dead),
            no_new_vips: no_new_vips.map(str::to_owned),
            unavailable: lease.map(|lease| lease.unserved.clone()).unwrap_or_default(),
            addresses: node_addresses(node).into_iter().filter(|ip| !unconfirmed.contains(ip)).collect(),
            freed: (agent_ready && !held.is_empty()).then(|| Freed {
                version: node.resource_version().unwrap_or_default(),
                taints: json!(taints),
            }),
        }
    }
}
