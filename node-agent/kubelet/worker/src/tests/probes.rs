//! Probes and readiness.

use serde_json::json;

use super::node::{Node, container, plain};

#[test]
fn readiness_is_noticed_between_periods_but_not_before_the_delay() {
    let app = container("app", json!({"readinessProbe": {"initialDelaySeconds": 3, "periodSeconds": 60}}));
    let mut node = Node::new(json!({"containers": [app]}));
    node.pass(2.9);
    assert!(!node.holds("Ready"));
    node.failing.insert("Readiness app".into());
    node.pass(0.2);
    node.failing.clear();
    node.pass(0.2);
    assert!(node.holds("Ready"));
    assert_eq!(node.events, [""; 0], "early failures are not reported");
}

#[test]
fn readiness_follows_its_thresholds() {
    let probe = json!({"periodSeconds": 5, "failureThreshold": 2, "successThreshold": 2});
    let mut node = Node::started(json!({"containers": [container("app", json!({"readinessProbe": probe}))]}));
    let mut seen = Vec::new();
    for fails in [false, true, true, false, true, false, false] {
        node.failing = fails.then(|| "Readiness app".to_owned()).into_iter().collect();
        node.pass(5.0);
        seen.push(node.holds("Ready"));
    }
    assert_eq!(seen, [true, true, false, false, false, false, true]);
}

#[test]
fn a_startup_probe_has_its_whole_time_and_gates_the_others() {
    let probes = json!({"startupProbe": {"failureThreshold": 6}, "livenessProbe": {"failureThreshold": 1}});
    let mut node = Node::new(json!({"restartPolicy": "Never", "containers": [container("app", probes)]}));
    node.failing.extend(["Startup app".into(), "Liveness app".into()]);
    node.pass(59.0);
    assert_eq!((node.container("app").started, node.holds("Ready")), (Some(false), false));
    node.pass(1.0);
    assert_eq!(node.journal(), ["0 start app", "60 stop app"]);
}

#[test]
fn a_liveness_failure_runs_the_hook_and_uses_the_probes_grace_period() {
    let more = json!({"livenessProbe": {"terminationGracePeriodSeconds": 5}, "lifecycle": {"preStop": {}}});
    let mut node = Node::started(json!({"containers": [container("app", more)]}));
    node.failing.insert("Liveness app".into());
    node.deaf.insert("app".into());
    node.pass(40.0);
    assert_eq!(
        node.journal(),
        ["0 start app", "30 PreStop app", "30 stop app", "35 kill app", "35 start app"]
    );
}

#[test]
fn a_container_that_exits_with_0_when_a_probe_stops_it_has_not_completed() {
    let app = container("app", json!({"livenessProbe": {}}));
    let mut node = Node::started(json!({"restartPolicy": "OnFailure", "containers": [app]}));
    node.failing.insert("Liveness app".into());
    node.pass(35.0);
    assert_eq!(node.journal(), ["0 start app", "30 stop app", "30 start app"]);
    node.exit("app", 0);
    assert_eq!(node.phase(), "Succeeded");
}

#[test]
fn after_deletion_readiness_goes_on_and_liveness_does_not() {
    let probe = json!({"periodSeconds": 1, "failureThreshold": 1, "terminationGracePeriodSeconds": 1});
    let app = container("app", json!({"readinessProbe": probe, "livenessProbe": probe}));
    let mut node = Node::started(json!({"containers": [app]}));
    node.deaf.insert("app".into());
    node.delete(30);
    assert!(node.holds("Ready"));
    node.failing.extend(["Readiness app".into(), "Liveness app".into()]);
    node.pass(20.0);
    assert_eq!((node.holds("Ready"), node.reason("app").as_str()), (false, "Running"));
}

#[test]
fn a_readiness_gate_holds_ready_but_not_containers_ready() {
    let mut node =
        Node::started(json!({"readinessGates": [{"conditionType": "a/b"}], "containers": [plain("app")]}));
    assert!(node.holds("ContainersReady") && !node.holds("Ready"));
    node.pod.status =
        serde_json::from_value(json!({"conditions": [{"type": "a/b", "status": "True"}]})).unwrap();
    node.sync();
    assert!(node.holds("Ready"));
}
