//! Guards the pods that may only leave the cluster with a VIP as their source: the node refuses to forward an unmarked
//! connection of such a pod.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::table::LAST_CHAIN;
use crate::nft::{Base, Chain, Field, Kind, Rule, Selector, Set, Table, VIP_MARKS, Value, Verdict, names};
use crate::{Facts, Family};

/// The forward hook comes after marking and before any source NAT.
const FORWARD: Base = Base { kind: "filter", hook: 2, priority: 0 };

/// The pods to guard. Pods of the host network are left out, because their address is the node's.
pub(super) fn pods(facts: &Facts) -> impl Iterator<Item = IpAddr> {
    facts.guarded.iter().copied().filter(|pod| !facts.node_addresses.contains(pod))
}

/// Adds the guard if there is a pod to guard. Without a VipConfig (mask 0) it is unknown which networks are inside the
/// cluster, and nothing is guarded.
pub(super) fn add(table: &mut Table, facts: &Facts, families: &[Family]) {
    if pods(facts).next().is_none() || facts.mask == 0 {
        return;
    }
    let within = |selector, set: &str, verdict| Rule::InSet(selector, set.to_owned(), verdict);
    let mut exempt = Vec::new();
    for &family in families {
        let names = names(family);
        exempt.push(within(Selector::Destination(family), names.cluster_networks, Verdict::Return));
        exempt.push(within(
            Selector::OriginalDestination(family),
            names.gateway_destinations,
            Verdict::Return,
        ));
    }
    let (mut forward, mut last) = (exempt.clone(), Vec::new());
    // Marked packets leave by their VIP's interface with the VIP as source, or are dropped at the end of postrouting.
    forward.push(within(Selector::MaskedMark(facts.mask), VIP_MARKS, Verdict::Return));
    for &family in families {
        let name = names(family).guarded_pods;
        let elements: BTreeMap<_, _> = pods(facts)
            .filter(|pod| Family::of(*pod) == family)
            .map(|pod| (vec![pod.into()], Value::Nothing))
            .collect();
        if elements.is_empty() {
            continue;
        }
        let set = Set { key: vec![Field::Address(family)], kind: Kind::Set, interval: false, elements };
        table.sets.insert(name.to_owned(), set);
        // An untracked packet has no original addresses to match, and never gets a mark.
        forward.push(Rule::Untracked(family, name.to_owned(), Verdict::Drop));
        forward.push(within(Selector::OriginalSource(family), name, Verdict::Goto("guard".to_owned())));
        last.push(within(Selector::OriginalSource(family), name, Verdict::Goto("guard-exits".to_owned())));
    }
    table.chains.insert("filter-forward".to_owned(), Chain { base: Some(FORWARD), rules: forward });
    let guard = Chain { base: None, rules: vec![Rule::Reset, Rule::Prohibit] };
    table.chains.insert("guard".to_owned(), guard);
    // A packet passes several hooks, and a transaction may come between two of them. One whose mark was withdrawn after
    // the forward hook gets no VIP as its source, and reaches the end of the last chain.
    table.chains.entry(LAST_CHAIN.to_owned()).or_default().rules.extend(last);
    exempt.push(Rule::Always(Verdict::Drop));
    table.chains.insert("guard-exits".to_owned(), Chain { base: None, rules: exempt });
}
