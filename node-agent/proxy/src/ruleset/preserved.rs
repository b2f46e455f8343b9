//! What the table has besides its skeleton while a Service needs the [tunnel](crate::tunnel).

use litek8s_nft::{Chain, Family, Field, Hook, Match, Rule, Selector, Set, Statement, Table, Test};

use super::layout::{name, to_host_pod};
use crate::frontend::{Address, Preserved};
use crate::tunnel::{LINK, PRESERVE};

const ADDRESSES: &str = "preserved-services";
const NODE_PORTS: &str = "preserved-node-ports";
const OWN_NODE_PORTS: &str = "preserved-own-node-ports";
/// Before all source NAT, after which no further chain of type `nat` runs.
const UNMARK_PRIORITY: i32 = 70;

/// The name of the set that has a frontend.
pub(super) fn set(clients: Preserved, address: Address) -> String {
    let stem = match clients {
        Preserved::Node => OWN_NODE_PORTS,
        Preserved::All if address.is_of_node() => NODE_PORTS,
        Preserved::All => ADDRESSES,
    };
    name(stem, address.family())
}

/// Gives [`PRESERVE`] to the connections to those frontends, and leaves it to the ones that enter the tunnel.
pub(super) fn add_to(skeleton: &mut Table, family: Family) {
    let port = [Selector::Protocol, Selector::DestinationPort];
    let socket = [Selector::Destination(family), Selector::Protocol, Selector::DestinationPort];
    skeleton.sets.insert(name(ADDRESSES, family), Set::new(socket.map(Selector::field)));
    for stem in [NODE_PORTS, OWN_NODE_PORTS] {
        skeleton.sets.insert(name(stem, family), Set::new([Field::Protocol, Field::Port]));
    }
    let mark = |value| [Statement::SetCtMark { mask: PRESERVE, value }];
    let to_address = Rule::new([Match::member(socket, name(ADDRESSES, family))], mark(PRESERVE));
    let to_port = |stem: &str| {
        let matches = [
            Match::member(port, name(stem, family)),
            Test::Family(family).into(),
            Test::LocalDestination.into(),
        ];
        Rule::new(matches, mark(PRESERVE))
    };
    let from_link = [Test::Family(family).into(), Match::input(LINK), Test::LocalDestination.into()];
    let rules = [
        ("prerouting-services", to_address.clone()),
        ("prerouting-services", Rule::new(from_link, [to_host_pod(family)])),
        ("output-services", to_address),
        ("prerouting-node-ports", to_port(NODE_PORTS)),
        ("output-node-ports", to_port(NODE_PORTS)),
        ("output-node-ports", to_port(OWN_NODE_PORTS)),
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
