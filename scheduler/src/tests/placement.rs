//! Filters, scores and the queue, by example.

use super::*;

fn zoned() -> World {
    let mut world = World::new();
    for (name, zone) in [("a1", "a"), ("a2", "a"), ("b1", "b")] {
        world.add_node(name, json!({"metadata": {"labels": {ZONE: zone}}}));
    }
    world
}

#[test]
fn the_message_counts_the_first_objection_of_each_node() {
    let mut world = World::new();
    assert_eq!(world.schedule("p", requesting("2")), "no nodes available to schedule pods");
    let no_runtime = json!([{"type": "ContainerRuntimeReady", "status": "False"}]);
    world.add_node("bare", json!({"status": {"conditions": no_runtime}}));
    world.add_node("cordoned", json!({"spec": {"unschedulable": true}}));
    world.add_node("tainted", json!({"spec": {"taints": [{"key": "k", "effect": "NoExecute"}]}}));
    world.add_node("small", json!({"status": {"allocatable": {"cpu": "1", "pods": "0"}}}));
    world.add_node("full", json!({}));
    world.add_pod("big", merged(requesting("3"), &json!({"nodeName": "full"})));
    world.settle();
    assert_eq!(
        world.result("p"),
        "0/5 nodes are available: 1 Too many pods, 1 node(s) had no container runtime (ContainerRuntimeReady=False), \
         1 node(s) had untolerated taint(s), 1 node(s) were unschedulable, 2 Insufficient cpu. preemption: 0/5 nodes \
         are available: 1 No preemption victims found for incoming pod, 4 Preemption is not helpful for scheduling."
    );
    world.put(Kind::Node, "bare", json!({"status": {"conditions": null}}));
    world.settle();
    assert_eq!(world.result("p"), "bare");
    assert_eq!(world.reasons("p"), ["FailedScheduling", "FailedScheduling", "Scheduled"]);
}

#[test]
fn a_daemon_goes_to_its_node_although_that_is_cordoned() {
    let mut world = World::with_nodes(&["n1"]);
    world.add_node("n2", json!({"spec": {"unschedulable": true}}));
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n2"]}]});
    let spec = json!({
        "affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}},
        "tolerations": [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}],
    });
    assert_eq!(world.schedule("p", spec.clone()), "n2");

    // Only its own node says what it lacks.
    world.add_node("n3", json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}));
    let message = "1 Insufficient cpu, 2 node(s) didn't satisfy plugin(s) [NodeAffinity]. preemption:";
    assert_says(&world.schedule("large", merged(spec, &requesting("100"))), message);
}

#[test]
fn gated_pods_and_those_of_other_schedulers_are_left_alone() {
    let mut world = World::with_nodes(&["n1"]);
    assert_eq!(world.schedule("other", json!({"schedulerName": "other"})), "");
    assert_eq!(world.schedule("gated", json!({"schedulingGates": [{"name": "g"}]})), "");
    world.put(Kind::Pod, "gated", json!({"spec": {"schedulingGates": []}}));
    world.settle();
    assert_eq!(world.result("gated"), "n1");
    assert_says(&world.schedule("dra", json!({"resourceClaims": [{"name": "gpu"}]})), "resourceClaims");
}

#[test]
fn a_terminating_pod_holds_its_room_and_a_finished_one_does_not() {
    let gpu = json!({"containers": [{"name": "c", "resources": {"requests": {"example.com/gpu": "1"}}}]});
    for (spec, reason) in [(gpu, "1 Insufficient example.com/gpu"), (host_port(80), "didn't have free ports")]
    {
        let mut world = World::new();
        world.add_node("n1", json!({"status": {"allocatable": {"example.com/gpu": "1"}}}));
        assert_eq!(world.schedule("first", spec.clone()), "n1");
        world.delete(Kind::Pod, "first");
        assert_says(&world.schedule("second", spec), reason);
        world.put(Kind::Pod, "first", json!({"status": {"phase": "Failed"}}));
        world.settle();
        assert_eq!(world.result("second"), "n1");
    }
}

#[test]
fn a_shrinking_pod_holds_its_room_until_its_node_has_resized_it() {
    let mut world = World::with_nodes(&["n1"]);
    let status = |cpu: &str| {
        let container = json!({
            "name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 0,
            "resources": {"requests": {"cpu": cpu}},
        });
        json!({"status": {"containerStatuses": [container]}})
    };
    world.schedule("old", requesting("1"));
    world.put(Kind::Pod, "old", status("4"));
    assert_says(&world.schedule("new", requesting("3")), "Insufficient cpu");
    world.put(Kind::Pod, "old", status("1"));
    world.settle();
    assert_eq!(world.result("new"), "n1");
}

#[test]
fn a_shrinking_pod_level_request_counts_until_the_node_has_applied_it() {
    let mut world = World::with_nodes(&["n1"]);
    let pod_level = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu}}});
    world.schedule("old", merged(requesting("1m"), &pod_level("1")));
    world.put(Kind::Pod, "old", json!({"status": pod_level("4")}));
    assert_says(&world.schedule("new", requesting("3")), "Insufficient cpu");
    world.put(Kind::Pod, "old", json!({"status": pod_level("1")}));
    world.settle();
    assert_eq!(world.result("new"), "n1");
}

#[test]
fn an_absurd_request_leaves_no_trace() {
    let mut world = World::with_nodes(&["n1"]);
    world.schedule("modest", requesting("3"));
    world.add_pod("absurd", merged(requesting("1e999"), &json!({"nodeName": "n1"})));
    assert_says(&world.schedule("small", requesting("1")), "Insufficient cpu");
    world.remove(Kind::Pod, "absurd");
    assert_says(&world.schedule("tiny", requesting("1m")), "Insufficient cpu");
    assert_eq!(world.result("small"), "n1");
}

#[test]
fn the_highest_priority_goes_first_then_the_oldest() {
    let mut world = World::new();
    for (name, priority) in [("z", 0), ("y", 0), ("x", 0), ("w", 5)] {
        world.schedule(name, merged(requesting("2"), &json!({"priority": priority})));
    }
    world.add_node("n1", json!({}));
    world.settle();
    assert_eq!(["w", "x", "y", "z"].map(|name| world.result(name) == "n1"), [true, false, false, true]);
}

#[test]
fn changes_that_cannot_help_wake_nobody() {
    let mut world = World::with_nodes(&["n1"]);
    world.schedule("running", requesting("1"));
    world.schedule("picky", json!({"nodeSelector": {"disk": "ssd"}}));
    world.schedule("large", requesting("4"));
    world.put(Kind::Node, "n1", json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    world.put(Kind::Pod, "running", json!({"status": {"phase": "Running"}}));
    world.add_pod("another", json!({"nodeName": "n1"}));
    assert_eq!(world.scheduler.next_due(), None);
    world.remove(Kind::Pod, "running");
    assert!(world.scheduler.next_task(world.now).is_some(), "the large one needs no timer");
    assert_eq!(world.scheduler.next_due(), None);
}

#[test]
fn a_long_queue_is_not_tried_again_at_every_change() {
    let mut world = World::with_nodes(&["n1"]);
    (0..104).for_each(|number| world.add_pod(&format!("p-{number}"), requesting("1")));
    world.settle();
    world.remove(Kind::Pod, "p-0");
    world.settle();
    assert_eq!((world.result("p-4"), world.now), ("n1", Duration::ZERO));
    world.remove(Kind::Pod, "p-1");
    world.settle();
    assert_eq!((world.result("p-5"), world.now), ("n1", Duration::from_millis(100 - 32)));
}

#[test]
fn a_refused_binding_gives_its_room_back_and_is_tried_later() {
    let mut world = World::with_nodes(&["n1"]);
    world.refusals = 3;
    assert_eq!(world.schedule("p", requesting("4")), "n1");
    assert_eq!(world.now, Duration::from_millis(100 + 200 + 400));

    let mut world = World::with_nodes(&["n1"]);
    world.refusals = 1;
    world.add_pod("refused", requesting("4"));
    assert_eq!(world.schedule("next", requesting("4")), "n1");
}

#[test]
fn a_pod_waits_for_the_pods_it_requires_unless_it_is_the_first_of_them() {
    let mut world = zoned();
    let near_db = json!({"affinity": {"podAffinity": {REQUIRED: [term("db", ZONE)]}}});
    assert_says(&world.schedule("web", near_db.clone()), "3 node(s) didn't match pod affinity rules");
    assert_eq!(world.schedule("db-1", merged(near_db.clone(), &json!({"nodeSelector": {ZONE: "b"}}))), "b1");
    assert_eq!((world.schedule("db-2", near_db).as_str(), world.result("web")), ("b1", "b1"));
}

#[test]
fn anti_affinity_holds_in_both_directions_and_by_namespace() {
    let mut world = zoned();
    let apart = |term: Value| json!({"affinity": {"podAntiAffinity": {REQUIRED: [term]}}});
    assert_eq!(world.schedule("db-1", apart(term("db", ZONE))), "a1");
    assert_eq!(world.schedule("db-2", apart(term("db", ZONE))), "b1");
    assert_says(
        &world.schedule("db-3", apart(term("db", ZONE))),
        "3 node(s) didn't match pod anti-affinity rules",
    );
    assert_says(
        &world.schedule("db-4", json!({})),
        "3 node(s) didn't satisfy existing pods anti-affinity rules",
    );
    assert_eq!(world.schedule("other/db-1", apart(term("db", ZONE))), "a2");

    world.put(Kind::Namespace, "default", json!({"metadata": {"labels": {"team": "x"}}}));
    let of_team = merged(term("db", ZONE), &json!({"namespaceSelector": {"matchLabels": {"team": "x"}}}));
    assert_says(&world.schedule("other/web", apart(of_team)), "pod anti-affinity rules");
    world.put(Kind::Namespace, "default", json!({"metadata": {"labels": {"team": "y"}}}));
    world.settle();
    assert_eq!(world.result("other/web"), "a1");
}

#[test]
fn a_hard_spread_constraint_keeps_the_skew() {
    let mut world = zoned();
    world.add_node("nowhere", json!({}));
    world.put(Kind::Node, "b1", json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}));
    assert_eq!(world.schedule("web-1", spread("web", ZONE, &json!({}))), "a1");
    let message = world.schedule("web-2", spread("web", ZONE, &json!({})));
    assert_says(&message, "2 node(s) didn't match pod topology spread constraints.");
    assert_says(&message, "1 node(s) didn't match pod topology spread constraints (missing required label)");
    let honoring = json!({"nodeTaintsPolicy": "Honor"});
    assert_eq!(world.schedule("web-3", spread("web", ZONE, &honoring)), "a2");
    let two_domains = merged(honoring, &json!({"minDomains": 2}));
    assert_says(&world.schedule("web-4", spread("web", ZONE, &two_domains)), "topology spread");
}

#[test]
fn a_node_without_a_runtime_is_no_domain() {
    let mut world = World::with_nodes(&["n1"]);
    world.add_node(
        "bare",
        json!({"status": {"conditions": [{"type": "ContainerRuntimeReady", "status": "False"}]}}),
    );
    for name in ["web-1", "web-2"] {
        assert_eq!(world.schedule(name, spread("web", HOSTNAME, &json!({}))), "n1");
    }
}

#[test]
fn replicas_spread_by_default_even_over_a_small_and_a_large_node() {
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true});
    let cases = [
        (Kind::ReplicaSet, json!({"matchLabels": {"app": "web"}}), 3),
        (Kind::Service, json!({"app": "web"}), 3),
        (Kind::Service, json!({"app": "other"}), 0),
    ];
    for (kind, selector, on_small) in cases {
        let mut world = World::with_nodes(&["small"]);
        world.add_node("large", json!({"status": {"allocatable": {"cpu": "64", "memory": "128Gi"}}}));
        world.put(kind, "web", json!({"spec": {"selector": selector}}));
        for name in (0..6).map(|number| format!("web-{number}")) {
            world.add_pod(&name, json!({}));
            world.put(Kind::Pod, &name, json!({"metadata": {"ownerReferences": [owner]}}));
        }
        world.settle();
        assert_eq!(world.all(Kind::Pod).filter(|(name, _)| world.result(name) == "small").count(), on_small);
    }
}

/// Without a reason a pod goes to `n1`, the first of two equal nodes.
#[test]
fn each_score_can_decide() {
    let weighted = |app: &str| json!({PREFERRED: [{"weight": 1, "podAffinityTerm": term(app, HOSTNAME)}]});
    let is_n2 = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": ["n2"]}]});
    let image = json!([{"names": ["docker.io/library/nginx:latest"], "sizeBytes": 500 << 20}]);
    let none = || json!({});
    let both =
        json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": "1", "memory": "2Gi"}}}]});
    // What n1, n2, the pod on n2, and the new pod have.
    let cases = [
        (json!({"spec": {"taints": [{"key": "k", "effect": "PreferNoSchedule"}]}}), none(), none(), none()),
        (
            none(),
            none(),
            none(),
            json!({"affinity": {"nodeAffinity": {PREFERRED: [{"weight": 1, "preference": is_n2}]}}}),
        ),
        (none(), none(), none(), json!({"affinity": {"podAffinity": weighted("two")}})),
        (none(), none(), none(), json!({"affinity": {"podAntiAffinity": weighted("one")}})),
        (none(), none(), json!({"affinity": {"podAffinity": weighted("new")}}), none()),
        (none(), none(), none(), spread("one", HOSTNAME, &json!({"whenUnsatisfiable": "ScheduleAnyway"}))),
        (none(), json!({"status": {"allocatable": {"cpu": "8"}}}), none(), none()),
        (json!({"status": {"allocatable": {"cpu": "2800m", "memory": "16Gi"}}}), none(), none(), both),
        (
            none(),
            json!({"status": {"images": image}}),
            none(),
            json!({"containers": [{"name": "c", "image": "nginx"}]}),
        ),
    ];
    let place = |(n1, n2, resident, new): (Value, Value, Value, Value)| {
        let mut world = World::new();
        world.add_node("n1", n1);
        world.add_node("n2", n2);
        world.add_pod("one", json!({"nodeName": "n1"}));
        world.add_pod("two", merged(resident, &json!({"nodeName": "n2"})));
        world.schedule("new", new)
    };
    assert_eq!(place((none(), none(), none(), none())), "n1");
    for case in cases {
        assert_eq!(place(case.clone()), "n2", "{case:?}");
    }
}
