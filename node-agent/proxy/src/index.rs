//! The objects as the watches have told them, and which Services have to be compiled again. Pure.

mod observed;
mod owned;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use litek8s_client::Change;
use litek8s_crds::source_ranges::{ANNOTATION_CLUSTER_IP_SOURCES, cluster_ip_sources};
use litek8s_crds::{VipAddress, VipGateway};
use litek8s_protocol::reachability::Reachability;

use crate::compile::{NodeFacts, api_service, compile, needs_tunnel};
use crate::frontend::Compiled;
use crate::inputs::{HostPorts, OwnPods, ServiceKey, has_vips};
use crate::ranking::{Suspects, Target};
use crate::topology::Topology;

/// Ties an EndpointSlice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Marks an EndpointSlice that is only for DNS.
const HEADLESS: &str = "service.kubernetes.io/headless";

/// Something that the proxy is told.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    Services(Change<Service>),
    Slices(Change<EndpointSlice>),
    Nodes(Change<Node>),
    /// Only those of this node.
    Pods(Change<Pod>),
    VipAddresses(Change<VipAddress>),
    VipGateways(Change<VipGateway>),
    /// A server has had its time to list these two kinds, which a cluster need not have.
    VipsTimeout,
    ServerAddresses(BTreeSet<IpAddr>),
    HostPorts(Arc<HostPorts>),
    ApiServers(Vec<SocketAddr>),
    Reachability(Reachability),
    /// The mesh has had its time to name its peers.
    PeersTimeout,
    OwnPods(Option<OwnPods>),
    OwnAddresses(Vec<IpAddr>),
    AddressesInUse(BTreeSet<IpAddr>),
    /// These endpoints have not answered a connection, and no server answers either.
    Unanswered(BTreeSet<Target>),
    Probed {
        service: ServiceKey,
        target: Target,
        passed: bool,
    },
}

/// What has to be known before the rules of an earlier agent may be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Input {
    Services,
    EndpointSlices,
    Nodes,
    VipAddresses,
    VipGateways,
    HostPorts,
}

#[derive(Debug)]
pub(crate) struct Index {
    node: NodeFacts,
    services: BTreeMap<ServiceKey, Arc<Service>>,
    /// The slices of each Service, sorted by name. The Service need not exist.
    slices: BTreeMap<ServiceKey, Vec<Arc<EndpointSlice>>>,
    /// The Service of each slice, by the slice's own namespace and name: its label may change.
    owners: BTreeMap<ServiceKey, ServiceKey>,
    suspects: BTreeMap<ServiceKey, Suspects>,
    /// The Services that need the tunnel for clients' addresses.
    tunnelled: BTreeSet<ServiceKey>,
    /// The Services whose frontends depend on the pods of this node.
    with_pods: BTreeSet<ServiceKey>,
    /// The other networks that reach cluster IPs. It outlasts a deletion of its Service.
    pub(crate) cluster_ip_sources: Arc<[IpNet]>,
    missing: BTreeSet<Input>,
    /// The inputs for which the checkpoint stands in.
    restored: BTreeSet<Input>,
    dirty: BTreeSet<ServiceKey>,
}

impl Index {
    pub(crate) fn new(topology: Topology) -> Self {
        Self {
            node: NodeFacts { topology, ..NodeFacts::default() },
            services: BTreeMap::new(),
            slices: BTreeMap::new(),
            owners: BTreeMap::new(),
            suspects: BTreeMap::new(),
            tunnelled: BTreeSet::new(),
            with_pods: BTreeSet::new(),
            cluster_ip_sources: Arc::default(),
            missing: [
                Input::Services,
                Input::EndpointSlices,
                Input::Nodes,
                Input::VipAddresses,
                Input::VipGateways,
                Input::HostPorts,
            ]
            .into(),
            restored: BTreeSet::new(),
            dirty: BTreeSet::new(),
        }
    }

    pub(crate) fn node(&self) -> &NodeFacts {
        &self.node
    }

    pub(crate) fn service(&self, key: &ServiceKey) -> Option<&Service> {
        self.services.get(key).map(Arc::as_ref)
    }

    /// The inputs that have not been heard of yet.
    pub(crate) fn missing(&self) -> &BTreeSet<Input> {
        &self.missing
    }

    pub(crate) fn needs_tunnel(&self) -> bool {
        !self.tunnelled.is_empty()
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Compiles the Services that events have touched since the last call. One that is gone amounts to nothing.
    pub(crate) fn take_dirty(&mut self) -> Vec<(ServiceKey, Compiled)> {
        let asks = |key: &ServiceKey| self.services.get(key).is_some_and(|service| has_vips(service));
        self.dirty.extend(self.node.owners.expire_grants(asks));
        let dirty = std::mem::take(&mut self.dirty);
        let compiled = dirty.into_iter().map(|key| {
            let mut slices: Vec<&EndpointSlice> =
                self.slices.get(&key).into_iter().flatten().map(Arc::as_ref).collect();
            slices
                .retain(|slice| slice.metadata.labels.as_ref().is_none_or(|all| !all.contains_key(HEADLESS)));
            let suspects = self.suspects.remove(&key).unwrap_or_default();
            let compiled = self.service(&key).map(|service| compile(service, &slices, &suspects, &self.node));
            let mut compiled = compiled.unwrap_or_default();
            if !compiled.suspects.is_empty() {
                self.suspects.insert(key.clone(), std::mem::take(&mut compiled.suspects));
            }
            if compiled.frontends.iter().any(|frontend| frontend.pods.is_some()) {
                self.with_pods.insert(key.clone());
            } else {
                self.with_pods.remove(&key);
            }
            (key, compiled)
        });
        let compiled = compiled.collect();
        self.node.observations.suspects_all = false;
        self.node.observations.unanswered.clear();
        self.node.observations.disconnected.clear();
        compiled
    }

    pub(crate) fn apply(&mut self, event: Event) {
        match event {
            Event::Services(change) => self.apply_service(change),
            Event::Slices(change) => self.apply_slice(change),
            Event::Nodes(change) => self.apply_node(change),
            Event::Pods(change) => {
                if self.node.pods.apply(change) {
                    self.dirty.extend(self.with_pods.iter().cloned());
                }
            }
            Event::VipAddresses(change) => self.apply_vip_address(change),
            Event::VipGateways(change) => self.apply_gateway(change),
            Event::VipsTimeout => {
                self.missing.retain(|input| !matches!(input, Input::VipAddresses | Input::VipGateways))
            }
            Event::ServerAddresses(addresses) => {
                let changed = self.node.servers.symmetric_difference(&addresses);
                self.dirty.extend(changed.flat_map(|ip| self.node.owners.services_at(*ip)));
                self.node.servers = addresses;
            }
            Event::HostPorts(ports) => self.apply_host_ports(ports),
            Event::ApiServers(servers) => {
                self.node.api_servers = servers;
                self.dirty.insert(api_service());
            }
            Event::Reachability(view) => self.apply_reachability(view),
            Event::PeersTimeout => self.stop_awaiting_peers(),
            Event::OwnPods(pods) => self.apply_own_pods(pods),
            Event::OwnAddresses(addresses) => {
                self.node.observations.own_addresses = addresses;
                self.touch_own_node();
            }
            Event::AddressesInUse(addresses) => {
                self.node.addresses_in_use = addresses;
                self.touch_all();
            }
            Event::Unanswered(targets) => self.apply_unanswered(targets),
            Event::Probed { service, target, passed } => self.apply_probe(service, target, passed),
        }
    }

    fn apply_service(&mut self, change: Change<Service>) {
        match change {
            Change::Listed(all) => {
                self.missing.remove(&Input::Services);
                self.restored.remove(&Input::Services);
                self.tunnelled.clear();
                self.node.owners.clear_services();
                self.dirty.extend(std::mem::take(&mut self.services).into_keys());
                all.into_iter().for_each(|service| self.apply_service(Change::Applied(service)));
            }
            Change::Applied(service) => {
                let key = ServiceKey::of(&service.metadata);
                if needs_tunnel(&service) {
                    self.tunnelled.insert(key.clone());
                } else {
                    self.tunnelled.remove(&key);
                }
                if key == api_service() {
                    let sources = service.annotations().get(ANNOTATION_CLUSTER_IP_SOURCES);
                    self.cluster_ip_sources =
                        sources.into_iter().flat_map(|value| cluster_ip_sources(value)).flatten().collect();
                }
                let old = self.services.insert(key.clone(), service.clone());
                self.dirty.extend(self.node.owners.replace_service(&key, old.as_deref(), Some(&service)));
                self.dirty.insert(key);
            }
            Change::Deleted(service) => {
                let key = ServiceKey::of(&service.metadata);
                let old = self.services.remove(&key);
                self.dirty.extend(self.node.owners.replace_service(&key, old.as_deref(), None));
                self.tunnelled.remove(&key);
                self.dirty.insert(key);
            }
        }
    }

    fn apply_slice(&mut self, change: Change<EndpointSlice>) {
        match change {
            Change::Listed(all) => {
                self.missing.remove(&Input::EndpointSlices);
                self.restored.remove(&Input::EndpointSlices);
                self.node.observations.slices_are_saved = false;
                self.owners.clear();
                self.dirty.extend(std::mem::take(&mut self.slices).into_keys());
                all.into_iter().for_each(|slice| self.insert_slice(slice));
            }
            Change::Applied(slice) => {
                self.remove_slice(&slice);
                self.insert_slice(slice);
            }
            Change::Deleted(slice) => self.remove_slice(&slice),
        }
    }

    fn insert_slice(&mut self, slice: Arc<EndpointSlice>) {
        let Some(name) = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME)) else {
            return;
        };
        let own = ServiceKey::of(&slice.metadata);
        let owner = ServiceKey::new(&own.namespace, name);
        let siblings = self.slices.entry(owner.clone()).or_default();
        let position = siblings.partition_point(|other| other.metadata.name < slice.metadata.name);
        siblings.insert(position, slice);
        self.owners.insert(own, owner.clone());
        self.dirty.insert(owner);
    }

    fn remove_slice(&mut self, slice: &EndpointSlice) {
        let Some(owner) = self.owners.remove(&ServiceKey::of(&slice.metadata)) else { return };
        if let Some(siblings) = self.slices.get_mut(&owner) {
            siblings.retain(|other| other.metadata.name != slice.metadata.name);
            if siblings.is_empty() {
                self.slices.remove(&owner);
            }
        }
        self.dirty.insert(owner);
    }

    fn apply_node(&mut self, change: Change<Node>) {
        let topology = &mut self.node.topology;
        let changed = match change {
            Change::Listed(all) => {
                self.missing.remove(&Input::Nodes);
                let listed = topology.among(all.iter().map(Arc::as_ref));
                let was_restored = self.restored.remove(&Input::Nodes);
                std::mem::replace(topology, listed) != *topology || was_restored
            }
            Change::Applied(node) => topology.update(&node, true),
            Change::Deleted(node) => topology.update(&node, false),
        };
        if changed {
            self.touch_all();
        }
    }

    fn apply_host_ports(&mut self, ports: Arc<HostPorts>) {
        self.missing.remove(&Input::HostPorts);
        let before = std::mem::replace(&mut self.node.host_ports, ports.clone());
        if before.refused_node_ports != ports.refused_node_ports
            || before.offers_load_balancers != ports.offers_load_balancers
            || before.bound_addresses != ports.bound_addresses
            || before.vip_listeners != ports.vip_listeners
        {
            self.touch_all();
        }
        if before.external != ports.external {
            let NodeFacts { addresses_in_use, owners, .. } = &self.node;
            self.dirty.extend(addresses_in_use.iter().flat_map(|ip| owners.services_at(*ip)));
        }
        for (one, other) in [(&before, &ports), (&ports, &before)] {
            let moved =
                one.load_balancers.iter().filter(|(port, key)| other.load_balancers.get(port) != Some(key));
            self.dirty.extend(moved.map(|(_, key)| key.clone()));
        }
    }

    fn touch_all(&mut self) {
        self.dirty.extend(self.services.keys().cloned());
    }
}
