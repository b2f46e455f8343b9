//! What a node keeps closed: at a VIP, the ports that are not its Service's; towards the outside, the pods that are too
//! new to be known.
//!
//! The ports are filtered in a table of their own, before destination NAT. After it, a NodePort or a host port that is
//! reached at a VIP could not be told from the Service's port. That chain is of type `nat`, so only the first packet of a
//! connection passes it. A second chain at the input hook has what a `nat` chain does not see, such as invalid segments.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Field, Hook, Match, Rule, Selector, Set, Statement, Table, Test,
    Verdict, protocol,
};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Desired, Family, Observed};

/// The name of the table that filters ports, in family `inet`.
pub const PORTS_TABLE: &str = "netwrangler-ports";
/// Before all destination NAT, and before the filter of kube-proxy (-110).
const PRIORITY: i32 = -120;
/// The chain for packets to a closed VIP.
const CLOSED: &str = "closed";

/// The inputs of a plan besides its [`Facts`](crate::Facts).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filters {
    /// By VIP, with the prefix length of its network. A VIP without an entry is not filtered.
    pub ports: BTreeMap<IpNet, VipPorts>,
    /// The networks of this node's pods. Their addresses leave the cluster only with a VIP, except for `unguarded_pods`.
    pub pod_networks: Vec<IpNet>,
    /// The pods that are known not to need a VIP.
    pub unguarded_pods: BTreeSet<IpAddr>,
    /// The addresses of other nodes that no gateway exempts, because a gateway had them first.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unconfirmed_nodes: BTreeSet<IpAddr>,
    /// The cluster IPs of the Service `kubernetes`. Guarded pods reach it wherever the node sends it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub api_service: BTreeSet<IpAddr>,
}

/// The ports of one VIP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipPorts {
    /// Those of its Service, each as IP protocol number and port.
    pub service: BTreeSet<(u8, u16)>,
    /// Whether all others are open.
    #[serde(deserialize_with = "null_is_false")]
    pub others_open: bool,
}

/// 0.4.0 saved `null` for a Service without the annotation.
fn null_is_false<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Option::<bool>::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl Filters {
    /// The table [`PORTS_TABLE`] for the VIPs that are on the node or about to be; `None` if none of them is closed.
    pub fn ports_table(&self, desired: &Desired, observed: &Observed) -> Option<Table> {
        let closed = self.closed(desired, observed);
        (!closed.is_empty()).then(|| table(&closed))
    }

    /// The VIPs that [`ports_table`](Self::ports_table) closes.
    pub fn closed_vips(&self, desired: &Desired, observed: &Observed) -> BTreeSet<IpAddr> {
        self.closed(desired, observed).into_iter().map(|(vip, _)| vip).collect()
    }

    fn closed(&self, desired: &Desired, observed: &Observed) -> Vec<(IpAddr, &VipPorts)> {
        let present: BTreeSet<IpNet> =
            desired.addresses.keys().chain(observed.addresses.keys()).map(|key| key.address).collect();
        let closed = self.ports.iter().filter(|(vip, ports)| present.contains(*vip) && !ports.others_open);
        closed.map(|(vip, ports)| (vip.addr(), ports)).collect()
    }
}

fn table(closed: &[(IpAddr, &VipPorts)]) -> Table {
    let accept = |condition: Match| Rule::new([condition], [Verdict::Accept.into()]);
    let mut table = Table::new(PORTS_TABLE);
    let mut entry = vec![
        // Replies to egress and to the node's own connections have a VIP as their destination too.
        accept(Test::CtState(CtState::ESTABLISHED | CtState::RELATED).into()),
        accept(Match::input("lo")),
    ];
    // ICMPv6 includes neighbour discovery, which is not tracked.
    let mut rules = vec![accept(Match::protocol(protocol::ICMP)), accept(Match::protocol(protocol::ICMPV6))];
    for (family, suffix) in [(Family::V4, "ipv4"), (Family::V6, "ipv6")] {
        let mut vips = Set::new([Field::Address(family)]);
        let mut ports = Set::new([Field::Address(family), Field::Protocol, Field::Port]);
        for &(vip, open) in closed.iter().filter(|(vip, _)| Family::of(*vip) == family) {
            vips.insert([Datum::from(vip)]);
            for &(protocol, port) in &open.service {
                ports.insert([Datum::from(vip), Datum::Protocol(protocol), Datum::port(port)]);
            }
        }
        let (vips_name, ports_name) = (format!("closed-vips-{suffix}"), format!("service-ports-{suffix}"));
        let destination = Selector::Destination(family);
        let goto = Verdict::Goto(CLOSED.to_owned());
        entry.push(Rule::new([Match::member([destination], &vips_name)], [goto.into()]));
        rules.push(accept(Match::member(
            [destination, Selector::Protocol, Selector::DestinationPort],
            &ports_name,
        )));
        table.sets.extend([(vips_name, vips), (ports_name, ports)]);
    }
    // A rejection would be sent from the node's own address, perhaps into another network.
    rules.push(Rule::new([], [Statement::Counter, Verdict::Drop.into()]));
    let mut input = entry.clone();
    input.insert(1, accept(Test::CtStatus(CtStatus::DNAT).into()));
    table.chains.insert("new-connections".to_owned(), Chain::nat(Hook::Prerouting, PRIORITY, entry));
    table.chains.insert("untranslated".to_owned(), Chain::filter(Hook::Input, PRIORITY, input));
    table.chains.insert(CLOSED.to_owned(), Chain::regular(rules));
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile::golden_facts;
    use crate::{Interface, Plan, compile};

    /// The text of the table for one VIP, on a node that has an address of its own in the VIP's network.
    fn text(others_open: bool) -> Option<String> {
        let desired = compile(&golden_facts()).desired;
        let vip = desired.addresses.keys().next().unwrap().address;
        let ports = VipPorts { service: [(protocol::TCP, 80)].into(), others_open };
        let absent = ("192.0.2.77/24".parse().unwrap(), VipPorts { others_open: false, ..ports.clone() });
        let filters = Filters { ports: [(vip, ports), absent].into(), ..Filters::default() };
        let own = Interface { foreign: [vip.hosts().next().unwrap().into()].into(), ..Interface::default() };
        let observed = Observed { interfaces: [("eth1".to_owned(), own)].into(), ..Observed::default() };
        filters.ports_table(&desired, &observed).map(|table| table.to_string())
    }

    #[test]
    fn a_vip_is_closed_unless_its_service_opens_it() {
        let closed = text(false).unwrap();
        assert!(closed.contains(" . tcp . 80") && !closed.contains("192.0.2.77"), "{closed}");
        assert_eq!(text(true), None);
    }

    #[test]
    fn unknown_pods_are_dropped_after_guarded_ones_are_refused() {
        let mut facts = golden_facts();
        facts.guarded = ["10.42.1.2".parse().unwrap()].into();
        let filters = Filters {
            pod_networks: vec!["10.42.1.0/24".parse().unwrap(), "fd42::/64".parse().unwrap()],
            unguarded_pods: ["10.42.1.3".parse().unwrap()].into(),
            ..Filters::default()
        };
        let table = Plan::compile(&facts, &filters).desired.nft.unwrap();
        let rules: Vec<String> =
            table.chains["filter-forward"].rules.iter().map(ToString::to_string).collect();
        let position = |rule: &str| rules.iter().position(|found| found.ends_with(rule)).unwrap();
        let order = [
            "@vip-marks return",
            "@guarded-pods goto guard",
            "ct original ip saddr @unguarded-pods return",
            "ct original ip saddr @pod-networks drop",
            "ct original ip6 saddr @pod-networks-ipv6 drop",
        ];
        assert!(order.map(position).is_sorted(), "{rules:#?}");
    }
}
