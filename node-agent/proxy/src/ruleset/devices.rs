//! What the table has besides its skeleton while a Service has an endpoint on the LAN of a node.
//!
//! ```text
//! client ─► DNAT to the device ─► DEVICE, the node's number ─► SNAT to 10.42.A.1 ─► litek8s-vx ─┐
//! device ◄─ masquerade ◄─ DEVICE, if its address and port are an endpoint ◄─ litek8s-vx ◄───────┘
//! ```
//!
//! The mark chooses the node, and no route to the device is needed. So two homes may use the same addresses.
//!
//! One Service cannot use the same address in two homes, and a node cannot reach a device that has one of the node's
//! own addresses.

use ipnet::IpNet;
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Family, Hook, Match, Nat, Rule, Selector, Set, Statement, Table, Test,
    Verdict,
};
use litek8s_plan::mesh::pod_side;

use super::layout::{CLUSTER_IPS, name};
use crate::frontend::Address;
use crate::tunnel::{DEVICE_BIT, ENTRY_NODE, LINK};

pub(super) const OWN: &str = "own-devices";
const ROUTES: &str = "device-routes";
const NODE_PORT_ROUTES: &str = "node-port-device-routes";
/// After connection tracking, and before the tunnel's filter (-195).
const ARRIVAL_PRIORITY: i32 = -196;
/// After DNAT.
const CHOICE_PRIORITY: i32 = -85;
/// Before the chains of VIPs, and before all other source NAT.
const DEPARTURE_PRIORITY: i32 = -290;
const SNAT_PRIORITY: i32 = 75;

/// The name of the map that has a frontend's devices.
pub(super) fn routes(address: Address) -> String {
    name(if address.is_of_node() { NODE_PORT_ROUTES } else { ROUTES }, address.family())
}

pub(super) fn mark_chain_name(mark: u32) -> String {
    format!("device-{mark:x}")
}

pub(super) fn mark_chain(mark: u32) -> Chain {
    Chain::regular([Rule::always(Statement::SetCtMark { mask: DEVICE_BIT | ENTRY_NODE, value: mark })])
}

pub(super) fn add_to(skeleton: &mut Table, families: impl Iterator<Item = Family>, pod_networks: &[IpNet]) {
    let is_device = || Match::is(Selector::CtMark(DEVICE_BIT), Datum::Mark(DEVICE_BIT));
    let is_translated = || Match::from(Test::CtStatus(CtStatus::DNAT));
    let is_new = || Match::from(Test::CtState(CtState::NEW));
    let (mut arrival, mut choice, mut snat) = (Vec::new(), Vec::new(), Vec::new());
    for family in families {
        let (original, device) = (Selector::OriginalDestination(family), Selector::Destination(family));
        let at_node = [Selector::Protocol, Selector::OriginalDestinationPort, device];
        let at_address = [&[original], at_node.as_slice()].concat();
        let socket = [device, Selector::Protocol, Selector::DestinationPort];
        let fields = |key: &[Selector]| key.iter().copied().map(Selector::field).collect::<Vec<_>>();
        skeleton.sets.extend([
            (name(ROUTES, family), Set::verdict_map(fields(&at_address))),
            (name(NODE_PORT_ROUTES, family), Set::verdict_map(fields(&at_node))),
            (name(OWN, family), Set::new(fields(&socket))),
        ]);
        let lookup = |key: Vec<Selector>, stem| [Statement::VerdictMap(key, name(stem, family))];
        let to_cluster_ip = Match::member([original], name(CLUSTER_IPS, family));
        choice.push(Rule::new([is_new(), is_translated()], lookup(at_address, ROUTES)));
        choice.push(Rule::new(
            [is_new(), is_translated(), !to_cluster_ip],
            lookup(at_node.into(), NODE_PORT_ROUTES),
        ));
        let is_published = [Match::input(LINK), is_new(), Match::member(socket, name(OWN, family))];
        arrival.push(Rule::new(is_published, [Statement::SetCtMark { mask: DEVICE_BIT, value: DEVICE_BIT }]));
        for pods in pod_networks.iter().filter(|pods| Family::of(pods.addr()) == family) {
            let to_own = Statement::Snat { to: Nat::Address(pod_side(*pods)), fully_random: true };
            snat.push(Rule::new([Test::Family(family).into(), is_device(), Match::output(LINK)], [to_own]));
        }
    }
    snat.push(Rule::new([is_device(), !is_translated()], [Statement::Masquerade { fully_random: true }]));
    let departure = [
        // A VIP's mark would route the outer packet.
        Rule::new(
            [is_device(), Match::output(LINK)],
            [Statement::SetMark { mask: u32::MAX, value: 0 }, Verdict::Accept.into()],
        ),
        // Without the tunnel it would reach whatever has the device's address here.
        Rule::new([is_device(), is_new(), is_translated()], [Verdict::Drop.into()]),
    ];
    let chains = [
        ("devices-arrival", Chain::filter(Hook::Prerouting, ARRIVAL_PRIORITY, arrival)),
        ("devices-prerouting", Chain::filter(Hook::Prerouting, CHOICE_PRIORITY, choice.clone())),
        ("devices-output", Chain::filter(Hook::Output, CHOICE_PRIORITY, choice)),
        ("devices-departure", Chain::filter(Hook::Postrouting, DEPARTURE_PRIORITY, departure)),
        ("devices-postrouting", Chain::nat(Hook::Postrouting, SNAT_PRIORITY, snat)),
    ];
    skeleton.chains.extend(chains.map(|(name, chain)| (name.to_owned(), chain)));
}
