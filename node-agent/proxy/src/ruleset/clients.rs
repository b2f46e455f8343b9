//! The rules that keep other networks from cluster IPs.

use ipnet::IpNet;
use litek8s_kernel::DNS_DEVICE;
use litek8s_nft::{Chain, Family, Match, Rule, Selector, Table, Verdict};
use litek8s_plan::mesh::DEVICE;

use super::layout::{CLUSTER_IPS, GATEWAY_LINK, name};

/// The bridge of the node's pods.
const BRIDGE: &str = "litek8s0";

/// Drops new connections to cluster IPs, except those of the cluster and of `networks`. The cluster is known by its
/// links, because a neighbour can send from a pod's address.
pub(super) fn restrict(skeleton: &mut Table, family: Family, networks: &[IpNet]) {
    let links = [BRIDGE, DEVICE, GATEWAY_LINK, DNS_DEVICE].map(Match::input);
    let networks = networks.iter().copied().filter(|network| Family::of(network.addr()) == family);
    if networks.clone().any(|network| network.prefix_len() == 0) {
        return;
    }
    let admitted = links.into_iter().chain(networks.map(Match::source));
    let rules = admitted.map(|client| Rule::new([client], [Verdict::Return.into()]));
    let chain = name("cluster-ip-clients", family);
    skeleton.chains.insert(chain.clone(), Chain::regular(rules.chain([Rule::always(Verdict::Drop)])));
    let is_cluster_ip = Match::member([Selector::Destination(family)], name(CLUSTER_IPS, family));
    let enter = Rule::new([is_cluster_ip], [Verdict::Jump(chain).into()]);
    skeleton.chains.entry("prerouting-services".to_owned()).or_default().rules.insert(0, enter);
}
