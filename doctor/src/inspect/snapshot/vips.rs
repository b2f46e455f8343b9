//! The part of a snapshot that the VIP controller decides on, with its view of it. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use litek8s_controllers::vip::{self, AddressReport, AddressState, Inputs, Memory, Objects, Plan};
use litek8s_controllers::{LeaseFact, cidr};
use litek8s_crds::{Finding, VipService, names};
use litek8s_liveness::AgentReport;

use super::Snapshot;
use crate::inspect::node_state::{NodeHealth, renewed};
use crate::inspect::request::Failure;

/// The controller's objects, and the inputs that it reads from them.
#[derive(Debug)]
pub(crate) struct VipSnapshot<'a> {
    pub(crate) cluster: &'a Snapshot,
    pub(crate) inputs: Inputs,
    pub(crate) objects: Objects,
}

impl<'a> VipSnapshot<'a> {
    pub(crate) fn of(snapshot: &'a Snapshot) -> Result<Self, Failure> {
        // The agents' Leases are enough.
        if snapshot.leases.is_empty() {
            snapshot.leases.complete()?;
        }
        // Without pods: they only matter to VipGuards, which none of these commands asks about.
        let mut objects = Objects::default();
        objects.services = snapshot.services.complete()?.to_vec();
        objects.slices = snapshot.slices.complete()?.to_vec();
        objects.nodes = snapshot.nodes.complete()?.to_vec();
        objects.namespaces = snapshot.namespaces.complete()?.to_vec();
        objects.configs = snapshot.configs.complete()?.to_vec();
        objects.networks = snapshot.networks.complete()?.to_vec();
        objects.gateways = snapshot.gateways.complete()?.to_vec();
        objects.addresses = snapshot.addresses.complete()?.to_vec();
        objects.guards = snapshot.guards.complete()?.to_vec();
        objects.leases = agents(snapshot);
        let mut inputs = Inputs::read(&objects, &manager(&objects), snapshot.now);
        inputs.api_vips = snapshot.api_vips().filter_map(|vip| cidr::address(&vip.address)).collect();
        Ok(Self { cluster: snapshot, inputs, objects })
    }

    /// Why nodes cannot serve a VipNetwork.
    pub(crate) fn unserved(&self, network: &str) -> Vec<Finding> {
        let of_node = |lease: &Arc<Lease>| {
            AgentReport::decode(lease.annotations()).unavailable_networks?.remove(network)
        };
        newest(self.cluster.leases.to_vec()).iter().filter_map(of_node).collect()
    }

    /// The node that is not ready and has this address, or has the endpoints for lack of which it is not placed.
    pub(crate) fn failed_node(&self, service: &VipService, address: &AddressReport) -> Option<&NodeHealth> {
        if let Some(holder) = &address.node {
            return self.cluster.states.failed(holder);
        }
        if !matches!(address.state, AddressState::Unplaced("NoReadyEndpoint" | "NoNodeForNetwork")) {
            return None;
        }
        let slices = self.objects.slices.iter().filter(|slice| {
            slice.metadata.namespace.as_ref() == Some(&service.namespace)
                && slice.labels().get("kubernetes.io/service-name") == Some(&service.name)
        });
        let mut endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
        endpoints.find_map(|endpoint| self.cluster.states.failed(endpoint.node_name.as_deref()?))
    }

    /// What a controller that started now would decide.
    pub(crate) fn decide(&self) -> Plan {
        vip::decide(&self.inputs, &Memory::recall(&self.inputs))
    }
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

/// What the agents report, as the controller reads it.
pub(crate) fn agents(snapshot: &Snapshot) -> Vec<LeaseFact> {
    let read = |lease: &Arc<Lease>| LeaseFact::read(lease, renewed(lease).unwrap_or_default());
    newest(snapshot.leases.to_vec()).iter().filter_map(read).collect()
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
