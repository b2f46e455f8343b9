//! The general model of nftables tables against the kernel and against `nft`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ipnet::IpNet;
use litek8s_kernel::{KernelError, TableWriter, base_chains};
use litek8s_nft::protocol::{SCTP, TCP, UDP};
use litek8s_nft::{
    Chain, Change, CtState, CtStatus, Datum, Family, Field, Hook, Match, Nat, Reject, Rule, Selector, Set,
    Statement, Table, Test, Value, Verdict, diff_elements,
};

use crate::scratch::Scratch;

pub(crate) const NAME: &str = "model";

pub(crate) fn open() -> (Scratch, TableWriter) {
    let scratch = Scratch::new();
    let writer = TableWriter::open(&scratch.netns, NAME).unwrap();
    (scratch, writer)
}

fn network(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A table with every kind of set, selector, test and statement, in both families.
pub(crate) fn everything() -> Table {
    let mut table = Table::new(NAME);
    let mut ports = Set::new([Field::Port]).interval();
    for (first, last) in [(0, 9), (10, 255), (443, 443), (30_000, u16::MAX)] {
        ports.insert([Datum::Ports(first, last)]);
    }
    let mut links = Set::verdict_map([Field::Interface, Field::Mark]);
    links.put([Datum::interface("eth0"), Datum::Mark(0x100)], Verdict::Return);
    let mut hardware = Set::new([Field::Hardware]);
    hardware.insert([Datum::Hardware([2, 0, 0, 0, 0, 1])]);
    table.sets.extend([("ports".into(), ports), ("links".into(), links), ("hardware".into(), hardware)]);
    let mut marks = Set::map([Field::Mark], [Field::Mark]);
    marks.put([Datum::Mark(1)], [Datum::Mark(2)]);
    table.sets.insert("marks".into(), marks);
    table.chains.insert("input".into(), Chain::filter(Hook::Input, 5, filter_rules()));
    let raw = [Statement::Notrack, Statement::SetUdpSourcePort(7), Statement::SetUdpDestinationPort(8)];
    let raw = Rule::new([Match::protocol(UDP), Match::destination_port(9)], raw);
    table.chains.insert("raw".into(), Chain::filter(Hook::Prerouting, -300, [raw]));
    let masquerades = [true, false].map(|fully_random| Rule::always(Statement::Masquerade { fully_random }));
    table.chains.insert("postrouting".into(), Chain::nat(Hook::Postrouting, 100, masquerades));
    let reverse = Match::from(Test::ReversePath);
    let reverse = [reverse.clone(), !reverse].map(|test| Rule::new([test], [Statement::Counter]));
    table.chains.insert("reverse".into(), Chain::filter(Hook::Prerouting, -125, reverse));
    table.chains.insert("prerouting".into(), Chain::nat(Hook::Prerouting, -100, []));
    add_family(&mut table, "4", network("10.42.0.0/15"), ip("10.42.0.5"));
    add_family(&mut table, "6", network("fd42::/57"), ip("fd42::5"));
    table
}

fn filter_rules() -> Vec<Rule> {
    let tests = [
        Match::member([Selector::DestinationPort], "ports"),
        Match::member([Selector::HardwareSource], "hardware"),
        Match::is(Selector::SourcePort, Datum::Ports(1, 1023)),
        Match::is(Selector::Mark(0xff00), Datum::Mark(0x100)),
        Match::is(Selector::CtMark(u32::MAX), Datum::Mark(7)),
        Match::is(Selector::OriginalSourcePort, Datum::port(68)),
        Match::is(Selector::Random(3), Datum::Index(1)),
        Match::input("eth0"),
        Match::output("a-name-of-15-by"),
        Test::Family(Family::V6).into(),
        Test::LocalSource.into(),
        Test::LocalDestination.into(),
        Test::CtState(CtState::NEW | CtState::RELATED).into(),
        Test::CtStatus(CtStatus::DNAT).into(),
    ];
    let both = tests.into_iter().flat_map(|test| [test.clone(), !test]);
    let counted = both.map(|test| Rule::new([Match::protocol(TCP), test], [Statement::Counter]));
    let statements = [
        Statement::SetMark { mask: 0x4000, value: 0 },
        Statement::SetCtMark { mask: 0xff, value: 0x10 },
        Statement::VerdictMap(vec![Selector::InputInterface, Selector::Mark(0xff00)], "links".into()),
        Statement::Reject(Reject::TcpReset),
        Statement::Reject(Reject::PortUnreachable),
        Statement::Reject(Reject::HostUnreachable),
        Statement::Reject(Reject::AdminProhibited),
    ];
    counted.chain(statements.map(|statement| Rule::new([Match::protocol(TCP)], [statement]))).collect()
}

fn add_family(table: &mut Table, suffix: &str, pods: IpNet, pod: IpAddr) {
    let family = Family::of(pod);
    let (address, name) = (Field::Address(family), |stem: &str| format!("{stem}{suffix}"));
    let mut count = Set::verdict_map([address, Field::Protocol, Field::Port]);
    count.put([pod.into(), Datum::Protocol(SCTP), Datum::port(80)], Verdict::Goto(name("pick")));
    let mut slots = Set::map([address, Field::Protocol, Field::Port, Field::Index], [address, Field::Port]);
    slots.put(
        [pod.into(), Datum::Protocol(TCP), Datum::port(80), Datum::Index(1)],
        [pod.into(), Datum::port(8080)],
    );
    let mut ranges = Set::new([address, Field::Protocol, Field::Port]).interval();
    ranges.insert([pods.into(), Datum::Protocol(UDP), Datum::Ports(53, 5353)]);
    let mut sources = Set::map([address], [address]).interval();
    sources.put([pods.into()], [Datum::from(pod)]);
    let sets = [
        ("count", count),
        ("slots", slots),
        ("ranges", ranges),
        ("sources", sources),
        ("affinity", Set::map([address, Field::Port], [address]).dynamic(1000)),
        ("seen", Set::new([address]).dynamic(65_535)),
    ];
    table.sets.extend(sets.map(|(stem, set)| (name(stem), set)));

    let (source, destination) = (Selector::Source(family), Selector::Destination(family));
    let frontend = vec![destination, Selector::Protocol, Selector::DestinationPort];
    let slot = [frontend.clone(), vec![Selector::Random(2)]].concat();
    let tcp = |statement: Statement| Rule::new([Match::protocol(TCP)], [statement]);
    let picks =
        [Nat::SocketMap(family, slot, name("slots")), Nat::Socket((pod, 80).into()), Nat::Address(pod)];
    table.chains.insert(name("pick"), Chain::regular(picks.map(|to| tcp(Statement::Dnat(to)))));
    let drop = |matches: Vec<Match>| Rule::new(matches, [Verdict::Drop.into()]);
    table.chains.get_mut("prerouting").unwrap().rules.extend([
        drop(vec![
            Match::source(pods),
            !Match::destination(pod),
            !Match::member(frontend.clone(), name("ranges")),
        ]),
        drop(vec![
            Match::source(pods),
            Match::is(Selector::OriginalDestination(family), Datum::Addresses(pod, pods.broadcast())),
        ]),
        drop(vec![Test::IcmpType(family, family.icmp_redirect()).into(), !Match::source(pods)]),
        Rule::always(Statement::VerdictMap(frontend, name("count"))),
    ]);
    let update = |stem: &str, key: Vec<Selector>, value: Vec<Selector>| {
        tcp(Statement::Update { set: name(stem), key, value, timeout: Duration::from_secs(10_800) })
    };
    let to = Nat::AddressMap(family, vec![source], name("sources"));
    table.chains.get_mut("postrouting").unwrap().rules.extend([
        update(
            "affinity",
            vec![Selector::OriginalSource(family), Selector::OriginalDestinationPort],
            vec![destination],
        ),
        update("seen", vec![source], Vec::new()),
        Rule::always(Statement::Snat { to, fully_random: true }),
    ]);
}

#[test]
fn every_part_of_the_model_reads_back_as_it_was_written() {
    let (_scratch, mut writer) = open();
    assert_eq!(writer.read().unwrap(), None);
    writer.sync(&everything()).unwrap();
    assert_eq!(writer.read().unwrap().unwrap().to_string(), everything().to_string());
    assert_eq!(writer.sync(&everything()).unwrap(), []);
    writer.sync(&Table::new(NAME)).unwrap();
    assert_eq!(writer.read().unwrap(), Some(Table::new(NAME)));
    for _ in 0..2 {
        writer.remove().unwrap();
        assert_eq!(writer.read().unwrap(), None);
    }
}

#[test]
fn nft_lists_our_table_as_it_lists_the_one_it_made_from_our_text() {
    let (ours, mut writer) = open();
    writer.sync(&everything()).unwrap();
    let listed = ours.sh("nft list ruleset");
    assert!(listed.contains("ip daddr . meta l4proto . th dport != @ranges4 drop"), "{listed}");
    assert!(listed.contains("proto-dst timeout 3h : ip6 daddr }"), "{listed}");
    // nft 1.0.6 lists these rules but cannot load them: a protocol in a key of ranges, and an IPv6 value in `update`.
    let mut table = everything();
    for chain in table.chains.values_mut() {
        chain.rules.retain(|rule| !rule.sets().any(|set| ["ranges4", "ranges6", "affinity6"].contains(&set)));
    }
    writer.sync(&table).unwrap();
    let theirs = Scratch::new();
    std::fs::write(theirs.file("table.nft"), table.to_string()).unwrap();
    theirs.sh(&format!("nft -f {}", theirs.file("table.nft").display()));
    // Chains are listed in the order of their creation, which differs.
    let lines = |scratch: &Scratch| {
        let mut lines: Vec<String> = scratch.sh("nft list ruleset").lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    let (ours, theirs) = (lines(&ours), lines(&theirs));
    let differing: Vec<_> = ours.iter().zip(&theirs).filter(|(one, other)| one != other).collect();
    assert!(ours == theirs, "{differing:#?}");
}

#[test]
fn packets_follow_the_maps_and_fill_a_dynamic_one_that_only_evict_touches() {
    let (scratch, mut writer) = open();
    scratch.sh("ip link set lo up");
    let bind = || scratch.netns.run(|| UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap();
    let (client, server) = (bind(), bind());
    let backend = server.local_addr().unwrap();
    let target = Value::from([backend.ip().into(), Datum::port(backend.port())]);

    let (address, destination) = (Field::Address(Family::V4), Selector::Destination(Family::V4));
    let mut slots = Set::map([address, Field::Port, Field::Index], [address, Field::Port]);
    let frontends: [SocketAddr; 2] = ["127.0.0.9:53", "127.0.0.9:54"].map(|text| text.parse().unwrap());
    for frontend in frontends {
        slots.put([frontend.ip().into(), Datum::port(frontend.port()), Datum::Index(0)], target.clone());
    }
    let key = vec![destination, Selector::DestinationPort, Selector::Random(1)];
    let dnat = Statement::Dnat(Nat::SocketMap(Family::V4, key, "slots".into()));
    let update = Statement::Update {
        set: "affinity".into(),
        key: vec![Selector::OriginalDestinationPort],
        value: vec![destination, Selector::DestinationPort],
        timeout: Duration::from_secs(3600),
    };
    let remember = Rule::new([Test::CtStatus(CtStatus::DNAT).into()], [update, Statement::Counter]);
    let mut table = Table::new(NAME);
    table.sets.insert("slots".into(), slots);
    table.sets.insert("affinity".into(), Set::map([Field::Port], [address, Field::Port]).dynamic(65_535));
    table.chains.insert("output".into(), Chain::nat(Hook::Output, -100, [Rule::always(dnat)]));
    table.chains.insert("postrouting".into(), Chain::nat(Hook::Postrouting, 100, [remember]));
    writer.sync(&table).unwrap();

    server.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    for frontend in frontends {
        client.send_to(b"hello", frontend).unwrap();
        assert_eq!(server.recv(&mut [0; 16]).unwrap(), 5);
    }
    let counted = writer.counters().unwrap()["postrouting"];
    assert_eq!((counted.rules, counted.packets, counted.bytes), (1, 2, 66));
    assert_eq!(writer.sync(&table).unwrap(), []);
    assert_eq!(writer.elements("affinity").unwrap().len(), 2);
    assert_eq!(writer.evict("affinity", |key, _| key == [Datum::port(53)]).unwrap(), 1);
    assert_eq!(writer.elements("affinity").unwrap(), [(vec![Datum::port(54)], target)].into());
}

/// A table with one map of `count` elements.
pub(crate) fn large(count: u32) -> Table {
    let address = Field::Address(Family::V4);
    let mut slots = Set::map([address, Field::Protocol, Field::Port, Field::Index], [address, Field::Port]);
    for number in 0..count {
        let at = |base: u32| Datum::from(IpAddr::from(Ipv4Addr::from(base + number / 5)));
        let key = [at(0x0a60_0000), Datum::Protocol(TCP), Datum::port(80), Datum::Index(number % 5)];
        slots.put(key, [at(0x0a2a_0000), Datum::port(8080)]);
    }
    let mut table = Table::new(NAME);
    table.sets.insert("slots".into(), slots);
    table
}

#[test]
fn tens_of_thousands_of_elements_go_in_one_transaction_and_change_one_by_one() {
    let (_scratch, mut writer) = open();
    let mut table = large(25_000);
    writer.sync(&table).unwrap();
    assert_eq!(writer.sync(&table).unwrap().len(), 0);

    let slots = table.sets.get_mut("slots").unwrap();
    let (key, old) = slots.elements.pop_last().unwrap();
    let new = Value::from([ip("10.0.0.1").into(), Datum::port(1)]);
    slots.put(key.clone(), new.clone());
    writer
        .apply(&diff_elements("slots", &slots.kind, &[(key.clone(), new)].into(), &[(key, old)].into()))
        .unwrap();
    assert_eq!(writer.sync(&table).unwrap().len(), 0);
    writer.sync(&large(10)).unwrap();
    assert_eq!(writer.read().unwrap(), Some(large(10)));
}

#[test]
fn a_range_in_a_set_of_exact_keys_is_refused_by_name() {
    let (_scratch, mut writer) = open();
    let mut table = Table::new(NAME);
    table.sets.entry("exact".into()).or_insert(Set::new([Field::Port])).insert([Datum::Ports(1, 2)]);
    let error = writer.sync(&table).unwrap_err().to_string();
    assert_eq!(error, "add element inet model exact { 1-2 }: the set is declared as `type inet_service`");
    assert_eq!(writer.read().unwrap(), None);
    let error = writer.apply(&[Change::FlushChain("none".into())]).unwrap_err();
    assert!(
        matches!(&error, KernelError::Refused { what, .. } if what == "flush chain inet model none"),
        "{error}"
    );
}

#[test]
fn the_base_chains_of_other_programs_are_listed_with_their_policy() {
    let scratch = Scratch::new();
    scratch.sh("nft 'add table ip filter; add chain ip filter USER'");
    scratch.sh("nft 'add chain ip filter FORWARD { type filter hook forward priority -5; policy drop; }'");
    let chains = base_chains(&scratch.netns).unwrap();
    let [one] = chains.as_slice() else { panic!("{chains:?}") };
    assert_eq!((one.family, one.table.as_str(), one.chain.as_str()), ("ip", "filter", "FORWARD"));
    assert_eq!((one.hook, one.priority, one.drops), (Hook::Forward, -5, true));
}
