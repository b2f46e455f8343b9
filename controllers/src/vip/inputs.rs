//! The complete input of a VIP decision, and how it is read from API objects. Only `caches` and `service_cidrs` call the
//! API; everything else is pure.

pub(super) mod caches;
mod objects;
pub(super) mod service_cidrs;

mod address;
mod agents;
mod bgp;
pub(super) mod detection;
mod guards;
mod history;
mod mdns;
mod membership;
mod network;
mod node;
pub(super) mod request;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::Timestamp;
use kube::ResourceExt;
use litek8s_crds::node_claims::{ANNOTATION_VIP_ADDRESSES, unconfirmed};
use litek8s_crds::{Finding, VipConfigSpec, VipConfigStatus, VipService};

use crate::cidr;
use crate::runtime::bypass::Bypasses;
use crate::runtime::{PodSummary, outage};
pub(crate) use address::{Address, AddressKey};
pub(crate) use agents::Agents;
pub(crate) use guards::GuardFact;
use guards::KubeletGuards;
pub(crate) use mdns::Ingress;
pub(crate) use membership::Exclusion;
pub use network::Network;
pub use node::Freed;
pub(crate) use node::Node;
pub use objects::{Objects, named_pod_networks};
use objects::{cluster_cidrs, is_deleting, is_managed, pod_networks};
pub(crate) use service::Service;
pub use service::{EndpointFact, Terminating, Unnamed};

/// Everything that a decision depends on. The order of the lists has no meaning.
#[derive(Debug, Clone, Default)]
pub struct Inputs {
    /// The time of the decision.
    pub(crate) now: Timestamp,
    /// VipAddresses with this value in the label `netwrangler.dev/managed-by` belong to this controller.
    pub(crate) manager: String,
    /// The VipConfig named `default`.
    pub(crate) config: Option<ConfigFact>,
    /// The VipNetworks that are not being deleted.
    pub networks: Vec<Network>,
    /// All Nodes.
    pub nodes: Vec<Node>,
    /// The nodes' agents. An agent's Lease can outlast its Node.
    pub(crate) agents: Agents,
    /// The Services that ask for VIPs and are not being deleted.
    pub services: Vec<Service>,
    /// All VipAddresses, including those of other managers.
    pub addresses: Vec<Address>,
    /// The Ingresses with `.local` hosts.
    pub(crate) ingresses: Vec<Ingress>,
    /// The `.local` names that the VipAddresses have, each with its addresses.
    pub(crate) published_names: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The labels of all Namespaces.
    pub(crate) namespaces: BTreeMap<String, BTreeMap<String, String>>,
    /// The route tables of all VipGateways.
    pub(crate) gateway_tables: BTreeSet<u32>,
    /// The VipGuards that this controller manages.
    pub(crate) guards: Vec<GuardFact>,
    pub(crate) kubelet_guards: KubeletGuards,
    /// All addresses of pods that have several, by UID of the pod. `None` until some Service with the egress mode
    /// `required` needs them.
    pub(crate) pods: Option<BTreeMap<String, Vec<IpAddr>>>,
    /// The `podCIDRs` of all Nodes, if they are known.
    pub(crate) pod_networks: Option<Vec<IpNet>>,
    /// The networks of ServiceCIDRs that `clusterCIDRs` does not cover; `None` until they are listed.
    pub(crate) service_networks: Option<Vec<IpNet>>,
    /// The addresses of the servers' `--api-vip`.
    pub api_vips: BTreeSet<IpAddr>,
    /// The addresses of the servers, which need not be nodes.
    pub(crate) servers: BTreeSet<IpAddr>,
    /// The addresses that other load balancers serve, each with one of their Services.
    pub(crate) other_balancers: BTreeMap<IpAddr, VipService>,
    /// Addresses that a node reported after a VipNetwork already had them. They need an administrator's confirmation.
    pub(crate) unconfirmed: BTreeSet<IpAddr>,
    pub(crate) bypasses: Bypasses,
    /// When the inputs may change although no object does, for example because the next node counts as silent.
    pub(crate) silence: Option<Timestamp>,
}

/// The VipConfig.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigFact {
    /// Its UID.
    pub uid: String,
    /// `metadata.generation`.
    pub generation: i64,
    /// Its specification.
    pub spec: VipConfigSpec,
    /// Its status, as written after an earlier decision.
    pub status: VipConfigStatus,
}

impl Inputs {
    /// Reads the objects. The API's VIPs and the ServiceCIDRs are not among them, so the caller adds those.
    pub fn read(objects: &Objects, manager: &str, now: Timestamp) -> Self {
        let (diagnoses, silence) = outage::diagnose(&objects.nodes, &objects.leases, now);
        let outages = outage::outages(&diagnoses);
        let networks = objects.networks.iter().filter(|network| !is_deleting(&***network));
        let guards = objects.guards.iter().filter(|guard| is_managed(&***guard, manager));
        let tables = objects.gateways.iter().map(|gateway| gateway.spec.route_table);
        let unconfirmed = objects.nodes.iter().flat_map(|node| unconfirmed(node, ANNOTATION_VIP_ADDRESSES));
        let mut nodes =
            Vec::from_iter(objects.nodes.iter().map(|node| Node::read(node, &outages, &objects.leases)));
        let routes_end = bgp::exclude_nodes(&mut nodes, objects, &outages, now);
        let networks = Vec::from_iter(networks.map(|network| Network::read(network, objects, &outages, now)));
        let wakes =
            networks.iter().filter_map(|network| network.detection.wake).chain(silence).chain(routes_end);
        let silence = wakes.min();
        let mut services = Service::read_all(objects);
        services.iter_mut().for_each(|service| service.complete_host_parts(&networks));
        Self {
            now,
            manager: manager.to_owned(),
            config: objects.config().map(|config| ConfigFact {
                uid: config.uid().unwrap_or_default(),
                generation: config.metadata.generation.unwrap_or_default(),
                spec: config.spec.clone(),
                status: config.status.clone().unwrap_or_default(),
            }),
            networks,
            nodes,
            agents: Agents::read(objects, &outages, diagnoses, now),
            services,
            addresses: objects.addresses.iter().map(|address| Address::read(address, manager)).collect(),
            ingresses: objects.ingresses.iter().filter_map(|ingress| Ingress::read(ingress)).collect(),
            published_names: mdns::published(objects),
            namespaces: objects.namespaces.iter().map(|one| (one.name_any(), one.labels().clone())).collect(),
            gateway_tables: tables.filter_map(|table| u32::try_from(table).ok()).collect(),
            guards: guards
                .map(|one| GuardFact { node: one.name_any(), pods: one.spec.pods.clone() })
                .collect(),
            kubelet_guards: KubeletGuards::of(objects),
            pods: objects.pods.as_ref().map(|pods| pods.iter().filter_map(|pod| addresses_of(pod)).collect()),
            pod_networks: Some(objects.nodes.iter().flat_map(|node| pod_networks(node)).collect()),
            service_networks: None,
            api_vips: BTreeSet::new(),
            servers: servers(objects),
            other_balancers: objects.of_other_balancers(),
            unconfirmed: unconfirmed.collect(),
            bypasses: Bypasses::of(&objects.leases),
            silence,
        }
    }

    /// Adds the networks of the cluster's ServiceCIDRs, if they are listed.
    pub(crate) fn with_service_networks(mut self, objects: &Objects, listed: Option<Vec<IpNet>>) -> Self {
        let configured = cluster_cidrs(objects);
        let is_missing = |network: &IpNet| !configured.iter().any(|known| known.contains(network));
        self.service_networks = listed.map(|all| all.into_iter().filter(is_missing).collect());
        self
    }

    pub(crate) fn network(&self, name: &str) -> Option<&Network> {
        self.networks.iter().find(|network| network.name == name)
    }

    /// Whether a namespace may have VIPs of a network, by its labels.
    pub(crate) fn admits(&self, network: &Network, namespace: &str) -> bool {
        let selector = network.spec.namespace_selector.as_ref();
        selector.is_none_or(|selector| {
            self.namespaces.get(namespace).is_some_and(|labels| selector.matches(labels))
        })
    }

    /// Whether an agent's finding is about a VipNetwork that its node is not on, and so needs no fix.
    pub fn explains(&self, node: &str, finding: &Finding) -> bool {
        let mut explained = self.networks.iter().filter_map(|network| network.membership.explained.get(node));
        explained.any(|findings| findings.contains(finding))
    }
}

/// A pod's UID and all its addresses, if it has more than one.
fn addresses_of(pod: &PodSummary) -> Option<(String, Vec<IpAddr>)> {
    let all: Vec<IpAddr> = pod.addresses.iter().filter_map(|text| cidr::address(text)).collect();
    (all.len() > 1).then_some((pod.uid()?, all))
}

/// The endpoints of `default/kubernetes`.
fn servers(objects: &Objects) -> BTreeSet<IpAddr> {
    let slices = objects.slices.iter().filter(|slice| {
        slice.metadata.namespace.as_deref() == Some("default")
            && slice.metadata.name.as_deref() == Some("kubernetes")
    });
    let endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    endpoints.filter_map(|endpoint| cidr::address(endpoint.addresses.first()?)).collect()
}

#[cfg(test)]
mod tests;
