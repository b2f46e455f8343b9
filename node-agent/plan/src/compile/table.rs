//! Compiles the nftables table of a node.
//!
//! Every map lookup is the only rule of its own chain, so that a map can be replaced together with that rule. A mark
//! chain ends in `accept`, so the first match decides: a reply on a VIP's connection is not marked again for another
//! VIP.
//!
//! The IPv4 sets and chains always exist. Those of IPv6 exist while the node has an IPv6 VIP, gateway or guarded pod. A
//! rule of one family lets packets of the other pass.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::{Accepted, egress_claims};
use crate::family::{multicast_routers, unmarked};
use crate::nft::{
    Base, Chain, Field, Kind, Names, Part, Rule, Selector, Set, Table, VIP_MARKS, Value, Verdict, mark_chain,
    names,
};
use crate::{Facts, Family, Filters, MarkNetworks, merged};

const PREROUTING: Base = Base { kind: "filter", hook: 0, priority: 0 };
/// A chain of type `route`: the kernel routes a locally generated packet again after its mark changed.
const OUTPUT: Base = Base { kind: "route", hook: 3, priority: -150 };
/// For packets that the node itself generates.
const LOCAL: Base = Base { kind: "filter", hook: 3, priority: 0 };
/// Before the usual priority of source NAT, 100.
const POSTROUTING: Base = Base { kind: "nat", hook: 4, priority: 90 };
/// After all source NAT, when packets have the addresses that they leave with.
const LAST: Base = Base { kind: "filter", hook: 4, priority: 200 };
pub(super) const LAST_CHAIN: &str = "filter-postrouting";

pub(super) fn table(
    facts: &Facts,
    filters: &Filters,
    accepted: &[Accepted<'_>],
    destinations: &[IpNet],
) -> Table {
    let vips = accepted.iter().map(|accepted| accepted.vip.address());
    let gateways = destinations.iter().map(IpNet::addr);
    let there: BTreeSet<IpAddr> = vips.clone().collect();
    let former = || facts.lately.difference(&there).copied();
    let six = vips
        .chain(gateways)
        .chain(super::guard::pods(facts))
        .chain(filters.pod_networks.iter().map(IpNet::addr))
        .chain(former())
        .any(|address| address.is_ipv6());
    let families: &[Family] = if six { &[Family::V4, Family::V6] } else { &[Family::V4] };
    let mut table = Table { sets: sets(families), chains: fixed_chains(facts.mask, families) };
    for &family in families {
        let nodes = facts.node_addresses.iter().copied().map(IpNet::from);
        let all = facts.cluster_networks.iter().copied().chain(nodes).chain(unmarked(family));
        for network in merged(all.filter(|network| Family::of(network.addr()) == family)) {
            add(&mut table, names(family).cluster_networks, vec![network.into()], Value::Nothing);
        }
    }
    for network in merged(destinations.iter().copied()) {
        add(
            &mut table,
            names(Family::of(network.addr())).gateway_destinations,
            vec![network.into()],
            Value::Nothing,
        );
    }
    for address in former() {
        add(&mut table, names(Family::of(address)).former_vips, vec![address.into()], Value::Nothing);
    }
    // When a pod shares a link with a gateway pod, the kernel would send it an ICMP redirect to the gateway pod. The
    // pod would keep using that after the gateway pod is gone.
    let led: BTreeSet<Family> = destinations.iter().map(|network| Family::of(network.addr())).collect();
    let redirect = |family| Rule::Redirect(family, names(family).cluster_networks.to_owned(), Verdict::Drop);
    if !led.is_empty() {
        let rules = led.into_iter().map(redirect).collect();
        table.chains.insert("filter-output".to_owned(), Chain { base: Some(LOCAL), rules });
    }
    super::guard::add(&mut table, facts, filters, families);
    super::returned::add(&mut table, facts, families, destinations);
    for Accepted { vip, networks } in accepted {
        let names = names(vip.family());
        let chain = mark_chain(vip.mark);
        let rules = vec![Rule::SetMark { keep: !facts.mask, mark: vip.mark }, Rule::Always(Verdict::Accept)];
        table.chains.insert(chain.clone(), Chain { base: None, rules });
        let verdict = Value::Verdict(Verdict::Goto(chain));
        let address = Part::from(vip.address());
        match &networks.marks {
            MarkNetworks::Specific(marks) => {
                for &network in marks {
                    let key = vec![address.clone(), network.into()];
                    add(&mut table, names.ingress_marks, key, verdict.clone());
                }
            }
            MarkNetworks::CatchAll => {
                add(&mut table, names.ingress_marks_default, vec![address], verdict.clone());
                // VIPs come in the order of their marks, so a pod that two catch-all VIPs claim gets the lower mark.
                for pod in vip.pods() {
                    let map = table.sets.get_mut(names.egress_marks_default);
                    if let Some(map) = map {
                        map.elements.entry(vec![pod.into()]).or_insert_with(|| verdict.clone());
                    }
                }
            }
        }
        let key = vec![Part::Mark(vip.mark), Part::Interface(vip.interface.clone())];
        add(&mut table, names.snat_addresses, key, Value::Address(vip.address()));
        add(&mut table, VIP_MARKS, vec![Part::Mark(vip.mark)], Value::Nothing);
        let exit = vec![Part::Mark(vip.mark), vip.address().into(), Part::Interface(vip.interface.clone())];
        add(&mut table, names.vip_exits, exit, Value::Verdict(Verdict::Accept));
    }
    for ((pod, network), mark) in egress_claims(accepted) {
        let key = vec![pod.into(), network.into()];
        let map = names(Family::of(pod)).egress_marks;
        add(&mut table, map, key, Value::Verdict(Verdict::Goto(mark_chain(mark))));
    }
    table
}

pub(super) fn pass_former_replies(table: &mut Table, mask: u32, marks: &BTreeSet<u32>) {
    const SET: &str = "draining-marks";
    let mut former = Family::ALL.into_iter().filter_map(|family| table.sets.get(names(family).former_vips));
    if marks.is_empty() || former.all(|set| set.elements.is_empty()) {
        return;
    }
    let elements = marks.iter().map(|mark| (vec![Part::Mark(*mark)], Value::Nothing)).collect();
    table
        .sets
        .insert(SET.to_owned(), Set { key: vec![Field::Mark], kind: Kind::Set, interval: false, elements });
    table
        .chains
        .entry("former".to_owned())
        .or_default()
        .rules
        .insert(0, within(Selector::MaskedMark(mask), SET));
}

fn add(table: &mut Table, set: &str, key: Vec<Part>, value: Value) {
    if let Some(set) = table.sets.get_mut(set) {
        set.elements.insert(key, value);
    }
}

fn sets(families: &[Family]) -> BTreeMap<String, Set> {
    let set =
        |key: &[Field], kind, interval| Set { key: key.to_vec(), kind, interval, elements: BTreeMap::new() };
    let mut sets = vec![(VIP_MARKS, set(&[Field::Mark], Kind::Set, false))];
    for &family in families {
        let names = names(family);
        let address = Field::Address(family);
        let one = [address];
        let pair = [address, address];
        let exit = [Field::Mark, address, Field::Interface];
        sets.extend([
            (names.cluster_networks, set(&one, Kind::Set, true)),
            (names.gateway_destinations, set(&one, Kind::Set, true)),
            (names.ingress_marks, set(&pair, Kind::VerdictMap, true)),
            (names.egress_marks, set(&pair, Kind::VerdictMap, true)),
            (names.ingress_marks_default, set(&one, Kind::VerdictMap, false)),
            (names.egress_marks_default, set(&one, Kind::VerdictMap, false)),
            (names.snat_addresses, set(&[Field::Mark, Field::Interface], Kind::AddressMap(family), false)),
            (names.vip_exits, set(&exit, Kind::VerdictMap, false)),
            (names.former_vips, set(&one, Kind::Set, false)),
        ]);
    }
    sets.into_iter().map(|(name, set)| (name.to_owned(), set)).collect()
}

/// The chains that do not depend on the VIPs.
fn fixed_chains(mask: u32, families: &[Family]) -> BTreeMap<String, Chain> {
    let rules = |of: &dyn Fn(Family, &Names) -> Vec<Rule>| -> Vec<Rule> {
        families.iter().flat_map(|&family| of(family, names(family))).collect()
    };
    let base = |base, rules| Chain { base: Some(base), rules };
    let marked =
        Rule::InSet(Selector::MaskedMark(mask), VIP_MARKS.to_owned(), Verdict::Goto("exits".to_owned()));
    let exits = |family, names: &Names| {
        let key = vec![Selector::MaskedMark(mask), Selector::Source(family), Selector::OutputInterface];
        vec![Rule::Lookup(key, names.vip_exits.to_owned())]
    };
    let snat = |family, names: &Names| {
        let key = vec![Selector::MaskedMark(mask), Selector::OutputInterface];
        vec![reports(family), Rule::Snat(family, key, names.snat_addresses.to_owned())]
    };
    // If the VIP's address expired on this node, another node has it by now (`NotLocal`). A connection that was
    // translated to another source before it was marked is dropped, so that it does not leak.
    let mut leaving = vec![reports(Family::V4), reports(Family::V6), Rule::NotLocal(Verdict::Drop)];
    leaving.extend(rules(&exits));
    leaving.push(Rule::Always(Verdict::Drop));
    // While neighbours still send packets for a VIP that left, a Service proxy on this node answers them. These answers
    // have no mark and are dropped here. Within the cluster they pass, because they may be answers of the VIP's next
    // holder.
    let mut last = vec![marked];
    last.extend(families.iter().map(|&family| {
        let former = names(family).former_vips.to_owned();
        Rule::InSet(Selector::Source(family), former, Verdict::Goto("former".to_owned()))
    }));
    let mut former =
        rules(&|family, names| vec![within(Selector::Destination(family), names.cluster_networks)]);
    former.push(Rule::Always(Verdict::Drop));
    // When the node talks to a VIP of its own, the packets have the VIP as their source too, and stay on the loopback
    // interface.
    let mut said = vec![Rule::Loopback(Verdict::Return)];
    said.extend(rules(&output));
    let mut chains = vec![
        ("filter-prerouting", base(PREROUTING, rules(&prerouting))),
        ("mangle-output", base(OUTPUT, said)),
        ("nat-postrouting", base(POSTROUTING, rules(&snat))),
        (LAST_CHAIN, base(LAST, last)),
        ("exits", Chain { base: None, rules: leaving }),
        ("former", Chain { base: None, rules: former }),
    ];
    chains.extend(families.iter().flat_map(|&family| lookups(family, names(family))));
    chains.into_iter().map(|(name, chain)| (name.to_owned(), chain)).collect()
}

/// Lets the kernel's multicast reports pass whatever their mark seems to be. It builds them with a length in
/// `sk_buff.reserved_tailroom`, which shares its storage with the mark.
fn reports(family: Family) -> Rule {
    Rule::To(multicast_routers(family), Verdict::Accept)
}

fn within(selector: Selector, set: &str) -> Rule {
    Rule::InSet(selector, set.to_owned(), Verdict::Return)
}

fn jump(chain: &str) -> Rule {
    Rule::Always(Verdict::Jump(chain.to_owned()))
}

fn prerouting(family: Family, names: &Names) -> Vec<Rule> {
    vec![
        within(Selector::Destination(family), names.cluster_networks),
        jump(names.ingress),
        jump(names.ingress_default),
        within(Selector::OriginalDestination(family), names.cluster_networks),
        within(Selector::OriginalDestination(family), names.gateway_destinations),
        jump(names.egress),
        jump(names.egress_default),
    ]
}

fn output(family: Family, names: &Names) -> Vec<Rule> {
    vec![
        within(Selector::Destination(family), names.cluster_networks),
        jump(names.reply),
        jump(names.reply_default),
        // When the endpoint uses the node's own address, its reply gets the VIP as source only later, by source NAT. It
        // is therefore recognised by the original addresses of the connection.
        jump(names.ingress),
        jump(names.ingress_default),
    ]
}

/// The chains that consist of one lookup each.
fn lookups(family: Family, names: &Names) -> [(&'static str, Chain); 6] {
    use Selector::{Destination, OriginalDestination, OriginalSource, Source};
    let lookup = |key: &[fn(Family) -> Selector], map: &str| Chain {
        base: None,
        rules: vec![Rule::Lookup(key.iter().map(|of| of(family)).collect(), map.to_owned())],
    };
    [
        (names.ingress, lookup(&[OriginalDestination, OriginalSource], names.ingress_marks)),
        (names.ingress_default, lookup(&[OriginalDestination], names.ingress_marks_default)),
        (names.egress, lookup(&[OriginalSource, OriginalDestination], names.egress_marks)),
        (names.egress_default, lookup(&[OriginalSource], names.egress_marks_default)),
        (names.reply, lookup(&[Source, Destination], names.ingress_marks)),
        (names.reply_default, lookup(&[Source], names.ingress_marks_default)),
    ]
}
