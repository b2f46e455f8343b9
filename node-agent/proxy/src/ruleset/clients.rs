//! The rules that keep other networks from cluster IPs, and from frontends that admit only some clients.

use ipnet::IpNet;
use litek8s_kernel::DNS_DEVICE;
use litek8s_nft::{Chain, Family, Match, Rule, Selector, Table, Verdict};
use litek8s_plan::mesh::DEVICE;

use super::layout::{CLUSTER_IPS, GATEWAY_LINK, name};
use crate::frontend::Sources;

/// The bridge of the node's pods.
const BRIDGE: &str = "litek8s0";
/// The cluster is known by its links, because a neighbour can send from a pod's address.
const CLUSTER_LINKS: [&str; 4] = [BRIDGE, DEVICE, GATEWAY_LINK, DNS_DEVICE];

/// The chain that drops new connections, except those of these clients.
pub(super) fn admit(sources: &Sources) -> Chain {
    let mut admitted = Vec::new();
    for link in CLUSTER_LINKS {
        match &sources.in_cluster {
            None => admitted.push(vec![Match::input(link)]),
            Some(networks) => {
                admitted.extend(networks.iter().map(|net| vec![Match::input(link), Match::source(*net)]))
            }
        }
    }
    admitted.extend(sources.networks.iter().map(|net| vec![Match::source(*net)]));
    let rules = admitted.into_iter().map(|client| Rule::new(client, [Verdict::Return.into()]));
    Chain::regular(rules.chain([Rule::always(Verdict::Drop)]))
}

/// Drops new connections to cluster IPs, except those of the cluster and of `networks`.
pub(super) fn restrict(skeleton: &mut Table, family: Family, networks: &[IpNet]) {
    let networks = networks.iter().copied().filter(|network| Family::of(network.addr()) == family);
    if networks.clone().any(|network| network.prefix_len() == 0) {
        return;
    }
    let chain = name("cluster-ip-clients", family);
    skeleton.chains.insert(chain.clone(), admit(&Sources { networks: networks.collect(), in_cluster: None }));
    let is_cluster_ip = Match::member([Selector::Destination(family)], name(CLUSTER_IPS, family));
    let enter = Rule::new([is_cluster_ip], [Verdict::Jump(chain).into()]);
    skeleton.chains.entry("prerouting-services".to_owned()).or_default().rules.insert(0, enter);
}
