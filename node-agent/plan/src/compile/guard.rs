//! Guards the pods that may only leave the cluster with a VIP as their source: the node refuses to forward an unmarked
//! connection of such a pod. Beside a kubelet it also drops those of pods that it does not know yet.

use std::net::IpAddr;

use litek8s_nft::{Chain, Field, Hook, Match, Reject, Rule, Selector, Statement, Table, Verdict, protocol};

use super::table::LAST_CHAIN;
use crate::nft::{VIP_MARKS, in_set, names, set_of, untracked};
use crate::{Facts, Family, Filters, merged};

/// The pods to guard. Pods of the host network are left out, because their address is the node's.
pub(super) fn pods(facts: &Facts) -> impl Iterator<Item = IpAddr> {
    facts.guarded.iter().copied().filter(|pod| !facts.node_addresses.contains(pod))
}

/// Adds the guard if there is a pod to guard. Without a VipConfig (mask 0) it is unknown which networks are inside the
/// cluster, and nothing is guarded.
pub(super) fn add(table: &mut Table, facts: &Facts, filters: &Filters, families: &[Family]) {
    if (pods(facts).next().is_none() && filters.pod_networks.is_empty()) || facts.mask == 0 {
        return;
    }
    let mut exempt = Vec::new();
    for &family in families {
        let names = names(family);
        exempt.push(in_set(Selector::Destination(family), names.cluster_networks, Verdict::Return));
        exempt.push(in_set(
            Selector::OriginalDestination(family),
            names.gateway_destinations,
            Verdict::Return,
        ));
        // The node may send this Service to a load balancer or a router's address, which is no cluster network.
        let api = filters.api_service.iter().filter(|ip| Family::of(**ip) == family);
        let set = set_of(Field::Address(family), api.copied());
        if !set.elements.is_empty() {
            table.sets.insert(names.api_service.to_owned(), set);
            exempt.push(in_set(Selector::OriginalDestination(family), names.api_service, Verdict::Return));
        }
    }
    let (mut forward, mut last) = (exempt.clone(), Vec::new());
    // Marked packets leave by their VIP's interface with the VIP as source, or are dropped at the end of postrouting.
    forward.push(in_set(Selector::Mark(facts.mask), VIP_MARKS, Verdict::Return));
    for &family in families {
        let name = names(family).guarded_pods;
        let set = set_of(Field::Address(family), pods(facts).filter(|pod| Family::of(*pod) == family));
        if set.elements.is_empty() {
            continue;
        }
        table.sets.insert(name.to_owned(), set);
        // An untracked packet has no original addresses to match, and never gets a mark.
        forward.push(untracked(family, name, Verdict::Drop));
        forward.push(in_set(Selector::OriginalSource(family), name, Verdict::Goto("guard".to_owned())));
        last.push(in_set(Selector::OriginalSource(family), name, Verdict::Goto("guard-exits".to_owned())));
    }
    for &family in families {
        forward.extend(unknown_pods(table, facts, filters, family));
    }
    // The forward hook comes after marking and before any source NAT.
    table.chains.insert("filter-forward".to_owned(), Chain::filter(Hook::Forward, 0, forward));
    let reset = Rule::new([Match::protocol(protocol::TCP)], [Statement::Reject(Reject::TcpReset)]);
    let prohibit = Rule::always(Statement::Reject(Reject::AdminProhibited));
    table.chains.insert("guard".to_owned(), Chain::regular([reset, prohibit]));
    // A packet passes several hooks, and a transaction may come between two of them. One whose mark was withdrawn after
    // the forward hook gets no VIP as its source, and reaches the end of the last chain.
    table.chains.entry(LAST_CHAIN.to_owned()).or_default().rules.extend(last);
    exempt.push(Rule::always(Verdict::Drop));
    table.chains.insert("guard-exits".to_owned(), Chain::regular(exempt));
}

/// Adds the sets of the rules that drop what unknown addresses of the pod networks begin, and returns the rules. Most
/// such pods turn out not to need a guard; after a drop their next attempt passes, whereas a refusal would be final.
fn unknown_pods(table: &mut Table, facts: &Facts, filters: &Filters, family: Family) -> Vec<Rule> {
    let networks =
        merged(filters.pod_networks.iter().copied().filter(|net| Family::of(net.addr()) == family));
    if networks.is_empty() {
        return Vec::new();
    }
    let known =
        filters.unguarded_pods.iter().chain(&facts.node_addresses).filter(|ip| Family::of(**ip) == family);
    let (names, address) = (names(family), Field::Address(family));
    table.sets.insert(names.unguarded_pods.to_owned(), set_of(address, known.copied()));
    table.sets.insert(names.pod_networks.to_owned(), set_of(address, networks).interval());
    // The controllers make pods known. When all of their own pods are new, they must get to the API without that.
    let servers = facts.api_servers.iter().filter(|ip| Family::of(**ip) == family);
    table.sets.insert(names.api_servers.to_owned(), set_of(address, servers.copied()));
    vec![
        in_set(Selector::OriginalDestination(family), names.api_servers, Verdict::Return),
        in_set(Selector::OriginalSource(family), names.unguarded_pods, Verdict::Return),
        untracked(family, names.unguarded_pods, Verdict::Return),
        untracked(family, names.pod_networks, Verdict::Drop),
        in_set(Selector::OriginalSource(family), names.pod_networks, Verdict::Drop),
    ]
}
