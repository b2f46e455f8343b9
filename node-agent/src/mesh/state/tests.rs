//! The state in virtual time, without a kernel.

use litek8s_crds::names;
use serde_json::json;

use super::*;
use crate::change::Change;

const KEY: PeerKey = PeerKey([1; 32]);

fn own_node(uid: &str) -> Seen {
    let node = json!({
        "metadata": {"name": "own", "uid": uid, "annotations": {
            names::ANNOTATION_WIREGUARD_PUBLIC_KEY: KEY.to_string(),
            names::ANNOTATION_WIREGUARD_PATHS: r#"{"port":51820,"mapped":{"port":51821}}"#}},
        "spec": {"podCIDRs": ["10.42.1.0/24"]},
    });
    Seen::of(&serde_json::from_value(node).unwrap())
}

fn state(saved: Vec<Seen>) -> (State, Instant) {
    let begun = Instant::now();
    let settings = Settings {
        node: "own".to_owned(),
        port: 51820,
        external: Vec::new(),
        names: Vec::new(),
        is_standalone: true,
        begun,
        epoch: 0,
        punched: Rewritten::new(),
    };
    let device = OpenedDevice { key: KEY, carrier: Carrier::Kernel, inherited: None };
    let mut state = State::new(settings, device, Nodes::default(), saved, Says::default());
    state.update(Event::Addresses(vec!["192.168.1.5".parse().unwrap()]), begun);
    state.update(Event::Nodes(Vec::new(), BTreeSet::new()), begun);
    (state, begun)
}

fn listed() -> (State, Instant) {
    let (mut state, now) = state(Vec::new());
    state.update(Event::Nodes(vec![Change::Reset(vec![own_node("a")])], BTreeSet::new()), now);
    state.take_effects();
    (state, now)
}

fn said(state: &mut State) -> String {
    state.report();
    format!("{:?}", state.says)
}

#[test]
fn saved_nodes_are_planned_with_and_nothing_is_reported_about_them() {
    let (mut state, now) = state(vec![own_node("a")]);
    assert!(state.plan(now).is_some() && state.take_effects().contains(&Effect::FullPass));
    state.report();
    assert_eq!(state.says, Says::default());
}

#[test]
fn the_router_is_asked_for_a_port_only_while_a_peer_is_outside_the_lan() {
    let lan = |at: &str| json!({"kind": "lan", "endpoint": format!("{at}:51820")});
    let public = |kind: &str| json!({"kind": kind, "endpoint": "203.0.113.7:51820"});
    for (candidates, is_asked) in [
        (json!([]), false),
        (json!([lan("192.168.1.6")]), false),
        (json!([lan("192.168.1.6"), public("announced")]), false),
        (json!([public("external")]), true),
        (json!([lan("10.0.0.6")]), true),
        (json!([lan("192.168.1.6"), public("external")]), true),
    ] {
        let peer = json!({"metadata": {"name": "peer", "annotations": {
                names::ANNOTATION_WIREGUARD_PUBLIC_KEY: PeerKey([2; 32]).to_string(),
                names::ANNOTATION_WIREGUARD_ENDPOINT: candidates.to_string()}},
            "spec": {"podCIDRs": ["10.42.2.0/24"]}});
        let peer = Seen::of(&serde_json::from_value(peer).unwrap());
        let (mut state, now) = state(vec![own_node("a"), peer]);
        assert_eq!(state.mapping_preference(), None, "before the node knows its own LAN");
        let links = vec![("192.168.1.5/24".parse().unwrap(), 1500)];
        state.update(Event::Around(Some(links), BTreeMap::new()), now);
        let expected = is_asked.then_some(Preference { is_relay: false, held: Some(51821) });
        assert_eq!(state.mapping_preference(), expected, "{candidates}");
    }
}

#[test]
fn only_a_repeated_failure_is_reported_and_each_is_retried() {
    let (mut state, mut now) = listed();
    assert!(said(&mut state).contains("InMesh") && state.plan(now).is_some());
    for is_reported in [false, true] {
        state.update(Event::Applied(Err("no such link".to_owned())), now);
        assert_eq!(said(&mut state).contains("no such link"), is_reported);
        assert!(state.plan(now).is_none());
        now = state.next_retry().unwrap();
        assert!(state.plan(now).is_some());
    }
    state.update(Event::Applied(Ok(())), now);
    assert!(said(&mut state).contains("InMesh") && state.next_retry().is_none());
}

#[test]
fn a_mapped_port_is_offered_at_the_address_that_others_see_until_the_node_moves() {
    let (mut state, now) = listed();
    state.update(Event::Mapped(Some(MappedPort::new(51821, None))), now);
    state.update(Event::Scouted(NatClass::Easy, ["198.51.100.1:4000".parse().unwrap()].into()), now);
    assert!(state.take_effects().contains(&Effect::RenewMapping));
    assert!(said(&mut state).contains("198.51.100.1:51821"));
    state.update(Event::Addresses(vec!["192.168.2.5".parse().unwrap()]), now);
    assert!(state.take_effects().contains(&Effect::RestartScout));
    assert!(!said(&mut state).contains("198.51.100.1") && state.nat() == NatClass::Unknown);
}

#[test]
fn the_kind_of_nat_outlasts_a_short_loss_of_udp_and_not_a_long_one() {
    let (mut state, now) = listed();
    state.update(Event::Scouted(NatClass::Easy, BTreeSet::new()), now);
    for (now, lacks_udp, expected) in [
        (0, true, NatClass::Easy),
        (10_000, false, NatClass::Easy),
        (20_000, true, NatClass::Easy),
        (30_000, true, NatClass::UdpBlocked),
    ] {
        state.exposure.follow_udp(now, lacks_udp, lacks_udp);
        assert_eq!(state.nat(), expected, "at {now} ms");
    }
}
