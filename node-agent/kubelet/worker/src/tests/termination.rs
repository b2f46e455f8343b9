//! The end of a pod.

use serde_json::json;

use super::node::{Node, container, plain, sidecar};
use crate::{Event, Failure, Kill};

#[test]
fn sidecars_stop_after_the_others_in_reverse_order() {
    let spec =
        json!({"initContainers": [sidecar("a"), sidecar("b")], "containers": [plain("x"), plain("y")]});
    let mut node = Node::started(spec);
    node.deaf.extend(["y".into(), "b".into()]);
    node.journal();
    node.delete(30);
    node.pass(3.0);
    node.exit("y", 0);
    node.pass(3.0);
    node.exit("b", 1);
    assert_eq!(node.journal(), ["0 stop x", "0 stop y", "3 stop b", "6 stop a"]);
    assert_eq!(node.phase(), "Succeeded");
}

#[test]
fn a_hook_spends_the_grace_period_but_two_seconds_remain() {
    let mut node =
        Node::started(json!({"containers": [container("app", json!({"lifecycle": {"preStop": {}}}))]}));
    node.hanging.insert("PreStop app".into());
    node.deaf.insert("app".into());
    node.delete(10);
    node.pass(60.0);
    assert_eq!(node.journal(), ["0 start app", "0 PreStop app", "10 stop app", "12 kill app"]);
    assert_eq!(node.phase(), "Failed");
}

#[test]
fn a_second_deletion_shortens_the_grace_period_and_an_agents_restart_does_not_extend_it() {
    let mut node = Node::started(json!({"containers": [plain("app")]}));
    node.deaf.insert("app".into());
    node.delete(600);
    node.pass(10.0);
    node.delete(20);
    node.pass(15.0);
    node.restart_agent();
    node.pass(60.0);
    assert_eq!(node.journal(), ["0 start app", "0 stop app", "30 kill app"]);
}

#[test]
fn deleting_a_pod_that_waits_for_a_pull_or_a_volume_is_immediate() {
    for hanging in ["pull app:1", "volumes"] {
        let mut node = Node::new(json!({"containers": [plain("app")]}));
        node.hanging.insert(hanging.into());
        node.sync();
        node.delete(30);
        assert_eq!((node.state.is_finished(), node.journal()), (true, vec!["0 cancel".to_owned()]));
    }
}

#[test]
fn the_phase_is_terminal_only_when_the_pod_holds_nothing() {
    let mut node = Node::started(json!({"restartPolicy": "Never", "containers": [plain("app")]}));
    node.failing.insert("teardown".into());
    node.exit("app", 0);
    assert_eq!((node.phase(), node.reason("app").as_str()), ("Running", "Completed"));
    node.failing.clear();
    node.pass(1.0);
    assert_eq!((node.phase(), node.status.pod_ip.as_deref()), ("Succeeded", Some("10.42.0.2")));
}

#[test]
fn the_active_deadline_and_an_eviction_fail_the_pod_with_their_reasons() {
    let mut node = Node::started(json!({"activeDeadlineSeconds": 5, "containers": [plain("app")]}));
    node.pass(5.0);
    assert_eq!((node.phase(), node.status.reason.as_deref()), ("Failed", Some("DeadlineExceeded")));
    assert!(!node.holds("DisruptionTarget"));

    let mut node = Node::started(json!({"containers": [plain("app")]}));
    node.deaf.insert("app".into());
    node.handle(Event::Kill(Kill {
        failure: Failure::new("Evicted", "low"),
        max_grace_period: Some(0),
        disruption: true,
    }));
    node.pass(2.0);
    assert_eq!((node.phase(), node.status.reason.as_deref()), ("Failed", Some("Evicted")));
    assert!(node.holds("DisruptionTarget"));
}
