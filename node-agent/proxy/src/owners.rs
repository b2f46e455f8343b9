//! Whose each address is, as far as Services, VipAddresses and VipGateways say. Pure.
//!
//! The API server allocates cluster IPs, and a controller grants load balancers' addresses and VIPs. `externalIPs` is
//! only a request, which anybody who writes Services can make. Each change returns the Services that it concerns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use litek8s_crds::{VipAddress, names};
use serde::{Deserialize, Serialize};

use crate::frontend::Kind;
use crate::inputs::{ServiceKey, lists_vips, vips_are_ready};

/// A VIP that the controller has given to Services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) services: Vec<ServiceKey>,
    pub(crate) state: GrantState,
    /// Its subnet, and the node that has it or had it last. A checkpoint of 0.4.0 has neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<IpNet>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<String>,
    /// Its VipAddress. A VIP has none while it moves, and stays granted for as long as its Services list it.
    #[serde(skip)]
    object: Option<ServiceKey>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum GrantState {
    Pending,
    /// A node has, or has had, the address.
    Programmed,
    /// Another machine has had it from the start.
    Conflict,
}

pub(crate) type Grants = Arc<BTreeMap<IpAddr, Grant>>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Owners {
    /// The Services that name each address, and in which field.
    listings: BTreeMap<IpAddr, Vec<(Kind, ServiceKey)>>,
    pub(crate) grants: Grants,
    /// The destination of each VipGateway.
    pub(crate) gateways: BTreeMap<String, IpNet>,
}

impl Owners {
    pub(crate) fn listings(&self, ip: IpAddr) -> &[(Kind, ServiceKey)] {
        self.listings.get(&ip).map_or(&[], Vec::as_slice)
    }

    /// The Services that name an address besides their cluster IPs.
    pub(crate) fn external_services(&self) -> impl Iterator<Item = ServiceKey> {
        self.listings
            .values()
            .flatten()
            .filter(|(kind, _)| *kind != Kind::ClusterIp)
            .map(|(_, key)| key.clone())
    }

    pub(crate) fn services_at(&self, ip: IpAddr) -> impl Iterator<Item = ServiceKey> {
        self.listings(ip).iter().map(|(_, key)| key.clone())
    }

    /// The Services with a VIP on one of these nodes.
    pub(crate) fn services_held_by(&self, nodes: &BTreeSet<String>) -> impl Iterator<Item = ServiceKey> {
        let held =
            self.grants.values().filter(|grant| grant.node.as_ref().is_some_and(|node| nodes.contains(node)));
        held.flat_map(|grant| grant.services.iter().cloned())
    }

    pub(crate) fn clear_services(&mut self) {
        self.listings.clear();
    }

    pub(crate) fn replace_service(
        &mut self,
        key: &ServiceKey,
        old: Option<&Service>,
        new: Option<&Service>,
    ) -> Vec<ServiceKey> {
        let [old, new] = [old, new].map(|service| service.map(listed_addresses).unwrap_or_default());
        if old == new {
            return Vec::new();
        }
        for (_, ip) in &old {
            let mut others = self.listings.remove(ip).unwrap_or_default();
            others.retain(|(_, other)| other != key);
            self.listings.extend((!others.is_empty()).then_some((*ip, others)));
        }
        for &(kind, ip) in &new {
            self.listings.entry(ip).or_insert_with(|| Vec::with_capacity(1)).push((kind, key.clone()));
        }
        old.iter().chain(&new).flat_map(|(_, ip)| self.services_at(*ip)).collect()
    }

    pub(crate) fn clear_vip_addresses(&mut self) {
        Arc::make_mut(&mut self.grants).values_mut().for_each(|grant| grant.object = None);
    }

    pub(crate) fn set_vip_address(&mut self, address: &VipAddress, exists: bool) -> Vec<ServiceKey> {
        let Ok(cidr) = address.spec.virtual_cidr.parse::<IpNet>() else { return Vec::new() };
        let (ip, network, node) = (cidr.addr(), Some(cidr.trunc()), Some(address.spec.node.clone()));
        let (object, before) = (Some(ServiceKey::of(&address.metadata)), self.grants.get(&ip));
        // One that leaves must not replace its successor.
        if (!exists || address.is_withdrawn()) && before.is_some_and(|grant| grant.object != object) {
            return Vec::new();
        }
        let services =
            Vec::from_iter(address.services().iter().map(|it| ServiceKey::new(&it.namespace, &it.name)));
        let holds = |type_: &str| {
            let mut conditions = address.status.iter().flat_map(|status| &status.conditions);
            conditions.any(|condition| condition.type_ == type_ && condition.status == "True")
        };
        let continued = before.filter(|grant| grant.services.iter().any(|key| services.contains(key)));
        let state = match continued.map_or(GrantState::Pending, |grant| grant.state) {
            _ if holds(names::CONDITION_PROGRAMMED) => GrantState::Programmed,
            GrantState::Pending if holds(names::CONDITION_ADDRESS_CONFLICT) => GrantState::Conflict,
            state @ (GrantState::Pending | GrantState::Programmed | GrantState::Conflict) => state,
        };
        let matters = before.is_none_or(|grant| {
            grant.services != services
                || grant.state != state
                || grant.network != network
                || grant.node != node
        });
        let grant = Grant { services, state, network, node, object: object.filter(|_| exists) };
        if before != Some(&grant) {
            Arc::make_mut(&mut self.grants).insert(ip, grant);
        }
        self.services_at(ip).filter(|_| matters).collect()
    }

    /// Forgets the grants that have no VipAddress, and that none of their Services `asks` for any more.
    pub(crate) fn expire_grants(&mut self, asks: impl Fn(&ServiceKey) -> bool) -> Vec<ServiceKey> {
        let expired = self.grants.iter().filter(|(ip, grant)| {
            grant.object.is_none()
                && !self.listings(**ip).iter().any(|(_, key)| grant.services.contains(key) && asks(key))
        });
        let expired: Vec<IpAddr> = expired.map(|(ip, _)| *ip).collect();
        for ip in &expired {
            Arc::make_mut(&mut self.grants).remove(ip);
        }
        expired.into_iter().flat_map(|ip| self.services_at(ip)).collect()
    }
}

/// The grants for a checkpoint of 0.2.0, which has only the Services' conditions.
pub(crate) fn grants_by_conditions(services: &[Arc<Service>]) -> Grants {
    let mut grants = BTreeMap::new();
    // The ready ones come first. An address that only the others have in their status may be another machine's.
    for (is_ready, state) in [(true, GrantState::Programmed), (false, GrantState::Conflict)] {
        for service in services.iter().filter(|service| vips_are_ready(service) == Some(is_ready)) {
            for (kind, ip) in listed_addresses(service) {
                if kind == Kind::LoadBalancer || (kind == Kind::ExternalIp && is_ready && lists_vips(service))
                {
                    let grant = grants.entry(ip).or_insert(Grant {
                        services: Vec::new(),
                        state,
                        network: None,
                        node: None,
                        object: None,
                    });
                    grant.services.push(ServiceKey::of(&service.metadata));
                }
            }
        }
    }
    Arc::new(grants)
}

/// The addresses that a Service names: sorted, and without duplicates.
pub(crate) fn listed_addresses(service: &Service) -> Vec<(Kind, IpAddr)> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let status = service.status.as_ref().filter(|_| spec.type_.as_deref() == Some("LoadBalancer"));
    let ingress =
        status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref()).into_iter().flatten();
    // Packets for an address in the mode `Proxy` have to reach whoever has it (KEP-1860).
    let ingress = ingress.filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"));
    let texts =
        (spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip).map(|text| (Kind::ClusterIp, text)))
            .chain(ingress.filter_map(|ingress| Some((Kind::LoadBalancer, ingress.ip.as_ref()?))))
            .chain(spec.external_ips.iter().flatten().map(|text| (Kind::ExternalIp, text)));
    let mut all: Vec<(Kind, IpAddr)> =
        texts.filter_map(|(kind, text)| Some((kind, text.parse().ok()?))).collect();
    all.sort_unstable();
    all.dedup();
    all
}

#[cfg(test)]
mod tests;
