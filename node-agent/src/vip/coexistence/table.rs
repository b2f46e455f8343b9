//! The nftables table that corrects the plan's marks by the way that a client's packets arrive. Pure.
//!
//! | a packet to a VIP | gets | because |
//! | --- | --- | --- |
//! | meets a strict `rp_filter` | the VIP's mark while it is routed | only the VIP's table leads back to the client |
//! | comes out of a VPN | replies without a mark | the VIP's router does not know the client |
//! | comes from the router of a detected network | replies with the VIP's mark | the node's own routes may lead elsewhere |
//! | skips the router of a routed VIP | replies that do so too | a stateful router must see both directions or none |
//! | is delivered to the node | no mark | IPVS would send it on to a pod with that mark |
//! | is the node's own, and translated to a pod | no mark | under a strict filter its source may be another VIP, as a reply's is |

use ipnet::IpNet;
use litek8s_nft::{
    Chain, ChainType, CtState, Datum, Family, Field, Hook, Match, Rule, Selector, Set, Statement, Table,
    Test, Verdict,
};
use litek8s_plan::{Facts, IPVS_INTERFACE, Mac, Vip, merged};

use crate::probe_results::RouterStates;

/// The name of this table in family `inet`, and of the filter in family `arp`.
pub(crate) const TABLE: &str = "netwrangler-coexistence";
/// The bit of a packet's mark that sends it straight to its neighbour.
pub(super) const DIRECT: u32 = 0x800;
/// The bits of the conntrack mark that tell how the other end's packets arrive, and their values.
const ARRIVAL: u32 = 0x0600_0000;
const FROM_NEIGHBOUR: u32 = 0x0200_0000;
const FROM_VPN: u32 = 0x0400_0000;
const FROM_ROUTER: u32 = 0x0600_0000;
/// The chain that marks the packets of connections that came from the router.
const TO_ROUTER: &str = "to-router";

/// After Tailscale has restored its marks (-150), before destination NAT.
const ARRIVAL_PRIORITY: i32 = -125;
/// Just after the chains that mark for VIPs, and for those that drain.
const PREROUTING_PRIORITY: i32 = 2;
const OUTPUT_PRIORITY: i32 = -148;
/// After routing, before IPVS, source NAT and the plan's check of marked packets.
const UNMARK_PRIORITY: i32 = -300;

/// Whether a neighbour may skip the VIP's router, as it does after an ICMP redirect, and [`DIRECT`] is free.
pub(super) fn has_direct_clients(facts: &Facts, vip: &Vip) -> bool {
    vip.is_routed() && facts.mask & DIRECT == 0
}

/// `None` on a node that needs none of it.
pub(super) fn table(facts: &Facts, vips: &[(&Vip, u32)], routers: &RouterStates) -> Option<Table> {
    let mut table = Table::new(TABLE);
    let unmark = || Statement::SetMark { mask: facts.mask, value: 0 };
    let (mut arrivals, mut leaving, cluster) = (Vec::new(), Vec::new(), facts.cluster());
    let has_detected = vips.iter().any(|(vip, _)| vip.detected);
    let mut to_router = Vec::new();
    let mut is_for_each_packet = false;
    for family in Family::ALL {
        let mut chains = Set::verdict_map([Field::Address(family)]);
        let mut marks = chains.clone();
        for &(vip, mark) in vips.iter().filter(|(vip, _)| vip.family() == family) {
            let mut rules = [from_vpns(facts, vip), from_neighbours(facts, vip, routers)].concat();
            rules.extend(for_strict_filter(&mut table, facts, vip, mark));
            if vip.detected {
                rules.extend(from_router(facts, vip, mark, routers));
                let (chain, set_mark) =
                    (format!("mark-{mark:08x}"), Statement::SetMark { mask: facts.mask, value: mark });
                table.chains.insert(chain.clone(), Chain::regular([Rule::always(set_mark)]));
                marks.put([Datum::from(vip.address())], Verdict::Goto(chain));
            }
            is_for_each_packet |= rules.iter().any(|rule| !rule.matches.contains(&is_new()));
            if !rules.is_empty() {
                let chain = format!("to-{mark:08x}");
                table.chains.insert(chain.clone(), Chain::regular(rules));
                chains.put([Datum::from(vip.address())], Verdict::Goto(chain));
            }
        }
        let version = if family == Family::V4 { 4 } else { 6 };
        let [map, inside] = ["vips", "cluster-networks"].map(|stem| format!("{stem}-ipv{version}"));
        arrivals.push(Rule::always(Statement::VerdictMap(vec![Selector::Destination(family)], map.clone())));
        let is_inside = Match::member([Selector::Destination(family)], &inside);
        leaving.push(Rule::new([is_inside.clone()], [unmark()]));
        if has_detected {
            let name = format!("marks-ipv{version}");
            let lookup = Statement::VerdictMap(vec![Selector::OriginalDestination(family)], name.clone());
            to_router.push(Rule::new([!is_inside], [lookup]));
            table.sets.insert(name, marks);
        }
        table.sets.extend([(map, chains), (inside, network_set(family, &cluster))]);
    }
    let has_direct = vips.iter().any(|(vip, _)| has_direct_clients(facts, vip));
    let has_ipvs = !vips.is_empty() && facts.interfaces.contains_key(IPVS_INTERFACE);
    let has_strict = vips
        .iter()
        .any(|(vip, _)| facts.interfaces.get(&vip.interface).is_some_and(|link| link.rp_filter == 1));
    if table.chains.is_empty() && !has_direct && !has_ipvs && !has_strict {
        return None;
    }
    let mut replies = vec![Rule::new([arrived(FROM_VPN)], [unmark()])];
    if has_detected {
        table.chains.insert(TO_ROUTER.to_owned(), Chain::regular(to_router));
        replies.push(Rule::new([arrived(FROM_ROUTER)], [Verdict::Jump(TO_ROUTER.to_owned()).into()]));
    }
    if has_direct {
        let direct =
            |value| Rule::new([arrived(FROM_NEIGHBOUR)], [Statement::SetMark { mask: DIRECT, value }]);
        replies.push(direct(DIRECT));
        leaving.push(direct(0));
    }
    let mut output = Chain::filter(Hook::Output, OUTPUT_PRIORITY, replies.clone());
    output.base.iter_mut().for_each(|base| base.kind = ChainType::Route);
    // Every packet of the node pays for a filter chain. One of type `nat` sees only the first of each connection.
    let arrivals = if is_for_each_packet {
        ("arrivals", Chain::filter(Hook::Prerouting, ARRIVAL_PRIORITY, arrivals))
    } else {
        ("first-arrivals", Chain::nat(Hook::Prerouting, ARRIVAL_PRIORITY, arrivals))
    };
    let chains = [
        arrivals,
        ("replies-prerouting", Chain::filter(Hook::Prerouting, PREROUTING_PRIORITY, replies)),
        ("replies-output", output),
    ];
    let unmarking = [
        ("unmark-postrouting", Chain::filter(Hook::Postrouting, UNMARK_PRIORITY, leaving)),
        ("unmark-input", Chain::filter(Hook::Input, UNMARK_PRIORITY, [Rule::always(unmark())])),
    ];
    // Otherwise no packet that stays in the cluster has a mark.
    let unmarking =
        unmarking.into_iter().filter(|_| is_for_each_packet || has_direct || has_ipvs || has_strict);
    table.chains.extend(chains.into_iter().chain(unmarking).map(|(name, chain)| (name.to_owned(), chain)));
    Some(table)
}

/// WireGuard and Tailscale accept a source only from the peer that they would send its replies to.
fn from_vpns(facts: &Facts, vip: &Vip) -> Vec<Rule> {
    let is_vpn = |name: &&String| name.starts_with("tailscale") || facts.tunnels.contains_key(*name);
    let vpns = facts.interfaces.keys().filter(is_vpn).filter(|name| **name != vip.interface);
    let remember = || [Statement::SetCtMark { mask: ARRIVAL, value: FROM_VPN }];
    vpns.filter(|_| !vip.source_cidrs.is_empty())
        .map(|name| Rule::new([Match::input(name), is_new()], remember()))
        .collect()
}

/// Every packet counts, because a redirect takes effect in the middle of a connection.
fn from_neighbours(facts: &Facts, vip: &Vip, routers: &RouterStates) -> Vec<Rule> {
    let Some(is_router) = router_mac(vip, routers).map(sent_by).filter(|_| has_direct_clients(facts, vip))
    else {
        return Vec::new();
    };
    let remember = |sender: Match, value| {
        let is_no_error = Test::CtState(CtState::NEW | CtState::ESTABLISHED).into();
        Rule::new(
            [Match::input(&vip.interface), is_no_error, sender],
            [Statement::SetCtMark { mask: ARRIVAL, value }],
        )
    };
    vec![remember(is_router.clone(), 0), remember(!is_router, FROM_NEIGHBOUR)]
}

/// The router's frames count on any interface, because it may have learnt the hardware address of the node's Wi-Fi. A
/// request that another router has delivered is answered by the node's own routes, which may know that router.
///
/// A redundant router forwards with the address of its current machine, which no probe shows. There, a request of a remote
/// client counts as the router's unless the node's own routes lead back to the same link.
fn from_router(facts: &Facts, vip: &Vip, mark: u32, routers: &RouterStates) -> Vec<Rule> {
    let Some(mac) = router_mac(vip, routers) else { return Vec::new() };
    let arrived_here = Match::input(&vip.interface);
    let remember = || [Statement::SetCtMark { mask: ARRIVAL, value: FROM_ROUTER }];
    let mut rules = vec![Rule::new([is_new(), sent_by(mac)], remember())];
    let mut senders = vec![vec![arrived_here.clone(), sent_by(mac)]];
    if is_virtual(mac) {
        let is_remote = !Match::source(vip.virtual_cidr.trunc());
        let sender = vec![arrived_here, is_remote, !Match::from(Test::ReversePath)];
        rules.push(Rule::new([is_new()].into_iter().chain(sender.clone()), remember()));
        senders.push(sender);
    }
    if facts.interfaces.get(&vip.interface).is_some_and(|link| vip.uses_src_valid_mark(link)) {
        let set_mark = || [Statement::SetMark { mask: facts.mask, value: mark }];
        rules.extend(senders.into_iter().map(|sender| Rule::new(sender, set_mark())));
    }
    rules
}

/// Whether several routers share the address: by VRRP or CARP (RFC 9568 §7.3), HSRP in its three forms, or GLBP.
fn is_virtual(mac: Mac) -> bool {
    matches!(
        mac,
        [0, 0, 0x5e, 0, 1 | 2, _]
            | [0, 0, 0x0c, 0x07, 0xac, _]
            | [0, 0, 0x0c, 0x9f, 0xf0..=0xff, _]
            | [0, 0x05, 0x73, 0xa0, 0..=0x0f, _]
            | [0, 0x07, 0xb4, ..]
    )
}

/// Known once the VIP's router has answered a probe.
fn router_mac(vip: &Vip, routers: &RouterStates) -> Option<Mac> {
    let (_, state) =
        routers.iter().find(|(one, _)| one.interface == vip.interface && Some(one.address) == vip.gateway)?;
    state.mac()
}

fn sent_by(mac: Mac) -> Match {
    Match::is(Selector::HardwareSource, Datum::Hardware(mac))
}

/// Other sources than the VIP's clients are still checked against the node's own routes.
fn for_strict_filter(table: &mut Table, facts: &Facts, vip: &Vip, mark: u32) -> Option<Rule> {
    facts.interfaces.get(&vip.interface).filter(|interface| vip.needs_src_valid_mark(interface))?;
    let mut matches = vec![Match::input(&vip.interface)];
    let clients = merged(vip.source_cidrs.iter().copied());
    if !clients.contains(&Family::V4.everywhere()) {
        let name = format!("clients-{mark:08x}");
        matches.push(Match::member([Selector::Source(Family::V4)], &name));
        table.sets.insert(name, network_set(Family::V4, &clients));
    }
    Some(Rule::new(matches, [Statement::SetMark { mask: facts.mask, value: mark }]))
}

fn is_new() -> Match {
    Test::CtState(CtState::NEW).into()
}

fn arrived(way: u32) -> Match {
    Match::is(Selector::CtMark(ARRIVAL), Datum::Mark(way))
}

fn network_set(family: Family, networks: &[IpNet]) -> Set {
    let mut set = Set::new([Field::Address(family)]).interval();
    for network in networks.iter().filter(|network| Family::of(network.addr()) == family) {
        set.insert([Datum::from(*network)]);
    }
    set
}
