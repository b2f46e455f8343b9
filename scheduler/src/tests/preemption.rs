//! Who is preempted, and what a nomination holds.

use super::*;

fn ranked(cpu: &str, priority: i32) -> Value {
    merged(requesting(cpu), &json!({"priority": priority}))
}

/// A world with these pods: name, node, CPU, priority.
fn running(pods: &[(&str, &str, &str, i32)]) -> World {
    let mut world = World::new();
    for &(name, node, cpu, priority) in pods {
        world.add_node(node, json!({}));
        world.add_pod(name, merged(ranked(cpu, priority), &json!({"nodeName": node})));
    }
    world
}

fn victims(world: &World) -> Vec<&str> {
    let terminating =
        world.all(Kind::Pod).filter(|(_, pod)| pod["metadata"]["deletionTimestamp"].is_string());
    terminating.map(|(name, _)| name).collect()
}

fn nominated<'a>(world: &'a World, pod: &str) -> Option<&'a str> {
    world.get(Kind::Pod, pod)["status"]["nominatedNodeName"].as_str()
}

#[test]
fn the_fewest_and_least_important_pods_go() {
    let cases: [(&[_], &[&str]); 4] = [
        (&[("a", "n1", "2", 1), ("b", "n1", "1", 2), ("c", "n1", "1", 0)], &["a"]),
        (&[("a", "n1", "4", 2), ("b", "n2", "3", 1), ("c", "n2", "1", 50)], &["b"]),
        (&[("a", "n1", "1", -1), ("b", "n1", "1", -1), ("c", "n1", "2", 50), ("d", "n2", "4", -1)], &["d"]),
        (&[("a", "n1", "4", 10), ("b", "n2", "3", 11), ("c", "n2", "1", 0)], &[]),
    ];
    for (pods, expected) in cases {
        let mut world = running(pods);
        world.schedule("new", ranked("2", 10));
        assert_eq!(victims(&world), expected, "{pods:?}");
    }
}

#[test]
fn among_equals_the_youngest_goes() {
    for node in ["n1", "n2"] {
        let cpu = if node == "n1" { "2" } else { "4" };
        let mut world = running(&[("a", "n1", cpu, 0), ("b", node, cpu, 0)]);
        for (old, young) in [("a", "b"), ("b", "a")] {
            world.put(Kind::Pod, old, json!({"status": {"startTime": "2020-01-01T00:00:00Z"}}));
            world.put(Kind::Pod, young, json!({"status": {"startTime": "2021-01-01T00:00:00Z"}}));
            world.schedule("new", ranked("2", 1));
            assert_eq!(victims(&world), [young]);
            world.remove(Kind::Pod, "new");
            world.put(Kind::Pod, young, json!({"metadata": {"deletionTimestamp": null}}));
        }
    }
}

#[test]
fn a_budget_is_violated_only_if_there_is_no_other_way() {
    let cases: [(&[_], _, _); 4] = [
        (&[("db", "n1", "2", 0), ("web", "n1", "2", 5)], 0, "web"),
        (&[("db", "n1", "4", 0), ("web", "n2", "4", 5)], 0, "web"),
        (&[("db", "n1", "4", 0), ("web", "n2", "4", 5)], 1, "db"),
        (&[("db", "n1", "4", 0)], 0, "db"),
    ];
    for (pods, allowed, victim) in cases {
        let mut world = running(pods);
        let budget = json!({"spec": {"selector": {"matchLabels": {"app": "db"}}}, "status": {"disruptionsAllowed": allowed}});
        world.put(Kind::PodDisruptionBudget, "db", budget);
        world.schedule("new", ranked("2", 10));
        assert_eq!(victims(&world), [victim], "{pods:?}");
    }
}

#[test]
fn the_room_is_held_for_the_preemptor_also_by_the_next_leader() {
    let mut world = running(&[("a", "n1", "2", 0), ("b", "n1", "2", 0), ("c", "n2", "4", 5)]);
    assert_eq!(world.schedule("high", ranked("4", 10)), "0/2 nodes are available: 2 Insufficient cpu.");
    assert_eq!((nominated(&world, "high"), world.reasons("a")), (Some("n1"), vec!["Preempted"]));
    world.remove(Kind::Pod, "a");
    world.restart();
    assert_says(&world.schedule("low", ranked("2", 0)), "2 Insufficient cpu");
    assert_says(world.result("high"), "not eligible due to a terminating pod on the nominated node");
    assert_eq!(victims(&world), ["b"]);
    world.remove(Kind::Pod, "high");
    world.settle();
    assert_eq!(world.result("low"), "n1");
}

#[test]
fn a_more_important_pod_takes_over_a_nomination() {
    let mut world = running(&[("a", "n1", "4", 0)]);
    world.schedule("high", ranked("4", 10));
    world.schedule("higher", ranked("4", 20));
    assert_eq!((nominated(&world, "high"), nominated(&world, "higher")), (None, Some("n1")));
    world.remove(Kind::Pod, "a");
    world.settle();
    assert_eq!((world.result("higher"), world.reasons("a")), ("n1", vec!["Preempted"]));
}

#[test]
fn ports_and_anti_affinity_are_reasons_to_preempt_and_the_policy_never_forbids_it() {
    let apart = json!({"affinity": {"podAntiAffinity": {REQUIRED: [term("a", HOSTNAME)]}}});
    for spec in [host_port(80), apart] {
        let mut world = running(&[("bystander", "n1", "1", -1)]);
        world.schedule("a", host_port(80));
        let spec = merged(spec, &json!({"priority": 1}));
        let message = world.schedule("meek", merged(spec.clone(), &json!({"preemptionPolicy": "Never"})));
        assert_says(&message, "preemption: not eligible due to preemptionPolicy=Never.");
        assert!(victims(&world).is_empty());
        world.schedule("new", spec);
        assert_eq!(victims(&world), ["a"]);
    }
}
