//! The inputs of the index that need no server: the node's own observations, and the checkpoint.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::discovery::v1::Endpoint;
use litek8s_client::Change;
use litek8s_protocol::reachability::Reachability;

use super::{Index, Input};
use crate::checkpoint::{Saved, VERSION};
use crate::compile::api_service;
use crate::inputs::{OwnPods, ServiceKey};
use crate::owners::grants_by_conditions;
use crate::pods::Pods;
use crate::ranking::{Rank, Target};
use crate::topology::Place;

impl Index {
    /// Begins with the endpoints that the previous agent has left in the kernel, if it has left a table.
    pub(crate) fn start(&mut self, inherited: Option<BTreeSet<IpAddr>>) {
        self.node.observations.inherited = inherited;
        self.node.observations.awaits_peers = self.node.topology.mesh;
    }

    /// Whether any list comes from the checkpoint.
    pub(crate) fn is_restored(&self) -> bool {
        !self.restored.is_empty()
    }

    /// Whether the previous agent's table has an endpoint on a node that is unreachable now.
    pub(crate) fn inherits_unreachable(&self, saved: &Saved) -> bool {
        let (topology, observed) = (self.node.topology.with(saved.nodes.clone()), &self.node.observations);
        let mut nodes = observed.inherited.iter().flatten().filter_map(|ip| topology.node_of(*ip, None));
        nodes.any(|node| observed.reachability.is_unreachable(node))
    }

    /// Takes from the checkpoint what no server has listed yet.
    pub(crate) fn restore(&mut self, saved: Saved) {
        if self.missing.remove(&Input::VipAddresses) {
            self.node.owners.grants = saved.vips.unwrap_or_else(|| grants_by_conditions(&saved.services));
        }
        if self.missing.remove(&Input::VipGateways) {
            self.node.owners.gateways = saved.gateways;
        }
        if self.node.servers.is_empty() {
            self.node.servers = saved.servers;
            self.node.servers.extend(saved.api_servers.iter().map(SocketAddr::ip));
        }
        if self.node.pods.is_empty() {
            self.node.pods = saved.pods;
        }
        let mut restored = self.missing.clone();
        restored.remove(&Input::HostPorts);
        if restored.contains(&Input::Services) {
            self.apply_service(Change::Listed(saved.services));
        }
        if restored.contains(&Input::EndpointSlices) {
            self.apply_slice(Change::Listed(saved.slices));
            self.node.observations.slices_are_saved = true;
            self.node.observations.suspects_all = true;
        }
        if self.missing.remove(&Input::Nodes) {
            self.node.topology = self.node.topology.with(saved.nodes);
        }
        if self.node.api_servers.is_empty() {
            self.node.api_servers = saved.api_servers;
        }
        self.restored.extend(restored);
    }

    /// What to save with the table of this `revision`.
    pub(crate) fn to_saved(&self, revision: u32) -> Saved {
        let (topology, servers) = (&self.node.topology, self.node.api_servers.iter().copied());
        Saved {
            version: VERSION,
            node: topology.node.clone(),
            revision,
            urgent_changes: 0,
            services: self.services.values().cloned().collect(),
            slices: self.slices.values().flatten().cloned().collect(),
            nodes: topology.nodes().clone(),
            ports: self.node.host_ports.owners.clone(),
            vips: Some(self.node.owners.grants.clone()),
            gateways: self.node.owners.gateways.clone(),
            servers: self.node.servers.clone(),
            pods: if self.with_pods.is_empty() { Pods::default() } else { self.node.pods.clone() },
            // The port of the relay is free for any program once this process has ended.
            api_servers: servers.filter(|server| topology.place(server.ip(), None) != Place::Here).collect(),
        }
    }

    pub(super) fn apply_reachability(&mut self, view: Reachability) {
        if view.peers().next().is_some() {
            self.stop_awaiting_peers();
        }
        let changed = self.node.observations.set_reachability(view);
        if !changed.is_empty() {
            self.touch_nodes(|node| changed.contains(node));
            self.dirty.extend(self.node.owners.services_held_by(&changed));
        }
    }

    pub(super) fn stop_awaiting_peers(&mut self) {
        if std::mem::take(&mut self.node.observations.awaits_peers) {
            self.touch_nodes(|_| true);
        }
    }

    /// Conntrack would not show that one of these has ended: with `br_netfilter`, a packet from another pod gets no entry
    /// while it waits for ARP.
    pub(super) fn apply_own_pods(&mut self, pods: Option<OwnPods>) {
        let before = self.node.observations.own_pods.iter().flat_map(OwnPods::keys).copied();
        let gone: BTreeSet<IpAddr> =
            before.filter(|ip| pods.as_ref().is_some_and(|pods| !pods.contains_key(ip))).collect();
        if !gone.is_empty() {
            self.touch_endpoints(|ip, _| gone.contains(&ip));
        }
        self.node.observations.disconnected.extend(gone);
        self.node.observations.own_pods = pods;
        self.dirty.extend(self.with_pods.iter().cloned());
        self.touch_own_node();
    }

    pub(super) fn apply_unanswered(&mut self, targets: BTreeSet<Target>) {
        let ips: BTreeSet<IpAddr> = targets.iter().map(|(_, address)| address.ip()).collect();
        self.touch_endpoints(|ip, _| ips.contains(&ip));
        self.node.observations.unanswered = targets;
    }

    pub(super) fn apply_probe(&mut self, service: ServiceKey, target: Target, passed: bool) {
        let Some(suspects) = self.suspects.get_mut(&service) else { return };
        if suspects.remove(&target).is_some() && !passed {
            suspects.insert(target, Rank::Failing);
        }
        self.dirty.insert(service);
    }

    /// Only saved endpoints are compared with this node's pods and addresses.
    pub(super) fn touch_own_node(&mut self) {
        if self.node.observations.slices_are_saved {
            let own = self.node.topology.node.clone();
            self.touch_nodes(|node| node == own);
        }
    }

    /// Has the Services compiled again that have an endpoint on a selected node.
    fn touch_nodes(&mut self, selects: impl Fn(&str) -> bool) {
        self.touch_endpoints(|_, node| node.is_some_and(&selects));
    }

    /// The same for the endpoints that are selected by their address and node.
    fn touch_endpoints(&mut self, selects: impl Fn(IpAddr, Option<&str>) -> bool) {
        let is_selected = |ip, node: Option<&str>| selects(ip, self.node.topology.node_of(ip, node));
        let is_affected = |endpoint: &Endpoint| {
            let ip = endpoint.addresses.first().and_then(|text| text.parse().ok());
            ip.is_some_and(|ip| is_selected(ip, endpoint.node_name.as_deref()))
        };
        for (service, slices) in &self.slices {
            if slices.iter().flat_map(|slice| slice.endpoints.iter().flatten()).any(is_affected) {
                self.dirty.insert(service.clone());
            }
        }
        if self.node.api_servers.iter().any(|server| is_selected(server.ip(), None)) {
            self.dirty.insert(api_service());
        }
    }
}
