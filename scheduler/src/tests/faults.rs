//! Nodes with a failed disk, or without a path in the mesh.

use super::binding::{provisioned, using};
use super::*;
use crate::fault::NETWORK_UNAVAILABLE_TAINT;

fn disk_failure(status: &str) -> Value {
    json!({"status": {"conditions": [{"type": "litek8s.dev/DiskFailure", "status": status}]}})
}

fn network_unavailable(reason: &str) -> Value {
    json!({"spec": {"taints": [{"key": NETWORK_UNAVAILABLE_TAINT, "effect": "NoSchedule"}]},
        "status": {"conditions": [{"type": "NetworkUnavailable", "status": "True", "reason": reason}]}})
}

#[test]
fn a_pod_is_told_of_the_faults_and_waits_for_a_recovery() {
    let mut world = World::with_nodes(&["well"]);
    world.add_node("disk", disk_failure("True"));
    world.add_node("mesh", network_unavailable("NoMeshPath"));
    assert_eq!(world.schedule("first", requesting("3")), "well");
    let message = world.schedule("second", requesting("3"));
    assert_says(&message, "1 node(s) had a failed disk");
    assert_says(&message, "1 node(s) had no path in the mesh");
    let tolerant = merged(requesting("3"), &json!({"tolerations": [{"operator": "Exists"}]}));
    assert_eq!(world.schedule("tolerant", tolerant), "mesh");
    world.put(Kind::Node, "disk", disk_failure("False"));
    world.settle();
    assert_eq!(world.result("second"), "disk");
}

#[test]
fn faults_never_close_all_nodes() {
    let mut world = World::new();
    world.add_node("cordoned", json!({"spec": {"unschedulable": true}}));
    world.add_node("bare", network_unavailable("NoWireGuard"));
    world.add_node("disk", disk_failure("True"));
    assert_eq!(world.schedule("a", json!({})), "disk");
    world.add_node("mesh", network_unavailable("NoMeshPath"));
    for name in ["b", "c", "d"] {
        assert_eq!(world.schedule(name, json!({})), "mesh");
    }
}

#[test]
fn a_pod_that_is_tied_to_a_node_needs_its_disk_but_no_mesh() {
    let (mut world, _) = provisioned();
    world.put(Kind::Node, "n2", disk_failure("True"));
    assert_says(&world.schedule("db", using("data")), "had a failed disk");
    world.put(Kind::Node, "n2", network_unavailable("NoMeshPath"));
    assert_eq!(world.schedule("pinned", json!({"nodeSelector": {HOSTNAME: "n2"}})), "n2");
    assert_eq!(world.result("db"), "n2");
}

#[test]
fn even_the_only_node_gets_no_pods_while_its_kernel_lacks_a_feature() {
    let lacks = |status: &str| json!({"status": {"conditions": [{"type": "litek8s.dev/KernelFeatureMissing", "status": status}]}});
    let mut world = World::new();
    world.add_node("lean", lacks("True"));
    assert_says(&world.schedule("web", json!({})), "1 node(s) lacked a kernel feature");
    let toleration = json!({"key": "litek8s.dev/kernel-feature-missing", "operator": "Exists"});
    assert_eq!(world.schedule("tolerant", json!({"tolerations": [toleration]})), "lean");
    world.put(Kind::Node, "lean", lacks("Unknown"));
    world.settle();
    assert_eq!(world.result("web"), "lean");
}
