//! Rejects packets that a gateway pod sends back to its node unchanged. The node would route such a packet to the pod
//! again, until its TTL expires. The sender gets an error at once instead.
//!
//! A returned packet differs from the original one only in its source hardware address, so the rules match that
//! address.

use ipnet::IpNet;
use litek8s_nft::{Chain, Datum, Field, Hook, Reject, Rule, Selector, Statement, Table, Verdict};

use crate::nft::{GATEWAY_HARDWARE, in_set, names, set_of};
use crate::{Facts, Family};

/// Adds the rules if a gateway leads through a pod on this node.
pub(super) fn add(table: &mut Table, facts: &Facts, families: &[Family], destinations: &[IpNet]) {
    if destinations.is_empty() || facts.hardware.is_empty() {
        return;
    }
    let mut rules = Vec::new();
    let mut returned = Vec::new();
    for &family in families {
        let names = names(family);
        let pods = facts.hardware.keys().filter(|pod| Family::of(**pod) == family);
        // Packets that a gateway pod sends with its own address are routed as usual.
        rules.push(in_set(Selector::Source(family), names.gateway_pods, Verdict::Return));
        table.sets.insert(names.gateway_pods.to_owned(), set_of(Field::Address(family), pods.copied()));
        let there = names.gateway_destinations;
        // Packets from the network behind one gateway may go to the network behind another.
        rules.push(in_set(Selector::Source(family), there, Verdict::Return));
        returned.push(in_set(Selector::Destination(family), there, Verdict::Goto("refused".to_owned())));
    }
    let hardware = facts.hardware.values().copied().map(Datum::Hardware);
    table.sets.insert(GATEWAY_HARDWARE.to_owned(), set_of(Field::Hardware, hardware));
    rules.push(in_set(Selector::HardwareSource, GATEWAY_HARDWARE, Verdict::Goto("returned".to_owned())));
    let chains = [
        // Before routing, where the packet still has the destination that it will be routed by.
        ("filter-returned", Chain::filter(Hook::Prerouting, 0, rules)),
        ("returned", Chain::regular(returned)),
        ("refused", Chain::regular([Rule::always(Statement::Reject(Reject::AdminProhibited))])),
    ];
    table.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
}
