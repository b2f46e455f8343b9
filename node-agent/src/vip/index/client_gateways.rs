//! Collects the VipGateways that select their clients. They are no part of the VIPs' plan. Pure.

use std::collections::BTreeMap;

use ipnet::IpNet;
use kube::ResourceExt;
use litek8s_crds::{VipGateway, VipRoute};
use litek8s_plan::Facts;

use super::Index;
use crate::client_gateways::{ClientGateway, ClientGateways, NodeNetworks};
use crate::vip::gateways;

impl Index {
    /// `before` is the previous result, or the saved one.
    pub(crate) fn client_gateways(&self, facts: &Facts, before: Option<&ClientGateways>) -> ClientGateways {
        let objects = self.gateways.iter().flat_map(BTreeMap::values);
        let mut gateways: Vec<_> =
            objects.filter_map(|one| self.client_gateway(one, facts, before)).collect();
        if gateways.is_empty() {
            return ClientGateways { is_listed: true, ..ClientGateways::default() };
        }
        gateways.sort_by_key(|gateway| gateway.spec.routing_priority);
        let nodes = self.nodes.iter().flatten().map(|(name, node)| {
            (
                name.clone(),
                NodeNetworks { addresses: node.addresses.clone(), pod_networks: node.pod_networks.clone() },
            )
        });
        let others =
            facts.gateways.iter().map(|gateway| gateway.destination).filter(|to| to.prefix_len() > 0);
        ClientGateways {
            gateways,
            nodes: nodes.collect(),
            unconfirmed_nodes: self.unconfirmed_nodes(),
            cluster_networks: facts.cluster_networks.clone(),
            open_networks: others.chain(facts.api_servers.iter().copied().map(IpNet::from)).collect(),
            vip_mask: facts.mask,
            is_listed: true,
        }
    }

    fn client_gateway(
        &self,
        gateway: &VipGateway,
        facts: &Facts,
        before: Option<&ClientGateways>,
    ) -> Option<ClientGateway> {
        let name = gateway.name_any();
        let spec = match &gateway.spec.clients {
            Some(_) => &gateway.spec,
            // No definition admits this. That of an earlier release has pruned the field, which must release no client.
            None if gateway.spec.is_default_route() => {
                &before?.gateways.iter().find(|one| one.name == name)?.spec
            }
            None => return None,
        };
        let destination = spec.destination_cidr.parse::<IpNet>().ok()?.trunc();
        let table = u32::try_from(spec.route_table).ok()?;
        let routes = self.routes.iter().flat_map(BTreeMap::values);
        let mut routes: Vec<&VipRoute> =
            routes.filter(|route| gateways::is_route_of(route, &name, spec)).collect();
        routes.sort_by_key(|route| route.creation_timestamp());
        let pods = routes
            .iter()
            .filter_map(|route| Some((route.spec.node.clone(), route.spec.pod_ip.parse().ok()?)));

        let other = self.gateways.iter().flatten().find(|(other, object)| {
            let is_ipv6 = object.spec.destination_cidr.contains(':');
            **other != name
                && object.spec.route_table == spec.route_table
                && is_ipv6 == destination.addr().is_ipv6()
        });
        let vip = facts.vips.iter().find(|vip| vip.table == table).map(|vip| format!("VIP {}", vip.name));
        let user = other.map(|(other, _)| format!("VipGateway {other}")).or(vip);
        Some(ClientGateway {
            generation: gateway.metadata.generation.unwrap_or_default(),
            spec: spec.clone(),
            destination,
            table,
            refused: user
                .map(|user| format!("route table {table} is also used by {user}; choose another routeTable")),
            pods: pods.collect(),
            name,
        })
    }
}
