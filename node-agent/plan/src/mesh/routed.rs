//! The nftables table that decides which packets with a pod's address may arrive unencrypted.
//!
//! WireGuard shows which node a packet comes from. On any other link of the machine a source address shows nothing, so
//! packets that claim to be from a pod are dropped there. The exception are the [`Lane`]s of a trusted LAN.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use litek8s_nft::{
    Chain, CtState, Family, Field, Hook, Match, Rule, Selector, Set, Statement, Table, Test, Verdict,
};

use super::{DEVICE, Lane};

/// The name of the table, in family `inet`.
pub const ROUTED_TABLE: &str = "litek8s-routed";
/// The routing protocol number of the rules and routes for plain routing.
pub const ROUTED_PROTOCOL: u8 = 119;
/// The bit of the conntrack mark for connections between pods that have used a lane.
pub const ROUTED_MARK: u32 = 0x0800_0000;

/// The links on which pods' packets arrive.
const CLUSTER_LINKS: [&str; 6] = ["litek8s0", DEVICE, "lo", "litek8s-vx", "litek8s-gw", "litek8s-dns"];
/// Before connection tracking.
const RAW_PRIORITY: i32 = -310;
/// The ICMP types of echo requests and replies.
const PROBE_TYPES: [(Family, u8); 4] =
    [(Family::V4, 8), (Family::V4, 0), (Family::V6, 128), (Family::V6, 129)];

/// The inputs of the table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RoutedFilter {
    /// The pod networks that are guarded.
    pub pods: Vec<IpNet>,
    /// The lanes, by the name of their interface.
    pub lanes: BTreeMap<String, Vec<Lane>>,
}

impl RoutedFilter {
    /// The chain that counts new connections from lanes before the host's firewall, and the one that counts them after it.
    pub const COUNTERS: [&str; 2] = ["before-firewall", "after-firewall"];

    /// The filter as an nftables table.
    pub fn table(&self) -> Table {
        let mut table = Table::new(ROUTED_TABLE);
        let goto = |chain: &str| [Statement::from(Verdict::Goto(chain.to_owned()))];
        let accept = |test: Match| Rule::new([test], [Verdict::Accept.into()]);
        let mut guard = Vec::new();
        let mut from_pods = Vec::from(CLUSTER_LINKS.map(|link| accept(Match::input(link))));
        let (mut before, mut after, mut leaving) = (Vec::new(), Vec::new(), Vec::new());
        for (family, suffix) in [(Family::V4, 4), (Family::V6, 6)] {
            let is_in_family = |network: &IpNet| Family::of(network.addr()) == family;
            let mut add_set = |name: String, networks: Vec<IpNet>| {
                let mut set = Set::new([Field::Address(family)]).interval();
                IpNet::aggregate(&networks).into_iter().for_each(|network| set.insert([network.into()]));
                table.sets.insert(name.clone(), set);
                name
            };
            let pods =
                add_set(format!("pods{suffix}"), self.pods.iter().copied().filter(is_in_family).collect());
            guard.push(Rule::new([Match::member([Selector::Source(family)], pods)], goto("from-pods")));
            for (index, (link, lanes)) in self.lanes.iter().enumerate() {
                let lanes = || lanes.iter().filter(|lane| is_in_family(&lane.pods));
                let Some(own) = lanes().map(|lane| lane.own).collect::<BTreeSet<_>>().pop_first() else {
                    continue;
                };
                let set = add_set(format!("lan{index}-{suffix}"), lanes().map(|lane| lane.pods).collect());
                let from = || [Match::input(link), Match::member([Selector::Source(family)], &*set)];
                let to = [Match::output(link), Match::member([Selector::Destination(family)], &*set)];
                from_pods
                    .push(Rule::new(from().into_iter().chain([Match::destination(own)]), goto("from-lan")));
                let mark = || [Statement::SetCtMark { mask: ROUTED_MARK, value: ROUTED_MARK }];
                let count = Rule::new(
                    from().into_iter().chain([Test::CtState(CtState::NEW).into()]),
                    [Statement::Counter],
                );
                before.extend([Rule::new(from(), mark()), count.clone()]);
                leaving.push(Rule::new(to, mark()));
                after.push(count);
            }
        }
        from_pods.push(Rule::always(Verdict::Drop));
        table.chains.insert("guard".into(), Chain::filter(Hook::Prerouting, RAW_PRIORITY, guard));
        table.chains.insert("from-pods".into(), Chain::regular(from_pods));
        if !before.is_empty() {
            // The node's own ports are reached only through WireGuard.
            let probes = PROBE_TYPES.map(|(family, number)| accept(Test::IcmpType(family, number).into()));
            let others = Rule::new([Test::LocalDestination.into()], [Verdict::Drop.into()]);
            table.chains.insert("from-lan".into(), Chain::regular(probes.into_iter().chain([others])));
            // Our own filters end at -10. iptables is at 0, and firewalld at 10.
            table.chains.insert(Self::COUNTERS[0].into(), Chain::filter(Hook::Forward, -9, before));
            table.chains.insert(Self::COUNTERS[1].into(), Chain::filter(Hook::Forward, 1000, after));
            // Before all masquerading, which would also change this node's probes.
            table.chains.insert("to-lan".into(), Chain::filter(Hook::Postrouting, 0, leaving));
        }
        table
    }
}
