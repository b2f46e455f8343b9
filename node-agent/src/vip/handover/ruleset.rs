//! The table and the routes of VIPs that drain or are in their grace period. Pure.
//!
//! The controller may give a VIP's mark and route table to another at once. So the replies of draining VIPs get one mark
//! for each network, from the top of the mask, and routes that need no address on the interface.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_kernel::{ONLY_SYN_CHAIN, PolicyAction, PolicyRoute, PolicyRule, Routing};
use litek8s_nft::{
    Chain, ChainType, CtState, CtStatus, Datum, Family, Field, Hook, Match, Rule, Selector, Set, Statement,
    Table, Test, Verdict, protocol,
};
use litek8s_plan::{Facts, Interface, Observed, RouteKey, Vip, free_mark, merged, normalise};

/// The name of this table in family `inet`, and of the forwarder's in family `netdev`.
pub(crate) const TABLE: &str = "netwrangler-handover";
const DRAINING_SET: &str = "draining";
const GRACE_SET: &str = "grace";
const CLUSTER_SET: &str = "cluster-networks";
const FIRST_ROUTE_TABLE: u32 = 0x4c39_0001;
const MAIN_TABLE: u32 = 254;
/// In the main table, every route of the host comes first.
const METRIC: u32 = 0x4c39_0000;
/// After connection tracking, before the filter of ports and destination NAT.
const ARRIVAL_PRIORITY: i32 = -150;
/// Just after the chains that mark in the table of VIPs.
const PREROUTING_PRIORITY: i32 = 1;
const OUTPUT_PRIORITY: i32 = -149;
const EXIT_PRIORITY: i32 = 200;

/// The kernel state for handovers. The default is none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    pub(crate) table: Option<Table>,
    pub(crate) routing: Routing,
    /// The indexes of the interfaces that would have no IPv4 address.
    pub(crate) unnumbered: BTreeSet<u32>,
    /// The mark of each draining VIP. One that is missing cannot drain: its interface is gone, or no mark is free.
    pub(crate) marks: BTreeMap<IpAddr, u32>,
}

impl Ruleset {
    pub(crate) fn new(facts: &Facts, observed: &Observed, draining: &[&Vip], in_grace: &[&Vip]) -> Self {
        let taken = observed.rules.iter().map(|rule| rule.mark).chain(facts.vips.iter().map(|vip| vip.mark));
        let mut ruleset = compile(facts, &taken.collect(), draining, in_grace);
        for mut rule in std::mem::take(&mut ruleset.routing.rules) {
            rule.priority = observed.before_tailscale(rule.priority);
            ruleset.routing.rules.insert(rule);
        }
        ruleset
    }
}

/// The way of replies, which the VIPs of one network share.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ReturnPath<'a> {
    interface: &'a str,
    connected: IpNet,
    on_link: IpNet,
    gateway: Option<IpAddr>,
    routed: Vec<IpNet>,
    detected: bool,
}

impl<'a> ReturnPath<'a> {
    fn of(vip: &'a Vip, interface: &Interface) -> Self {
        let router = vip.gateway.filter(|_| vip.is_routed());
        let connected = router.map_or(vip.virtual_cidr.trunc(), |router| interface.network_of(router));
        let routed = normalise(connected, &vip.source_cidrs).routes;
        Self {
            interface: &vip.interface,
            connected,
            on_link: vip.on_link(interface),
            gateway: vip.gateway,
            routed,
            detected: vip.detected,
        }
    }

    fn family(&self) -> Family {
        Family::of(self.connected.addr())
    }
}

/// `taken` are the marks that VIPs have or are about to get.
pub(super) fn compile(facts: &Facts, taken: &BTreeSet<u32>, draining: &[&Vip], in_grace: &[&Vip]) -> Ruleset {
    let mut ruleset = Ruleset::default();
    if draining.is_empty() && in_grace.is_empty() {
        return ruleset;
    }
    let mut table = Table::new(TABLE);
    filter_arrivals(&mut table, facts, draining, in_grace);
    let mut paths: BTreeMap<ReturnPath<'_>, (&Interface, Vec<&Vip>)> = BTreeMap::new();
    for &vip in draining {
        if let Some(interface) = facts.interfaces.get(&vip.interface).filter(|link| link.mac.is_some()) {
            paths.entry(ReturnPath::of(vip, interface)).or_insert((interface, Vec::new())).1.push(vip);
        }
    }
    // The lowest free mark is for looking up the routes to gateway pods.
    let reserved = free_mark(facts.mask, taken);
    let descending = std::iter::successors(Some(facts.mask), |mark| Some(mark.checked_sub(1)? & facts.mask));
    let free = descending.filter(|mark| ![0, reserved].contains(mark) && !taken.contains(mark));
    let (mut replies, mut resets, mut exits) = (Vec::new(), Vec::new(), Vec::new());
    for (((path, (interface, vips)), mark), number) in paths.iter().zip(free).zip(FIRST_ROUTE_TABLE..) {
        ruleset.marks.extend(vips.iter().map(|vip| (vip.address(), mark)));
        let priority = vips.iter().map(|vip| vip.priority).min().unwrap_or_default();
        let mut rule = PolicyRule::new(path.family(), priority, PolicyAction::Lookup(number));
        (rule.mark, rule.mask) = (mark, facts.mask);
        ruleset.routing.rules.insert(rule);
        add_routes(&mut ruleset, facts, path, interface, number);
        let (reply, reset) = mark_replies(&mut table, path, vips, facts.mask, mark);
        replies.push(reply);
        resets.push(reset);
        let astray = [
            is_translated(),
            Match::is(Selector::Mark(facts.mask), Datum::Mark(mark)),
            !Match::output(path.interface),
        ];
        exits.push(Rule::new(astray, [Verdict::Drop.into()]));
    }
    if !replies.is_empty() {
        hook_replies(&mut table, facts, replies, resets);
        table.chains.insert("exits".to_owned(), Chain::filter(Hook::Postrouting, EXIT_PRIORITY, exits));
    }
    Ruleset { table: Some(table), ..ruleset }
}

/// The interfaces on which a VIP's packets may arrive: its own, and the others on the same LAN. Linux answers an ARP
/// request on all of them, so a client may learn the Wi-Fi's hardware address for a VIP on the cable.
pub(super) fn arrival_interfaces<'a>(
    facts: &'a Facts,
    vip: &'a Vip,
) -> impl Iterator<Item = (&'a String, &'a Interface)> {
    facts.interfaces.iter().filter(|(name, link)| {
        let shares_lan = |own: &IpNet| {
            own.prefix_len() < own.max_prefix_len()
                && (own.contains(&vip.address()) || vip.virtual_cidr.contains(&own.addr()))
        };
        **name == vip.interface || link.mac.is_some() && link.foreign.iter().any(shares_lan)
    })
}

/// The VIPs that a table drains, each with its interface.
pub(crate) fn draining(table: &Table) -> impl Iterator<Item = (IpAddr, String)> {
    members(table, DRAINING_SET)
}

/// The VIPs that are in their grace period according to a table.
pub(crate) fn in_grace(table: &Table) -> impl Iterator<Item = IpAddr> {
    members(table, GRACE_SET).map(|(vip, _)| vip)
}

fn members(table: &Table, stem: &'static str) -> impl Iterator<Item = (IpAddr, String)> {
    let sets = Family::ALL.into_iter().filter_map(move |family| table.sets.get(&name(stem, family)));
    sets.flat_map(|set| set.elements.keys()).filter_map(|key| {
        let [Datum::Interface(interface), Datum::Addresses(vip, _)] = key[..] else { return None };
        Some((vip, interface.to_string()))
    })
}

/// Drops the segments that belong to no connection here, since they may belong to another node's. A former holder still
/// accepts a SYN: its client has not heard of the move yet.
fn filter_arrivals(table: &mut Table, facts: &Facts, draining: &[&Vip], in_grace: &[&Vip]) {
    let is_unknown = Match::from(Test::CtState(CtState::NEW | CtState::INVALID));
    let mut rules = vec![Rule::new([!is_unknown], [Verdict::Accept.into()])];
    let (only_syn, mut untranslated) =
        (Statement::from(Verdict::Goto(ONLY_SYN_CHAIN.to_owned())), Vec::new());
    for family in Family::ALL {
        let key = [Selector::InputInterface, Selector::Destination(family)];
        let [is_draining, is_in_grace] =
            [(DRAINING_SET, draining), (GRACE_SET, in_grace)].map(|(stem, vips)| {
                let mut set = Set::new(key.map(Selector::field));
                for vip in vips.iter().filter(|vip| vip.family() == family) {
                    // The next agent reads from its set which interface a draining VIP had.
                    let others =
                        arrival_interfaces(facts, vip).map(|(name, _)| name).filter(|_| stem == GRACE_SET);
                    for interface in others.chain([&vip.interface]) {
                        set.insert([Datum::interface(interface), vip.address().into()]);
                    }
                }
                table.sets.insert(name(stem, family), set);
                Match::member(key, name(stem, family))
            });
        // Routed on, it would return to the holder.
        untranslated.push(Rule::new([is_draining.clone()], [Verdict::Drop.into()]));
        rules.push(Rule::new([is_draining.clone(), Match::protocol(protocol::TCP)], [only_syn.clone()]));
        rules.push(Rule::new([is_draining, !Match::from(Test::LocalDestination)], [Verdict::Drop.into()]));
        rules.push(Rule::new([is_in_grace], [only_syn.clone()]));
    }
    table.chains.insert(ONLY_SYN_CHAIN.to_owned(), Chain::default());
    table.chains.insert("arrivals".to_owned(), Chain::filter(Hook::Prerouting, ARRIVAL_PRIORITY, rules));
    table
        .chains
        .insert("untranslated".to_owned(), Chain::filter(Hook::Forward, ARRIVAL_PRIORITY, untranslated));
}

fn add_routes(
    ruleset: &mut Ruleset,
    facts: &Facts,
    path: &ReturnPath<'_>,
    interface: &Interface,
    table: u32,
) {
    if !interface.up {
        return;
    }
    let (routes, link) = (&mut ruleset.routing.routes, PolicyRoute::Link(path.interface.to_owned()));
    let key = |table, destination| RouteKey { table, destination, metric: METRIC };
    // For a reverse path filter that uses the mark.
    let inside = facts
        .cluster()
        .into_iter()
        .filter(|one| Family::of(one.addr()) == path.family() && !path.on_link.contains(one));
    routes.extend(inside.map(|network| (key(table, network), PolicyRoute::Throw)));
    if let Some(gateway) = path.gateway {
        let via = PolicyRoute::Via(gateway, path.interface.to_owned());
        let everywhere = path.detected.then(|| path.family().everywhere());
        let networks = path.routed.iter().copied().chain([path.connected]).chain(everywhere);
        routes.extend(networks.map(|network| (key(table, network), via.clone())));
    }
    routes.insert(key(table, path.on_link), link.clone());
    if path.family() == Family::V4 {
        if !interface.foreign.iter().any(|own| own.addr().is_ipv4()) {
            ruleset.unnumbered.insert(interface.index);
        }
        // It replaces the VIP's prefix route, by which clients passed the strict filter.
        if interface.rp_filter == 1 && !interface.foreign.iter().any(|own| own.contains(&path.connected)) {
            routes.insert(key(MAIN_TABLE, path.connected), link);
        }
    }
}

/// Adds the sets of a path, and returns the rule that marks its replies. The second rule marks the probes and resets
/// that the agent sends when a pod is gone, which belong to no conntrack entry.
fn mark_replies(
    table: &mut Table,
    path: &ReturnPath<'_>,
    vips: &[&Vip],
    mask: u32,
    mark: u32,
) -> (Rule, Rule) {
    let family = path.family();
    let [vips_name, clients_name] =
        ["vips", "clients"].map(|stem| name(&format!("{stem}-{mark:08x}"), family));
    let mut addresses = Set::new([Field::Address(family)]);
    vips.iter().for_each(|vip| addresses.insert([Datum::from(vip.address())]));
    let mut matches = vec![Match::member([Selector::OriginalDestination(family)], &vips_name)];
    let of_agent = [
        Test::CtState(CtState::INVALID).into(),
        Match::member([Selector::Source(family)], &vips_name),
        !Match::member([Selector::Destination(family)], name(CLUSTER_SET, family)),
    ];
    table.sets.insert(vips_name, addresses);
    if !path.routed.contains(&family.everywhere()) {
        matches.push(Match::member([Selector::OriginalSource(family)], &clients_name));
        let clients = merged(path.routed.iter().copied().chain([path.connected]));
        table.sets.insert(clients_name, network_set(family, &clients));
    }
    let set_mark = Statement::SetMark { mask, value: mark };
    (Rule::new(matches, [set_mark.clone()]), Rule::new(of_agent, [set_mark]))
}

/// Leads the packets of Services that leave the cluster to `replies`, from pods and from the node's own network.
fn hook_replies(table: &mut Table, facts: &Facts, replies: Vec<Rule>, resets: Vec<Rule>) {
    let networks = facts.cluster();
    let inside = Family::ALL.map(|family| {
        let set = name(CLUSTER_SET, family);
        table.sets.insert(set.clone(), network_set(family, &networks));
        [Selector::Destination(family), Selector::OriginalSource(family)]
            .map(|end| Rule::new([Match::member([end], &set)], [Verdict::Accept.into()]))
    });
    let enter = Rule::new([is_translated()], [Verdict::Goto("replies".to_owned()).into()]);
    let loopback = Rule::new([Match::output("lo")], [Verdict::Accept.into()]);
    let mut output = Chain::filter(Hook::Output, OUTPUT_PRIORITY, [loopback, enter.clone()]);
    output.rules.extend(resets);
    output.base.iter_mut().for_each(|base| base.kind = ChainType::Route);
    let chains = [
        ("replies", Chain::regular(inside.into_iter().flatten().chain(replies))),
        ("mark-prerouting", Chain::filter(Hook::Prerouting, PREROUTING_PRIORITY, [enter])),
        ("mark-output", output),
    ];
    table.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
}

fn is_translated() -> Match {
    Test::CtStatus(CtStatus::DNAT).into()
}

fn network_set(family: Family, networks: &[IpNet]) -> Set {
    let mut set = Set::new([Field::Address(family)]).interval();
    for network in networks.iter().filter(|network| Family::of(network.addr()) == family) {
        set.insert([Datum::from(*network)]);
    }
    set
}

fn name(stem: &str, family: Family) -> String {
    format!("{stem}-ipv{}", if family == Family::V4 { 4 } else { 6 })
}
