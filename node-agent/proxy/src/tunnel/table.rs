//! The tunnel's nftables table: who may send into it, and which packets go to which node. Pure.

use ipnet::IpNet;
use litek8s_kernel::CLAMP_MSS_CHAIN;
use litek8s_nft::{
    Chain, ChainType, CtState, CtStatus, Datum, Family, Field, Hook, Match, Rule, Selector, Set, Statement,
    Table, Test, Verdict, protocol,
};
use litek8s_plan::mesh::{DEVICE, LANE_TUNNEL_MARK, pod_side};

use super::names::{DEVICE_BIT, ENTRY_NODE, LINK, PORT, PRESERVE, REMOTE_NODE, SOURCE_PORTS, TABLE};
use super::peers::{Peer, Peers};
use super::reports::Reports;

/// Before connection tracking.
const RAW_PRIORITY: i32 = -300;
/// After connection tracking, before network policy (-190) and DNAT.
const ARRIVAL_PRIORITY: i32 = -195;
/// Tailscale overwrites the marks of established connections at -150, and reverse path filters need the sender's.
const REMARK_PRIORITY: i32 = -149;
/// After DNAT, and after the reverse path filters of firewalls, which the mark would mislead.
const MARK_PRIORITY: i32 = 200;
/// The bit of the conntrack mark by which network policy revokes a connection.
const REVOKED: u32 = 0x1000_0000;

const NODE: Selector = Selector::Mark(REMOTE_NODE);
const UNMARK: Statement = Statement::SetMark { mask: REMOTE_NODE, value: 0 };
const ACCEPT: Statement = Statement::Verdict(Verdict::Accept);
const DROP: Statement = Statement::Verdict(Verdict::Drop);

pub(super) fn table(peers: &Peers<'_>, reports: &Reports) -> Table {
    let mut table = Table::new(TABLE);
    let own: Vec<_> =
        peers.own_networks.iter().map(|network| (Family::of(network.addr()), *network)).collect();
    nodes(&mut table, peers, reports);
    own.iter().for_each(|(family, _)| addresses(&mut table, peers, reports, *family));
    let chains = [outer_packets(&own), arrivals(&own), departures(&own)].concat();
    table.chains.extend(chains.into_iter().map(|(name, chain)| (name.to_owned(), chain)));
    table
}

/// Two chains for each node, and the sets whose keys are numbers of nodes.
fn nodes(table: &mut Table, peers: &Peers<'_>, reports: &Reports) {
    let [mut senders, mut entries] = [(); 2].map(|()| Set::verdict_map([Field::Mark]));
    let mut ready = Set::new([Field::Mark]);
    for peer in &peers.others {
        let (remote, entry) = (peer.mark(REMOTE_NODE), peer.mark(ENTRY_NODE));
        let only = |statement: Statement| Chain::regular([Rule::always(statement)]);
        let remember = format!("remember-{}", peer.number);
        table.chains.insert(mark_chain(peer), only(Statement::SetMark { mask: REMOTE_NODE, value: remote }));
        table.chains.insert(remember.clone(), only(Statement::SetCtMark { mask: ENTRY_NODE, value: entry }));
        senders.put([Datum::Mark(remote)], Verdict::Goto(remember));
        entries.put([Datum::Mark(entry)], Verdict::Goto(mark_chain(peer)));
        if reports.addresses(peer.name).is_some() {
            ready.insert([Datum::Mark(remote)]);
        }
    }
    let sets = [("senders", senders), ("entry-nodes", entries), ("ready-nodes", ready)];
    table.sets.extend(sets.map(|(name, set)| (name.to_owned(), set)));
}

fn addresses(table: &mut Table, peers: &Peers<'_>, reports: &Reports, family: Family) {
    let address = Field::Address(family);
    let in_family = |network: &IpNet| Family::of(network.addr()) == family;
    let (mut pods, mut networks) = (Set::new([address]).interval(), Set::verdict_map([address]).interval());
    let (mut ends, mut machines) = (Set::new([address]), Set::new([Field::Mark, address]));
    peers
        .pod_networks
        .iter()
        .copied()
        .filter(in_family)
        .for_each(|network| pods.insert([Datum::from(network)]));
    for peer in &peers.others {
        for network in peer.node.pod_networks.iter().copied().filter(in_family) {
            networks.put([Datum::from(network)], Verdict::Jump(mark_chain(peer)));
            ends.insert([Datum::from(pod_side(network))]);
        }
        for ip in reports.addresses(peer.name).into_iter().flatten().filter(|ip| Family::of(**ip) == family) {
            machines.insert([Datum::Mark(peer.mark(REMOTE_NODE)), Datum::from(*ip)]);
        }
    }
    let sets = [("pods", pods), ("nodes", networks), ("remote-ends", ends), ("machines", machines)];
    table.sets.extend(sets.map(|(stem, set)| (name(stem, family), set)));
}

/// The link's socket listens on all addresses, and believes whatever is inside. Only another node's kernel may reach it.
fn outer_packets(own: &[(Family, IpNet)]) -> Vec<(&'static str, Chain)> {
    let vxlan = |matches: &[Match], statements: &[Statement]| {
        let port = [Match::protocol(protocol::UDP), Match::destination_port(PORT)];
        Rule::new([port.as_slice(), matches].concat(), statements.to_vec())
    };
    let [mut prerouting, mut input, mut admitted, mut passing, mut output] =
        [(); 5].map(|()| Vec::<Rule>::new());
    let refuse = [Statement::Counter, DROP];
    let is_on_lane = || Match::is(Selector::Mark(LANE_TUNNEL_MARK), Datum::Mark(LANE_TUNNEL_MARK));
    for &(family, network) in own {
        let (source, ends) = (Selector::Source(family), name("remote-ends", family));
        let to_node = || Match::member([Selector::Destination(family)], ends.as_str());
        let authentic = |way| {
            [
                way,
                Match::member([source], ends.as_str()),
                Match::is(Selector::SourcePort, Datum::Ports(SOURCE_PORTS.0, SOURCE_PORTS.1)),
                Match::destination(pod_side(network)),
            ]
        };
        prerouting.push(vxlan(&authentic(Match::input(DEVICE)), &[Statement::Notrack]));
        // The inner packet inherits the mark.
        admitted.push(Rule::always(Statement::VerdictMap(vec![source], name("nodes", family))));
        for authentic in [is_on_lane(), Match::input(DEVICE)].map(authentic) {
            input.push(vxlan(&authentic, &[goto("admitted")]));
        }
        passing.push(Rule::new([to_node(), !Match::input(DEVICE)], refuse.clone()));
        passing.push(Rule::new([to_node(), Test::CtStatus(CtStatus::DNAT).into()], refuse.clone()));
        // Without the mesh's route it would leave unencrypted.
        output.push(vxlan(&[!Match::output(DEVICE), to_node()], &[DROP]));
        output.push(vxlan(&[to_node()], &[Statement::Notrack]));
    }
    input.push(vxlan(&[], &refuse));
    output.insert(0, vxlan(&[is_on_lane()], &[Statement::Notrack, ACCEPT]));
    // Inner packets share this chain, because every packet pays for each.
    let forward = [Rule::new([Match::input(LINK)], [UNMARK]), vxlan(&[], &[goto("passing")])];
    vec![
        ("outer-prerouting", Chain::filter(Hook::Prerouting, RAW_PRIORITY, prerouting)),
        ("outer-input", Chain::filter(Hook::Input, MARK_PRIORITY, input)),
        ("admitted", Chain::regular(admitted)),
        ("forward", Chain::filter(Hook::Forward, RAW_PRIORITY, forward)),
        ("passing", Chain::regular(passing)),
        ("outer-output", Chain::filter(Hook::Output, RAW_PRIORITY, output)),
    ]
}

/// Admits replies, and clients of this node's pods and devices. Each packet of a client renews the way back, so a UDP flow follows
/// a VIP to its next node.
fn arrivals(own: &[(Family, IpNet)]) -> Vec<(&'static str, Chain)> {
    let mut rules = vec![
        // Policy would reject it before it is routed, while it has the tunnel's metadata in the place of a route.
        Rule::new([has_bits(REVOKED)], [DROP]),
        Rule::new([has_bits(PRESERVE)], [ACCEPT]),
        Rule::new([has_bits(DEVICE_BIT), Test::CtStatus(CtStatus::DNAT).into()], [ACCEPT]),
    ];
    let mut remark = vec![Rule::always(mark_entry_node())];
    for &(family, network) in own {
        remark
            .push(Rule::always(Statement::VerdictMap(vec![Selector::Source(family)], name("nodes", family))));
        let of_client = [!is_pod(Selector::Source, family), Match::destination(network)];
        let to_device =
            [has_bits(DEVICE_BIT), Match::member([Selector::Source(family)], name("remote-ends", family))];
        for admitted in [of_client, to_device] {
            rules.push(Rule::new(admitted, [Statement::VerdictMap(vec![NODE], "senders".to_owned())]));
        }
    }
    rules.push(Rule::new([], [Statement::Counter, DROP]));
    let from_link = |statement: Statement| [Rule::new([Match::input(LINK)], [statement])];
    vec![
        ("arrival", Chain::regular(rules)),
        ("inner-prerouting", Chain::filter(Hook::Prerouting, ARRIVAL_PRIORITY, from_link(goto("arrival")))),
        ("remark", Chain::regular(remark)),
        ("remark-prerouting", Chain::filter(Hook::Prerouting, REMARK_PRIORITY, from_link(goto("remark")))),
    ]
}

/// Marks requests for their pod's node, and replies for the node that the client has reached. A first packet that stays
/// unmarked takes the mesh's route, where it gets source NAT and its connection loses [`PRESERVE`].
fn departures(own: &[(Family, IpNet)]) -> Vec<(&'static str, Chain)> {
    let (mut departure, mut request) =
        (vec![Rule::new([has_bits(DEVICE_BIT)], [mark_entry_node()])], Vec::new());
    for &(family, _) in own {
        let to_pod = || is_pod(Selector::Destination, family);
        departure.push(Rule::new([!to_pod()], [mark_entry_node()]));
        departure.push(Rule::new(
            [has_bits(PRESERVE), to_pod(), !is_pod(Selector::Source, family)],
            [goto("request")],
        ));
        request.push(Rule::always(Statement::VerdictMap(
            vec![Selector::Destination(family)],
            name("nodes", family),
        )));
        // The pod's node would take the replies for its own.
        request.push(Rule::new(
            [Match::member([NODE, Selector::Source(family)], name("machines", family))],
            [UNMARK],
        ));
    }
    request.push(Rule::new(
        [Test::CtState(CtState::NEW).into(), !Match::member([NODE], "ready-nodes")],
        [UNMARK],
    ));

    let is_ours = || has_bits(PRESERVE | ENTRY_NODE);
    let forwarded = Rule::new([is_ours(), !Match::input(LINK)], [goto("departure")]);
    let mut output =
        Chain::filter(Hook::Output, MARK_PRIORITY, [Rule::new([is_ours()], [goto("departure")])]);
    output.base.iter_mut().for_each(|base| base.kind = ChainType::Route);
    // With the mark, the outer packet would be routed into the link again. Many clients never get an ICMP error.
    let leaving = Rule::new([Match::output(LINK)], [UNMARK, goto(CLAMP_MSS_CHAIN)]);
    vec![
        ("departure", Chain::regular(departure)),
        ("request", Chain::regular(request)),
        (CLAMP_MSS_CHAIN, Chain::default()),
        ("mark-prerouting", Chain::filter(Hook::Prerouting, MARK_PRIORITY, [forwarded])),
        ("mark-output", output),
        ("inner-postrouting", Chain::filter(Hook::Postrouting, RAW_PRIORITY, [leaving])),
    ]
}

/// Gives a packet the mark of the node that has passed its connection on, if one has.
fn mark_entry_node() -> Statement {
    Statement::VerdictMap(vec![Selector::CtMark(ENTRY_NODE)], "entry-nodes".to_owned())
}

/// Whether the conntrack mark has any of these bits.
fn has_bits(mask: u32) -> Match {
    !Match::is(Selector::CtMark(mask), Datum::Mark(0))
}

fn is_pod(address: fn(Family) -> Selector, family: Family) -> Match {
    Match::member([address(family)], name("pods", family))
}

fn mark_chain(peer: &Peer<'_>) -> String {
    format!("mark-{}", peer.number)
}

fn name(stem: &str, family: Family) -> String {
    format!("{stem}-ipv{}", if family == Family::V4 { 4 } else { 6 })
}

fn goto(chain: &str) -> Statement {
    Verdict::Goto(chain.to_owned()).into()
}
