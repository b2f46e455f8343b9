//! Reports over a lossy link, the timeouts, and the marks of draining VIPs.

use std::net::SocketAddr;
use std::time::Duration;

use litek8s_kernel::InboundConnection;
use litek8s_plan::{Interface, Mac};

use super::former_holders::{FormerHolders, MAX_CONNECTIONS, MAX_SENDERS, TICK};
use super::report::{Phase, decode, encode};
use super::timers::{DRAIN_TIMEOUT, REPORT_TIMEOUT, UNPLACED_TIMEOUT};
use super::waiting::{Progress, WaitingClients};
use super::*;
use crate::resets::SILENCE_TIMEOUT;

const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 10));
const A: Mac = [2, 0, 0, 0, 0, 1];
const B: Mac = [2, 0, 0, 0, 0, 2];

fn connections(vip: IpAddr, ports: std::ops::Range<u16>) -> BTreeSet<InboundConnection> {
    let client: IpAddr = if vip.is_ipv4() { "198.51.100.1" } else { "2001:db8::1" }.parse().unwrap();
    ports
        .map(|port| InboundConnection::new(SocketAddr::new(client, port), SocketAddr::new(vip, 80)))
        .collect()
}

fn deliver(holders: &mut FormerHolders, from: Mac, frames: &[Vec<u8>]) -> Vec<Release> {
    frames.iter().filter_map(|frame| holders.receive(2, from, decode(frame).unwrap())).collect()
}

fn of(holders: &FormerHolders, vip: IpAddr, node: Mac) -> BTreeSet<InboundConnection> {
    holders.connections((2, vip)).filter(|(_, mac)| *mac == node).map(|(connection, _)| connection).collect()
}

fn vip(cidr: &str) -> Vip {
    serde_json::from_value(serde_json::json!({
        "name": "shop/web-1", "index": 1, "interface": "eth1", "virtual_cidr": cidr, "gateway": "203.0.113.254",
        "source_cidrs": ["10.9.0.0/16"], "mark": 1, "table": 20_001, "priority": 20_001, "endpoints": [],
    }))
    .unwrap()
}

#[test]
fn a_frame_has_these_bytes_and_may_be_padded_but_not_cut() {
    let frame = encode(VIP, Phase::Released, 7, &connections(VIP, 258..259)).concat();
    assert_eq!(frame, b"L8H1\x04\x01\0\x07\0\x01\0\x01\xcb\0\x71\x0a\xc6\x33\x64\x01\x01\x02\0\x50");
    assert_eq!(decode(&[&frame[..], &[0; 22]].concat()).unwrap(), decode(&frame).unwrap());
    assert!((0..frame.len()).all(|length| decode(&frame[..length]).is_none()));
}

#[test]
fn only_a_complete_report_removes_connections() {
    for vip in [VIP, "2001:db8:113::10".parse().unwrap()] {
        let (mut holders, all, rest) =
            (FormerHolders::default(), connections(vip, 0..900), connections(vip, 300..900));
        let release = |is_repeated| [Release { place: (2, vip), mac: A, is_repeated, is_lost: false }];
        assert_eq!(deliver(&mut holders, A, &encode(vip, Phase::Released, 1, &all)), release(false));
        assert!(deliver(&mut holders, A, &encode(vip, Phase::Released, 2, &rest)[1..]).is_empty());
        assert_eq!(of(&holders, vip, A), all);
        assert_eq!(deliver(&mut holders, A, &encode(vip, Phase::Released, 3, &rest)), release(true));
        assert_eq!(of(&holders, vip, A), rest);
        assert_eq!(holders.connections((3, vip)).count(), 0, "another link");
        assert!(deliver(&mut holders, A, &encode(vip, Phase::Draining, 4, &BTreeSet::new())).is_empty());
        assert!(of(&holders, vip, A).is_empty());
    }
}

/// After how many seconds of silence A is given up, while B goes on reporting. `clients` are the times at which a client
/// of A is seen waiting or being served.
fn seconds_until_given_up(failover_timeout: u64, clients: &[(u64, bool)]) -> f64 {
    let (mut holders, of_a) = (FormerHolders::default(), connections(VIP, 0..3));
    deliver(&mut holders, A, &encode(VIP, Phase::Draining, 1, &of_a));
    let given_up = (1..200).map(|ticks| TICK * ticks).find(|silence| {
        deliver(&mut holders, B, &encode(VIP, Phase::Draining, 1, &connections(VIP, 3..5)));
        holders.take_change();
        holders.tick(|_| Duration::from_secs(failover_timeout), None);
        for (_, is_waiting) in clients.iter().filter(|(at, _)| Duration::from_secs(*at) == *silence) {
            holders.record_client((2, VIP), of_a.first().unwrap(), *is_waiting);
        }
        let is_given_up = of(&holders, VIP, A).is_empty();
        assert_eq!(holders.take_change(), is_given_up || *silence == REPORT_TIMEOUT);
        is_given_up
    });
    assert_eq!(of(&holders, VIP, B).len(), 2);
    given_up.unwrap().as_secs_f64()
}

#[test]
fn a_silent_former_holder_is_given_up_after_ten_seconds_if_a_client_waits() {
    assert_eq!(seconds_until_given_up(0, &[(5, true), (9, true)]), 10.0);
    assert_eq!(seconds_until_given_up(20, &[(5, true)]), 20.0, "the VipNetwork asks for more");
    assert_eq!(seconds_until_given_up(0, &[(9, true)]), 13.0, "the switch may have been down until then");
    assert_eq!(seconds_until_given_up(0, &[(5, true), (6, false)]), 40.0, "only its agent is silent");
    assert_eq!(seconds_until_given_up(0, &[]), 40.0);
}

#[test]
fn a_former_holder_that_returns_after_it_was_given_up_gets_its_connections_again() {
    let (mut holders, all) = (FormerHolders::default(), connections(VIP, 0..3));
    let report = encode(VIP, Phase::Draining, 1, &all);
    deliver(&mut holders, A, &report);
    (0..100).for_each(|_| holders.tick(|_| Duration::ZERO, None));
    assert!(holders.is_empty() && holders.take_change());
    for is_new in [true, false] {
        deliver(&mut holders, A, &report);
        assert_eq!((of(&holders, VIP, A), holders.take_change()), (all.clone(), is_new));
    }
}

#[test]
fn idle_connections_are_lost_with_a_former_holder_that_is_absent_or_shuts_down() {
    let all = connections(VIP, 0..3);
    let lost = |holders: &mut FormerHolders| {
        assert!(holders.take_lost(|_| true).is_empty(), "the VIP is in its grace period");
        BTreeSet::from_iter(holders.take_lost(|_| false).into_iter().map(|(_, connection)| connection))
    };
    let with_report = || {
        let mut holders = FormerHolders::default();
        deliver(&mut holders, A, &encode(VIP, Phase::Draining, 1, &all));
        holders
    };
    // In the second case, the absent neighbour is another one, which died an hour before.
    for (earlier, seconds) in [(0, 10), (3600, 40)] {
        let mut holders = with_report();
        let given_up = (1..200).map(|ticks| TICK * ticks).find(|silence| {
            holders.tick(|_| Duration::ZERO, (*silence + Duration::from_secs(earlier)).checked_sub(TICK * 4));
            holders.is_empty()
        });
        assert_eq!((given_up, lost(&mut holders)), (Some(Duration::from_secs(seconds)), all.clone()));
    }
    for (phase, expected) in [(Phase::Lost, all.clone()), (Phase::Draining, BTreeSet::new())] {
        let mut holders = with_report();
        deliver(&mut holders, A, &encode(VIP, phase, 2, &BTreeSet::new()));
        assert_eq!(lost(&mut holders), expected, "{phase:?}");
    }
}

#[test]
fn a_vip_arrives_on_every_interface_of_its_lan() {
    let interfaces = [
        ("eth0", "192.0.2.5/24"),
        ("eth1", "198.51.100.5/24"),
        ("kube-ipvs0", "203.0.113.10/32"),
        ("wlan0", "203.0.113.22/24"),
    ];
    let interfaces = interfaces.map(|(name, address)| {
        let foreign = [address.parse().unwrap()].into_iter().collect();
        (name.to_owned(), Interface { up: true, mac: Some(A), foreign, ..Interface::default() })
    });
    let (facts, vip) = (Facts { interfaces: interfaces.into(), ..Facts::default() }, vip("203.0.113.10/24"));
    let names = Vec::from_iter(ruleset::arrival_interfaces(&facts, &vip).map(|(name, _)| name.as_str()));
    assert_eq!(names, ["eth1", "wlan0"]);
    let table = ruleset::compile(&facts, &BTreeSet::new(), &[], &[&vip]).table.unwrap();
    assert_eq!(ruleset::in_grace(&table).count(), 2);
}

#[test]
fn only_clients_that_wait_are_probed_with_their_last_segment() {
    let all = Vec::from_iter(connections(VIP, 0..4));
    let mut clients = WaitingClients::default();
    for (client, acknowledged, name, progress) in [
        (0, Some(7), "request", Progress::Waiting),
        (0, Some(7), "retransmission", Progress::Waiting),
        (1, Some(u32::MAX), "served request", Progress::Waiting),
        (1, Some(3), "its next request", Progress::Served),
        (2, None, "SYN", Progress::New),
        (2, Some(1), "handshake", Progress::New),
        (2, Some(1), "first request", Progress::New),
        (3, Some(7), "still awaited", Progress::Waiting),
    ] {
        assert_eq!(clients.record(all[client], acknowledged, name), progress, "{name}");
    }
    assert_eq!(clients.take(|name| *name != "still awaited"), ["retransmission"]);
    assert_eq!(clients.take(|_| true), ["still awaited"]);
}

#[test]
fn a_grace_period_ends_ten_seconds_after_the_last_holder_fell_silent() {
    let (death, seconds) = (Instant::now(), Duration::from_secs_f64);
    // When the VIP arrives, when its last holder is known to have fallen silent, the failover timeout, and the end.
    for (arrival, silence, timeout, end) in [
        (1.0, None, 0.0, 10.0),
        (3.0, Some(0.0), 0.0, 10.0),
        (3.0, None, 0.0, 12.0),
        (9.0, Some(0.0), 0.0, 11.0),
        (21.0, Some(0.0), 20.0, 41.0),
    ] {
        let silent_since = silence.map(|silence| death + seconds(silence));
        let history = History { silent_since, failover_timeout: seconds(timeout), ..History::default() };
        assert_eq!(history.deadline(death + seconds(arrival)), death + seconds(end));
    }
    let claimed = History { last_claim: Some(death), ..History::default() };
    assert_eq!(claimed.claim_deadline(death + seconds(9.0)), Some(death + seconds(10.0)));
    assert_eq!(claimed.claim_deadline(death + seconds(10.0)), None, "the claim is reported for longer");
}

#[test]
fn a_grace_period_ends_at_once_when_the_last_holder_has_lost_its_connections() {
    let (mut holders, mut grace, now) = (FormerHolders::default(), GracePeriods::default(), Instant::now());
    let lost = encode(VIP, Phase::Lost, 1, &BTreeSet::new());
    assert_eq!(lost[0][5], 0b11, "the flags are those that 0.4.0 reads");
    grace.begin(VIP, LastHolder::Known(A), now + SILENCE_TIMEOUT);
    assert!(!grace.shorten(deliver(&mut holders, B, &lost)[0], now), "another node has rebooted");
    assert!(grace.shorten(deliver(&mut holders, A, &lost)[0], now));
    assert_eq!(grace.deadline(), Some(now));
}

#[test]
fn a_flood_of_reports_is_bounded_and_displaces_nobody() {
    for (each, limit) in [(1, MAX_SENDERS), (20, MAX_CONNECTIONS)] {
        let (mut holders, frames) =
            (FormerHolders::default(), encode(VIP, Phase::Draining, 1, &connections(VIP, 0..each)));
        deliver(&mut holders, [0xff; 6], &frames);
        assert!(holders.is_empty(), "segments would be broadcast");
        for [high, low] in (1..5000_u16).map(u16::to_be_bytes) {
            deliver(&mut holders, [2, 0, 0, 0, high, low], &frames);
        }
        assert_eq!(
            (holders.connections((2, VIP)).count(), of(&holders, VIP, A).len()),
            (limit, usize::from(each))
        );
    }
}

#[test]
fn a_grace_period_ends_soon_after_a_report_and_never_during_a_pause() {
    let (mut grace, now) = (GracePeriods::default(), Instant::now());
    let release = Release { place: (2, VIP), mac: A, is_repeated: true, is_lost: false };
    grace.begin(VIP, LastHolder::Known(A), now + SILENCE_TIMEOUT);
    assert_eq!(grace.deadline(), Some(now + SILENCE_TIMEOUT));
    assert!(grace.shorten(release, now) && !grace.shorten(release, now + Duration::from_secs(1)));
    let resumed = now + Duration::from_secs(60);
    grace.expire(|_| true, resumed);
    assert_eq!(grace.deadline(), Some(resumed + REPORT_TIMEOUT));
    grace.expire(|_| true, resumed + REPORT_TIMEOUT);
    assert_eq!(grace.deadline(), None);
}

#[test]
fn an_earlier_holders_release_ends_no_grace_period() {
    for last_holder in [LastHolder::Known(B), LastHolder::Unknown] {
        let (mut holders, mut grace, now) =
            (FormerHolders::default(), GracePeriods::default(), Instant::now());
        let mut release = |from, sequence| {
            deliver(&mut holders, from, &encode(VIP, Phase::Released, sequence, &BTreeSet::new()))[0]
        };
        // The VIP goes from A to B, which falls silent at once.
        assert!(!grace.shorten(release(A, 1), now));
        grace.begin(VIP, last_holder, now + SILENCE_TIMEOUT);
        assert!(!grace.shorten(release(A, 2), now), "{last_holder:?}");
        assert_eq!(grace.deadline(), Some(now + SILENCE_TIMEOUT));
        assert!(grace.shorten(release(B, 1), now), "{last_holder:?}");
    }
}

#[test]
fn after_a_planned_move_a_repeated_release_shortens_the_grace_period() {
    let (mut grace, now) = (GracePeriods::default(), Instant::now());
    grace.begin(VIP, LastHolder::Released, now + SILENCE_TIMEOUT);
    assert!(grace.shorten(Release { place: (2, VIP), mac: A, is_repeated: true, is_lost: false }, now));
    assert_eq!(grace.deadline(), Some(now + REPORT_TIMEOUT));
}

#[test]
fn a_drain_ends_with_its_vip_or_after_an_hour_also_across_a_restart() {
    let (now, clock) = (Instant::now(), SystemTime::now());
    let saved = serde_json::to_string(&Drain::new(vip("203.0.113.10/24"), clock)).unwrap();
    let mut drain: Drain = serde_json::from_str(&saved).unwrap();
    for (step, is_unplaced, has_expired) in
        [(0, true, false), (1, false, false), (2, true, false), (3, true, true)]
    {
        assert_eq!(drain.has_expired(is_unplaced, now + UNPLACED_TIMEOUT * step, clock), has_expired);
    }
    assert!(!drain.has_expired(false, now, clock + DRAIN_TIMEOUT / 2));
    assert!(drain.has_expired(false, now, clock + DRAIN_TIMEOUT));
}

#[test]
fn the_vips_of_a_network_drain_with_one_mark_that_no_vip_has() {
    let interface = Interface { up: true, index: 2, mac: Some(A), rp_filter: 1, ..Interface::default() };
    let facts = Facts { mask: 0x70, interfaces: [("eth1".to_owned(), interface)].into(), ..Facts::default() };
    let vips = [&vip("203.0.113.10/24"), &vip("203.0.113.11/24")];
    let ruleset = ruleset::compile(&facts, &[0x10, 0x70].into(), &vips, &[]);
    let draining = Vec::from_iter(ruleset::draining(ruleset.table.as_ref().unwrap()));
    assert_eq!(draining, vips.map(|vip| (vip.address(), "eth1".to_owned())));
    assert_eq!(Vec::from_iter(ruleset.marks.into_values()), [0x60, 0x60]);
    let routes = ruleset.routing.routes.keys().map(|key| format!("{:x} {}", key.table, key.destination));
    assert_eq!(
        Vec::from_iter(routes),
        ["fe 203.0.113.0/24", "4c390001 10.9.0.0/16", "4c390001 203.0.113.0/24"]
    );
    assert_eq!(ruleset.unnumbered, BTreeSet::from([2]));
    assert!(ruleset::compile(&facts, &(0..=0x70).collect(), &vips, &[]).marks.is_empty());
    assert_eq!(ruleset::compile(&facts, &BTreeSet::new(), &[], &[]), Ruleset::default());
}
