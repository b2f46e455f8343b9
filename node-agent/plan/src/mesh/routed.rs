//! The nftables table that decides which packets with a pod's address may arrive unencrypted.
//!
//! WireGuard shows which node a packet comes from. On any other link of the machine a source address shows nothing, so
//! packets that claim to be from a pod are dropped there. The exception are the [`Lane`]s of a trusted LAN.

mod lanes;

use std::collections::BTreeMap;

use ipnet::IpNet;
use litek8s_nft::{
    Chain, CtStatus, Family, Field, Hook, Match, Nat, Rule, Selector, Set, Statement, Table, Test, Verdict,
};

use super::{LINK_PREFIX, Lane, MeshGateways, pod_side};

/// The name of the table, in family `inet`.
pub const ROUTED_TABLE: &str = "litek8s-routed";
/// The routing protocol number of the rules and routes for plain routing.
pub const ROUTED_PROTOCOL: u8 = 119;
/// The bit of the conntrack mark for connections that have used a lane.
pub const ROUTED_MARK: u32 = 0x0800_0000;
/// The bit of the packet mark that keeps a packet to a neighbour's pod in WireGuard.
pub const OFF_LANE_MARK: u32 = 0x200;
/// The bit of the packet mark of a tunnel's packets on a lane. An arriving one passes it on to the packet inside.
pub const LANE_TUNNEL_MARK: u32 = 0x400;
/// The first and last UDP port of the tunnels: that for the clients of gateways, and that for clients' addresses.
pub const TUNNEL_PORTS: (u16, u16) = (8474, 8475);

/// Before connection tracking, and before the tunnels' own filters.
const RAW_PRIORITY: i32 = -310;
/// After the source NAT of tunnels and VIPs, and before that of Services.
const SNAT_PRIORITY: i32 = 99;

/// The inputs of the table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoutedFilter {
    /// The pod networks of this node.
    pub own: Vec<IpNet>,
    /// The pod networks that are guarded.
    pub pods: Vec<IpNet>,
    /// The lanes, by the name of their interface.
    pub lanes: BTreeMap<String, Vec<Lane>>,
    /// The gateways.
    pub gateways: MeshGateways,
    /// Whether the node has a tunnel for clients' addresses or for the clients of gateways.
    pub has_tunnels: bool,
    /// Whether the node's own connections get the address of a VPN that admits no replies from other links.
    pub has_strict_vpn: bool,
    /// Whether another program filters packets. Only then are the packets of the lanes counted for a [`Crossing`].
    pub has_firewall: bool,
}

/// A kind of packet on a lane that the host's firewall may drop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Crossing {
    /// A connection from a neighbour.
    FromNeighbour,
    /// A client's connection that this node passes on to a neighbour's pod.
    FromClient,
    /// A tunnel's packet from a neighbour.
    TunnelIn,
    /// A tunnel's packet to a neighbour.
    TunnelOut,
}

impl Crossing {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::FromNeighbour, Self::FromClient, Self::TunnelIn, Self::TunnelOut];

    /// The chain that counts these packets before the host's firewall, and the one that counts them after it.
    pub fn counters(self) -> [String; 2] {
        let kind = match self {
            Self::FromNeighbour => "neighbours",
            Self::FromClient => "clients",
            Self::TunnelIn => "tunnels-in",
            Self::TunnelOut => "tunnels-out",
        };
        ["before", "after"].map(|side| format!("{side}-firewall-{kind}"))
    }
}

impl RoutedFilter {
    /// The filter as an nftables table.
    pub fn table(&self) -> Table {
        let mut table = Table::new(ROUTED_TABLE);
        let mut guard = vec![accept([Match::input_prefix(LINK_PREFIX)])];
        for family in Family::ALL {
            let pods = add_set(&mut table, "pods", family, self.pods.iter().copied());
            guard.push(Rule::new([Match::member([Selector::Source(family)], pods)], [goto("from-pods")]));
        }
        table.chains.insert("guard".into(), Chain::filter(Hook::Prerouting, RAW_PRIORITY, guard));
        lanes::add_to(&mut table, self);
        append(&mut table, "from-pods", [accept([Match::input("lo")]), Rule::always(Verdict::Drop)]);
        // The node chooses its address before a Service's is translated, and wg-quick would drop a local pod's reply.
        for own in self.own.iter().filter(|_| self.has_strict_vpn) {
            let matches =
                [is_translated(), Match::destination(*own), !Match::output("lo"), Test::LocalSource.into()];
            let snat = Statement::Snat { to: Nat::Address(pod_side(*own)), fully_random: true };
            source_nat(&mut table).push(Rule::new(matches, [snat]));
        }
        table
    }

    /// The destinations of the gateways that a lane leads to, with the priorities of their rules.
    pub fn gateways_behind(&self, lane: &Lane) -> impl Iterator<Item = (IpNet, u32)> {
        let is_behind = |destination: &IpNet| {
            let pod = self.gateways.remote.get(destination);
            lane.carries_gateways && pod.is_some_and(|pod| lane.pods.contains(pod))
        };
        let all = self.gateways.priorities.iter().map(|(destination, priority)| (*destination, *priority));
        all.filter(move |(destination, _)| is_behind(destination))
    }

    /// Whether the tunnels' packets take a lane.
    pub fn routes_tunnels(&self, lane: &Lane) -> bool {
        self.has_tunnels && lane.is_routed && lane.carries_tunnels
    }
}

/// Adds a set of the networks of one family, and returns its name.
fn add_set(table: &mut Table, stem: &str, family: Family, networks: impl Iterator<Item = IpNet>) -> String {
    let name = format!("{stem}{}", if family == Family::V4 { 4 } else { 6 });
    let networks: Vec<IpNet> = networks.filter(|network| Family::of(network.addr()) == family).collect();
    let mut set = Set::new([Field::Address(family)]).interval();
    IpNet::aggregate(&networks).into_iter().for_each(|network| set.insert([network.into()]));
    table.sets.insert(name.clone(), set);
    name
}

fn append(table: &mut Table, chain: &str, rules: impl IntoIterator<Item = Rule>) {
    table.chains.entry(chain.to_owned()).or_default().rules.extend(rules);
}

fn source_nat(table: &mut Table) -> &mut Vec<Rule> {
    let chain = table.chains.entry("source-nat".to_owned());
    &mut chain.or_insert_with(|| Chain::nat(Hook::Postrouting, SNAT_PRIORITY, [])).rules
}

fn accept(matches: impl IntoIterator<Item = Match>) -> Rule {
    Rule::new(matches, [Verdict::Accept.into()])
}

fn goto(chain: &str) -> Statement {
    Verdict::Goto(chain.to_owned()).into()
}

fn is_translated() -> Match {
    Test::CtStatus(CtStatus::DNAT).into()
}
