//! Keeps the way to the servers open in a table that the previous agent has left, and that no checkpoint can replace.
//! Only a server can tell the node that a rule is outdated. Pure.

use std::net::SocketAddr;

use litek8s_nft::{Family, Match, Rule, Selector, Table, Verdict, protocol};

use super::layout::{CLUSTER_IPS, DIRECT_FROM_NODE, Lookup, Stage, name};
use crate::frontend::Address;
use crate::inputs::Protocol;

/// Exempts the node's own connections: from the external addresses of a table of 0.2.0, which has any address that a
/// Service lists, and from whatever has taken the port of one of the `local_servers` while that was down.
pub(crate) fn exempt_servers(table: &mut Table, local_servers: &[SocketAddr]) {
    let mut exemptions = Vec::new();
    for family in Family::ALL {
        let has = |stem| table.sets.contains_key(&name(stem, family));
        if has(CLUSTER_IPS) && !has(DIRECT_FROM_NODE) {
            let is_cluster_ip = Match::member([Selector::Destination(family)], name(CLUSTER_IPS, family));
            exemptions.push(("output-services", vec![!is_cluster_ip]));
        }
    }
    for server in local_servers {
        let exact = Address { ip: server.ip(), protocol: Protocol::Tcp, port: server.port() };
        let of_node = Address::of_node(exact.family(), exact.protocol, exact.port);
        for (chain, address) in [("output-services", exact), ("output-node-ports", of_node)] {
            let frontends = table.sets.get(&Lookup::new(Stage::Any, address).frontends());
            if frontends.is_some_and(|map| map.elements.contains_key(&Lookup::key(address))) {
                let port = Match::destination_port(exact.port);
                exemptions
                    .push((chain, vec![Match::destination(exact.ip), Match::protocol(protocol::TCP), port]));
            }
        }
    }
    for (chain, matches) in exemptions {
        let rule = Rule::new(matches, [Verdict::Return.into()]);
        if let Some(chain) = table.chains.get_mut(chain).filter(|chain| !chain.rules.contains(&rule)) {
            chain.rules.insert(0, rule);
        }
    }
}
