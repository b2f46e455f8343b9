//! Which endpoints a frontend gets when nodes fail, after a boot, and across sites.

use std::time::Instant;

use litek8s_client::Change;
use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;
use litek8s_protocol::reachability::Peer;
use litek8s_protocol::reachability::PeerState::{Absent, Reachable, Unknown, Unreachable};

use super::*;
use crate::objects::peers;

const HERE: &str = "10.42.1.5 here";
const THERE: &str = "10.42.2.5 there";
const BOTH: &str = "10.42.1.5 10.42.2.5";

/// An index with the Service `web`, whose endpoints are pods with their position as UID.
fn index(mut slice: Value) -> Index {
    for (position, endpoint) in slice["endpoints"].as_array_mut().unwrap().iter_mut().enumerate() {
        endpoint["targetRef"] = json!({"kind": "Pod", "uid": position.to_string()});
    }
    let mut index = Index::new(topology());
    list_all(&mut index);
    index.apply(applied(&service("web", 1, &json!({}))));
    index.apply(applied(&slice));
    index
}

/// The endpoints of `web` after an event, which must touch that Service and no other.
fn after(index: &mut Index, event: Event) -> String {
    index.apply(event);
    let [(_, compiled)] = <[_; 1]>::try_from(index.take_dirty()).unwrap();
    at(&compiled, "10.43.0.1:80")
}

fn probed(ip: &str, passed: bool) -> Event {
    let target = (Protocol::Tcp, SocketAddr::new(ip.parse().unwrap(), 8080));
    Event::Probed { service: ServiceKey::new("default", "web"), target, passed }
}

fn attached(uid: &str) -> Event {
    Event::OwnPods(Some([([10, 42, 1, 5].into(), uid.to_owned())].into()))
}

/// The index of the next agent, without a server.
fn restored(before: &Index, inherited: Option<BTreeSet<IpAddr>>) -> Index {
    let mut index = Index::new(topology());
    index.start(inherited);
    index.restore(serde_json::from_str(&serde_json::to_string(&before.to_saved(0)).unwrap()).unwrap());
    index
}

fn node_at(name: &str, number: u8, address: &str, zone: &str) -> Event {
    let node = json!({"metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": zone}},
        "spec": {"podCIDRs": [format!("10.42.{number}.0/24")]},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]}});
    Event::Nodes(Change::Applied(Arc::new(serde_json::from_value(node).unwrap())))
}

#[test]
fn an_endpoint_on_an_unreachable_node_is_the_last_resort() {
    for (here, state, expected) in [
        (HERE, Reachable, BOTH),
        (HERE, Unknown, "10.42.1.5"),
        (HERE, Unreachable, "10.42.1.5"),
        ("10.42.1.5 here terminating", Absent, "10.42.1.5"),
        ("10.42.1.5 here terminating", Unknown, "10.42.2.5"),
        ("10.42.1.5 here down", Absent, "10.42.2.5"),
    ] {
        let mut index = index(slice("web", "web", &[here, THERE]));
        assert_eq!(after(&mut index, peers(&[("there", state)])), expected, "{here} {state:?}");
    }
}

#[test]
fn no_hint_leads_to_an_unreachable_node_even_without_its_name() {
    let mut hinted = slice("web", "web", &[HERE, THERE]);
    hinted["endpoints"][0]["hints"] = json!({"forZones": [{"name": "there"}]});
    hinted["endpoints"][1]["hints"] = json!({"forZones": [{"name": "here"}]});
    hinted["endpoints"][1]["nodeName"] = Value::Null;
    let mut index = index(hinted);
    assert_eq!(after(&mut index, peers(&[("there", Reachable)])), "10.42.2.5");
    assert_eq!(after(&mut index, peers(&[("there", Absent)])), "10.42.1.5");
}

#[test]
fn a_node_that_returns_gets_connections_once_its_pod_answers() {
    let mut index = index(slice("web", "web", &[HERE, THERE]));
    index.apply(applied(&service("unaffected", 2, &json!({}))));
    index.apply(applied(&slice("unaffected", "unaffected", &[HERE])));
    index.take_dirty();
    assert_eq!(after(&mut index, peers(&[("there", Absent)])), "10.42.1.5");
    assert_eq!(after(&mut index, peers(&[("there", Reachable)])), "10.42.1.5");
    assert_eq!(after(&mut index, probed("10.42.2.5", false)), "10.42.1.5");
    assert_eq!(after(&mut index, probed("10.42.2.5", true)), BOTH);
}

#[test]
fn an_endpoint_that_leaves_connections_unanswered_is_avoided_once_a_probe_fails() {
    for (ip, other) in [("10.42.1.5", "10.42.2.5"), ("10.42.2.5", "10.42.1.5")] {
        let mut index = index(slice("web", "web", &[HERE, THERE]));
        assert_eq!(after(&mut index, peers(&[("there", Reachable)])), BOTH);
        let target = (Protocol::Tcp, SocketAddr::new(ip.parse().unwrap(), 8080));
        index.apply(Event::Unanswered([target].into()));
        let [(_, compiled)] = <[_; 1]>::try_from(index.take_dirty()).unwrap();
        assert_eq!(at(&compiled, "10.43.0.1:80"), BOTH);
        assert_eq!(compiled.probes, [target].into());
        assert_eq!(after(&mut index, probed(ip, false)), other);
        assert_eq!(after(&mut index, Event::Unanswered([target].into())), other);

        index.apply(probed(ip, true));
        let [(_, compiled)] = <[_; 1]>::try_from(index.take_dirty()).unwrap();
        assert_eq!(at(&compiled, "10.43.0.1:80"), BOTH);
        assert!(compiled.probes.is_empty());
    }
}

#[test]
fn an_own_pod_that_is_disconnected_is_avoided_until_it_answers_again() {
    let mut index = index(slice("web", "web", &[HERE, THERE]));
    index.apply(attached("0"));
    assert_eq!(after(&mut index, peers(&[("there", Reachable)])), BOTH);
    assert_eq!(after(&mut index, Event::OwnPods(Some([].into()))), "10.42.2.5");
    index.apply(attached("0"));
    assert_eq!(after(&mut index, probed("10.42.1.5", true)), BOTH);

    index.apply(Event::OwnPods(None));
    assert!(index.take_dirty().is_empty(), "pods that are unknown have not ended");
}

#[test]
fn neither_a_terminating_pod_that_ends_nor_an_unanswered_host_is_probed() {
    let mut index = index(slice("web", "web", &["10.42.1.5 here terminating", "10.99.0.2 here", THERE]));
    index.apply(node_at("here", 1, "10.99.0.2", "home"));
    index.apply(attached("0"));
    index.take_dirty();
    let host = (Protocol::Tcp, SocketAddr::from(([10, 99, 0, 2], 8080)));
    for event in [Event::OwnPods(Some([].into())), Event::Unanswered([host].into())] {
        index.apply(event);
        assert_eq!(index.take_dirty()[0].1.probes, [].into());
    }
}

#[test]
fn a_host_without_a_node_name_is_probed_only_for_tcp() {
    let mut by_hand = slice("web", "web", &[HERE, "10.99.0.3 there"]);
    by_hand["endpoints"][1]["nodeName"].take();
    let mut index = index(by_hand);
    index.apply(node_at("there", 2, "10.99.0.3", "home"));
    index.apply(peers(&[("there", Reachable)]));
    index.take_dirty();
    let [tcp, udp] = [Protocol::Tcp, Protocol::Udp].map(|it| (it, SocketAddr::from(([10, 99, 0, 3], 8080))));
    index.apply(Event::Unanswered([tcp, udp].into()));
    assert_eq!(index.take_dirty()[0].1.probes, [tcp].into());
}

#[test]
fn a_cut_off_endpoint_is_ready_for_whoever_reaches_it() {
    let mut cut_off =
        slice("web", "web", &["10.42.1.5 here down", "10.42.2.5 there down", "10.42.2.6 there down"]);
    cut_off["metadata"]["annotations"] = json!({ANNOTATION_CUT_OFF_ENDPOINTS: "10.42.1.5,10.42.2.5"});
    let mut index = index(cut_off);
    assert_eq!(after(&mut index, peers(&[])), "10.42.1.5");
    assert_eq!(after(&mut index, peers(&[("there", Reachable)])), BOTH);
    assert_eq!(after(&mut index, peers(&[("there", Unreachable)])), "10.42.1.5");
}

#[test]
fn after_a_boot_saved_endpoints_count_as_they_prove_themselves() {
    let mut index = restored(&index(slice("web", "web", &[HERE, THERE])), None);
    assert_eq!(after(&mut index, Event::OwnPods(Some([].into()))), "10.42.2.5");
    index.apply(attached("0"));
    assert_eq!(after(&mut index, probed("10.42.1.5", true)), "10.42.1.5");
    assert_eq!(after(&mut index, peers(&[("there", Reachable)])), "10.42.1.5");
    assert_eq!(after(&mut index, probed("10.42.2.5", true)), BOTH);
}

#[test]
fn other_nodes_are_refused_only_while_a_saved_pod_is_known_to_be_missing() {
    let mut index = restored(&index(slice("web", "web", &[HERE, THERE])), None);
    for (pods, refused) in
        [(Event::OwnPods(None), 0), (Event::OwnPods(Some([].into())), 1), (attached("0"), 0)]
    {
        index.apply(pods);
        assert_eq!(index.take_dirty()[0].1.detached_pods.len(), refused);
    }
}

#[test]
fn a_saved_endpoint_never_leads_to_another_pod() {
    for (endpoint, inherited, uid, expected) in [
        (HERE, None, "0", "10.42.1.5"),
        (HERE, None, "other", "Reject"),
        ("10.42.1.5 here down", None, "0", "10.42.1.5"),
        ("10.42.1.5 here down", Some(BTreeSet::new()), "0", "Reject"),
    ] {
        let mut index = restored(&index(slice("web", "web", &[endpoint])), inherited);
        assert_eq!(after(&mut index, attached(uid)), expected, "{endpoint} {uid}");
    }
    let mut before = index(slice("web", "web", &["10.99.0.2 here"]));
    before.apply(node_at("here", 1, "10.99.0.2", "home"));
    let moved = Event::OwnAddresses(vec![[10, 99, 0, 7].into()]);
    assert_eq!(after(&mut restored(&before, None), moved), "10.99.0.7");
}

#[test]
fn a_pod_on_the_network_of_a_node_in_another_site_is_reached_through_the_mesh() {
    for (address, zone, on_link, expected) in [
        ("10.99.0.3", "other", true, "10.99.0.2 10.99.0.3"),
        ("10.99.0.3", "home", false, "10.99.0.2 10.99.0.3"),
        ("10.99.0.3", "other", false, "10.42.2.1 10.99.0.2"),
        ("10.99.0.2", "home", false, "10.42.2.1 10.99.0.2"),
    ] {
        let mut index = index(slice("web", "web", &["10.99.0.2 here", &format!("{address} there")]));
        index.apply(node_at("here", 1, "10.99.0.2", "home"));
        index.apply(node_at("there", 2, address, zone));
        let view = [("there".to_owned(), Peer::new(Reachable, Instant::now(), on_link))];
        assert_eq!(after(&mut index, Event::Reachability(view.into_iter().collect())), expected);
    }
}
