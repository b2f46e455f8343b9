//! What the table has besides its skeleton while a Service needs the [tunnel](crate::tunnel).

use litek8s_nft::{Chain, Family, Field, Hook, Match, Rule, Selector, Set, Statement, Table, Test};

use super::layout::{name, to_host_pod};
use crate::frontend::Address;
use crate::tunnel::{LINK, PRESERVE};

const ADDRESSES: &str = "preserved-services";
const NODE_PORTS: &str = "preserved-node-ports";
/// Before all source NAT, after which no further chain of type `nat` runs.
const UNMARK_PRIORITY: i32 = 70;

/// The name of the set that has a frontend.
pub(super) fn set(address: Address) -> String {
    name(if address.is_of_node() { NODE_PORTS } else { ADDRESSES }, address.family())
}

/// Gives [`PRESERVE`] to the connections to those frontends, and leaves it to the ones that enter the tunnel.
pub(super) fn add_to(skeleton: &mut Table, family: Family) {
    let port = [Selector::Protocol, Selector::DestinationPort];
    let socket = [Selector::Destination(family), Selector::Protocol, Selector::DestinationPort];
    skeleton.sets.insert(name(ADDRESSES, family), Set::new(socket.map(Selector::field)));
    skeleton.sets.insert(name(NODE_PORTS, family), Set::new([Field::Protocol, Field::Port]));
    let mark = |value| [Statement::SetCtMark { mask: PRESERVE, value }];
    let to_address = || Match::member(socket, name(ADDRESSES, family));
    // A node connects to a VIP that it holds from that VIP. The pod's node may hold it too, and would drop the packets.
    let from_address = Match::member(
        [Selector::Source(family), Selector::Protocol, Selector::DestinationPort],
        name(ADDRESSES, family),
    );
    let at_node = [
        Match::member(port, name(NODE_PORTS, family)),
        Test::Family(family).into(),
        Test::LocalDestination.into(),
    ];
    let to_port = Rule::new(at_node, mark(PRESERVE));
    let from_link = [Test::Family(family).into(), Match::input(LINK), Test::LocalDestination.into()];
    let rules = [
        ("prerouting-services", Rule::new([to_address()], mark(PRESERVE))),
        ("prerouting-services", Rule::new(from_link, [to_host_pod(family)])),
        ("output-services", Rule::new([to_address(), !from_address], mark(PRESERVE))),
        ("prerouting-node-ports", to_port.clone()),
        ("output-node-ports", to_port),
    ];
    let elsewhere = Rule::new([!Match::output(LINK)], mark(0));
    skeleton.chains.extend([
        ("preserved-input".to_owned(), Chain::nat(Hook::Input, UNMARK_PRIORITY, [Rule::new([], mark(0))])),
        ("preserved-postrouting".to_owned(), Chain::nat(Hook::Postrouting, UNMARK_PRIORITY, [elsewhere])),
    ]);
    for (chain, rule) in rules {
        skeleton.chains.entry(chain.to_owned()).or_default().rules.insert(0, rule);
    }
}
