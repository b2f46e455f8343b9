//! A local copy of the API objects that concern this node, and their conversion into the facts of a plan. Pure.
//!
//! # Reasons: VipAddress
//!
//! - `NetworkMissing`: The VIP's VipNetwork does not exist.

mod client_gateways;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::node_claims::{ANNOTATION_GATEWAY_ADDRESSES, unconfirmed};
use litek8s_crds::{
    ExternalPeers, Selector, VipAddress, VipConfig, VipConfigSpec, VipGateway, VipGuard, VipNetwork,
    VipNetworkSpec, VipRoute, names,
};
use litek8s_plan::{Facts, Filters, Gateway, Vip, merged};
use litek8s_protocol::failover;

use crate::change::Change;
use crate::vip::candidates::{Candidate, Placements};
use crate::vip::egress::{StartingPods, Update};
use crate::vip::vips::{self, Unusable};
use crate::vip::{filters, fitness, gateways};

/// The parts of a Node object that other nodes need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) name: String,
    /// Its `InternalIP`s.
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// Those that a gateway had first.
    pub(crate) unconfirmed: BTreeSet<IpAddr>,
    /// Its `podCIDRs`.
    pub(crate) pod_networks: Vec<IpNet>,
    /// The addresses of the MeshPeers whose relay it is.
    pub(crate) mesh_peers: Vec<IpAddr>,
    pub(crate) labels: BTreeMap<String, String>,
    /// Whether its `Ready` condition is True, and no server has found it dead.
    pub(crate) ready: bool,
}

impl Seen {
    pub(crate) fn of(node: &Node) -> Self {
        let listed = node.status.iter().filter_map(|status| status.addresses.as_ref()).flatten();
        let internal = listed.filter(|address| address.type_ == "InternalIP");
        let conditions = node.status.iter().filter_map(|status| status.conditions.as_ref()).flatten();
        let is_dead = conditions.clone().any(|found| {
            found.type_ == failover::CONDITION_REACHABLE
                && found.reason.as_deref() == Some(failover::REASON_DEAD)
        });
        let mut ready = conditions.filter(|found| found.type_ == "Ready" && found.status == "True");
        let pod_cidrs =
            node.spec.iter().flat_map(|spec| spec.pod_cidrs.as_deref().unwrap_or(spec.pod_cidr.as_slice()));
        let peers = node.annotations().get(names::ANNOTATION_WIREGUARD_EXTERNAL_PEERS);
        let peers: ExternalPeers = peers.and_then(|text| text.parse().ok()).unwrap_or_default();
        Self {
            name: node.name_any(),
            mesh_peers: peers.by_name.values().flat_map(|peer| &peer.addresses).map(IpNet::addr).collect(),
            pod_networks: pod_cidrs.filter_map(|cidr| cidr.parse().ok()).collect(),
            addresses: internal.filter_map(|address| address.address.parse().ok()).collect(),
            unconfirmed: unconfirmed(node, ANNOTATION_GATEWAY_ADDRESSES),
            labels: node.labels().clone(),
            ready: ready.next().is_some() && !is_dead,
        }
    }
}

/// The last known objects.
#[derive(Debug, Default)]
pub(crate) struct Index {
    node: String,
    /// This node's own addresses. They count as cluster networks even while the Node object does not exist.
    own: Vec<IpAddr>,
    addresses: Option<BTreeMap<String, VipAddress>>,
    /// This node's VipAddresses that are being deleted and wait for the node to release them.
    leaving: BTreeMap<String, VipAddress>,
    placements: Placements,
    /// The VipNetworks, and their specifications as they apply to this node.
    observed_networks: Option<BTreeMap<String, VipNetwork>>,
    networks: Option<BTreeMap<String, VipNetworkSpec>>,
    config: Option<Option<VipConfigSpec>>,
    /// The mark mask and the cluster networks known to an earlier agent; used while there is no VipConfig.
    before: (u32, Vec<IpNet>),
    nodes: Option<BTreeMap<String, Seen>>,
    gateways: Option<BTreeMap<String, VipGateway>>,
    routes: Option<BTreeMap<String, VipRoute>>,
    guards: Option<BTreeMap<String, VipGuard>>,
    /// The pods that the node guards whether or not the VipGuard lists them.
    starting: StartingPods,
    /// The addresses at which the API server was last found.
    api_servers: BTreeSet<IpAddr>,
    /// This node's labels.
    labels: BTreeMap<String, String>,
}

impl Index {
    pub(crate) fn new(node: &str, own: &[IpAddr]) -> Self {
        Self { node: node.to_owned(), own: own.to_vec(), ..Self::default() }
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.node
    }

    pub(crate) fn set_own(&mut self, own: Vec<IpAddr>) {
        self.own = own;
    }

    /// Takes over the parts of the last known state that remain in force without an API object.
    pub(crate) fn remember(&mut self, last: &Facts) {
        self.before = (last.mask, last.cluster_networks.clone());
    }

    /// Whether every kind has been listed once. Before that, a missing object may only be unknown.
    pub(crate) fn synced(&self) -> bool {
        self.addresses.is_some()
            && self.networks.is_some()
            && self.config.is_some()
            && self.nodes.is_some()
            && self.gateways.is_some()
            && self.routes.is_some()
            && self.guards.is_some()
    }

    /// Applies a change of VipAddresses; those of other nodes are ignored.
    pub(crate) fn address(&mut self, change: Change<VipAddress>) {
        let node = self.node.clone();
        let mine = |address: &VipAddress| address.spec.node == node && !address.is_withdrawn();
        self.leave(&change);
        match change {
            Change::Reset(all) => {
                let all = all.into_iter().filter(mine).map(|address| (vips::key_of(&address), address));
                self.addresses = Some(all.collect());
            }
            Change::Apply(address) if mine(&address) => {
                self.addresses.get_or_insert_default().insert(vips::key_of(&address), address);
            }
            Change::Apply(address) | Change::Delete(address) => {
                self.addresses.get_or_insert_default().remove(&vips::key_of(&address));
            }
        }
    }

    /// Applies a change of any node's VipAddresses, and returns whether it concerns this node as a successor.
    pub(crate) fn placement(&mut self, change: Change<Arc<VipAddress>>) -> bool {
        self.placements.apply(change, &self.node)
    }

    pub(crate) fn placements(&self) -> &Placements {
        &self.placements
    }

    /// The VIPs that this node may hold without the API, given its `own`.
    pub(crate) fn candidates(&self, own: &[Vip]) -> Vec<Candidate> {
        let (Some(nodes), Some(networks)) = (&self.nodes, &self.networks) else { return Vec::new() };
        let addresses_of =
            |name: &str| nodes.get(name).map(|node| node.addresses.clone()).unwrap_or_default();
        let is_shared = |network: &str| {
            let mut others = nodes.values().filter(|node| node.name != self.node);
            others.any(|node| self.spec(network).is_none_or(|spec| spec.includes(&node.name, &node.labels)))
        };
        self.placements.candidates(&self.node, own, addresses_of, is_shared, networks)
    }

    /// A VIP of any node as it would be on `interface` of this one, unless several nodes hold it at a time.
    pub(crate) fn exclusive_vip(&self, address: IpAddr, interface: String) -> Option<Vip> {
        let placement = self.placements.of_vip(address)?;
        let network = self.spec(&placement.spec.network);
        let vip = vips::on_network(vips::read(placement).ok()?, network);
        let bgp = network.and_then(|network| network.bgp.as_ref()).filter(|_| vip.is_routed());
        (!bgp.is_some_and(|bgp| bgp.is_anycast(vip.egress))).then_some(Vip { interface, ..vip })
    }

    /// The VipAddresses that name this node as a successor, and then its own.
    pub(crate) fn standby_and_own(&self) -> impl Iterator<Item = &VipAddress> {
        self.placements.of_successor(&self.node).chain(self.addresses().map(|(_, address)| address))
    }

    fn leave(&mut self, change: &Change<VipAddress>) {
        let leaves = |address: &&VipAddress| address.spec.node == self.node && vips::waits(address);
        match change {
            Change::Reset(all) => {
                let all = all.iter().filter(leaves).map(|address| (vips::key_of(address), address.clone()));
                self.leaving = all.collect();
            }
            Change::Apply(address) if leaves(&address) => {
                self.leaving.insert(vips::key_of(address), address.clone());
            }
            Change::Apply(address) | Change::Delete(address) => {
                self.leaving.remove(&vips::key_of(address));
            }
        }
    }

    /// Whether this node has a VipAddress with that key (`namespace/name`).
    pub(crate) fn knows(&self, key: &str) -> bool {
        self.addresses.iter().any(|addresses| addresses.contains_key(key))
    }

    /// This node's VipAddress with that key.
    pub(crate) fn own_address(&self, key: &str) -> Option<&VipAddress> {
        self.addresses.as_ref()?.get(key)
    }

    /// The UID of this node's VipAddress with that key.
    pub(crate) fn uid(&self, key: &str) -> Option<&str> {
        self.own_address(key)?.metadata.uid.as_deref()
    }

    /// The VipAddresses that wait for this node to release them, by `namespace/name`.
    pub(crate) fn leaving(&self) -> impl Iterator<Item = (&String, &VipAddress)> {
        self.leaving.iter()
    }

    /// Returns whether the change needs a pass. Most do not: they are about the status' counts, allocations and probes.
    pub(crate) fn network(&mut self, change: Change<VipNetwork>) -> bool {
        let is_same = matches!(&change, Change::Apply(new) if {
            let old = self.observed_networks.as_ref().and_then(|all| all.get(&new.name_any()));
            old.is_some_and(|old| (&old.spec, old.detected()) == (&new.spec, new.detected()))
        });
        keep(&mut self.observed_networks, change);
        let all = self.observed_networks.iter().flatten();
        self.networks =
            Some(all.map(|(name, one)| (name.clone(), vips::network_on(one, &self.node))).collect());
        !is_same
    }

    /// The VipNetworks that select this node and leave it to find their link.
    pub(crate) fn undeclared(&self) -> impl Iterator<Item = (&String, &VipNetwork)> {
        self.observed_networks.iter().flatten().filter(|(_, one)| {
            one.spec.needs_detection() && self.is_selected(one.spec.node_selector.as_ref())
        })
    }

    /// The addresses of pools that this node has to probe, each with its VipNetwork.
    pub(crate) fn pool_probes(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        self.observed_networks.iter().flatten().flat_map(|(name, one)| {
            let own = one
                .status
                .iter()
                .flat_map(|status| &status.probe)
                .filter(|probe| probe.node_name == self.node);
            own.flat_map(|probe| &probe.addresses)
                .filter_map(|text| Some((name.as_str(), text.parse().ok()?)))
        })
    }

    /// Applies a change of the VipConfig. A deleted one remains in force, because the controller decides what to do
    /// then.
    pub(crate) fn config(&mut self, change: Change<VipConfig>) {
        let force = |config: VipConfig| {
            let accepted = config.status.and_then(|status| status.accepted);
            accepted.unwrap_or(config.spec)
        };
        let known = self.config.take().flatten();
        let next = match change {
            Change::Reset(all) => {
                all.into_iter().find(|config| config.name_any() == names::CONFIG_NAME).map(force)
            }
            Change::Apply(config) if config.name_any() == names::CONFIG_NAME => Some(force(config)),
            Change::Apply(_) | Change::Delete(_) => None,
        };
        self.config = Some(next.or(known));
    }

    pub(crate) fn node(&mut self, change: Change<Seen>) {
        let own = |node: &&Seen| node.name == self.node;
        let seen = match &change {
            Change::Reset(all) => all.iter().find(own),
            Change::Apply(node) => Some(node).filter(own),
            Change::Delete(_) => None,
        };
        if let Some(seen) = seen {
            self.labels.clone_from(&seen.labels);
        }
        match change {
            Change::Reset(all) => {
                self.nodes = Some(all.into_iter().map(|node| (node.name.clone(), node)).collect());
            }
            Change::Apply(node) => {
                self.nodes.get_or_insert_default().insert(node.name.clone(), node);
            }
            Change::Delete(node) => {
                self.nodes.get_or_insert_default().remove(&node.name);
            }
        }
    }

    pub(crate) fn gateway(&mut self, change: Change<VipGateway>) {
        keep(&mut self.gateways, change);
    }

    pub(crate) fn route(&mut self, change: Change<VipRoute>) {
        keep(&mut self.routes, change);
    }

    pub(crate) fn guard(&mut self, change: Change<VipGuard>) {
        keep(&mut self.guards, change);
    }

    /// Returns whether the update has changed anything.
    pub(crate) fn starting(&mut self, update: Update) -> bool {
        let before = self.starting.clone();
        self.starting.update(update);
        self.starting != before
    }

    /// Takes over the pods that an earlier agent has started.
    pub(crate) fn restore_starting(&mut self, starting: StartingPods) {
        self.starting = starting;
    }

    pub(crate) fn starting_pods(&self) -> &StartingPods {
        &self.starting
    }

    pub(crate) fn filters(&self) -> Filters {
        let guard = self.guards.as_ref().and_then(|guards| guards.get(&self.node));
        let mut filters = filters::read(self.standby_and_own(), guard);
        filters.unconfirmed_nodes = self.unconfirmed_nodes();
        filters.api_service.clone_from(self.starting.api_service());
        filters
    }

    /// An address stays exempt if it is this node's, or confirmed for any other.
    fn unconfirmed_nodes(&self) -> BTreeSet<IpAddr> {
        let nodes = || self.nodes.iter().flat_map(BTreeMap::values);
        let mut all: BTreeSet<IpAddr> = nodes().flat_map(|node| &node.unconfirmed).copied().collect();
        for address in nodes().flat_map(|node| node.addresses.difference(&node.unconfirmed)).chain(&self.own)
        {
            all.remove(address);
        }
        all
    }

    pub(crate) fn unguarded_uids(&self) -> BTreeSet<String> {
        let guard = self.guards.iter().filter_map(|guards| guards.get(&self.node));
        guard
            .flat_map(|guard| filters::listed(guard.annotations(), names::ANNOTATION_UNGUARDED_UIDS))
            .collect()
    }

    /// The networks of pods and of Services that the API knows of and that `configured` does not cover.
    fn other_cluster_networks(&self, configured: &[IpNet]) -> Vec<IpNet> {
        let pods = self.nodes.iter().flatten().flat_map(|(_, node)| node.pod_networks.iter().copied());
        let services = self.standby_and_own().flat_map(|address| {
            filters::listed::<IpNet>(address.annotations(), names::ANNOTATION_SERVICE_CIDRS)
        });
        // A VIP's replies to this node's MeshPeers belong in the mesh, not on the VIP's link.
        let own = self.nodes.as_ref().and_then(|nodes| nodes.get(&self.node));
        let peers = own.into_iter().flat_map(|own| &own.mesh_peers).copied().map(IpNet::from);
        let all = pods.chain(services).chain(peers);
        merged(all.filter(|network| !configured.iter().any(|known| known.contains(network))))
    }

    /// Sets the addresses of the API server. If its name cannot be resolved at the moment, the previous addresses stay.
    pub(crate) fn api_servers(&mut self, found: BTreeSet<IpAddr>) {
        if !found.is_empty() {
            self.api_servers = found;
        }
    }

    /// The gateways that can be read, and the errors of the others by name.
    pub(crate) fn gateways(&self) -> (Vec<Gateway>, BTreeMap<String, String>) {
        let none = BTreeMap::new();
        let routes = self.routes.as_ref().unwrap_or(&none);
        gateways::read(self.gateways.iter().flat_map(BTreeMap::values), routes, &self.node)
    }

    /// The node of each gateway pod.
    pub(crate) fn gateway_nodes(&self) -> BTreeMap<IpAddr, String> {
        let routes = self.routes.iter().flat_map(BTreeMap::values);
        routes.filter_map(|route| Some((route.spec.pod_ip.parse().ok()?, route.spec.node.clone()))).collect()
    }

    pub(crate) fn is_default_balancer(&self) -> bool {
        self.config.iter().flatten().any(|config| config.default_load_balancer)
    }

    /// The pods that may never leave with the node's address.
    pub(crate) fn guarded(&self, is_default_balancer: bool) -> impl Iterator<Item = IpAddr> {
        let guard = self.guards.as_ref().and_then(|guards| guards.get(&self.node));
        let pods = guard.into_iter().flat_map(|guard| &guard.spec.pods);
        pods.filter_map(|pod| pod.address.parse().ok()).chain(self.starting.addresses(is_default_balancer))
    }

    /// The VipNetworks that this node is connected to, each with its interface on this node.
    pub(crate) fn interfaces(&self) -> BTreeMap<&str, &str> {
        let here = self.networks.iter().flatten().filter(|(_, spec)| spec.includes(&self.node, &self.labels));
        here.map(|(name, spec)| (name.as_str(), spec.interface_on(&self.node))).collect()
    }

    /// Whether a `nodeSelector` includes this node.
    pub(crate) fn is_selected(&self, selector: Option<&Selector>) -> bool {
        selector.is_none_or(|selector| selector.matches(&self.labels))
    }

    /// The specification of a VipNetwork.
    pub(crate) fn spec(&self, network: &str) -> Option<&VipNetworkSpec> {
        self.networks.as_ref()?.get(network)
    }

    /// The VipNetworks with IPv4 clients beyond their router.
    pub(crate) fn routed(&self) -> BTreeSet<&str> {
        let routed = self.networks.iter().flatten().filter(|(_, spec)| fitness::is_routed(spec));
        routed.map(|(name, _)| name.as_str()).collect()
    }

    /// The VipAddresses of this node, by `namespace/name`.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (&String, &VipAddress)> {
        self.addresses.iter().flatten()
    }

    /// The VipAddresses whose status reports an address conflict, with the other holder.
    pub(crate) fn conflicts(&self) -> BTreeMap<String, String> {
        let conflicting = self.addresses().filter_map(|(key, address)| {
            let conditions = &address.status.as_ref()?.conditions;
            let holds = |kind: &str, status: &str| {
                conditions.iter().find(|found| found.type_ == kind && found.status == status)
            };
            holds(names::CONDITION_PROGRAMMED, "False")?;
            let conflict = holds(names::CONDITION_ADDRESS_CONFLICT, "True")?;
            Some((key.clone(), conflict.message.clone()))
        });
        conflicting.collect()
    }

    /// The facts derived from the objects, and the VipAddresses that cannot be used.
    pub(crate) fn facts(&self) -> (Facts, BTreeMap<String, Unusable>) {
        let (mask, cluster_networks) = self.before.clone();
        let mut facts = Facts { mask, cluster_networks, ..Facts::default() };
        let mut unusable = BTreeMap::new();
        if let Some(Some(config)) = &self.config {
            facts.mask = u32::try_from(config.firewall_mark_mask).unwrap_or_default();
            facts.cluster_networks =
                config.cluster_cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect();
        }
        facts.cluster_networks.extend(self.other_cluster_networks(&facts.cluster_networks));
        facts.guarded = self.guarded(self.is_default_balancer()).collect();
        // A node's address is not guarded, and kube-apiserver lets another node report that of a pod here.
        let own_pods =
            self.nodes.iter().filter_map(|nodes| nodes.get(&self.node)).flat_map(|own| &own.pod_networks);
        let is_of_pod =
            &|ip: &IpAddr| facts.guarded.contains(ip) || own_pods.clone().any(|pods| pods.contains(ip));
        let others = self.nodes.iter().flatten().flat_map(|(name, node)| {
            node.addresses.iter().copied().filter(move |ip| *name == self.node || !is_of_pod(ip))
        });
        let nodes: BTreeSet<IpAddr> = others.chain(self.own.iter().copied()).collect();
        facts.node_addresses = nodes.into_iter().collect();
        facts.gateways = self.gateways().0;
        facts.api_servers.clone_from(&self.api_servers);
        for (key, address) in self.addresses() {
            let network = &address.spec.network;
            let read = if self.networks.as_ref().is_some_and(|networks| networks.contains_key(network)) {
                vips::read(address).map(|vip| vips::on_network(vip, self.spec(network)))
            } else {
                Err(("NetworkMissing", format!("there is no VipNetwork {network}")))
            };
            match read {
                Ok(vip) => facts.vips.push(vip),
                Err(reason) => {
                    unusable.insert(key.clone(), reason);
                }
            }
        }
        (facts, unusable)
    }
}

fn keep<K: ResourceExt>(known: &mut Option<BTreeMap<String, K>>, change: Change<K>) {
    match change {
        Change::Reset(all) => {
            *known = Some(all.into_iter().map(|object| (object.name_any(), object)).collect());
        }
        Change::Apply(object) => {
            known.get_or_insert_default().insert(object.name_any(), object);
        }
        Change::Delete(object) => {
            known.get_or_insert_default().remove(&object.name_any());
        }
    }
}

#[cfg(test)]
mod tests;
