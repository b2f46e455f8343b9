//! Compiles the nftables table of a node.
//!
//! Every map lookup is the only rule of its own chain, so that a map can be replaced together with that rule. A mark
//! chain ends in `accept`, so the first match decides: a reply on a VIP's connection is not marked again for another
//! VIP.
//!
//! The IPv4 sets and regular chains always exist. Those of IPv6 exist while the node has an IPv6 VIP, gateway or guarded pod. A
//! rule of one family lets packets of the other pass.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::{
    Base, Chain, ChainType, Datum, Field, Hook, Key, Match, Nat, Rule, Selector, Set, Statement, Table, Test,
    Value, Verdict,
};

use super::{Accepted, egress_claims};
use crate::family::{multicast_routers, unmarked};
use crate::nft::{Names, TABLE, VIP_MARKS, in_set, mark_chain, names, set_of};
use crate::{Facts, Family, Filters, MarkNetworks, merged};

const PREROUTING: Base = Base { kind: ChainType::Filter, hook: Hook::Prerouting, priority: 0 };
/// A chain of type `route`: the kernel routes a locally generated packet again after its mark changed.
const OUTPUT: Base = Base { kind: ChainType::Route, hook: Hook::Output, priority: -150 };
/// For packets that the node itself generates.
const LOCAL: Base = Base { kind: ChainType::Filter, hook: Hook::Output, priority: 0 };
/// Before the usual priority of source NAT, 100.
const POSTROUTING: Base = Base { kind: ChainType::Nat, hook: Hook::Postrouting, priority: 90 };
/// After all source NAT, when packets have the addresses that they leave with.
const LAST: Base = Base { kind: ChainType::Filter, hook: Hook::Postrouting, priority: 200 };
const PREROUTING_CHAIN: &str = "filter-prerouting";
const OUTPUT_CHAIN: &str = "mangle-output";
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
    let chains = fixed_chains(facts.mask, families, &former().map(Family::of).collect());
    let mut table = Table { name: TABLE.to_owned(), sets: sets(families), chains };
    for &family in families {
        let nodes = facts.node_addresses.iter().copied().map(IpNet::from);
        let all = facts.cluster_networks.iter().copied().chain(nodes).chain(unmarked(family));
        for network in merged(all.filter(|network| Family::of(network.addr()) == family)) {
            add(&mut table, names(family).cluster_networks, vec![network.into()], Value::None);
        }
    }
    for network in merged(destinations.iter().copied()) {
        add(
            &mut table,
            names(Family::of(network.addr())).gateway_destinations,
            vec![network.into()],
            Value::None,
        );
    }
    for address in former() {
        add(&mut table, names(Family::of(address)).former_vips, vec![address.into()], Value::None);
    }
    // When a pod shares a link with a gateway pod, the kernel would send it an ICMP redirect to the gateway pod. The
    // pod would keep using that after the gateway pod is gone.
    let led: BTreeSet<Family> = destinations.iter().map(|network| Family::of(network.addr())).collect();
    if !led.is_empty() {
        let rules = led.into_iter().map(drop_redirects).collect();
        table.chains.insert("filter-output".to_owned(), Chain { base: Some(LOCAL), rules });
    }
    super::guard::add(&mut table, facts, filters, families);
    super::returned::add(&mut table, facts, families, destinations);
    for Accepted { vip, networks } in accepted {
        let names = names(vip.family());
        let chain = mark_chain(vip.mark);
        let rules = [
            Rule::always(Statement::SetMark { mask: facts.mask, value: vip.mark }),
            Rule::always(Verdict::Accept),
        ];
        table.chains.insert(chain.clone(), Chain::regular(rules));
        let verdict = Value::Verdict(Verdict::Goto(chain));
        let address = Datum::from(vip.address());
        match &networks.marks {
            MarkNetworks::Specific(marks) => {
                for &network in marks {
                    let key = vec![address, network.into()];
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
        let key = vec![Datum::Mark(vip.mark), Datum::interface(&vip.interface)];
        add(&mut table, names.snat_addresses, key, [address].into());
        add(&mut table, VIP_MARKS, vec![Datum::Mark(vip.mark)], Value::None);
        let exit = vec![Datum::Mark(vip.mark), address, Datum::interface(&vip.interface)];
        add(&mut table, names.vip_exits, exit, Value::Verdict(Verdict::Accept));
    }
    for ((pod, network), mark) in egress_claims(accepted) {
        let key = vec![pod.into(), network.into()];
        let map = names(Family::of(pod)).egress_marks;
        add(&mut table, map, key, Value::Verdict(Verdict::Goto(mark_chain(mark))));
    }
    // Every packet of the node pays for a filter chain, so a node without VIPs has none that it does not need.
    if accepted.is_empty() {
        let is_last_needed = former().next().is_some() || super::guard::pods(facts).next().is_some();
        table.chains.retain(|name, _| {
            name != PREROUTING_CHAIN && name != OUTPUT_CHAIN && (name != LAST_CHAIN || is_last_needed)
        });
    }
    table
}

pub(super) fn pass_former_replies(table: &mut Table, mask: u32, marks: &BTreeSet<u32>) {
    const SET: &str = "draining-marks";
    let mut former = Family::ALL.into_iter().filter_map(|family| table.sets.get(names(family).former_vips));
    if marks.is_empty() || former.all(|set| set.elements.is_empty()) {
        return;
    }
    table.sets.insert(SET.to_owned(), set_of(Field::Mark, marks.iter().copied().map(Datum::Mark)));
    table.chains.entry("former".to_owned()).or_default().rules.insert(0, within(Selector::Mark(mask), SET));
}

fn add(table: &mut Table, set: &str, key: Key, value: Value) {
    if let Some(set) = table.sets.get_mut(set) {
        set.put(key, value);
    }
}

fn sets(families: &[Family]) -> BTreeMap<String, Set> {
    let mut sets = vec![(VIP_MARKS, Set::new([Field::Mark]))];
    for &family in families {
        let names = names(family);
        let address = Field::Address(family);
        let one = [address];
        let pair = [address, address];
        let exit = [Field::Mark, address, Field::Interface];
        sets.extend([
            (names.cluster_networks, Set::new(one).interval()),
            (names.gateway_destinations, Set::new(one).interval()),
            (names.ingress_marks, Set::verdict_map(pair).interval()),
            (names.egress_marks, Set::verdict_map(pair).interval()),
            (names.ingress_marks_default, Set::verdict_map(one)),
            (names.egress_marks_default, Set::verdict_map(one)),
            (names.snat_addresses, Set::map([Field::Mark, Field::Interface], one)),
            (names.vip_exits, Set::verdict_map(exit)),
            (names.former_vips, Set::new(one)),
        ]);
    }
    sets.into_iter().map(|(name, set)| (name.to_owned(), set)).collect()
}

/// The chains that do not depend on the VIPs, but only on the families `of_former` VIPs.
fn fixed_chains(mask: u32, families: &[Family], of_former: &BTreeSet<Family>) -> BTreeMap<String, Chain> {
    let rules = |of: &dyn Fn(Family, &Names) -> Vec<Rule>| -> Vec<Rule> {
        families.iter().flat_map(|&family| of(family, names(family))).collect()
    };
    let base = |base, rules| Chain { base: Some(base), rules };
    // Most packets have no mark, and are spared the lookup.
    let mut marked = in_set(Selector::Mark(mask), VIP_MARKS, Verdict::Goto("exits".to_owned()));
    marked.matches.insert(0, !Match::is(Selector::Mark(mask), Datum::Mark(0)));
    let exits = |family, names: &Names| {
        let key = vec![Selector::Mark(mask), Selector::Source(family), Selector::OutputInterface];
        vec![Rule::always(Statement::VerdictMap(key, names.vip_exits.to_owned()))]
    };
    let snat = |family, names: &Names| {
        let key = vec![Selector::Mark(mask), Selector::OutputInterface];
        let to = Nat::AddressMap(family, key, names.snat_addresses.to_owned());
        vec![reports(family), Rule::always(Statement::Snat { to, fully_random: true })]
    };
    // If the VIP's address expired on this node, another node has it by now (`not_local`). A connection that was
    // translated to another source before it was marked is dropped, so that it does not leak.
    let not_local = Rule::new([!Match::from(Test::LocalSource)], [Verdict::Drop.into()]);
    let mut leaving = vec![reports(Family::V4), reports(Family::V6), not_local];
    leaving.extend(rules(&exits));
    leaving.push(Rule::always(Verdict::Drop));
    // While neighbours still send packets for a VIP that left, a Service proxy on this node answers them. These answers
    // have no mark and are dropped here. Within the cluster they pass, because they may be answers of the VIP's next
    // holder.
    let mut last = vec![marked];
    last.extend(of_former.iter().map(|&family| {
        in_set(Selector::Source(family), names(family).former_vips, Verdict::Goto("former".to_owned()))
    }));
    let mut former =
        rules(&|family, names| vec![within(Selector::Destination(family), names.cluster_networks)]);
    former.push(Rule::always(Verdict::Drop));
    // When the node talks to a VIP of its own, the packets have the VIP as their source too, and stay on the loopback
    // interface.
    let mut said = vec![Rule::new([Match::output("lo")], [Verdict::Return.into()])];
    said.extend(rules(&output));
    let mut chains = vec![
        (PREROUTING_CHAIN, base(PREROUTING, rules(&prerouting))),
        (OUTPUT_CHAIN, base(OUTPUT, said)),
        ("nat-postrouting", base(POSTROUTING, rules(&snat))),
        (LAST_CHAIN, base(LAST, last)),
        ("exits", Chain::regular(leaving)),
        ("former", Chain::regular(former)),
    ];
    chains.extend(families.iter().flat_map(|&family| lookups(family, names(family))));
    chains.into_iter().map(|(name, chain)| (name.to_owned(), chain)).collect()
}

/// Lets the kernel's multicast reports pass whatever their mark seems to be. It builds them with a length in
/// `sk_buff.reserved_tailroom`, which shares its storage with the mark.
fn reports(family: Family) -> Rule {
    Rule::new([Match::destination(multicast_routers(family))], [Verdict::Accept.into()])
}

fn drop_redirects(family: Family) -> Rule {
    let redirect = Test::IcmpType(family, family.icmp_redirect());
    let to_cluster = Match::member([Selector::Destination(family)], names(family).cluster_networks);
    Rule::new([redirect.into(), to_cluster], [Verdict::Drop.into()])
}

fn within(selector: Selector, set: &str) -> Rule {
    in_set(selector, set, Verdict::Return)
}

fn jump(chain: &str) -> Rule {
    Rule::always(Verdict::Jump(chain.to_owned()))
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
    let lookup = |key: &[fn(Family) -> Selector], map: &str| {
        let key = key.iter().map(|of| of(family)).collect();
        Chain::regular([Rule::always(Statement::VerdictMap(key, map.to_owned()))])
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
