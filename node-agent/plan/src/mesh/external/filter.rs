//! The chains with which a relay confines its external peers to pods, Services and DNS. A node without such peers has
//! none of them.
//!
//! WireGuard accepts only a peer's own addresses from it, so the source identifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Family, Field, Hook, Match, Nat, Rule, Selector, Set, Statement, Table,
    Test, Verdict,
};

use crate::mesh::DEVICE;
use crate::mesh::filter::{FORWARD_PRIORITY, OverlayFilter};
use crate::{PeerKey, VipPorts};

const DESTINATIONS: &str = "from-peers";
const SOURCE_NAT: &str = "peers-source";
const DNS_DEVICE: &str = "litek8s-dns";
/// Before connection tracking, and so before any destination is translated.
const RAW_PRIORITY: i32 = -290;
/// Before the source NAT of VIPs (90) and of Service proxies (100).
const SNAT_PRIORITY: i32 = 80;

/// The external peers of this node, and where they may send to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExternalFilter {
    pub(super) peers: BTreeMap<PeerKey, Vec<IpAddr>>,
    /// The pod networks, and the nodes' own addresses in them.
    pub(super) pods: BTreeSet<IpNet>,
    pub(super) nodes: BTreeSet<IpAddr>,
    /// The VIPs that this node may hold, with protocol and port of their Services.
    vip_ports: BTreeSet<(IpAddr, u8, u16)>,
}

impl ExternalFilter {
    /// The addresses of each peer.
    pub fn peers(&self) -> &BTreeMap<PeerKey, Vec<IpAddr>> {
        &self.peers
    }

    /// Opens the Services' ports at these VIPs, which are closed like every address of the node while it holds them.
    pub fn allow_vips(&mut self, vips: &BTreeMap<IpNet, VipPorts>) {
        for (vip, ports) in vips.iter().filter(|_| !self.peers.is_empty()) {
            self.vip_ports.extend(ports.service.iter().map(|&(protocol, port)| (vip.addr(), protocol, port)));
        }
    }

    /// The table of `overlay`, with the chains for the peers.
    pub fn table(&self, overlay: &OverlayFilter) -> Table {
        let mut table = overlay.table();
        if self.peers.is_empty() {
            return table;
        }
        let [mut arriving, mut input, mut forward, mut leaving] = [const { Vec::new() }; 4];
        for family in [Family::V4, Family::V6] {
            self.add_sets(&mut table, family);
            let from_peer = || Match::member([Selector::Source(family)], name("peers", family));
            let to = |stem| Match::member([Selector::Destination(family)], name(stem, family));
            let to_vip = Match::member(socket(family), name("vip-ports", family));
            let accept_vips = Rule::new([from_peer(), to_vip], [Verdict::Accept.into()]);
            arriving.push(accept_vips.clone());
            // A pod with `hostNetwork` may listen at the VIP itself.
            input.push(accept_vips);
            // A node would pass packets on as its own, from its node ports and tunnels.
            arriving.push(deny([from_peer(), Test::LocalDestination.into()]));
            arriving.push(deny([from_peer(), to("nodes")]));
            // Two rules: a packet without a connection has no status, and matches no test of it.
            input.push(Rule::new([from_peer(), translated()], [Verdict::Accept.into()]));
            input.push(deny([from_peer()]));
            let reply = Match::from(Test::CtState(CtState::ESTABLISHED | CtState::RELATED));
            forward.push(deny([to("peers"), !reply]));
            forward.push(goto([from_peer()], DESTINATIONS));
            leaving.push(goto([from_peer(), translated()], SOURCE_NAT));
        }
        let chains = [
            ("peers-prerouting", Chain::filter(Hook::Prerouting, RAW_PRIORITY, arriving)),
            ("peers-input", Chain::filter(Hook::Input, 0, input)),
            ("peers-forward", Chain::filter(Hook::Forward, FORWARD_PRIORITY, forward)),
            ("peers-postrouting", Chain::nat(Hook::Postrouting, SNAT_PRIORITY, leaving)),
            (DESTINATIONS, self.destinations()),
            (SOURCE_NAT, self.source_nat()),
        ];
        table.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
        table
    }

    fn add_sets(&self, table: &mut Table, family: Family) {
        let (field, is_of_family) = ([Field::Address(family)], |ip: &&IpAddr| Family::of(**ip) == family);
        let (mut peers, mut nodes, mut sources) = (Set::new(field), Set::new(field), Set::map(field, field));
        for &address in self.peers.values().flatten().filter(is_of_family) {
            peers.insert([Datum::from(address)]);
            sources.put([Datum::from(address)], [Datum::from(address)]);
        }
        self.nodes.iter().filter(is_of_family).for_each(|address| nodes.insert([Datum::from(*address)]));
        let mut vips = Set::new(socket(family).map(Selector::field));
        for &(vip, protocol, port) in self.vip_ports.iter().filter(|(vip, ..)| Family::of(*vip) == family) {
            vips.insert([Datum::from(vip), Datum::Protocol(protocol), Datum::port(port)]);
        }
        let sets = [("peers", peers), ("nodes", nodes), ("peer-sources", sources), ("vip-ports", vips)];
        table.sets.extend(sets.map(|(stem, set)| (name(stem, family), set)));
    }

    fn destinations(&self) -> Chain {
        let pods = self.pods.iter().map(|pods| Match::destination(*pods));
        let allowed = [translated(), Match::output(DNS_DEVICE)].into_iter().chain(pods);
        let allowed = allowed.map(|to| Rule::new([to], [Verdict::Accept.into()]));
        Chain::regular(allowed.chain([Rule::always(Verdict::Drop)]))
    }

    /// The first source NAT of a connection counts. Translating a peer to itself therefore keeps every Service proxy from
    /// giving it the node's address, which policies would let pass. An endpoint outside the mesh has no route to a peer.
    fn source_nat(&self) -> Chain {
        let keep = self.pods.iter().map(|pods| {
            let family = Family::of(pods.addr());
            let to = Nat::AddressMap(family, vec![Selector::Source(family)], name("peer-sources", family));
            Rule::new([Match::destination(*pods)], [Statement::Snat { to, fully_random: false }])
        });
        let masquerade = Rule::new([!Match::output(DEVICE)], [Statement::Masquerade { fully_random: true }]);
        Chain::regular(keep.chain([masquerade]))
    }
}

fn name(stem: &str, family: Family) -> String {
    match family {
        Family::V4 => format!("{stem}-ipv4"),
        Family::V6 => format!("{stem}-ipv6"),
    }
}

fn socket(family: Family) -> [Selector; 3] {
    [Selector::Destination(family), Selector::Protocol, Selector::DestinationPort]
}

/// Connections to a Service.
fn translated() -> Match {
    Test::CtStatus(CtStatus::DNAT).into()
}

fn deny<const N: usize>(matches: [Match; N]) -> Rule {
    Rule::new(matches, [Verdict::Drop.into()])
}

fn goto<const N: usize>(matches: [Match; N], chain: &str) -> Rule {
    Rule::new(matches, [Verdict::Goto(chain.to_owned()).into()])
}
