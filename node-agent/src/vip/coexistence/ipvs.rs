//! kube-proxy's IPVS mode gives every node the addresses of all Services. Without its `strictARP`, each would answer ARP
//! for every VIP. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_plan::{Desired, Facts, IPVS_INTERFACE};

/// Those of `vips` that this node has only because of kube-proxy. Neighbour discovery answers for no address of another
/// link, so IPv6 needs nothing.
pub(super) fn hidden(facts: &Facts, desired: &Desired, vips: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    let Some(ipvs) = facts.interfaces.get(IPVS_INTERFACE) else { return BTreeSet::new() };
    let links = facts.interfaces.values().filter(|link| link.index != ipvs.index);
    let held = desired.addresses.keys().map(|key| &key.address);
    let own: BTreeSet<IpAddr> = links.flat_map(|link| &link.foreign).chain(held).map(IpNet::addr).collect();
    let is_vip = |address: &IpAddr| vips.contains(address) || facts.lately.contains(address);
    ipvs.foreign
        .iter()
        .map(IpNet::addr)
        .filter(|one| one.is_ipv4() && is_vip(one) && !own.contains(one))
        .collect()
}
