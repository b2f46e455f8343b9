//! Reports over a lossy link, the timeouts, and the marks of draining VIPs.

use std::net::SocketAddr;
use std::time::Duration;

use litek8s_kernel::InboundConnection;
use litek8s_plan::{Interface, Mac};

use super::former_holders::{FormerHolders, MAX_CONNECTIONS, MAX_SENDERS, MAX_SILENT_TICKS};
use super::report::{decode, encode};
use super::timers::{DRAIN_TIMEOUT, GRACE_PERIOD, REPORT_TIMEOUT, UNPLACED_TIMEOUT};
use super::*;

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
    let frame = encode(VIP, true, 7, &connections(VIP, 258..259)).concat();
    assert_eq!(frame, b"L8H1\x04\x01\0\x07\0\x01\0\x01\xcb\0\x71\x0a\xc6\x33\x64\x01\x01\x02\0\x50");
    assert_eq!(decode(&[&frame[..], &[0; 22]].concat()).unwrap(), decode(&frame).unwrap());
    assert!((0..frame.len()).all(|length| decode(&frame[..length]).is_none()));
}

#[test]
fn only_a_complete_report_removes_connections() {
    for vip in [VIP, "2001:db8:113::10".parse().unwrap()] {
        let (mut holders, all, rest) =
            (FormerHolders::default(), connections(vip, 0..900), connections(vip, 300..900));
        let release = |is_repeated| [Release { place: (2, vip), mac: A, is_repeated }];
        assert_eq!(deliver(&mut holders, A, &encode(vip, true, 1, &all)), release(false));
        assert!(deliver(&mut holders, A, &encode(vip, true, 2, &rest)[1..]).is_empty());
        assert_eq!(of(&holders, vip, A), all);
        assert_eq!(deliver(&mut holders, A, &encode(vip, true, 3, &rest)), release(true));
        assert_eq!(of(&holders, vip, A), rest);
        assert_eq!(holders.connections((3, vip)).count(), 0, "another link");
        assert!(deliver(&mut holders, A, &encode(vip, false, 4, &BTreeSet::new())).is_empty());
        assert!(of(&holders, vip, A).is_empty());
    }
}

#[test]
fn of_two_former_holders_only_the_silent_one_is_given_up() {
    let mut holders = FormerHolders::default();
    deliver(&mut holders, A, &encode(VIP, false, 1, &connections(VIP, 0..3)));
    for tick in 1..=MAX_SILENT_TICKS {
        deliver(&mut holders, B, &encode(VIP, false, 1, &connections(VIP, 3..5)));
        assert_eq!(holders.tick(), tick == MAX_SILENT_TICKS);
    }
    assert_eq!([A, B].map(|node| of(&holders, VIP, node).len()), [0, 2]);
}

#[test]
fn a_flood_of_reports_is_bounded_and_displaces_nobody() {
    for (each, limit) in [(1, MAX_SENDERS), (20, MAX_CONNECTIONS)] {
        let (mut holders, frames) =
            (FormerHolders::default(), encode(VIP, false, 1, &connections(VIP, 0..each)));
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
    let release = Release { place: (2, VIP), mac: A, is_repeated: true };
    grace.begin(VIP, LastHolder::Known(A), now);
    assert_eq!(grace.deadline(), Some(now + GRACE_PERIOD));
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
        let mut release =
            |from, sequence| deliver(&mut holders, from, &encode(VIP, true, sequence, &BTreeSet::new()))[0];
        // The VIP goes from A to B, which falls silent at once.
        assert!(!grace.shorten(release(A, 1), now));
        grace.begin(VIP, last_holder, now);
        assert!(!grace.shorten(release(A, 2), now), "{last_holder:?}");
        assert_eq!(grace.deadline(), Some(now + GRACE_PERIOD));
        assert!(grace.shorten(release(B, 1), now), "{last_holder:?}");
    }
}

#[test]
fn after_a_planned_move_a_repeated_release_shortens_the_grace_period() {
    let (mut grace, now) = (GracePeriods::default(), Instant::now());
    grace.begin(VIP, LastHolder::Released, now);
    assert!(grace.shorten(Release { place: (2, VIP), mac: A, is_repeated: true }, now));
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
