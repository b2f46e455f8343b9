//! What the gateway controller watches, and which changes wake it.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use kube::ResourceExt;
use litek8s_client::Selector;
use litek8s_crds::node_claims::{ANNOTATION_GATEWAY_ADDRESSES, unconfirmed};
use litek8s_crds::{VipGateway, VipRoute, names};
use litek8s_liveness::AgentReport;

use super::inputs::{GatewayReports, NodeAddress, Objects};
use crate::runtime::outage::{Outage, judge};
use crate::runtime::{AgentLeases, Cache, Change, Trigger, Watches};

/// How long the first decision waits for the Namespaces: the role of an earlier release's chart may not list them.
const NAMESPACES_TIMEOUT: Duration = Duration::from_secs(5);
const POD_SECURITY_LEVEL: &str = "pod-security.kubernetes.io/enforce";

pub(crate) struct Caches {
    gateways: Cache<VipGateway>,
    pods: Cache<Pod>,
    nodes: Cache<Node>,
    namespaces: Cache<Namespace>,
    /// Those that are privileged without a label; `None` for all.
    privileged: Option<Vec<String>>,
    routes: Cache<VipRoute>,
    agents: AgentLeases,
    pub(super) trigger: Trigger,
}

impl Caches {
    /// `agents` is the namespace of the agents' Leases. A mere renewal does not wake the controller; a changed report
    /// on gateways or on other nodes does.
    pub(crate) fn subscribe(watches: &Watches, agents: &str, privileged: Option<Vec<String>>) -> Self {
        let trigger = Trigger::default();
        let (for_agents, for_nodes) = (trigger.clone(), trigger.clone());
        let labelled = Selector::all().labels(&format!("{}={}", names::LABEL_GATEWAY, names::ENABLED));
        let read = |node: &Node| (Outage::of_node(node), internal_addresses(node));
        Self {
            gateways: watches.subscribe(Selector::all(), trigger.on_change()),
            pods: watches.subscribe(labelled, trigger.on_change()),
            nodes: watches.subscribe::<Node>(Selector::all(), move |change| match change {
                Change::Relisting => {}
                Change::Applied { old, new } if old.map(read) == Some(read(new)) => {}
                Change::Applied { .. } | Change::Deleted(_) | Change::Listed => for_nodes.fire(),
            }),
            namespaces: watches.subscribe(Selector::all(), trigger.on_change()),
            privileged,
            routes: watches.subscribe(Selector::all(), trigger.on_change()),
            agents: AgentLeases::subscribe(watches, agents, move |change, is_news| {
                let report_differs = match change {
                    Change::Applied { old, new } => {
                        old.map(Lease::annotations) != Some(new.annotations())
                            && old.and_then(report) != report(new)
                    }
                    Change::Deleted(lease) => report(lease).is_some(),
                    Change::Relisting | Change::Listed => false,
                };
                if is_news || report_differs {
                    for_agents.fire();
                }
            }),
            trigger,
        }
    }

    pub(crate) async fn synced(&self) {
        self.gateways.synced().await;
        self.pods.synced().await;
        self.nodes.synced().await;
        self.routes.synced().await;
        self.agents.cache.synced().await;
        let _ = tokio::time::timeout(NAMESPACES_TIMEOUT, self.namespaces.synced()).await;
    }

    /// Everything that is cached now, and the time at which the next agent counts as silent unless it renews its Lease.
    pub(crate) fn objects(&self, now: Timestamp) -> (Objects, Option<Timestamp>) {
        let leases = self.agents.facts();
        let (outages, silence) = judge(&self.nodes.all(), &leases, now);
        let objects = Objects {
            gateways: self.gateways.all(),
            pods: self.pods.all(),
            routes: self.routes.all(),
            reports: self.agents.cache.all().iter().filter_map(|lease| report(lease)).collect(),
            nodes: self.nodes.all().iter().map(|node| node.name_any()).collect(),
            node_addresses: self.nodes.all().iter().flat_map(|node| internal_addresses(node)).collect(),
            unprivileged: self
                .namespaces
                .all()
                .iter()
                .filter(|one| is_unprivileged(one, self.privileged.as_deref()))
                .map(|one| one.name_any())
                .collect(),
            namespaces: (self.namespaces.is_synced())
                .then(|| self.namespaces.all().iter().map(|one| one.name_any()).collect()),
            leases,
            outages,
        };
        (objects, silence)
    }
}

/// The node to which an agent's Lease belongs, and the agent's report on gateways.
fn report(lease: &Lease) -> Option<(String, GatewayReports)> {
    let node = lease.name_any().strip_prefix(names::AGENT_LEASE_PREFIX)?.to_owned();
    Some((node, AgentReport::decode(lease.annotations()).gateways.unwrap_or_default()))
}

fn is_unprivileged(namespace: &Namespace, privileged: Option<&[String]>) -> bool {
    let by_default = || privileged.is_some_and(|names| !names.contains(&namespace.name_any()));
    namespace.labels().get(POD_SECURITY_LEVEL).map_or_else(by_default, |level| level != "privileged")
}

fn internal_addresses(node: &Node) -> Vec<NodeAddress> {
    let unconfirmed = unconfirmed(node, ANNOTATION_GATEWAY_ADDRESSES);
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let internal = all.filter(|one| one.type_ == "InternalIP");
    let of_node =
        |address| NodeAddress { address, node: node.name_any(), is_exempt: !unconfirmed.contains(&address) };
    internal.filter_map(|one| one.address.parse().ok()).map(of_node).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_namespace_without_a_label_has_the_clusters_default_level() {
        let exempt = ["vpn".to_owned()];
        for (name, level, expected) in [
            ("alice", None, [false, true]),
            ("vpn", None, [false, false]),
            ("alice", Some("privileged"), [false, false]),
            ("alice", Some("baseline"), [true, true]),
        ] {
            let labels = level.map(|level| json!({POD_SECURITY_LEVEL: level}));
            let namespace = from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap();
            let found = [None, Some(&exempt[..])].map(|privileged| is_unprivileged(&namespace, privileged));
            assert_eq!(found, expected, "{name} {level:?}");
        }
    }
}
