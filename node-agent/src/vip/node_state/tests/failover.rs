//! The variants of failover, with the controller and the agents together in virtual time.

use std::net::IpAddr;
use std::time::Duration;

use super::cluster::{Cluster, Fault};
use super::lan::address;

const VIP: IpAddr = address(10);

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// A cluster with one VIP, and its holder.
fn cluster(size: u8) -> (Cluster, u8) {
    let cluster = Cluster::new(size, &[VIP]);
    let holder = cluster.holder(VIP);
    (cluster, holder)
}

/// The milliseconds until one other node has the VIP.
fn await_move(cluster: &mut Cluster, from: u8) -> u128 {
    let has_moved = |cluster: &Cluster| matches!(cluster.lan.holders(VIP)[..], [holder] if holder != from);
    cluster.run_until(seconds(700), has_moved).unwrap().as_millis()
}

/// Checks that the VIP is on this node and no other all the while, under the same VipAddress.
fn assert_stays(cluster: &mut Cluster, holder: u8, duration: Duration) {
    let uid = |cluster: &Cluster| cluster.api.placement(VIP).map(|placement| placement.metadata.uid.clone());
    let before = uid(cluster);
    let has_changed = |cluster: &Cluster| cluster.lan.holders(VIP) != [holder] || uid(cluster) != before;
    assert_eq!(cluster.run_until(duration, has_changed), None, "now on {:?}", cluster.lan.holders(VIP));
}

#[test]
fn a_dead_nodes_vip_moves_within_the_documented_time() {
    for (size, limit) in [(5, 1000), (3, 1000), (2, 2600)] {
        let (mut cluster, holder) = cluster(size);
        cluster.begin(Fault::PowerOff(holder));
        let elapsed = await_move(&mut cluster, holder);
        assert!((550..=limit).contains(&elapsed), "{elapsed} ms with {size} nodes");
        assert!(cluster.api.moves[0].contains("does not answer"), "{:?}", cluster.api.moves);
        cluster.end(Fault::PowerOff(holder));
        let next = cluster.holder(VIP);
        assert_stays(&mut cluster, next, seconds(30));
    }
}

#[test]
fn half_a_second_without_a_link_moves_nothing() {
    let (mut cluster, holder) = cluster(3);
    for _ in 0..10 {
        cluster.begin(Fault::Unplug(holder));
        cluster.run(Duration::from_millis(500));
        cluster.end(Fault::Unplug(holder));
        assert_stays(&mut cluster, holder, Duration::from_millis(3070));
    }
    assert_eq!(cluster.api.moves, [""; 0]);
}

#[test]
fn a_node_that_is_cut_off_takes_its_vip_down_and_comes_back_without_overlap() {
    let (mut cluster, holder) = cluster(3);
    cluster.begin(Fault::Unplug(holder));
    await_move(&mut cluster, holder);
    let is_withdrawn = |cluster: &Cluster| !cluster.lan.nodes[usize::from(holder) - 1].holds(VIP);
    assert!(cluster.run_until(seconds(10), is_withdrawn).is_some());
    cluster.end(Fault::Unplug(holder));
    let next = cluster.holder(VIP);
    assert_stays(&mut cluster, next, seconds(30));
    assert!(!cluster.had_two_holders);
}

#[test]
fn neither_an_agent_that_dies_nor_an_api_that_is_away_moves_a_vip() {
    let (mut cluster, holder) = cluster(3);
    for (fault, duration) in [
        (Fault::KillAgent(holder), 30),
        (Fault::StopAgent(holder), 45),
        (Fault::LoseApi(holder), 45),
        (Fault::PauseServer, 120),
        (Fault::KillServer, 120),
    ] {
        cluster.begin(fault);
        assert_stays(&mut cluster, holder, seconds(duration));
        cluster.end(fault);
        assert_stays(&mut cluster, holder, seconds(20));
    }
}

#[test]
fn the_vip_of_a_dead_agent_moves_only_when_it_has_expired() {
    for (fault, lifetime) in
        [(Fault::KillAgent as fn(u8) -> Fault, 60), (Fault::StopAgent, 600), (Fault::PauseAgent, 60)]
    {
        let (mut cluster, holder) = cluster(3);
        cluster.begin(fault(holder));
        cluster.begin(Fault::Drain(holder));
        let elapsed = await_move(&mut cluster, holder) / 1000;
        assert!((lifetime - 20..=lifetime + 10).contains(&elapsed), "{:?}: {elapsed} s", fault(holder));
        cluster.end(Fault::Drain(holder));
        cluster.end(fault(holder));
        let next = cluster.holder(VIP);
        assert_stays(&mut cluster, next, seconds(30));
        assert!(!cluster.had_two_holders, "{:?}", fault(holder));
    }
}

#[test]
fn a_node_is_absent_only_when_its_kernel_is_silent() {
    let (mut cluster, holder) = cluster(2);
    let (other, name) = (3 - holder, format!("n{holder}"));
    cluster.begin(Fault::KillAgent(holder));
    let is_reported = |cluster: &Cluster| cluster.api.report(other).monitored.unreachable.contains(&name);
    assert!(
        cluster.run_until(seconds(70), is_reported).unwrap() > seconds(40),
        "its VIP answers until it expires"
    );
    assert!(cluster.api.report(other).monitored.absent.is_empty());

    let (mut cluster, holder) = self::cluster(2);
    cluster.begin(Fault::PowerOff(holder));
    let is_absent = |cluster: &Cluster| cluster.api.report(other).monitored.absent.contains(&name);
    assert!(cluster.run_until(seconds(1), is_absent).is_some());
}

#[test]
fn the_only_node_keeps_its_vip_address_while_its_agent_is_silent() {
    let (mut cluster, holder) = cluster(1);
    let before = cluster.api.placement(VIP).unwrap().metadata.uid.clone();
    cluster.begin(Fault::KillAgent(holder));
    cluster.run(seconds(300));
    cluster.end(Fault::KillAgent(holder));
    cluster.run(seconds(1));
    assert_eq!((cluster.holder(VIP), &cluster.api.placement(VIP).unwrap().metadata.uid), (holder, &before));
}

#[test]
fn a_takeover_without_a_server_is_adopted_without_an_interruption() {
    let (mut cluster, holder) = cluster(3);
    cluster.begin(Fault::KillServer);
    cluster.begin(Fault::PowerOff(holder));
    assert!(await_move(&mut cluster, holder) < 15_000);
    let next = cluster.holder(VIP);
    cluster.end(Fault::PowerOff(holder));
    cluster.run(seconds(20));
    cluster.end(Fault::KillServer);
    assert_eq!(cluster.run_until(seconds(30), |cluster| cluster.lan.holders(VIP) != [next]), None);
    assert_eq!(cluster.api.placement(VIP).unwrap().spec.node, format!("n{next}"));
    assert!(!cluster.had_two_holders);
}

#[test]
fn a_vip_that_moves_twice_waits_for_a_holder_that_never_released_it() {
    let (mut cluster, holder) = cluster(4);
    cluster.begin(Fault::PauseAgent(holder));
    cluster.begin(Fault::Drain(holder));
    cluster.run(seconds(1));
    let status = cluster.api.placement(VIP).unwrap().status.clone().unwrap();
    cluster.begin(Fault::Unplug(status.next_node.clone().unwrap()[1..].parse().unwrap()));
    cluster.run(seconds(20));
    assert_eq!(cluster.api.moves.len(), 2, "{:?}", cluster.api.moves);
    assert_eq!((cluster.holder(VIP), cluster.had_two_holders), (holder, false));
    cluster.end(Fault::PauseAgent(holder));
    await_move(&mut cluster, holder);
}
