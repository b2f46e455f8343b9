//! The link, and the rules and routes that lead a marked packet to its node. Pure.
//!
//! ```text
//! 60: fwmark 0/0xfff00000 goto 62              all other traffic skips the rules of the nodes
//! 60: iif litek8s-vx goto 62                   here the mark names the sender
//! 61: fwmark NODE/0xfff00000 lookup TABLE      default encap ip dst 10.42.N.1 dev litek8s-vx
//! 62: nop
//! ```
//!
//! With the sender's mark, the reverse path of an arriving packet is the tunnel. So it passes a strict `rp_filter` and
//! firewalld's filter for IPv6, also on a node without a route to the client.

use std::collections::BTreeMap;

use ipnet::IpNet;
use litek8s_kernel::{PolicyAction, PolicyRoute, PolicyRule, Routing, Vxlan};
use litek8s_plan::mesh::LEAST_MTU;
use litek8s_plan::{Family, RouteKey};

use super::names::{LINK, PORT, REMOTE_NODE, SOURCE_PORTS};
use super::peers::{Peer, Peers};

/// Before the rules of gateways and VIPs, which must not divert a reply.
const FIRST_PRIORITY: u32 = 60;
const NODE_PRIORITY: u32 = 61;
const LAST_PRIORITY: u32 = 62;
/// A node's route table is this plus its number.
const TABLES: u32 = 0x4c38_0000;

/// How large the mesh's packets may be, in bytes.
#[derive(Debug)]
pub(super) struct MeshMtu {
    pub(super) device: u32,
    /// For the pod networks whose path carries less.
    pub(super) paths: BTreeMap<IpNet, u32>,
}

impl MeshMtu {
    /// What is left beside the outer headers of IP, UDP and VXLAN-GPE. IPv6 gets its minimum, by fragmentation of
    /// the outer packet.
    fn inside(&self, peer: &Peer<'_>, family: Family) -> u32 {
        let path = peer.node.pod_networks.iter().filter_map(|network| self.paths.get(network)).min();
        let left = path.unwrap_or(&self.device).saturating_sub(if peer.remote.is_ipv4() { 36 } else { 56 });
        if family == Family::V6 { left.max(LEAST_MTU) } else { left }
    }
}

pub(super) fn routing(peers: &Peers<'_>, mtu: &MeshMtu) -> Routing {
    let (mut routing, mut link) = (Routing::default(), Vxlan::new(PORT, mtu.device));
    (link.src_valid_mark, link.source_ports) = (true, Some(SOURCE_PORTS));
    routing.vxlan = Some(link);
    for family in peers.own_networks.iter().map(|network| Family::of(network.addr())) {
        let mut unmarked = PolicyRule::new(family, FIRST_PRIORITY, PolicyAction::Goto(LAST_PRIORITY));
        let mut arrived = unmarked.clone();
        (unmarked.mask, arrived.input) = (REMOTE_NODE, Some(LINK.to_owned()));
        routing.rules.extend([unmarked, arrived, PolicyRule::new(family, LAST_PRIORITY, PolicyAction::Nop)]);
        for peer in &peers.others {
            let table = TABLES + peer.number;
            let mut rule = PolicyRule::new(family, NODE_PRIORITY, PolicyAction::Lookup(table));
            (rule.mark, rule.mask) = (peer.mark(REMOTE_NODE), REMOTE_NODE);
            routing.rules.insert(rule);
            let mtu = Some(mtu.inside(peer, family));
            let route = PolicyRoute::Tunnel { vni: 1, local: peer.local, remote: peer.remote, mtu };
            routing.routes.insert(RouteKey { table, destination: family.everywhere(), metric: 1 }, route);
        }
    }
    routing
}
