//! The watched API objects, and the questions about them that several parts of the controller ask. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use litek8s_crds::load_balancer::{self, Balancer, Facts};
use litek8s_crds::{
    VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork, VipService, names, other_load_balancer,
};

use super::request::Request;
use crate::cidr;
use crate::runtime::PodSummary;
use crate::runtime::liveness::LeaseFact;

/// The label of an EndpointSlice that names its Service.
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// All cached objects.
#[derive(Debug, Default)]
pub struct Objects {
    /// The Services.
    pub services: Vec<Arc<Service>>,
    /// The EndpointSlices.
    pub slices: Vec<Arc<EndpointSlice>>,
    /// The Nodes.
    pub nodes: Vec<Arc<Node>>,
    /// The Namespaces.
    pub namespaces: Vec<Arc<Namespace>>,
    /// The VipConfigs.
    pub configs: Vec<Arc<VipConfig>>,
    /// The VipNetworks.
    pub networks: Vec<Arc<VipNetwork>>,
    /// The VipGateways.
    pub gateways: Vec<Arc<VipGateway>>,
    /// The VipGuards.
    pub guards: Vec<Arc<VipGuard>>,
    /// The VipAddresses.
    pub addresses: Vec<Arc<VipAddress>>,
    /// They only give names to VIPs.
    pub(crate) ingresses: Vec<Arc<Ingress>>,
    /// `None` while no Service needs them, or while they are not listed yet.
    pub(crate) pods: Option<Vec<Arc<PodSummary>>>,
    /// The agents' Leases.
    pub leases: Vec<LeaseFact>,
    /// [`Facts::node_addresses`], read from the Nodes when the first Service needs them.
    pub(crate) balancing_addresses: OnceLock<Arc<BTreeSet<IpAddr>>>,
}

impl Objects {
    /// The VipConfig in use: the one named `default`.
    pub fn config(&self) -> Option<&Arc<VipConfig>> {
        self.configs.iter().find(|config| config.name_any() == names::CONFIG_NAME)
    }

    /// Whether a Service requests VIPs.
    pub fn asks(&self, service: &Service) -> bool {
        is_labelled(service) || self.balances(service)
    }

    /// Whether this controller is a Service's load balancer. Its addresses then come from an annotation, `loadBalancerIP`
    /// or a pool, and appear in its status.
    pub fn balances(&self, service: &Service) -> bool {
        let read = || Facts::new(None, self.nodes.iter().map(Arc::as_ref)).node_addresses;
        let facts = Facts {
            vips_are_default: self.config().map(|config| config.spec.default_load_balancer),
            node_addresses: self.balancing_addresses.get_or_init(read).clone(),
        };
        Balancer::choose(service, &facts) == Some(Balancer::Vips)
    }

    /// The addresses that other load balancers serve, each with one of their Services.
    pub(super) fn of_other_balancers(&self) -> BTreeMap<IpAddr, VipService> {
        let is_theirs = |service: &&Arc<Service>| {
            load_balancer::is_served_by_other(service)
                && (!self.balances(service) || self.has_yielded(service))
        };
        let mut all = BTreeMap::new();
        for service in self.services.iter().filter(is_theirs) {
            let key =
                VipService { namespace: service.namespace().unwrap_or_default(), name: service.name_any() };
            for ip in load_balancer::status_addresses(service) {
                let first = all.entry(ip).or_insert_with(|| key.clone());
                *first = key.clone().min(first.clone());
            }
        }
        all
    }

    /// What a Service asks of this controller as its load balancer. The annotations of other Services are not ours.
    pub(crate) fn request(&self, service: &Service) -> Option<Request> {
        (self.balances(service) && !self.has_yielded(service)).then(|| Request::of(service, &self.networks))
    }

    /// Whether a Service was left to another load balancer. It still [asks](Self::asks), so that pods with required
    /// egress stay guarded.
    pub(super) fn has_yielded(&self, service: &Service) -> bool {
        other_load_balancer::has_yielded(service, names::CONDITION_VIPS_READY) && self.balances(service)
    }
}

/// Whether a Service requests VIPs by its label. Its addresses are then those in `externalIPs`.
pub(super) fn is_labelled(service: &Service) -> bool {
    service.labels().get(names::LABEL_INGRESS).is_some_and(|value| value == names::ENABLED)
}

/// Whether the endpoints of a Service may leave the cluster only through a VIP.
pub(super) fn is_guarded(service: &Service) -> bool {
    service.labels().get(names::LABEL_EGRESS).is_some_and(|value| value == names::REQUIRED)
}

pub(super) fn is_managed<K: kube::Resource>(object: &K, manager: &str) -> bool {
    object.labels().get(names::LABEL_MANAGED_BY).is_some_and(|value| value == manager)
}

pub(super) fn is_deleting<K: kube::Resource>(object: &K) -> bool {
    object.meta().deletion_timestamp.is_some()
}

pub(super) fn created<K: kube::Resource>(object: &K) -> Timestamp {
    object.meta().creation_timestamp.as_ref().map_or(Timestamp::MIN, |time| time.0)
}

/// The IP addresses in a Node's status.
pub(super) fn node_addresses(node: &Node) -> Vec<IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter(|one| one.type_.ends_with("IP")).filter_map(|one| cidr::address(&one.address)).collect()
}

/// A Node's `podCIDRs`.
pub(super) fn pod_networks(node: &Node) -> Vec<IpNet> {
    let Some(spec) = &node.spec else { return Vec::new() };
    let listed = spec.pod_cidrs.as_deref().unwrap_or(spec.pod_cidr.as_slice());
    listed.iter().filter_map(|text| cidr::network(text)).collect()
}

/// The pod networks listed in the VipConfig's annotation. The error is the first entry that is not a valid CIDR.
pub fn named_pod_networks(objects: &Objects) -> Option<Result<Vec<IpNet>, &str>> {
    let entries = objects.config()?.annotations().get(names::ANNOTATION_POD_NETWORKS)?.split(',');
    Some(entries.map(|entry| cidr::network(entry.trim()).map(|found| found.trunc()).ok_or(entry)).collect())
}

/// The `clusterCIDRs` that the agents use.
pub(super) fn cluster_cidrs(objects: &Objects) -> Vec<IpNet> {
    let Some(config) = objects.config() else { return Vec::new() };
    let accepted = config.status.as_ref().and_then(|status| status.accepted.as_ref());
    accepted.unwrap_or(&config.spec).cluster_cidrs.iter().filter_map(|text| cidr::network(text)).collect()
}
