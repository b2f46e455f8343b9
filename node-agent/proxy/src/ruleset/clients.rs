//! The rules that keep other networks from cluster IPs, and from frontends that admit only some clients.

use ipnet::IpNet;
use litek8s_nft::{Chain, Family, Match, Rule, Selector, Table, Verdict};
use litek8s_plan::mesh::LINK_PREFIX;

use super::layout::{CLUSTER_IPS, name};
use crate::frontend::Sources;
use crate::tunnel::LINK;

/// The chain that drops new connections, except those of these clients.
pub(super) fn admit(sources: &Sources) -> Chain {
    // The cluster is known by its links, because a neighbour can send from a pod's address. One tunnel has outside clients.
    let in_cluster = vec![Match::input_prefix(LINK_PREFIX), !Match::input(LINK)];
    let mut admitted = match &sources.in_cluster {
        None => vec![in_cluster],
        Some(networks) => {
            networks.iter().map(|net| [&in_cluster[..], &[Match::source(*net)]].concat()).collect()
        }
    };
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
