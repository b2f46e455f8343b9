//! The nftables tables of a node's pods: masquerading, and host ports.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net};
use litek8s_nft::{
    Chain, CtStatus, Datum, Family, Field, Hook, Match, Nat, Rule, Selector, Statement, Table, Test, Verdict,
};

use crate::mesh::{LINK_PREFIX, ROUTED_MARK, pod_side};
use crate::nft::{in_set, set_of};

/// The name of the table that masquerades, in family `inet`.
pub const PODS_TABLE: &str = "litek8s-pods";
/// The name of the table of host ports, in family `inet`.
pub const HOST_PORTS_TABLE: &str = "litek8s-host-ports";

/// The lowest priority that a chain of type `nat` can have. A chain that translates a packet hides it from later ones.
pub const FIRST_NAT_PRIORITY: i32 = -199;

const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8));
/// The chain with a rule for each host port.
const PORTS: &str = "ports";

/// A port of the node, and where it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortMapping {
    /// The node's address; `None` for all of the pod's family.
    pub host_ip: Option<IpAddr>,
    /// The number of the IP protocol.
    pub protocol: u8,
    /// The port on the node.
    pub host_port: u16,
    /// The pod's address, with the prefix length of its network.
    pub pod: IpNet,
    /// The port in the pod.
    pub pod_port: u16,
}

/// The table that masquerades packets from these pod networks, unless they stay in the cluster: on one of its links, or
/// on a trusted LAN. It drops the new connections of the `limited` addresses. `None` without networks.
///
/// Its chains are of type `nat`, so only the first packet of a connection passes them.
pub fn pods_table(networks: &[IpNet], limited: &[IpAddr]) -> Option<Table> {
    if networks.is_empty() {
        return None;
    }
    let routed = Match::is(Selector::CtMark(ROUTED_MARK), Datum::Mark(ROUTED_MARK));
    let inside =
        [Match::output_prefix(LINK_PREFIX), routed].map(|test| Rule::new([test], [Verdict::Accept.into()]));
    let masquerade = || [Statement::Masquerade { fully_random: false }];
    let leaving = networks.iter().map(|network| Rule::new([Match::source(*network)], masquerade()));
    let mut table = Table::new(PODS_TABLE);
    // After `srcnat` (100), and so after pods with a VIP got it as their source: the first translation of a connection
    // counts.
    table
        .chains
        .insert("leaving".into(), Chain::nat(Hook::Postrouting, 110, inside.into_iter().chain(leaving)));
    if !limited.is_empty() {
        let rules = [(Family::V4, "limited-ipv4"), (Family::V6, "limited-ipv6")].map(|(family, name)| {
            let addresses = limited.iter().copied().filter(|address| Family::of(*address) == family);
            table.sets.insert(name.to_owned(), set_of(Field::Address(family), addresses));
            in_set(Selector::Source(family), name, Verdict::Drop)
        });
        table.chains.insert("limits".into(), Chain::nat(Hook::Prerouting, FIRST_NAT_PRIORITY, rules));
    }
    Some(table)
}

/// The table that leads ports of the node to pods. `None` without mappings.
///
/// A client keeps its address. Only the node's own loopback and the target itself get the pod's gateway as their source,
/// because their answers would otherwise not come back through the translation. The table also keeps pods away from the
/// node's loopback addresses, which `route_localnet` on their links would expose (CVE-2020-8558).
pub fn host_ports_table(mappings: &[PortMapping]) -> Option<Table> {
    if mappings.is_empty() {
        return None;
    }
    let skip = |network: IpNet| Rule::new([Match::destination(network)], [Verdict::Accept.into()]);
    let enter = || Rule::always(Verdict::Jump(PORTS.to_owned()));
    // The kernel routes nothing from ::1.
    let ports = [skip(IpAddr::V6(Ipv6Addr::LOCALHOST).into())].into_iter().chain(mappings.iter().map(dnat));
    let snat = mappings.iter().flat_map(snat);
    let guards = [Match::source(LOOPBACK), Match::destination(LOOPBACK)]
        .map(|loopback| Rule::new([Match::input_prefix(LINK_PREFIX), loopback], [Verdict::Drop.into()]));
    let chains = [
        (PORTS, Chain::regular(ports)),
        // A neighbour must not reach a port that was opened on loopback only.
        ("prerouting", Chain::nat(Hook::Prerouting, -100, [skip(LOOPBACK), enter()])),
        ("output", Chain::nat(Hook::Output, -100, [enter()])),
        // Before the SNAT to a VIP.
        ("postrouting", Chain::nat(Hook::Postrouting, 90, snat)),
        // Before connection tracking.
        ("guard-loopback", Chain::filter(Hook::Prerouting, -300, guards)),
    ];
    let mut table = Table::new(HOST_PORTS_TABLE);
    table.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
    Some(table)
}

fn dnat(mapping: &PortMapping) -> Rule {
    let pod = SocketAddr::new(mapping.pod.addr(), mapping.pod_port);
    let mut matches = vec![Match::protocol(mapping.protocol), Match::destination_port(mapping.host_port)];
    matches.extend(mapping.host_ip.map(Match::destination));
    matches.extend([Test::Family(Family::of(pod.ip())), Test::LocalDestination].map(Match::from));
    Rule::new(matches, [Statement::Dnat(Nat::Socket(pod))])
}

fn snat(mapping: &PortMapping) -> Vec<Rule> {
    let pod = mapping.pod.addr();
    let sources = [IpNet::from(pod), LOOPBACK].into_iter();
    let rules = sources.filter(|source| source.addr().is_ipv4() == pod.is_ipv4()).map(|source| {
        let matches = [
            Test::CtStatus(CtStatus::DNAT).into(),
            Match::destination(pod),
            Match::protocol(mapping.protocol),
            Match::destination_port(mapping.pod_port),
            Match::source(source),
        ];
        Rule::new(matches, [Statement::Snat { to: Nat::Address(pod_side(mapping.pod)), fully_random: false }])
    });
    rules.collect()
}
