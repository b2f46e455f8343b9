//! A LoadBalancer's ports on the node's own addresses: where they answer, and to whom. Pure.

use std::sync::Arc;

use litek8s_crds::load_balancer::Balancer;
use litek8s_crds::{Port, node_ports};
use litek8s_nft::Family;

use super::{Compiler, NodeFacts, sources};
use crate::frontend::{Address, Clients, Frontend, HealthCheck, Kind, Sources};
use crate::inputs::Protocol;

impl Compiler<'_> {
    /// Where this node answers on a LoadBalancer port that it has given to the Service.
    pub(super) fn own_addresses(&self, internal: Address) -> Vec<Address> {
        let Some(Balancer::Nodes(requested)) = &self.balancer else { return Vec::new() };
        if requested.is_empty() {
            return vec![Address::of_node(internal.family(), internal.protocol, internal.port)];
        }
        let NodeFacts { topology, addresses_in_use, host_ports, .. } = self.node;
        let bound = host_ports.bound_addresses.get(&(internal.protocol, internal.port));
        let own = requested.iter().copied();
        let own = own.filter(|ip| Family::of(*ip) == internal.family() && topology.is_own_address(*ip));
        // A cloud translates the public address, which the machine does not have, to its internal one.
        let behind_nat = |ip| topology.own_internal_address(ip).filter(|_| !addresses_in_use.contains(&ip));
        own.flat_map(|ip| [Some(ip), behind_nat(ip)])
            .flatten()
            .filter(|ip| bound.is_none_or(|bound| !bound.contains(ip)))
            .map(|ip| Address { ip, ..internal })
            .collect()
    }

    pub(super) fn node_port_sources(&self, port: Option<Port>, family: Family) -> Option<Arc<Sources>> {
        let balancer =
            self.balancer.as_ref().filter(|_| port.is_some_and(|port| self.allocated.contains(&port)))?;
        sources::of_allocated_ports(self.service, balancer, &self.external, family, self.node)
    }

    /// The agent's own socket answers, so its frontends only keep clients out. One for IPv6 accepts IPv4 too.
    pub(super) fn health_check(&mut self, has_ipv6: bool) -> Option<HealthCheck> {
        let port = node_ports::health_check(self.service)?;
        for family in Family::ALL.into_iter().filter(|family| has_ipv6 || *family == Family::V4) {
            let Some(sources) = self.node_port_sources(Some(port), family) else { continue };
            let address = Address::of_node(family, Protocol::Tcp, port.number);
            let frontend = Frontend {
                address,
                claim: self.claim(Kind::NodePort, false),
                clients: Clients::All,
                pods: None,
                except: Box::default(),
                sources: Some(sources),
                action: None,
                outside: None,
                preserves_clients: false,
                serving: Arc::default(),
                is_degraded: false,
            };
            self.frontends.entry(address).or_insert(frontend);
        }
        // A pod of a dual-stack Service has an address of each family.
        let four = self.ready_here.iter().filter(|ip| ip.is_ipv4()).count();
        Some(HealthCheck {
            port: port.number,
            has_ipv6,
            local_endpoints: four.max(self.ready_here.len() - four),
        })
    }
}
