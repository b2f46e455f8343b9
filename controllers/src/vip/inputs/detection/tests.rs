//! Which link a VipNetwork with only a pool gets, for what the nodes report.

use std::sync::Arc;

use RouterState::{Answers, Lost, Probing, Silent};
use litek8s_crds::VipAddress;
use serde_json::{from_value, json};

use super::*;
use crate::runtime::outage::Outage;
use crate::vip::fixture::{address, at};

const HOME: RouterState = Answers([2; 6]);
const OTHER: RouterState = Answers([4; 6]);

/// A controller that writes each result to the status.
struct World {
    network: VipNetwork,
    objects: Objects,
    outages: Outages,
    second: i64,
}

impl World {
    fn new(pool: &str, nodes: &[&str]) -> Self {
        let network = from_value(json!({"metadata": {"name": "home"}, "spec": {"pool": [pool]}})).unwrap();
        let mut objects = Objects::default();
        for &name in nodes {
            objects
                .nodes
                .push(from_value(json!({"metadata": {"name": name, "labels": {"name": name}}})).unwrap());
            objects.leases.push(LeaseFact { node: name.into(), ..LeaseFact::default() });
        }
        Self { network, objects, outages: Outages::new(), second: 0 }
    }

    fn at_home(nodes: &[(&str, RouterState)]) -> Self {
        let mut world = Self::new("192.168.1.50", &Vec::from_iter(nodes.iter().map(|node| node.0)));
        nodes.iter().for_each(|&(node, router)| world.hears(node, router));
        world
    }

    fn report(&mut self, node: &str, report: AttachmentReport) {
        let lease = self.objects.leases.iter_mut().find(|lease| lease.node == node).unwrap();
        lease.attachments = Some([("home".into(), report)].into());
    }

    fn finds(&mut self, node: &str, (interface, network, gateway): (&str, &str, &str), router: RouterState) {
        let mut report =
            AttachmentReport::new(interface, gateway.parse().unwrap(), Addressing::InNetwork, router);
        report.network = network.parse().ok();
        self.report(node, report);
    }

    fn hears(&mut self, node: &str, router: RouterState) {
        self.finds(node, (&format!("eth-{node}"), "192.168.1.0/24", "192.168.1.1"), router);
    }

    fn is_elsewhere(&mut self, node: &str) {
        self.report(node, AttachmentReport::undetected());
    }

    fn select(&mut self, labels: serde_json::Value) {
        self.network.spec.node_selector = from_value(json!({"matchLabels": labels})).unwrap();
    }

    /// The VipNetwork is in the home of `a`, and `c` has joined from another.
    fn two_homes() -> Self {
        let mut world = Self::at_home(&[("a", HOME), ("c", Silent)]);
        assert_eq!(world.attached(), "a");
        world.hears("c", OTHER);
        assert_eq!(world.attached(), "a");
        world
    }

    fn holds_vip(&mut self, node: &str) {
        let mut spec = address("web", 1, "192.168.1.50", node).spec;
        spec.network = "home".into();
        self.objects.addresses.push(Arc::new(VipAddress::new("web-1", spec)));
    }

    fn detect(&mut self) -> Detection {
        let detection = Detection::of(&self.network, &self.objects, &self.outages, at(self.second));
        let status = self.network.status.get_or_insert_default();
        status.detected.clone_from(&detection.status);
        if detection.problem.is_none() && detection.absence.is_none() {
            status.conditions.clear();
        } else if status.conditions.is_empty() {
            let ready = json!({"type": "Ready", "status": "False", "reason": "Any", "message": "",
                "lastTransitionTime": Time(at(self.second))});
            status.conditions.push(from_value(ready).unwrap());
        }
        detection
    }

    /// The attached nodes, or the reason why there are none.
    fn attached(&mut self) -> String {
        let detection = self.detect();
        let nodes = detection.status.unwrap().nodes.into_iter().filter(|node| node.attached);
        let nodes = Vec::from_iter(nodes.map(|node| node.node_name));
        detection.problem.map_or(nodes.join(" "), |(reason, _)| format!("{reason}{}", nodes.join(" ")))
    }

    fn in_use(&mut self) -> String {
        let (network, gateway) = self.detect().status.unwrap().in_use(&self.network.spec).unwrap();
        format!("{network} via {gateway}")
    }
}

#[test]
fn nodes_behind_one_router_are_attached_with_their_own_interfaces() {
    let mut world = World::at_home(&[("a", HOME), ("b", HOME), ("vm", Probing)]);
    assert_eq!(world.attached(), DETECTING);
    let mut elsewhere = AttachmentReport::undetected();
    elsewhere.prefixes.insert("10.0.0.0/16".parse().unwrap());
    world.report("vm", elsewhere);
    assert_eq!(
        (world.attached().as_str(), world.in_use().as_str()),
        ("a b", "192.168.1.0/24 via 192.168.1.1")
    );
    let link = world.detect().status.unwrap();
    assert_eq!(link.nodes[2].message.as_deref(), Some("it is on 10.0.0.0/16, not on this network"));
    let spec = world.network.spec.completed(Some(&link));
    assert_eq!(["a", "b", "vm"].map(|node| spec.interface_on(node)), ["eth-a", "eth-b", ""]);
}

#[test]
fn an_agent_that_does_not_detect_is_waited_for_briefly_and_never_attached() {
    let mut world = World::new("192.168.1.50", &["a", "old"]);
    world.hears("a", HOME);
    // Its report is from before the three fields were removed from the VipNetwork.
    world.report("old", AttachmentReport::new("eth0", [192, 168, 1, 1].into(), Addressing::InNetwork, HOME));
    assert_eq!(world.detect().wake, Some(at(10)));
    world.second = 10;
    assert_eq!(world.attached(), "a");
}

#[test]
fn a_pool_on_no_link_says_what_each_node_has() {
    let mut world = World::new("192.168.2.50", &["a", "b"]);
    ["a", "b"].into_iter().for_each(|node| world.report(node, AttachmentReport::undetected()));
    world.objects.leases[1].unserved.insert("home".into(), "it is on eth0 and eth1".into());
    let message = "no node has found the network (a: it is not on this network; b: it is on eth0 and eth1)";
    assert_eq!(world.detect().problem, Some(("NoLink", message.to_owned())));
}

#[test]
fn a_further_pool_joins_the_home_of_the_first() {
    let mut first = World::two_homes().network;
    first.metadata.name = Some("first".into());
    let ready = json!({"type": "Ready", "status": "True", "reason": "InForce", "message": "",
        "lastTransitionTime": Time(at(0))});
    first.status.as_mut().unwrap().conditions = vec![from_value(ready).unwrap()];
    let beside_first = |pool: &str| {
        let mut world = World::new(pool, &["a", "c"]);
        world.objects.networks.push(Arc::new(first.clone()));
        world
    };

    let mut world = beside_first("192.168.1.40");
    world.outages.insert("a".into(), Outage::Dead);
    world.hears("c", OTHER);
    assert_eq!(world.attached(), DETECTING);
    world.second = 60;
    assert_eq!(world.attached(), "NoLink");
    world.outages.clear();
    world.hears("a", HOME);
    assert_eq!(world.attached(), "a");

    let mut world = beside_first("10.0.0.40");
    world.is_elsewhere("a");
    world.finds("c", ("eth0", "10.0.0.0/24", "10.0.0.1"), OTHER);
    assert_eq!(world.attached(), "c");
}

#[test]
fn two_homes_with_the_same_addresses_are_never_one_link() {
    let mut world = World::at_home(&[("a", HOME), ("b", HOME), ("c", OTHER)]);
    assert_eq!(world.attached(), "SeveralLinks");
    world.second = 3600;
    assert_eq!(world.attached(), "SeveralLinks", "the larger home is not preferred");
    world.network.spec.node_selector = from_value(json!({"matchLabels": {"name": "a"}})).unwrap();
    assert_eq!(world.attached(), "a");
    world.network.spec.node_selector = None;
    assert_eq!(world.attached(), "a b", "a home that joins later changes nothing");

    world.hears("a", Lost([2; 6]));
    world.hears("b", Silent);
    assert_eq!(world.attached(), "a b", "nor does it take over while the router is off");
    world.outages = ["a", "b"].map(|node| (node.to_owned(), Outage::CutOff)).into();
    assert_eq!(world.attached(), "a b");

    world.network.spec.node_selector = from_value(json!({"matchLabels": {"name": "c"}})).unwrap();
    assert_eq!(world.attached(), "c");
}

#[test]
fn without_a_router_only_a_single_node_is_attached() {
    let mut world = World::at_home(&[("a", Silent), ("b", Silent)]);
    assert_eq!(world.attached(), "RouterSilent");
    world.hears("a", HOME);
    assert_eq!(world.attached(), "a");
    world.hears("b", HOME);
    assert_eq!(world.attached(), "a b");

    let mut world = World::at_home(&[("a", Silent)]);
    assert_eq!(world.attached(), "a");
    world.hears("a", HOME);
    assert_eq!(world.detect().status.unwrap().router_mac.as_deref(), Some("02:02:02:02:02:02"));
}

#[test]
fn a_replaced_router_costs_no_holder_its_place() {
    let mut world = World::at_home(&[("a", HOME), ("b", HOME)]);
    world.holds_vip("a");
    assert_eq!(world.attached(), "a b");
    world.hears("a", OTHER);
    assert_eq!(world.attached(), "a b");
    world.second = 12;
    world.hears("b", OTHER);
    assert_eq!(world.attached(), "a b");
    let detection = world.detect();
    assert_eq!(
        (detection.wake, detection.status.unwrap().router_mac),
        (None, Some("04:04:04:04:04:04".into()))
    );
}

#[test]
fn a_machine_that_moves_to_another_home_is_detached() {
    let mut world = World::at_home(&[("a", HOME), ("b", HOME), ("c", HOME)]);
    world.holds_vip("a");
    world.detect();
    world.hears("a", OTHER);
    world.hears("b", OTHER);
    assert_eq!((world.attached().as_str(), world.detect().wake), ("a c", Some(at(30))));
    world.second = 30;
    assert_eq!((world.attached().as_str(), world.detect().wake), ("c", None));
}

#[test]
fn nodes_that_disagree_about_the_network_decide_nothing() {
    let mut world = World::at_home(&[("a", HOME), ("b", HOME)]);
    world.finds("b", ("eth0", "192.168.0.0/16", "192.168.1.1"), HOME);
    assert_eq!(world.attached(), "NodesDisagree");
}

#[test]
fn the_prefix_changes_when_most_live_nodes_have_the_new_one() {
    let (old, new) = (("eth0", "2001:db8:1::/64", "fe80::1"), ("eth0", "2001:db8:2::/64", "fe80::1"));
    let mut world = World::new("::50-::59", &["a", "b", "dead"]);
    ["a", "b", "dead"].into_iter().for_each(|node| world.finds(node, old, HOME));
    assert!(world.detect().follows_prefix);
    world.outages.insert("dead".into(), Outage::Dead);
    world.finds("a", new, HOME);
    assert_eq!(world.in_use(), "2001:db8:1::/64 via fe80::1");
    world.finds("b", new, HOME);
    assert_eq!(
        (world.in_use().as_str(), world.attached().as_str()),
        ("2001:db8:2::/64 via fe80::1", "a b dead")
    );
}

#[test]
fn a_network_waits_for_its_home_while_its_nodes_are_away_or_deleted() {
    let departures: [fn(&mut World); 4] = [
        |world| world.is_elsewhere("a"),
        |world| world.hears("a", OTHER),
        |world| drop(world.objects.nodes.remove(0)),
        |world| Arc::make_mut(&mut world.objects.nodes[0]).labels_mut().clear(),
    ];
    for (number, depart) in departures.into_iter().enumerate() {
        let mut world = World::two_homes();
        let selector = json!({"matchExpressions": [{"key": "name", "operator": "Exists"}]});
        world.network.spec.node_selector = from_value(selector).unwrap();
        world.holds_vip("a");
        world.detect();
        let nodes = world.objects.nodes.clone();
        depart(&mut world);
        for second in [0, 60, 86_400] {
            world.second = second;
            assert_eq!(world.attached(), "", "{number}");
        }
        let message = world.detect().absence.unwrap();
        assert!(message.contains("the router 02:02:02:02:02:02, where a was ("), "{message}");
        assert!(message.contains("c is behind the router 04:04:04:04:04:04"), "{message}");
        assert_eq!(world.in_use(), "192.168.1.0/24 via 192.168.1.1");
        world.objects.nodes = nodes;
        world.hears("a", HOME);
        assert_eq!((world.attached().as_str(), world.detect().absence), ("a", None), "{number}");
    }
}

#[test]
fn the_owner_moves_a_waiting_network_on_purpose() {
    let mut world = World::two_homes();
    world.is_elsewhere("a");
    world.select(json!({"name": "misspelt"}));
    assert_eq!(world.attached(), "");
    world.network.spec.node_selector = None;
    assert_eq!(world.attached(), "");
    world.hears("c", Probing);
    world.select(json!({"name": "c"}));
    assert_eq!(world.attached(), "");
    world.hears("c", OTHER);
    assert_eq!(world.attached(), "c");

    // The router is replaced while the node is behind a spare one, and the owner clears the status.
    world.is_elsewhere("c");
    world.detect();
    world.hears("c", Answers([6; 6]));
    assert_eq!(world.attached(), "");
    world.network.status.as_mut().unwrap().detected = None;
    assert_eq!(world.attached(), "c");
}

#[test]
fn a_router_is_replaced_beside_a_second_home() {
    let mut world = World::at_home(&[("a", HOME), ("b", HOME), ("c", Silent)]);
    world.detect();
    world.hears("c", OTHER);
    world.hears("a", Answers([6; 6]));
    for second in [0, 6, 12] {
        world.second = second;
        assert_eq!(world.attached(), "b");
    }
    world.hears("b", Answers([6; 6]));
    assert_eq!(world.attached(), "a b");
}

#[test]
fn a_link_whose_router_has_never_answered_is_known_by_its_node() {
    for router in [Silent, HOME] {
        let mut world = World::at_home(&[("a", Silent), ("c", Silent)]);
        world.is_elsewhere("c");
        assert_eq!(world.attached(), "a");
        world.is_elsewhere("a");
        world.hears("c", OTHER);
        assert_eq!([world.attached(), world.attached()], ["", ""]);
        world.hears("a", router);
        assert_eq!(world.attached(), "a");
    }
}

#[test]
fn attached_nodes_get_time_to_report_after_an_edit() {
    let mut world = World::two_homes();
    world.network.spec.interface = "eth-c".into();
    assert_eq!((world.attached().as_str(), world.detect().wake), ("Detectinga", Some(at(10))));
    world.second = 10;
    assert_eq!(world.attached(), "");
}
