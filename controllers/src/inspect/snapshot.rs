//! All objects that the VIP controller decides on, listed once, with its view of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt};
use litek8s_client::{Object, Selector};
use litek8s_crds::{Finding, VipService, names};

use super::node_state::{NodeHealth, NodeStates, renewed};
use crate::runtime::liveness::LeaseFact;
use crate::vip::{
    AddressReport, AddressState, Decision, Details, Facts, Memory, Objects, decide_with, facts,
};

/// What one agent reports in its Lease.
#[derive(Debug, Clone)]
pub(super) struct Agent {
    pub(super) node: String,
    pub(super) findings: Vec<Finding>,
    /// The VipNetworks that its node cannot serve, by name.
    pub(super) unserved: BTreeMap<String, Finding>,
}

/// The listed objects, and the facts that the controller derives from them.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) facts: Facts,
    pub(super) objects: Objects,
    pub(super) agents: Vec<Agent>,
    pub(super) states: NodeStates,
    /// The suite's CustomResourceDefinitions by name, `None` for one that does not exist. Those that may not be read
    /// are left out.
    pub(super) definitions: BTreeMap<String, Option<CustomResourceDefinition>>,
}

impl Snapshot {
    /// `agents` is the namespace of the agents' Leases; without it, they are searched for in all namespaces.
    pub(super) async fn read(client: &Client, agents: Option<&str>) -> anyhow::Result<Self> {
        let leases: Vec<Arc<Lease>> = match agents {
            Some(namespace) => list(client, Selector::namespace(namespace)).await?,
            None => all(client).await?,
        };
        let now = Timestamp::now();
        let objects = Objects {
            services: all(client).await?,
            slices: all(client).await?,
            nodes: all(client).await?,
            namespaces: all(client).await?,
            configs: all(client).await?,
            networks: all(client).await?,
            gateways: all(client).await?,
            addresses: all(client).await?,
            guards: all(client).await?,
            // Pods only matter to VipGuards, which none of these commands asks about.
            pods: None,
            leases: newest(leases.clone())
                .iter()
                .filter_map(|lease| LeaseFact::read(lease, renewed(lease)?))
                .collect(),
        };
        Ok(Self { definitions: definitions(client).await?, ..Self::new(objects, &leases, now) })
    }

    pub(super) fn new(objects: Objects, leases: &[Arc<Lease>], now: Timestamp) -> Self {
        let facts = facts(&objects, &manager(&objects), now);
        let agents = newest(leases.to_vec()).iter().filter_map(|lease| agent(lease)).collect();
        let states = NodeStates::new(&objects.nodes, leases, now);
        Self { facts, objects, agents, states, definitions: BTreeMap::new() }
    }

    /// The node that is not ready and has this address, or has the endpoints for lack of which it is not placed.
    pub(super) fn failed_node(&self, service: &VipService, address: &AddressReport) -> Option<&NodeHealth> {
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

    /// What a controller that started now would decide.
    pub(super) fn decide(&self) -> Decision {
        decide_with(&self.facts, &Details::of(&self.objects, self.facts.now), &Memory::recall(&self.facts))
    }
}

/// A user without the permission to read definitions gets none, not an error.
async fn definitions(client: &Client) -> anyhow::Result<BTreeMap<String, Option<CustomResourceDefinition>>> {
    let api = Api::<CustomResourceDefinition>::all(client.clone());
    let mut found = BTreeMap::new();
    for name in litek8s_crds::definitions().iter().map(ResourceExt::name_any) {
        match api.get_opt(&name).await {
            Ok(definition) => {
                found.insert(name, definition);
            }
            Err(kube::Error::Api(status)) if status.is_forbidden() => {}
            Err(error) => return Err(error).with_context(|| format!("get {name}")),
        }
    }
    Ok(found)
}

/// The manager whose VipAddresses are looked at: that of the first labelled VipAddress, else the default one.
fn manager(objects: &Objects) -> String {
    let found = objects.addresses.iter().find_map(|address| address.labels().get(names::LABEL_MANAGED_BY));
    found.cloned().unwrap_or_else(|| names::DEFAULT_MANAGER.to_owned())
}

/// The agents' Leases, the most recently renewed one per node: an agent that moved to another namespace left its old
/// Lease behind.
fn newest(mut leases: Vec<Arc<Lease>>) -> Vec<Arc<Lease>> {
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

async fn all<K: Object>(client: &Client) -> anyhow::Result<Vec<Arc<K>>> {
    list(client, Selector::all()).await
}

async fn list<K: Object>(client: &Client, selector: Selector) -> anyhow::Result<Vec<Arc<K>>> {
    let objects = match litek8s_client::list(client, selector).await {
        // A 404 on a list means that the kind has no definition, so there are no objects of it.
        Err(kube::Error::Api(status)) if status.is_not_found() => Vec::new(),
        objects => objects.with_context(|| format!("list {}", K::plural(&())))?,
    };
    Ok(objects.into_iter().map(Arc::new).collect())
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
