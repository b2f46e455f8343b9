//! Several VipNetworks on one LAN: which of them may share it, and to which one an address in use belongs. Pure.
//!
//! An address normally belongs to the VipNetwork that has it in its pool. But an edit of one pool must not take an
//! address from a Service of another, so an address in use can be *pinned* to the VipNetwork that gave it out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_crds::VipService;

use super::{ActiveNetwork, NetworkProblem, Networks};
use crate::cidr;
use crate::vip::inputs::{Inputs, Network, Service};
use crate::vip::placement::memory::Memory;

/// Why `network` cannot be in force beside `winner`. `occupied` has the names of the VipNetworks with VIPs.
pub(super) fn conflict(
    network: &ActiveNetwork<'_>,
    winner: &ActiveNetwork<'_>,
    occupied: &BTreeSet<&str>,
) -> Option<NetworkProblem> {
    if !cidr::overlap(&network.cidr, &winner.cidr) {
        return None;
    }
    // Networks that already share a LAN follow a new router or subnet one after the other, and must not lose their VIPs.
    let are_established = [network, winner].iter().all(|one| occupied.contains(one.input.name.as_str()));
    let lacks_pool = network.pool.is_empty() || winner.pool.is_empty();
    let name = &winner.input.name;
    if let Some(need) =
        lacks_pool.then_some("a pool each").or(difference(network, winner).filter(|_| !are_established))
    {
        let message = format!(
            "{} overlaps {} of VipNetwork {name}; to share a network, VipNetworks need {need}",
            network.cidr, winner.cidr
        );
        return Some(NetworkProblem::Overlaps { message });
    }
    let address = network.pool.iter().find_map(|&(first, last)| {
        let other = winner.pool.iter().find(|other| other.0 <= last && first <= other.1)?;
        Some(first.max(other.0))
    })?;
    let message = format!("{address} is also in the pool of VipNetwork {name}; remove it from one of them");
    Some(NetworkProblem::PoolsOverlap { message })
}

/// What two overlapping VipNetworks lack to be on the same LAN.
fn difference(one: &ActiveNetwork<'_>, other: &ActiveNetwork<'_>) -> Option<&'static str> {
    let routers = [one, other].map(|network| network.input.detected()?.router_mac.as_ref());
    if one.cidr != other.cidr {
        Some("the same networkCIDR")
    } else if one.bgp.is_some() != other.bgp.is_some() {
        Some("bgp in both or in neither")
    } else if one.gateway != other.gateway {
        Some("the same gatewayIP")
    } else if matches!(routers, [Some(ours), Some(theirs)] if ours != theirs) {
        Some("the same LAN, but different routers answer their nodes")
    } else {
        None
    }
}

/// The addresses in use that stay with their VipNetwork whatever the pools say: all of a frozen one, and those that have
/// left its pool, unless the pool that has them now would let their Services keep them.
pub(super) fn pinned<'a>(
    inputs: &'a Inputs,
    memory: &Memory,
    networks: &Networks<'a>,
) -> BTreeMap<IpAddr, &'a Network> {
    let mut pinned = BTreeMap::new();
    if inputs.networks.len() < 2 {
        return pinned;
    }
    let services: BTreeMap<&VipService, &Service> =
        inputs.services.iter().map(|one| (&one.key, one)).collect();
    let mut pin = |network: &'a Network, key: &VipService, ip: IpAddr| {
        let is_listed =
            |service: &Service| service.requested.iter().any(|text| cidr::address(text) == Some(ip));
        let Some(service) = services.get(key).filter(|one| one.unnamed.is_some() || is_listed(one)) else {
            return;
        };
        let is_welcome = |other: &ActiveNetwork<'_>| {
            other.has_in_pool(ip)
                && service.accepts(other.input)
                && inputs.admits(other.input, &service.key.namespace)
        };
        let stays = match networks.enabled.get(network.name.as_str()) {
            Some(own) => {
                !own.has_in_pool(ip)
                    && own.cidr.contains(&ip)
                    && own.input.spec.pool_only != Some(true)
                    && !networks.enabled.values().any(is_welcome)
            }
            None => {
                networks.frozen(&network.name) && networks.enabled.values().any(|one| one.cidr.contains(&ip))
            }
        };
        pinned.extend(stays.then_some((ip, network)));
    };
    // A Service without endpoints, or one whose VIP is moving, has no VipAddress.
    for network in &inputs.networks {
        let entries = memory.allocations.of(network).unwrap_or_default();
        entries.iter().filter(|one| one.freed.is_none()).for_each(|one| pin(network, &one.service, one.ip));
    }
    for address in inputs.addresses.iter().filter(|address| address.managed) {
        if let Some((network, ip)) = inputs.network(&address.spec.network).zip(address.ip()) {
            pin(network, &address.spec.service, ip);
        }
    }
    pinned
}

#[cfg(test)]
mod tests;
