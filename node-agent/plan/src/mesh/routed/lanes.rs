//! What the table has while the node has lanes: which packets they admit, and which connections take them.
//!
//! | Packet | On a lane |
//! | --- | --- |
//! | between pods, or between a pod and a gateway's destination | as it is |
//! | of a client that a Service leads to a neighbour's pod | with the source [`lane_source`] |
//! | of a tunnel | with [`LANE_TUNNEL_MARK`], for which the tunnel's table admits it |
//! | to or from the node's own ports | never |
//!
//! Routes cannot tell a Service's client from another stranger, so they lead every forwarded packet to the lane, and the
//! exceptions get [`OFF_LANE_MARK`]. The replies then pass a strict `rp_filter`, which looks at no mark.

use ipnet::IpNet;
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Family, Hook, Match, Nat, Rule, Selector, Statement, Table, Test,
    Verdict, protocol,
};

use super::{
    Crossing, LANE_TUNNEL_MARK, OFF_LANE_MARK, RAW_PRIORITY, ROUTED_MARK, RoutedFilter, TUNNEL_PORTS, accept,
    add_set, append, goto, is_translated, source_nat,
};
use crate::mesh::{Lane, lane_source, pod_side, probe_address};

/// After all destination NAT, and after the programs that overwrite marks.
const CHOICE_PRIORITY: i32 = 190;
/// Our own filters end at -10. iptables is at 0, and firewalld at 10.
const BEFORE_FIREWALL: i32 = -9;
const AFTER_FIREWALL: i32 = 100;
/// The ICMP types of echo requests and replies.
const PROBE_TYPES: [(Family, u8); 4] =
    [(Family::V4, 8), (Family::V4, 0), (Family::V6, 128), (Family::V6, 129)];

const ACCEPT: Statement = Statement::Verdict(Verdict::Accept);
const SET_ROUTED: Statement = Statement::SetCtMark { mask: ROUTED_MARK, value: ROUTED_MARK };
const SET_TUNNEL: Statement = Statement::SetMark { mask: LANE_TUNNEL_MARK, value: LANE_TUNNEL_MARK };

pub(super) fn add_to(table: &mut Table, filter: &RoutedFilter) {
    if filter.lanes.is_empty() {
        return;
    }
    fixed_chains(table, filter);
    if filter.has_firewall {
        counting_chains(table, filter);
    }
    for (index, (link, lanes)) in filter.lanes.iter().enumerate() {
        for family in Family::ALL {
            let lanes: Vec<&Lane> =
                lanes.iter().filter(|lane| Family::of(lane.pods.addr()) == family).collect();
            let Some(own) = lanes.iter().map(|lane| lane.own).min() else { continue };
            let neighbours =
                add_set(table, &format!("lan{index}-"), family, lanes.iter().map(|lane| lane.pods));
            let lan = Lan { filter, index, link, family, own, lanes, neighbours };
            lan.pods_and_clients(table);
            lan.gateways(table);
            lan.tunnels(table);
        }
    }
    let probes = PROBE_TYPES.map(|(family, number)| accept([Test::IcmpType(family, number).into()]));
    append(table, "to-node", probes.into_iter().chain([Rule::always(Verdict::Drop)]));
}

/// The chains that the rules of each link are appended to. Those of the type `nat` see only a connection's first packet.
fn fixed_chains(table: &mut Table, filter: &RoutedFilter) {
    let is_routed = Match::is(Selector::CtMark(ROUTED_MARK), Datum::Mark(ROUTED_MARK));
    let settled =
        filter.own.iter().map(|own| Match::source(*own)).chain([is_routed]).map(|test| accept([test]));
    // A connection that began in WireGuard has the node's own address, whose replies come through WireGuard.
    let is_new_client =
        [Test::CtState(CtState::NEW).into(), is_translated(), !Match::from(Test::CtStatus(CtStatus::SNAT))];
    let strangers = [
        accept(is_new_client),
        Rule::always(Statement::SetMark { mask: OFF_LANE_MARK, value: OFF_LANE_MARK }),
    ];
    let chains = [
        ("choice", Chain::filter(Hook::Prerouting, CHOICE_PRIORITY, settled)),
        ("from-strangers", Chain::regular(strangers)),
        // Before all masquerading, which would also change this node's probes.
        ("after-firewall", Chain::nat(Hook::Postrouting, 0, [])),
    ];
    table.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
    if !filter.has_tunnels {
        return;
    }
    // Anybody on the LAN can wrap a packet. It gets no further into the node than to what a Service or host port opens.
    let is_unwrapped = [
        Match::is(Selector::Mark(LANE_TUNNEL_MARK), Datum::Mark(LANE_TUNNEL_MARK)),
        Match::input("litek8s-vx"),
    ];
    let is_reply = Test::CtState(CtState::ESTABLISHED | CtState::RELATED).into();
    let chains = [
        (
            "unwrapped",
            Chain::regular([accept([is_reply]), accept([is_translated()]), Rule::always(Verdict::Drop)]),
        ),
        (
            "tunnels-arrived",
            Chain::filter(Hook::Input, AFTER_FIREWALL, [Rule::new(is_unwrapped, [goto("unwrapped")])]),
        ),
        ("tunnels-leaving", Chain::filter(Hook::Output, RAW_PRIORITY, [])),
    ];
    table.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
}

/// The chains that only a node with a firewall has. Every packet pays for a filter chain.
fn counting_chains(table: &mut Table, filter: &RoutedFilter) {
    let not_first = [
        Test::CtStatus(CtStatus::CONFIRMED).into(),
        Test::CtState(CtState::INVALID | CtState::UNTRACKED).into(),
    ];
    let before = Chain::filter(Hook::Forward, BEFORE_FIREWALL, not_first.map(|test| accept([test])));
    table.chains.insert("before-firewall".to_owned(), before);
    if filter.has_tunnels {
        table.chains.insert("tunnels-left".to_owned(), Chain::filter(Hook::Output, AFTER_FIREWALL, []));
    }
    let counters = Crossing::ALL.into_iter().flat_map(Crossing::counters);
    table.chains.extend(counters.map(|name| (name, Chain::regular([Rule::always(Statement::Counter)]))));
}

/// The lanes of one link and family.
struct Lan<'a> {
    filter: &'a RoutedFilter,
    index: usize,
    link: &'a str,
    family: Family,
    own: IpNet,
    lanes: Vec<&'a Lane>,
    /// The name of the set of the neighbours' pod networks.
    neighbours: String,
}

impl Lan<'_> {
    fn pods_and_clients(&self, table: &mut Table) {
        let (from, to) = (self.arriving(&self.neighbours), self.leaving(&self.neighbours));
        let is_stranger = || !Match::source(self.own);
        // Packets for the node's two addresses in its pod network are judged further, and those for its pods are not.
        let to_own = [Match::destination(self.own)];
        let to_pod = [pod_side(self.own), probe_address(self.own)].map(|node| !Match::destination(node));
        let admitted = [
            accept(with(&with(&to_own, to_pod), from.clone())),
            Rule::new(with(&to_own, from.clone()), [goto("to-node")]),
        ];
        append(table, "from-pods", admitted);
        let to_neighbour = Match::member([Selector::Destination(self.family)], &*self.neighbours);
        let choice = [
            Rule::new(from.clone(), [SET_ROUTED, ACCEPT]),
            Rule::new([to_neighbour], [goto("from-strangers")]),
        ];
        append(table, "choice", choice);
        let of_client = with(&to, [is_translated(), is_stranger()]);
        let chains = ["before-firewall", "after-firewall"];
        self.count(table, Crossing::FromNeighbour, chains, &from);
        self.count(table, Crossing::FromClient, chains, &of_client);
        self.mark_routed(table, to.to_vec());
        let snat = Statement::Snat { to: Nat::Address(lane_source(self.own)), fully_random: true };
        source_nat(table).push(Rule::new(of_client, [snat]));
    }

    /// The replies of a gateway take the lane if the connection has arrived on it.
    fn gateways(&self, table: &mut Table) {
        let served = self.add_set(table, "served", self.filter.gateways.served.iter().copied());
        let to_served = Match::member([Selector::Destination(self.family)], served);
        let admitted =
            with(&self.arriving(&self.neighbours), [to_served, !Match::from(Test::LocalDestination)]);
        append(table, "from-pods", [accept(admitted)]);
        let behind = self.lanes.iter().flat_map(|lane| self.filter.gateways_behind(lane));
        let behind = self.add_set(table, "behind", behind.map(|(destination, _)| destination));
        let to_gateway = with(&self.leaving(&behind), [Match::source(self.own)]);
        self.mark_routed(table, to_gateway);
    }

    /// Every neighbour's tunnel is admitted, because the two ends change their routes one after the other.
    fn tunnels(&self, table: &mut Table) {
        if !self.filter.has_tunnels {
            return;
        }
        let routed = self.lanes.iter().filter(|lane| self.filter.routes_tunnels(lane));
        let ends = self.add_set(table, "tunnel-ends", routed.map(|lane| pod_side(lane.pods).into()));
        let ports = Datum::Ports(TUNNEL_PORTS.0, TUNNEL_PORTS.1);
        let vxlan = [Match::protocol(protocol::UDP), Match::is(Selector::DestinationPort, ports)];
        let (from, to) = (with(&vxlan, self.arriving(&ends)), with(&vxlan, self.leaving(&ends)));
        let admitted = with(&vxlan, self.arriving(&self.neighbours));
        append(table, "tunnels-leaving", [Rule::new(to.clone(), [SET_TUNNEL, Statement::Notrack])]);
        self.count(table, Crossing::TunnelOut, ["tunnels-leaving", "tunnels-left"], &to);
        self.count(table, Crossing::TunnelIn, ["to-node", "tunnels-arrived"], &from);
        append(table, "to-node", [Rule::new(admitted, [SET_TUNNEL, Statement::Notrack, ACCEPT])]);
    }

    /// Counts the packets that match in the chain before the firewall, and in the one after it.
    fn count(&self, table: &mut Table, crossing: Crossing, chains: [&str; 2], matches: &[Match]) {
        if self.filter.has_firewall {
            for (chain, counter) in chains.into_iter().zip(crossing.counters()) {
                append(table, chain, [Rule::new(matches.to_vec(), [Verdict::Jump(counter).into()])]);
            }
        }
    }

    /// Marks the connections that match for the firewall to accept, and again in case it has overwritten the mark.
    fn mark_routed(&self, table: &mut Table, matches: Vec<Match>) {
        let rule = Rule::new(matches, [SET_ROUTED]);
        if self.filter.has_firewall {
            append(table, "before-firewall", [rule.clone()]);
        }
        append(table, "after-firewall", [rule]);
    }

    fn add_set(&self, table: &mut Table, stem: &str, networks: impl Iterator<Item = IpNet>) -> String {
        add_set(table, &format!("{stem}{}-", self.index), self.family, networks)
    }

    fn arriving(&self, sources: &str) -> [Match; 2] {
        [Match::input(self.link), Match::member([Selector::Source(self.family)], sources)]
    }

    fn leaving(&self, destinations: &str) -> [Match; 2] {
        [Match::output(self.link), Match::member([Selector::Destination(self.family)], destinations)]
    }
}

fn with(matches: &[Match], more: impl IntoIterator<Item = Match>) -> Vec<Match> {
    matches.iter().cloned().chain(more).collect()
}
