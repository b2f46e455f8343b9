//! Who monitors whom, and by which addresses.

use std::cell::Cell;

use litek8s_crds::VipAddress;
use serde_json::{Value, json};

use super::*;

thread_local! {
    /// How often this thread has called `hash`.
    pub(super) static HASHES: Cell<usize> = const { Cell::new(0) };
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([203, 0, 113, last])
}

fn address(name: &str, node: &str, last: u8, programmed: &str) -> VipAddress {
    serde_json::from_value(json!({
        "apiVersion": "netwrangler.dev/v1", "kind": "VipAddress",
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}-{node}")},
        "spec": {"service": {"namespace": "default", "name": "web"}, "index": 1, "network": "public",
            "node": node, "interface": "eth1", "virtualCIDR": format!("{}/24", ip(last)), "gatewayIP": ip(1),
            "firewallMark": 1, "routeTable": 1, "routingPriority": 1},
        "status": {"conditions": [{"type": "Programmed", "status": programmed, "reason": "Any", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
    }))
    .unwrap()
}

fn add(index: &mut MonitoredNodes, address: VipAddress) {
    index.apply_address(Change::Apply(Arc::new(address)));
}

/// The VipNetwork `public`, with one more field in its spec.
fn network(field: &str, value: Value) -> Change<VipNetwork> {
    let mut spec = json!({"interface": "eth1", "gatewayIP": ip(1), "networkCIDR": "203.0.113.0/24"});
    spec[field] = value;
    let object = json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipNetwork",
        "metadata": {"name": "public"}, "spec": spec});
    Change::Apply(serde_json::from_value(object).unwrap())
}

fn node(name: &str, rack: &str) -> Seen {
    let object = json!({"metadata": {"name": name, "labels": {"rack": rack}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    Seen::of(&serde_json::from_value(object).unwrap())
}

fn numbered_nodes(count: usize) -> Vec<Seen> {
    (0..count).map(|number| node(&format!("node-{number}"), if number < 5 { "1" } else { "2" })).collect()
}

fn index_of(own: &str, nodes: &[Seen], selector: &Value) -> MonitoredNodes {
    let mut index = MonitoredNodes::new(own);
    index.apply_node(Change::Reset(nodes.to_vec()));
    index.apply_network(network("nodeSelector", selector.clone()));
    index
}

/// The view of `a`, which has the VIP .10 while `b` has .11.
fn three_nodes() -> MonitoredNodes {
    let mut index = index_of("a", &["a", "b", "c"].map(|name| node(name, "1")), &Value::Null);
    add(&mut index, address("x", "a", 10, "False"));
    add(&mut index, address("y", "b", 11, "False"));
    index
}

fn targets(index: &MonitoredNodes) -> VipTargets {
    index.targets(&VipTargets::default())
}

fn target_b(targets: VipTargets) -> Option<VipTarget> {
    targets.nodes.into_iter().find(|((node, _), _)| node == "b").map(|(_, target)| target)
}

/// The nodes that monitor `monitored`.
fn monitors<'a>(nodes: &'a [Seen], monitored: &str, selector: &Value) -> Vec<&'a Seen> {
    let others = nodes.iter().filter(|one| one.name != monitored);
    others.filter(|one| index_of(&one.name, nodes, selector).monitors(monitored, "public")).collect()
}

#[test]
fn a_router_is_a_target_while_its_network_has_vips() {
    let mut index = MonitoredNodes::new("a");
    add(&mut index, address("x", "a", 10, "True"));
    assert!(targets(&index).routers.is_empty(), "the network is not known yet");
    index.apply_network(network("nodeSelector", Value::Null));
    assert_eq!(targets(&index).routers, [("public".to_owned(), Probe::new("eth1", ip(1)))].into());
    index.apply_address(Change::Reset(Vec::new()));
    assert_eq!(targets(&index), VipTargets::default());
}

#[test]
fn a_holder_is_the_only_candidate_until_another_node_is_on_its_network() {
    let mut index = three_nodes();
    index.apply_network(network("nodeSelector", json!({"matchLabels": {"rack": "2"}})));
    index.apply_node(Change::Apply(node("a", "2")));
    assert!(targets(&index).is_only_candidate);
    index.apply_node(Change::Apply(node("c", "2")));
    assert!(!targets(&index).is_only_candidate);
}

#[test]
fn a_programmed_vip_is_probed_on_the_monitors_own_interface_and_stays_the_target() {
    let mut index = three_nodes();
    index.apply_network(network("nodeInterfaces", json!([{"nodeName": "a", "interface": "ens3"}])));
    add(&mut index, address("z", "b", 12, "True"));
    let before = targets(&index);
    assert_eq!(before.routers["public"], Probe::new("ens3", ip(1)));
    add(&mut index, address("y", "b", 11, "True"));
    assert_eq!(target_b(index.targets(&before)).unwrap().vip, Probe::new("ens3", ip(12)));
}

#[test]
fn a_node_may_be_dead_if_it_is_not_ready_and_its_vip_was_programmed() {
    for (ready, programmed, expected) in
        [(true, "True", false), (false, "False", false), (false, "True", true)]
    {
        let mut index = three_nodes();
        index.apply_node(Change::Apply(Seen { ready, ..node("b", "1") }));
        add(&mut index, address("y", "b", 11, programmed));
        assert_eq!(target_b(targets(&index)).unwrap().may_be_dead, expected);
    }
}

#[test]
fn a_node_with_a_vip_on_a_network_that_is_not_monitored_cannot_be_absent() {
    let mut index = three_nodes();
    assert!(target_b(targets(&index)).unwrap().can_be_absent);
    let mut elsewhere = address("z", "b", 12, "True");
    elsewhere.spec.network = "another".to_owned();
    add(&mut index, elsewhere);
    assert!(!target_b(targets(&index)).unwrap().can_be_absent);
}

#[test]
fn three_other_programmed_vips_of_a_node_can_show_that_it_is_there() {
    let mut index = three_nodes();
    add(&mut index, address("other", "c", 30, "True"));
    add(&mut index, address("y", "b", 11, "True"));
    for last in 20..=25 {
        add(&mut index, address(&format!("z{last}"), "b", last, if last == 20 { "False" } else { "True" }));
    }
    let target = target_b(targets(&index)).unwrap();
    assert_eq!((target.vip.address, &target.other_addresses[..]), (ip(11), &[21, 22, 23].map(ip)[..]));
}

#[test]
fn the_advertisers_of_an_anycast_vip_are_probed_themselves_within_their_rack() {
    let (mut index, of_a, of_b) = (three_nodes(), [192, 0, 2, 1], IpAddr::from([192, 0, 2, 2]));
    index.apply_node(Change::Apply(Seen { addresses: [of_a.into()].into(), ..node("a", "1") }));
    index.apply_node(Change::Apply(Seen { addresses: [of_b].into(), ..node("b", "1") }));
    let mut routed = address("y", "b", 11, "True");
    routed.spec.virtual_cidr = format!("{}/32", ip(11));
    add(&mut index, routed);
    for (bgp, probe) in [
        (
            json!({"advertiseFrom": "ReadyNodes"}),
            Some(Probe { sender: Some(of_a.into()), ..Probe::new("eth1", of_b) }),
        ),
        (json!({"advertiseFrom": "Holder"}), Some(Probe::new("eth1", ip(11)))),
        (json!({"nodeGateways": [{"nodeName": "b", "gatewayIP": "192.0.2.1"}]}), None),
    ] {
        index.apply_network(network("bgp", bgp));
        assert_eq!(target_b(targets(&index)).map(|target| target.vip), probe);
    }
}

#[test]
fn three_nodes_of_the_network_monitor_each_node() {
    let nodes = numbered_nodes(20);
    for (selector, members) in [(Value::Null, 20), (json!({"matchLabels": {"rack": "1"}}), 5)] {
        for monitored in &nodes[..members] {
            let monitors = monitors(&nodes, &monitored.name, &selector);
            assert_eq!(monitors.len(), MONITORS);
            assert!(monitors.iter().all(|monitor| nodes[..members].contains(monitor)));
        }
    }
}

#[test]
fn numbered_nodes_do_not_all_have_the_same_monitors() {
    let nodes = numbered_nodes(100);
    for monitor in &nodes {
        let index = index_of(&monitor.name, &nodes, &Value::Null);
        let others = nodes.iter().filter(|other| other.name != monitor.name);
        let count = others.filter(|other| index.monitors(&other.name, "public")).count();
        assert!(count <= 15, "{} monitors {count}", monitor.name);
    }
}

#[test]
fn monitors_that_are_not_ready_get_substitutes_up_to_a_limit() {
    let mut nodes = numbered_nodes(20);
    let names = |nodes: &[Seen]| -> BTreeSet<String> {
        monitors(nodes, "node-0", &Value::Null).iter().map(|one| one.name.clone()).collect()
    };
    let first = names(&nodes);
    nodes.iter_mut().for_each(|node| node.ready = !first.contains(&node.name));
    let next = names(&nodes);
    assert_eq!((first.len(), next.len()), (MONITORS, 2 * MONITORS));
    assert!(first.is_subset(&next), "a monitor that returns continues");
    nodes.iter_mut().for_each(|node| node.ready = false);
    assert_eq!(names(&nodes).len(), MAX_MONITORS);
}

#[test]
fn the_targets_among_ten_thousand_vips_are_found_without_ranking_all_nodes() {
    let mut index = index_of("node-0", &numbered_nodes(1000), &Value::Null);
    for number in 0..10_000 {
        add(&mut index, address(&format!("vip-{number}"), &format!("node-{}", number % 1000), 10, "True"));
    }
    let before = HASHES.get();
    assert!(!targets(&index).nodes.is_empty());
    // A loop over all nodes would compute a thousand hashes for each node, or even for each VIP.
    let per_node = (HASHES.get() - before) / 1000;
    assert!((1..50).contains(&per_node), "{per_node} hashes for each node");
}
