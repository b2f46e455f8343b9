//! Moves, takeovers and refusals of VIPs, in virtual time and without root.

mod api;
mod cluster;
mod failover;
mod lan;
mod seeds;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use super::*;
use crate::vip::handover::Release;
use lan::{LINK, Lan, address, mac, placement};

const VIP: IpAddr = address(10);

/// Does what the controller does to take the VIP from the first node, until the second may have it.
fn release_for_the_second_node(lan: &mut Lan) {
    lan.send_to(2, Event::Leaves { address: VIP, mac: Some(mac(1)), comes: Some("home".to_owned()) });
    lan.run(10);
    let mut old = placement(10, 1, &[]);
    old.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
    lan.watch(&old, false);
    assert_eq!(lan.await_holders(VIP, &[]), 5);
    assert_eq!(lan.node(1).reason(10), "Released");
    old.status = None;
    lan.watch(&old, true);
}

fn is_in_grace(lan: &mut Lan, node: u8) -> bool {
    !lan.node(node).state.handovers.vips().1.is_empty()
}

#[test]
fn a_move_waits_for_no_probe_and_keeps_the_connections() {
    let mut lan = Lan::new(2, &[placement(10, 1, &[])]);
    assert_eq!((lan.holders(VIP), lan.node(1).reason(10)), (vec![1], "Ready"));
    release_for_the_second_node(&mut lan);
    lan.watch(&placement(10, 2, &[]), false);
    assert_eq!(lan.await_holders(VIP, &[2]), 5);
    assert_eq!((lan.node(2).announced.clone(), lan.node(2).reason(10)), (vec![VIP], "Ready"));

    // The new holder resets no connection until every former holder has had the time to report it.
    let (release, now) =
        (Release { place: (LINK, VIP), mac: mac(1), is_repeated: false, is_lost: false }, lan.now);
    assert!(lan.node(2).state.released(release, now));
    lan.send_to(2, Event::Routers(RouterStates::new()));
    lan.run(2000);
    assert!(is_in_grace(&mut lan, 2));
    lan.run(2000);
    assert!(!is_in_grace(&mut lan, 2));
    lan.run(30_000);
    assert!(lan.node(1).state.handovers.drains().contains_key(&VIP));
    assert!(lan.node(2).events.is_empty());
}

#[test]
fn a_move_waits_for_an_old_holder_that_has_not_released_the_vip() {
    let mut lan = Lan::new(2, &[placement(10, 1, &[])]);
    // The first node's agent hears nothing of the move, and its kernel keeps answering.
    lan.node(1).is_unplugged = true;
    lan.list(&[placement(10, 2, &[])]);
    lan.node(1).is_unplugged = false;
    lan.run(5000);
    assert_eq!((lan.holders(VIP), lan.node(2).reason(10)), (vec![1], "AddressConflict"));
    lan.node(1).is_unplugged = true;
    assert!(lan.await_holders(VIP, &[2]) <= 1200);
}

#[test]
fn a_replaced_vip_address_keeps_its_vip_and_a_deleted_one_loses_it() {
    let mut lan = Lan::new(1, &[placement(10, 1, &[])]);
    lan.watch(&placement(10, 1, &[]), true);
    lan.run(900);
    assert_eq!(lan.holders(VIP), [1]);
    lan.watch(&placement(10, 1, &[]), false);
    lan.run(5000);
    assert_eq!((lan.holders(VIP), lan.node(1).announced.len()), (vec![1], 1));

    lan.watch(&placement(10, 1, &[]), true);
    assert_eq!(lan.await_holders(VIP, &[]), 1000);
    lan.run(4900);
    assert!(lan.node(1).state.handovers.drains().contains_key(&VIP));
    lan.run(200);
    assert!(lan.node(1).state.handovers.drains().is_empty(), "no node has the VIP, so its connections end");
}

#[test]
fn without_the_api_the_first_successor_takes_over_and_is_adopted() {
    let mut lan = Lan::new(3, &[placement(10, 1, &[2, 3])]);
    let since = lan.now;
    lan.send(|| Event::Silent(since));
    lan.run(30_000);
    assert_eq!(lan.holders(VIP), [1], "an outage alone changes nothing");

    lan.node(1).is_unplugged = true;
    // Three seconds, and four more because nothing says that the first node is absent.
    assert!((6500..=7600).contains(&lan.await_holders(VIP, &[2])));
    assert!(!lan.node(1).holds(VIP), "a node that hears nobody withdraws its VIP");
    assert!(is_in_grace(&mut lan, 2));
    lan.node(1).is_unplugged = false;
    lan.run(30_000);
    assert_eq!((lan.holders(VIP), lan.node(1).reason(10)), (vec![2], "Yielded"));

    lan.list(&[placement(10, 2, &[1, 3])]);
    for _ in 0..15_000 {
        lan.run(1);
        assert_eq!(lan.holders(VIP), [2]);
    }
    assert_eq!((lan.node(2).state.election.takeovers().count(), lan.node(2).reason(10)), (0, "Ready"));
}

#[test]
fn a_vip_that_the_kernel_refuses_keeps_no_other_out_and_is_tried_again() {
    let (mut lan, other) = (Lan::new(1, &[]), address(11));
    lan.node(1).refused = Some(VIP);
    lan.list(&[placement(10, 1, &[]), placement(11, 1, &[])]);
    assert_eq!(lan.await_holders(other, &[1]), 100, "60 ms for further changes, and 40 ms for the probe");
    lan.run(65_000);
    let node = lan.node(1);
    assert_eq!((node.holds(VIP), node.reason(10), node.reason(11)), (false, "KernelRefused", "Ready"));
    assert_eq!(node.events, ["KernelRefused"]);
    assert_eq!(node.kernel.rules.len(), 1);

    node.refused = None;
    assert!(u128::from(lan.await_holders(VIP, &[1])) <= (refusals::EXCLUSION + FULL_PASS).as_millis());
    assert_eq!(lan.node(1).reason(10), "Ready");
}

#[test]
fn a_deadline_stays_until_a_pass_has_started_after_it() {
    let (mut state, start) = (NodeState::default(), Instant::now());
    let at = |milliseconds| start + Duration::from_millis(milliseconds);
    state.conflicts.contests.judge((LINK, VIP), false, start);
    state.reports.failed("default/web-1", start);
    assert_eq!(state.deadline(at(39)), Some(at(40)));
    assert_eq!(state.deadline(at(40)), Some(at(500)));
    assert_eq!(state.deadline(at(500)), None);
}

#[test]
fn a_move_adds_no_vip_that_a_stranger_has() {
    let mut lan = Lan::new(2, &[placement(10, 1, &[])]);
    lan.stranger = Some(VIP);
    release_for_the_second_node(&mut lan);
    lan.watch(&placement(10, 2, &[]), false);
    lan.run(10_000);
    let node = lan.node(2);
    assert_eq!((node.announced.len(), node.reason(10)), (0, "AddressConflict"));
}

#[test]
fn a_move_from_a_node_with_cable_and_wifi_is_no_conflict() {
    let mut lan = Lan::new(2, &[placement(10, 1, &[])]);
    lan.node(1).macs.push(mac(101));
    release_for_the_second_node(&mut lan);
    lan.watch(&placement(10, 2, &[]), false);
    assert_eq!(lan.await_holders(VIP, &[2]), 45, "5 ms for further changes, and 40 ms for another probe");
    assert!(lan.node(2).events.is_empty());
}

#[test]
fn addresses_of_a_pool_are_probed_on_request_and_for_no_longer() {
    let (mut lan, free) = (Lan::new(1, &[]), address(11));
    let ask = |lan: &mut Lan, addresses: &[IpAddr]| {
        let mut network = lan::network();
        network.status.get_or_insert_default().probe =
            serde_json::from_value(serde_json::json!({"nodeName": "n1", "addresses": addresses})).unwrap();
        lan.send_to(1, Event::Network(Box::new(crate::change::Change::Apply(network))));
    };
    let results_after = |lan: &mut Lan, milliseconds| {
        lan.run(milliseconds);
        let mut reports =
            [("home".to_owned(), litek8s_crds::attachment::AttachmentReport::undetected())].into();
        lan.node(1).state.pool_probes.report(&mut reports);
        Vec::from_iter(reports["home"].in_use.clone())
    };
    let last_pass = lan.node(1).last_pass;
    ask(&mut lan, &[free]);
    assert_eq!(results_after(&mut lan, 500), [(free, false)]);
    ask(&mut lan, &[]);
    assert_eq!(results_after(&mut lan, 100), []);
    assert_eq!(lan.node(1).last_pass, last_pass, "a free address takes no pass");

    lan.stranger = Some(VIP);
    ask(&mut lan, &[address(1), VIP, free]);
    assert_eq!(results_after(&mut lan, 300), [(address(1), true), (VIP, true)]);
    assert_eq!(results_after(&mut lan, 200), [(address(1), true), (VIP, true), (free, false)]);
    ask(&mut lan, &[VIP]);
    lan.stranger = None;
    assert_eq!(results_after(&mut lan, 29_700), [(VIP, true)]);
    assert_eq!(results_after(&mut lan, 400), [(VIP, false)]);
    ask(&mut lan, &[]);
    assert_eq!(results_after(&mut lan, 100), []);
    assert!(lan.node(1).events.is_empty() && lan.node(1).announced.is_empty());
}
