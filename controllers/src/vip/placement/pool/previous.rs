//! The addresses that a Service had before it was deleted and created again, or restored from a backup. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;
use litek8s_crds::VipService;

use super::{families, renumbered};
use crate::cidr;
use crate::vip::inputs::{Inputs, Network, Service};
use crate::vip::placement::memory::Memory;
use crate::vip::placement::networks::Networks;

/// The previous addresses of these Services that are still in their pools, each with its Service and that Service's
/// position. Those from backups come first, so that a restore also undoes a swap. The others follow, for each Service the
/// most recent first.
pub(super) fn wishes<'a>(
    inputs: &Inputs,
    memory: &Memory,
    networks: &Networks<'_>,
    services: &[(&'a Service, usize)],
) -> Vec<(&'a Service, usize, IpAddr)> {
    if services.is_empty() {
        return Vec::new();
    }
    let entries = inputs.networks.iter().filter_map(|network| memory.allocations.of(network)).flatten();
    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|entry| Reverse(entry.freed.unwrap_or(Timestamp::MAX)));
    let mut remembered: BTreeMap<&VipService, Vec<IpAddr>> = BTreeMap::new();
    entries.iter().for_each(|entry| remembered.entry(&entry.service).or_default().push(entry.ip));

    let mut wishes = Vec::new();
    for &(service, at) in services {
        let restored = service.history.restored.iter();
        wishes.extend(restored.map(|&ip| (service, at, renumbered(networks, service, ip).unwrap_or(ip))));
    }
    for &(service, at) in services {
        wishes.extend(remembered.get(&service.key).into_iter().flatten().map(|&ip| (service, at, ip)));
    }
    wishes.retain(|&(service, _, ip)| {
        let is_available =
            |network: &Network| service.accepts(network) && inputs.admits(network, &service.key.namespace);
        families(service).contains(&cidr::family(ip))
            && pool_of(inputs, networks, ip).is_some_and(is_available)
    });
    wishes
}

/// The VipNetwork that has an address in its pool. One that is not in force yet counts too, or the Service would take an
/// address of whichever network is ready first.
fn pool_of<'a>(inputs: &'a Inputs, networks: &Networks<'a>, ip: IpAddr) -> Option<&'a Network> {
    if let Some(network) = networks.of(ip) {
        return network.has_in_pool(ip).then_some(network.input);
    }
    inputs.networks.iter().find(|network| network.has_in_pool(ip))
}

/// The addresses that a restored Service does not get back, each with the one that it gets instead. Empty once the new
/// ones are published.
pub(crate) fn not_restored(service: &Service) -> impl Iterator<Item = (IpAddr, IpAddr)> {
    let is_new = service.unnamed.is_some() && service.history.published.is_empty();
    service.history.restored.iter().filter(move |_| is_new).filter_map(move |&previous| {
        let mut given = service.requested.iter().filter_map(|text| cidr::address(text));
        let given = given.find(|ip| ip.is_ipv4() == previous.is_ipv4())?;
        (given != previous).then_some((previous, given))
    })
}
