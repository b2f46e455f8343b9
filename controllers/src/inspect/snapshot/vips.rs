//! The part of a snapshot that the VIP controller decides on, with its view of it. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use litek8s_crds::{Finding, VipService, names};

use super::{Definitions, Snapshot};
use crate::inspect::doctor::Reported;
use crate::inspect::finding;
use crate::inspect::network::{self, Item, Session};
use crate::inspect::node_state::{NodeHealth, NodeStates, renewed};
use crate::inspect::request::Failure;
use crate::runtime::liveness::LeaseFact;
use crate::vip::{
    AddressReport, AddressState, Decision, Details, Facts, Memory, Objects, decide_with, facts,
};

/// What one agent reports in its Lease.
#[derive(Debug, Clone)]
pub(crate) struct Agent {
    pub(crate) node: String,
    pub(crate) findings: Vec<Finding>,
    /// The VipNetworks that its node cannot serve, by name.
    pub(crate) unserved: BTreeMap<String, Finding>,
}

/// The listed objects, and the facts that the controller derives from them.
#[derive(Debug)]
pub(crate) struct VipSnapshot {
    pub(crate) facts: Facts,
    pub(crate) objects: Objects,
    pub(crate) agents: Vec<Agent>,
    pub(crate) states: NodeStates,
    pub(crate) definitions: Definitions,
    /// What the conditions of gateways and BGP peers say.
    pub(crate) reported: Vec<finding::Finding>,
    pub(crate) api_vips: Vec<Item>,
    pub(crate) sessions: Vec<Session>,
}

impl VipSnapshot {
    pub(crate) fn of(snapshot: &Snapshot) -> Result<Self, Failure> {
        // The agents' Leases are enough.
        let leases =
            if snapshot.leases.is_empty() { snapshot.leases.complete()? } else { &snapshot.leases[..] };
        let objects = Objects {
            services: snapshot.services.complete()?.to_vec(),
            slices: snapshot.slices.complete()?.to_vec(),
            nodes: snapshot.nodes.complete()?.to_vec(),
            namespaces: snapshot.namespaces.complete()?.to_vec(),
            configs: snapshot.configs.complete()?.to_vec(),
            networks: snapshot.networks.complete()?.to_vec(),
            gateways: snapshot.gateways.complete()?.to_vec(),
            addresses: snapshot.addresses.complete()?.to_vec(),
            guards: snapshot.guards.complete()?.to_vec(),
            // Pods only matter to VipGuards, which none of these commands asks about.
            pods: None,
            leases: newest(leases.to_vec())
                .iter()
                .filter_map(|lease| LeaseFact::read(lease, renewed(lease)?))
                .collect(),
        };
        Ok(Self {
            definitions: snapshot.definitions.clone(),
            reported: snapshot
                .gateways
                .iter()
                .flat_map(Reported::findings)
                .chain(snapshot.bgp_peers.iter().flat_map(|peer| snapshot.bgp_findings(peer)))
                .collect(),
            api_vips: network::api_vips(snapshot),
            sessions: network::sessions(snapshot),
            ..Self::new(objects, leases, snapshot.now)
        })
    }

    pub(crate) fn new(objects: Objects, leases: &[Arc<Lease>], now: Timestamp) -> Self {
        let facts = facts(&objects, &manager(&objects), now);
        let agents = newest(leases.to_vec()).iter().filter_map(|lease| agent(lease)).collect();
        let states = NodeStates::new(&objects.nodes, leases, now);
        Self {
            facts,
            objects,
            agents,
            states,
            definitions: BTreeMap::new(),
            reported: Vec::new(),
            api_vips: Vec::new(),
            sessions: Vec::new(),
        }
    }

    /// The node that is not ready and has this address, or has the endpoints for lack of which it is not placed.
    pub(crate) fn failed_node(&self, service: &VipService, address: &AddressReport) -> Option<&NodeHealth> {
        if let Some(holder) = &address.node {
            return self.states.failed(holder);
        }
        if !matches!(address.state, AddressState::Unplaced("NoReadyEndpoint" | "NoNodeForNetwork")) {
            return None;
        }
        let slices = self.objects.slices.iter().filter(|slice| {
            slice.metadata.namespace.as_ref() == Some(&service.namespace)
                && slice.labels().get("kubernetes.io/service-name") == Some(&service.name)
        });
        let mut endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
        endpoints.find_map(|endpoint| self.states.failed(endpoint.node_name.as_deref()?))
    }

    pub(crate) fn details(&self) -> Details {
        let mut details = Details::of(&self.objects, self.facts.now);
        details.api_vips = self.api_vips.iter().filter_map(|vip| crate::cidr::address(&vip.name)).collect();
        details
    }

    /// What a controller that started now would decide.
    pub(crate) fn decide(&self) -> Decision {
        decide_with(&self.facts, &self.details(), &Memory::recall(&self.facts))
    }
}

/// The manager whose VipAddresses are looked at: that of the first labelled VipAddress, else the default one.
fn manager(objects: &Objects) -> String {
    let found = objects.addresses.iter().find_map(|address| address.labels().get(names::LABEL_MANAGED_BY));
    found.cloned().unwrap_or_else(|| names::DEFAULT_MANAGER.to_owned())
}

/// The agents' Leases, the most recently renewed one per node: an agent that moved to another namespace left its old
/// Lease behind.
pub(crate) fn newest(mut leases: Vec<Arc<Lease>>) -> Vec<Arc<Lease>> {
    leases.retain(|lease| lease.name_any().starts_with(names::AGENT_LEASE_PREFIX));
    leases.sort_by_key(|lease| renewed(lease));
    let by_name: BTreeMap<String, Arc<Lease>> =
        leases.into_iter().map(|lease| (lease.name_any(), lease)).collect();
    by_name.into_values().collect()
}

fn agent(lease: &Lease) -> Option<Agent> {
    let node = lease.name_any().strip_prefix(names::AGENT_LEASE_PREFIX)?.to_owned();
    let findings = lease.annotations().get(names::ANNOTATION_FINDINGS);
    let findings = findings.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let unserved = lease.annotations().get(names::ANNOTATION_NETWORKS);
    let unserved = unserved.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    Some(Agent { node, findings, unserved })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn agents_are_found_in_whatever_namespace_they_are() {
        let lease = |namespace: &str, name: &str, second: u32| {
            let renewed = format!("2026-01-01T00:00:{second:02}.000000Z");
            let lease =
                json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"renewTime": renewed}});
            Arc::new(serde_json::from_value::<Lease>(lease).unwrap())
        };
        let leases = vec![
            lease("vips", "netwrangler-agent.a", 20),
            lease("kube-system", "netwrangler-agent.a", 10),
            lease("kube-system", "netwrangler-agent.b", 20),
            lease("kube-node-lease", "a", 30),
        ];
        let found: Vec<(String, String)> =
            newest(leases).iter().map(|lease| (lease.namespace().unwrap(), lease.name_any())).collect();
        let expected = [("vips", "netwrangler-agent.a"), ("kube-system", "netwrangler-agent.b")];
        assert_eq!(found, expected.map(|(namespace, name)| (namespace.to_owned(), name.to_owned())));
    }
}
