//! The complete input of a gateway decision, and how it is read from API objects. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1 as core;
use kube::ResourceExt;
use litek8s_crds::{GatewayOnNode, VipGateway, VipGatewaySpec, VipRoute, VipRouteSpec, names};

use super::failover::Failover;
use crate::cidr;
use crate::runtime::Verdict;
use crate::runtime::bypass::Bypasses;
use crate::runtime::liveness::LeaseFact;
use crate::runtime::outage::{Outage, Outages};

/// What one agent reports about each VipGateway, by name.
pub(super) type GatewayReports = BTreeMap<String, GatewayOnNode>;

/// All cached objects, and the report that each agent wrote into its Lease.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    pub(crate) gateways: Vec<Arc<VipGateway>>,
    pub(crate) pods: Vec<Arc<core::Pod>>,
    pub(crate) routes: Vec<Arc<VipRoute>>,
    pub(crate) reports: BTreeMap<String, GatewayReports>,
    pub(crate) nodes: Vec<String>,
    pub(crate) node_addresses: BTreeSet<NodeAddress>,
    pub(crate) unprivileged: BTreeSet<String>,
    pub(crate) namespaces: Option<BTreeSet<String>>,
    pub(crate) leases: Vec<LeaseFact>,
    pub(crate) outages: Outages,
}

/// Everything that a decision depends on.
#[derive(Debug, Default)]
pub(crate) struct Inputs {
    /// VipRoutes with this value in the label `netwrangler.dev/managed-by` belong to this controller.
    pub(super) manager: String,
    /// The VipGateways that are not being deleted.
    pub(super) gateways: Vec<Gateway>,
    pub(super) pods: Vec<Pod>,
    /// The VipRoutes that are not being deleted.
    pub(super) routes: Vec<RouteFact>,
    pub(super) agents: Vec<Agent>,
    /// The names of all Nodes, including those without an agent.
    pub(super) nodes: BTreeSet<String>,
    pub(super) node_addresses: BTreeSet<NodeAddress>,
    /// The namespaces that exist; `None` until they are listed.
    pub(super) namespaces: Option<BTreeSet<String>>,
    /// The namespaces that enforce the Pod Security level `baseline` or `restricted`.
    pub(super) unprivileged: BTreeSet<String>,
    /// Present if some node's pod network forwards past all gateways.
    pub(super) bypassed: Option<Verdict>,
}

/// A VipGateway.
#[derive(Debug)]
pub(super) struct Gateway {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) generation: i64,
    /// In Unix seconds.
    pub(super) created: Option<i64>,
    pub(super) spec: VipGatewaySpec,
    /// The reason of its condition `Ready`, as last written to the status.
    pub(super) ready_reason: Option<String>,
    /// The same for `Degraded`, while that condition is `True`.
    pub(super) degraded_reason: Option<String>,
}

/// A pod with the label `netwrangler.dev/gateway: enabled`.
#[derive(Debug, Clone)]
pub(super) struct Pod {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) node: Option<String>,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) running: bool,
    /// Whether its condition `Ready` is `True`, or `False`. It is neither if that condition is missing or `Unknown`.
    pub(super) ready: bool,
    pub(super) is_unready: bool,
    pub(super) terminating: bool,
}

/// A VipRoute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RouteFact {
    /// Its name.
    pub(crate) name: String,
    /// Its UID.
    pub(crate) uid: String,
    /// Whether it belongs to this controller.
    pub(crate) managed: bool,
    /// Its specification.
    pub(crate) spec: VipRouteSpec,
}

/// The agent of a node.
#[derive(Debug, Default)]
pub(super) struct Agent {
    pub(super) node: String,
    /// Whether it no longer renews its Lease, or its node is dead.
    pub(super) silent: bool,
    /// What is known about that silence.
    pub(super) outage: Option<Outage>,
    /// Whether the pods on its node keep their VipRoutes, because their site is cut off or just back.
    pub(super) keeps_routes: bool,
    pub(super) gateways: GatewayReports,
}

/// An `InternalIP`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeAddress {
    pub(super) address: IpAddr,
    pub(super) node: String,
    /// False while it is unconfirmed.
    pub(super) is_exempt: bool,
}

impl Inputs {
    pub(super) fn read(objects: &Objects, manager: &str, failover: &Failover) -> Self {
        let gateways =
            objects.gateways.iter().filter(|gateway| gateway.metadata.deletion_timestamp.is_none());
        let routes = objects.routes.iter().filter(|route| route.metadata.deletion_timestamp.is_none());
        let routes = routes.map(|route| RouteFact {
            name: route.name_any(),
            uid: route.uid().unwrap_or_default(),
            managed: route.labels().get(names::LABEL_MANAGED_BY).is_some_and(|value| value == manager),
            spec: route.spec.clone(),
        });
        let agents = objects.reports.iter().map(|(node, gateways)| Agent {
            node: node.clone(),
            silent: objects.outages.contains_key(node),
            outage: objects.outages.get(node).copied(),
            keeps_routes: failover.retained.contains_key(node),
            gateways: gateways.clone(),
        });
        let nodes = BTreeSet::from_iter(objects.nodes.iter().cloned());
        Self {
            manager: manager.to_owned(),
            gateways: gateways.map(|found| gateway(found)).collect(),
            pods: objects.pods.iter().map(|found| pod(found)).collect(),
            routes: routes.collect(),
            agents: agents.collect(),
            bypassed: Bypasses::of(&objects.leases).verdict(|node| nodes.contains(node)),
            nodes,
            node_addresses: objects.node_addresses.clone(),
            namespaces: objects.namespaces.clone(),
            unprivileged: objects.unprivileged.clone(),
        }
    }

    pub(super) fn agent(&self, node: &str) -> Option<&Agent> {
        self.agents.iter().find(|agent| agent.node == node)
    }

    /// Whether the pods of a namespace would count for a gateway only if its `podNamespace` named it. They lack
    /// `NET_ADMIN`, and their users are not trusted with the nodes' traffic.
    pub(super) fn must_name(&self, gateway: &Gateway, namespace: &str) -> bool {
        self.unprivileged.contains(namespace) && gateway.spec.pod_namespace.is_none()
    }
}

fn gateway(gateway: &VipGateway) -> Gateway {
    let conditions = gateway.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let found = |kind: &str| conditions.iter().find(|condition| condition.type_ == kind);
    let degraded = found(names::CONDITION_DEGRADED).filter(|condition| condition.status == "True");
    Gateway {
        name: gateway.name_any(),
        uid: gateway.uid().unwrap_or_default(),
        generation: gateway.metadata.generation.unwrap_or_default(),
        created: gateway.creation_timestamp().map(|time| time.0.as_second()),
        spec: gateway.spec.clone(),
        ready_reason: found(names::CONDITION_READY).map(|condition| condition.reason.clone()),
        degraded_reason: degraded.map(|condition| condition.reason.clone()),
    }
}

fn pod(pod: &core::Pod) -> Pod {
    let status = pod.status.as_ref();
    let listed = status.and_then(|status| status.pod_ips.as_ref()).into_iter().flatten();
    let mut addresses: Vec<_> = listed.filter_map(|ip| cidr::address(&ip.ip)).collect();
    let first = status.and_then(|status| status.pod_ip.as_deref()).and_then(cidr::address);
    addresses.extend(first.filter(|first| !addresses.contains(first)));
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
    let conditions = status.and_then(|status| status.conditions.as_ref());
    let ready = conditions.into_iter().flatten().find(|condition| condition.type_ == "Ready");
    Pod {
        namespace: pod.namespace().unwrap_or_default(),
        name: pod.name_any(),
        labels: pod.labels().clone(),
        node: node.filter(|node| !node.is_empty()),
        addresses,
        running: status.and_then(|status| status.phase.as_deref()) == Some("Running"),
        ready: ready.is_some_and(|ready| ready.status == "True"),
        is_unready: ready.is_some_and(|ready| ready.status == "False"),
        terminating: pod.metadata.deletion_timestamp.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_is_read_with_all_its_addresses_and_only_what_runs_runs() {
        let read = |value: serde_json::Value| pod(&serde_json::from_value(value).unwrap());
        let found = read(json!({
            "metadata": {"name": "g", "namespace": "edge", "labels": {"app": "g"}},
            "spec": {"nodeName": "node-1", "containers": []},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}], "podIP": "10.42.1.5", "podIPs": [{"ip": "10.42.1.5"}, {"ip": "fd00::5"}]},
        }));
        assert!(found.running && found.ready && !found.terminating);
        assert_eq!(found.node.as_deref(), Some("node-1"));
        assert_eq!(found.addresses.len(), 2);
        let bare = read(json!({"metadata": {"name": "g"}, "status": {"phase": "Pending"}}));
        assert!(!bare.running && !bare.ready && bare.addresses.is_empty() && bare.node.is_none());
    }
}
