//! Decides whether a Service gets an address of its status or of its `externalIPs` on this node, and for which clients.
//! Pure.
//!
//! The rules keep a Service from intercepting the traffic of a node or of another namespace (CVE-2020-8554). The first
//! row that matches an external IP applies:
//!
//! ```text
//! the address is                                                  the Service gets
//! a VIP, load balancer address or cluster IP of its namespace     all connections (at a server's: not the node's own)
//! the same of another namespace                                   nothing, on any port
//! in a pod network, or a server's on another machine              nothing
//! requested as a VIP, not granted, and listed by another          nothing
//!   namespace too
//! this machine's                                                  the ports that no program and no hostPort uses
//! another Node's, a router's, in a gateway's destination, or a    connections that are routed here from outside
//!   VIP that another machine had first
//! any other                                                       those, and connections of its namespace's pods
//! ```

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;

use super::{NodeFacts, is_unicast};
use crate::frontend::{Address, Clients, Kind, Refusal};
use crate::inputs::{ServiceKey, lists_vips};
use crate::owners::{GrantState, listed_addresses};

/// How many pairs of a port and an address without a grant one Service gets. Their product could exhaust every node.
const MAX_UNGRANTED: usize = 16_384;

/// An address that a Service gets.
#[derive(Debug, Clone, Copy)]
pub(super) struct External {
    pub(super) kind: Kind,
    pub(super) ip: IpAddr,
    pub(super) clients: Clients,
    pub(super) is_granted: bool,
}

/// The addresses that a Service gets, in the order of [`Kind`], and why it does not get others.
pub(super) fn admit(service: &Service, key: &ServiceKey, node: &NodeFacts) -> (Vec<External>, Vec<Refusal>) {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()).count();
    let limit = (MAX_UNGRANTED / ports.max(1)).max(1);
    let (mut admitted, mut refusals, mut ungranted) = (Vec::new(), Vec::new(), 0);
    let listed = listed_addresses(service).into_iter();
    for (kind, ip) in listed.filter(|(kind, ip)| *kind != Kind::ClusterIp && is_unicast(*ip)) {
        let is_granted = holders(ip, node).any(|holder| holder == key);
        ungranted += usize::from(!is_granted);
        if ungranted > limit && !is_granted {
            continue;
        }
        match clients(ip, key, kind == Kind::LoadBalancer || lists_vips(service), node) {
            Ok(clients) => admitted.extend(clients.map(|clients| External { kind, ip, clients, is_granted })),
            Err(refusal) => refusals.push(refusal),
        }
    }
    refusals.extend((ungranted > limit).then_some(Refusal::TooMany(limit)));
    (admitted, refusals)
}

/// The Services to which the API server or a controller has given an address.
fn holders(ip: IpAddr, node: &NodeFacts) -> impl Iterator<Item = &ServiceKey> {
    let grant = node.owners.grants.get(&ip);
    // The controller does not know all machines of a network. Only the VIP's node finds out that the address is in use.
    let is_void = grant.is_some_and(|grant| match grant.state {
        // Another site may use the same network.
        GrantState::Programmed => node.topology.is_own_address(ip),
        GrantState::Pending => node.addresses_in_use.contains(&ip),
        GrantState::Conflict => true,
    });
    let holding = node.owners.listings(ip).iter().filter(move |(kind, key)| {
        let is_named = grant.is_some_and(|grant| grant.services.contains(key));
        if is_named { !is_void } else { *kind != Kind::ExternalIp }
    });
    holding.map(|(_, key)| key)
}

/// `None` if another node or the VIP controller decides, and says why.
fn clients(
    ip: IpAddr,
    key: &ServiceKey,
    asks_for_vips: bool,
    node: &NodeFacts,
) -> Result<Option<Clients>, Refusal> {
    let NodeFacts { owners, topology, .. } = node;
    let (is_server, is_local) = (node.servers.contains(&ip), node.addresses_in_use.contains(&ip));
    if holders(ip, node).any(|holder| holder.namespace == key.namespace) {
        return Ok(Some(if is_server { Clients::Forwarded } else { Clients::All }));
    }
    if let Some(holder) = holders(ip, node).min() {
        return Err(Refusal::Service(ip, holder.clone()));
    }
    if topology.is_in_pod_network(ip) {
        return Err(Refusal::PodNetwork(ip));
    }
    if is_server && !is_local {
        return if topology.is_node_address(ip) { Ok(None) } else { Err(Refusal::Server(ip)) };
    }
    if asks_for_vips && owners.listings(ip).iter().any(|(_, other)| other.namespace != key.namespace) {
        return Ok(None);
    }
    let leads_elsewhere = is_local
        || topology.is_node_address(ip)
        || owners.grants.get(&ip).is_some_and(|grant| grant.state == GrantState::Conflict)
        || owners.gateways.values().any(|destination| destination.contains(&ip));
    Ok(Some(if leads_elsewhere { Clients::Outside } else { Clients::Namespace }))
}

impl External {
    /// Whether the Service gets this port of the address. One of the machine waits until its sockets have been read.
    pub(super) fn has_port(
        &self,
        address: Address,
        key: &ServiceKey,
        node: &NodeFacts,
    ) -> Result<bool, Refusal> {
        if self.is_granted || !node.addresses_in_use.contains(&self.ip) {
            return Ok(true);
        }
        let Some(users) = node.host_ports.external.get(&(address.protocol, address.port)) else {
            return Ok(false);
        };
        if users.everywhere || users.bound.contains(&self.ip) {
            return Err(Refusal::MachinePort(address));
        }
        match users.service.as_ref().filter(|other| other.namespace != key.namespace) {
            Some(other) if node.topology.is_own_address(self.ip) => {
                Err(Refusal::NodePort(address, other.clone()))
            }
            Some(_) | None => Ok(true),
        }
    }
}
