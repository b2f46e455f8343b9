//! Decides which addresses a Service may have: those of a VipNetwork in force that no other Service, node or gateway
//! has, and those that it may share.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_crds::VipService;

use super::memory::Memory;
use super::networks::{ActiveNetwork, Networks};
use super::sharing::{self, Admission, Conflict};
use crate::cidr;
use crate::vip::inputs::{Address, Inputs, Service};
use crate::vip::refusal::Refusal;

/// An address that a Service may have.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Grant<'a> {
    pub(crate) ip: IpAddr,
    /// Its VipNetwork; `None` if the network is not in force and an existing VIP stays where it is.
    pub(crate) network: Option<&'a ActiveNetwork<'a>>,
    /// The VipAddress that currently represents it.
    pub(crate) object: Option<&'a Address>,
}

/// One entry of a Service's list of addresses, without duplicates.
#[derive(Debug, Clone)]
pub(crate) struct Listed<'a> {
    pub(crate) text: String,
    pub(crate) grant: Result<Grant<'a>, Refusal>,
    /// Why it is not shared, if the API has it or it is outside the pool, or if another Service has it and more can be said.
    pub(crate) conflict: Option<Conflict>,
}

impl Listed<'_> {
    pub(crate) fn refused(text: String, refusal: Refusal) -> Self {
        Self { text, grant: Err(refusal), conflict: None }
    }
}

/// The addresses that all Services request.
pub(crate) struct Grants<'a> {
    inputs: &'a Inputs,
    networks: &'a Networks<'a>,
    /// Whether a VipConfig is in force.
    configured: bool,
    /// The VipAddresses that count as placed, by Service and address.
    objects: BTreeMap<(&'a VipService, IpAddr), &'a Address>,

    /// The Services that get each address.
    admissions: BTreeMap<IpAddr, Admission<'a>>,
    /// The shared addresses whose Service has no VipAddress of them. They pass to it from any other, and keep their node.
    pub(crate) inherited: BTreeMap<IpAddr, &'a VipService>,
    node_addresses: BTreeMap<IpAddr, &'a str>,
    /// The API's VIPs, except those that a Service had first.
    api_vips: BTreeSet<IpAddr>,
    /// The same for the servers' own addresses.
    servers: BTreeSet<IpAddr>,
    gateways: BTreeMap<IpAddr, &'a str>,
    foreign: BTreeMap<IpAddr, String>,
}

impl<'a> Grants<'a> {
    /// Determines which Service comes first where several request an address: the one that has it already, else one that got it
    /// from a pool, else the oldest, else the first by name. `services` must be sorted by age and name.
    pub(crate) fn new(
        inputs: &'a Inputs,
        services: &[&'a Service],
        networks: &'a Networks<'a>,
        configured: bool,
        memory: &Memory,
    ) -> Self {
        let mut objects = objects(inputs, memory);
        let mut requests: BTreeMap<IpAddr, Vec<&'a Service>> = BTreeMap::new();
        for &service in services {
            for ip in eligible(inputs, networks, service).collect::<BTreeSet<_>>() {
                requests.entry(ip).or_default().push(service);
            }
        }
        let (mut admissions, mut inherited) = (BTreeMap::new(), BTreeMap::new());
        for (ip, mut ranked) in requests {
            ranked.sort_by_cached_key(|&service| {
                let key = (service.key.clone(), ip);
                let holds = objects.contains_key(&(&service.key, ip)) || memory.intents.contains_key(&key);
                Reverse((holds, service.is_incumbent(ip), service.unnamed.is_some()))
            });
            let admission = sharing::admit(ip, networks.any_of(ip), &ranked);
            if let Some(&first) = admission.admitted.first()
                && first.is_incumbent(ip)
                && !objects.contains_key(&(&first.key, ip))
            {
                let before = objects.iter().find(|((_, held), _)| *held == ip).map(|(_, object)| *object);
                objects.extend(before.map(|object| ((&first.key, ip), object)));
                inherited.insert(ip, &first.key);
            }
            admissions.insert(ip, admission);
        }
        // A kubelet may report a VIP on one of its interfaces as the node's own address, and does so for a while after
        // the VIP moved.
        let placed = inputs.addresses.iter().filter(|address| address.managed).filter_map(Address::ip);
        let placed: BTreeSet<IpAddr> = placed.chain(memory.intents.keys().map(|(_, ip)| *ip)).collect();
        let node_addresses = inputs
            .nodes
            .iter()
            .flat_map(|node| node.addresses.iter().map(|&ip| (ip, node.name.as_str())))
            .filter(|(ip, _)| !placed.contains(ip))
            .collect();
        let gateways = inputs
            .networks
            .iter()
            .filter_map(|network| Some((cidr::address(&network.spec.gateway_ip)?, network.name.as_str())))
            .collect();
        let foreign = inputs
            .addresses
            .iter()
            .filter(|address| !address.managed)
            .filter_map(|address| Some((address.ip()?, format!("{}/{}", address.namespace, address.name))))
            .collect();
        Self {
            inputs,
            networks,
            configured,
            objects,
            admissions,
            inherited,
            node_addresses,
            api_vips: &inputs.api_vips - &placed,
            servers: &inputs.servers - &placed,
            gateways,
            foreign,
        }
    }

    /// The addresses that several Services get, with these Services.
    pub(crate) fn shared(&self) -> impl Iterator<Item = (IpAddr, &[&'a Service])> {
        let all = self.admissions.iter().map(|(ip, admission)| (*ip, admission.admitted.as_slice()));
        all.filter(|(_, services)| services.len() > 1)
    }

    /// The addresses of a Service, in the order in which it lists them.
    pub(crate) fn of(&self, service: &'a Service) -> Vec<Listed<'a>> {
        let mut seen = BTreeSet::new();
        let lacking = service.lacking.iter();
        let mut listed: Vec<Listed<'a>> =
            lacking.map(|(family, refusal)| Listed::refused((*family).to_owned(), refusal.clone())).collect();
        for text in &service.requested {
            let Some(ip) = cidr::address(text) else {
                if seen.insert(text.clone()) {
                    listed.push(Listed::refused(text.clone(), Refusal::Invalid));
                }
                continue;
            };
            if seen.insert(ip.to_string()) {
                let (grant, conflict) = if self.api_vips.contains(&ip) {
                    (Err(Refusal::NodeAddress("of a server".to_owned())), Some(Conflict::ApiVip))
                } else if self.servers.contains(&ip) && !self.node_addresses.contains_key(&ip) {
                    (Err(Refusal::NodeAddress("of a server".to_owned())), Some(Conflict::Server))
                } else if let Some(network) =
                    self.networks.of(ip).filter(|network| network.withholds(service, ip))
                {
                    (Err(Refusal::NoNetwork), Some(Conflict::OutsidePool(network.input.name.clone())))
                } else {
                    (self.grant(service, ip), self.conflict(service, ip))
                };
                listed.push(Listed { text: ip.to_string(), grant, conflict });
            }
        }
        listed
    }

    fn conflict(&self, service: &'a Service, ip: IpAddr) -> Option<Conflict> {
        let (other, conflict) = self.admissions.get(&ip)?.refused.get(&service.key)?;
        let of_sharing = service.sharing_key().or(other.sharing_key()).map(|_| conflict.clone());
        of_sharing.or_else(|| other.unnamed.as_ref().map(|_| Conflict::FromPool))
    }

    fn grant(&self, service: &'a Service, ip: IpAddr) -> Result<Grant<'a>, Refusal> {
        let admission = self.admissions.get(&ip);
        if let Some(network) = self.networks.of(ip)
            && !self.inputs.admits(network.input, &service.key.namespace)
        {
            return Err(Refusal::NamespaceNotAllowed(network.input.name.clone()));
        }
        if let Some((other, _)) = admission.and_then(|admission| admission.refused.get(&service.key)) {
            return Err(Refusal::HeldByService(other.key.clone()));
        }
        if let Some(address) = self.foreign.get(&ip) {
            return Err(Refusal::HeldByOther(address.clone()));
        }
        if let Some(&node) = self.node_addresses.get(&ip) {
            return Err(Refusal::NodeAddress(node.to_owned()));
        }
        // A VIP that is in place stays: ServiceLB lists whatever a kubelet reports as its node's address.
        if let Some(other) = self.inputs.other_balancers.get(&ip)
            && *other != service.key
            && !self.objects.keys().any(|(_, placed)| *placed == ip)
        {
            return Err(Refusal::HeldByBalancer(other.clone()));
        }
        if let Some(&network) = self.gateways.get(&ip) {
            return Err(Refusal::GatewayAddress(network.to_owned()));
        }
        if !service.serves(ip) {
            return Err(Refusal::FamilyNotServed(cidr::family(ip)));
        }
        let first = admission.and_then(|admission| admission.admitted.first().copied()).unwrap_or(service);
        let object = self.objects.get(&(&first.key, ip)).copied();
        let stays = object.is_some_and(|object| {
            self.networks.frozen(&object.spec.network)
                && self.inputs.networks.iter().any(|network| network.name == object.spec.network)
        });
        if stays {
            return Ok(Grant { ip, network: None, object });
        }
        let Some(network) = self.networks.of(ip) else {
            return Err(match self.networks.disabled_of(ip) {
                Some(network) => Refusal::NetworkDisabled(network.name.clone()),
                None => Refusal::NoNetwork,
            });
        };
        let name = || network.input.name.clone();
        if network.bgp.is_none() && cidr::is_network_address(&network.cidr, ip) {
            return Err(Refusal::NetworkAddress(name()));
        }
        if network.bgp.is_none() && cidr::is_broadcast_address(&network.cidr, ip) {
            return Err(Refusal::BroadcastAddress(name()));
        }
        match (self.configured, object) {
            (true, _) => Ok(Grant { ip, network: Some(network), object }),
            (false, Some(_)) => Ok(Grant { ip, network: None, object }),
            (false, None) => Err(Refusal::NoConfig),
        }
    }
}

/// The addresses that a Service requests and is allowed to have: of a family that it serves, and of VipNetworks that
/// admit its namespace. Requests for other addresses do not reserve them.
pub(crate) fn eligible<'a>(
    inputs: &'a Inputs,
    networks: &'a Networks<'_>,
    service: &'a Service,
) -> impl Iterator<Item = IpAddr> + 'a {
    let listed = service.requested.iter().filter_map(|text| cidr::address(text));
    listed.filter(|&ip| {
        service.serves(ip)
            && networks.of(ip).is_none_or(|network| {
                inputs.admits(network.input, &service.key.namespace) && !network.withholds(service, ip)
            })
    })
}

/// The VipAddress that represents each address of a Service: managed by this controller, not being deleted, and of
/// several the one with the lowest index.
fn objects<'a>(inputs: &'a Inputs, memory: &Memory) -> BTreeMap<(&'a VipService, IpAddr), &'a Address> {
    let mut objects: BTreeMap<(&VipService, IpAddr), &Address> = BTreeMap::new();
    for address in inputs.addresses.iter().filter(|address| address.managed && !address.deleting) {
        let Some(ip) = address.ip() else { continue };
        let service = &address.spec.service;
        let replaced = memory.intents.get(&(service.clone(), ip)).and_then(|intent| intent.replaces.as_ref());
        if replaced == Some(&address.uid) {
            continue;
        }
        let best = objects.entry((service, ip)).or_insert(address);
        if (address.spec.index, &address.uid) < (best.spec.index, &best.uid) {
            *best = address;
        }
    }
    objects
}

#[cfg(test)]
mod tests;
