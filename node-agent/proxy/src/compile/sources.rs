//! Which clients a Service's load balancer and its allocated node ports admit on this node. Pure.

use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use litek8s_crds::load_balancer::Balancer;
use litek8s_crds::openings::{At, allocated_node_ports};
use litek8s_crds::source_ranges::source_ranges;
use litek8s_nft::Family;

use super::NodeFacts;
use super::external::External;
use crate::frontend::Sources;

/// `loadBalancerSourceRanges`; `None` for everybody. A list without a range of this family admits nobody.
pub(super) fn of_load_balancer(service: &Service, family: Family) -> Option<Arc<Sources>> {
    Some(Arc::new(Sources { networks: ranges(service, family)?, in_cluster: Some(Vec::new()) }))
}

/// The clients of the node ports that nobody has asked for; `None` for everybody.
pub(super) fn of_allocated_ports(
    service: &Service,
    balancer: &Balancer,
    external: &[External],
    family: Family,
    node: &NodeFacts,
) -> Option<Arc<Sources>> {
    // Until a controller has acted, the Service may yet get a VIP.
    let awaits_controller = *balancer == Balancer::Undecided && node.host_ports.offers_load_balancers;
    if allocated_node_ports(balancer)? == At::EveryNode && !awaits_controller {
        return of_load_balancer(service, family);
    }
    let vips = external.iter().filter(|one| one.is_granted && Family::of(one.ip) == family);
    let mut networks = Vec::from_iter(vips.filter_map(|one| lan_of(one, node)));
    let in_cluster = ranges(service, family);
    if let Some(ranges) = &in_cluster {
        let common = |lan: IpNet| ranges.iter().filter_map(move |range| intersection(lan, *range));
        networks = networks.into_iter().flat_map(common).collect();
    }
    networks.sort_unstable();
    networks.dedup();
    Some(Arc::new(Sources { networks, in_cluster }))
}

/// The subnet of a VIP, if this node is on the LAN of its holder. Another site may use the same addresses.
fn lan_of(vip: &External, node: &NodeFacts) -> Option<IpNet> {
    let grant = node.owners.grants.get(&vip.ip)?;
    let holder = grant.node.as_deref()?;
    let is_near = holder == node.topology.node
        || node.observations.reachability.peer(holder).is_some_and(|peer| peer.on_link);
    grant.network.filter(|_| is_near)
}

fn ranges(service: &Service, family: Family) -> Option<Vec<IpNet>> {
    let ranges = source_ranges(service)?.into_iter().filter_map(|range| range.parse::<IpNet>().ok());
    let ranges = Vec::from_iter(ranges.filter(|range| Family::of(range.addr()) == family));
    let everybody = ranges.iter().any(|range| range.prefix_len() == 0);
    (!everybody).then(|| ranges.iter().map(IpNet::trunc).collect())
}

fn intersection(one: IpNet, other: IpNet) -> Option<IpNet> {
    if one.contains(&other) { Some(other) } else { other.contains(&one).then_some(one) }
}
