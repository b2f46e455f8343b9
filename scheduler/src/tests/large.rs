//! Clusters with more nodes than are scored for one pod.

use super::*;

const NODES: usize = 150;

fn world() -> World {
    let mut world = World::new();
    (0..NODES).for_each(|number| world.add_node(&format!("n{number:03}"), json!({})));
    world
}

#[test]
fn every_node_is_filled_before_a_pod_stays_pending() {
    let mut world = world();
    (0..NODES).for_each(|number| world.add_pod(&format!("web-{number}"), requesting("3")));
    world.settle();
    let nodes: std::collections::BTreeSet<_> =
        world.all(Kind::Pod).filter_map(|(_, pod)| pod["spec"]["nodeName"].as_str()).collect();
    assert_eq!(nodes.len(), NODES);
    let message = world.schedule("web-late", requesting("3"));
    assert!(message.starts_with("0/150 nodes are available: 150 Insufficient cpu."), "{message}");
}

#[test]
fn the_one_preferred_node_is_always_found() {
    let mut world = world();
    let preference = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": ["n120"]}]});
    let spec =
        json!({"affinity": {"nodeAffinity": {PREFERRED: [{"weight": 100, "preference": preference}]}}});
    for number in 0..12 {
        assert_eq!(world.schedule(&format!("web-{number}"), spec.clone()), "n120");
    }
}

#[test]
fn preemption_finds_its_node_wherever_the_search_began() {
    let mut world = world();
    world.add_node("n070", json!({"metadata": {"labels": {"gpu": "yes"}}}));
    let on_gpu = |priority: i32| {
        merged(requesting("3"), &json!({"nodeSelector": {"gpu": "yes"}, "priority": priority}))
    };
    assert_eq!(world.schedule("low", on_gpu(0)), "n070");
    world.schedule("high", on_gpu(10));
    assert_eq!(world.get(Kind::Pod, "high")["status"]["nominatedNodeName"], "n070");
}

#[test]
fn pods_count_for_spreading_only_while_they_are_placed_and_selected() {
    let mut world = World::with_nodes(&["a", "b"]);
    let selector = json!({"matchLabels": {"app": "web"}});
    let constraint = json!({"maxSkew": 1, "topologyKey": HOSTNAME, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector});
    let mut on_a = json!({"topologySpreadConstraints": [constraint], "affinity": {"nodeAffinity": {REQUIRED: {
        "nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}],
    }}}});
    on_a["topologySpreadConstraints"][0]["nodeAffinityPolicy"] = json!("Ignore");
    assert_eq!(world.schedule("web-0", on_a.clone()), "a");
    let changes: [fn(&mut World, &str); 3] = [
        |world, pod| world.put(Kind::Pod, pod, json!({"metadata": {"labels": {"app": "other"}}})),
        |world, pod| world.delete(Kind::Pod, pod),
        |world, pod| world.remove(Kind::Pod, pod),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let next = format!("web-{}", number + 1);
        assert!(world.schedule(&next, on_a.clone()).contains("topology spread"));
        change(&mut world, &format!("web-{number}"));
        world.settle();
        assert_eq!(world.result(&next), "a");
    }
}

#[test]
fn pods_count_on_a_node_that_comes_after_them_or_comes_back() {
    let mut world = World::new();
    let apart = json!({"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": HOSTNAME});
    let spec = json!({"nodeName": "b", "affinity": {"podAntiAffinity": {REQUIRED: [apart]}}});
    world.add_pod("db-0", merged(requesting("3"), &spec));
    world.add_node("a", json!({"spec": {"unschedulable": true}}));
    for round in 0..2 {
        world.add_node("b", json!({}));
        assert!(world.schedule(&format!("big-{round}"), requesting("2")).contains("1 Insufficient cpu"));
        assert!(world.schedule(&format!("web-{round}"), json!({})).contains("existing pods anti-affinity"));
        world.remove(Kind::Node, "b");
    }
    world.remove(Kind::Pod, "db-0");
    world.add_node("b", json!({}));
    world.settle();
    assert_eq!(["big-0", "big-1", "web-0", "web-1"].map(|pod| world.result(pod)), ["b"; 4]);
}
