//! The rule `RestartAllContainers`.

use serde_json::{Value, json};

use super::node::{Node, container, plain, sidecar};
use crate::{Event, PulledImage};

/// The code 7 restarts it alone, and any other failure restarts all.
fn cause(name: &str, policy: &str) -> Value {
    let rules = json!([
        {"action": "Restart", "exitCodes": {"operator": "In", "values": [7]}},
        {"action": "RestartAllContainers", "exitCodes": {"operator": "NotIn", "values": [0]}},
    ]);
    container(
        name,
        json!({"restartPolicy": policy, "restartPolicyRules": rules, "lifecycle": {"preStop": {}}}),
    )
}

fn pod(init: &[Value], main: &[Value]) -> Value {
    json!({"restartPolicy": "Never", "initContainers": init, "containers": main})
}

#[test]
fn all_end_before_the_first_starts_again_whenever_the_agent_restarts() {
    let main = [cause("app", "Never"), cause("deaf", "Never"), plain("done")];
    let mut node = Node::started(pod(&[plain("init"), sidecar("proxy")], &main));
    node.deaf.insert("deaf".into());
    node.exit("init", 0);
    node.exit("done", 0);
    node.journal();
    node.exit("app", 42);
    node.restart_agent();
    assert!(
        node.holds("AllContainersRestarting") && node.holds("Initialized") && !node.container("deaf").ready
    );
    assert_eq!((node.phase(), node.reason("app").as_str()), ("Running", "RestartingAllContainers"));
    node.pass(2.0);
    node.restart_agent();
    assert_eq!(node.journal(), ["0 stop proxy", "0 stop deaf", "2 kill deaf", "2 start init"]);
    node.exit("init", 0);
    node.pass(60.0);
    assert_eq!(node.journal(), ["2 start proxy", "2 start app", "2 start deaf", "2 start done"]);
    assert!(node.holds("Ready") && !node.holds("AllContainersRestarting"));
    let last = |name| node.container(name).last_state.clone().unwrap().terminated.unwrap();
    assert_eq!(
        (last("app").exit_code, last("deaf").reason.unwrap().as_str()),
        (42, "RestartingAllContainers")
    );
}

#[test]
fn the_first_matching_rule_counts_and_the_cause_backs_off() {
    let mut node = Node::started(pod(&[], &[cause("app", "Never"), plain("other")]));
    node.journal();
    node.exit("app", 7);
    node.exit("app", 1);
    node.pass(10.0);
    assert_eq!(node.journal(), ["0 start app", "0 stop other", "0 start other", "10 start app"]);
    node.exit("app", 0);
    node.exit("other", 0);
    assert_eq!(node.phase(), "Succeeded");
}

#[test]
fn an_init_container_or_a_sidecar_can_be_the_cause() {
    for policy in ["Never", "Always"] {
        let mut node = Node::new(pod(&[sidecar("proxy"), cause("init", policy)], &[plain("app")]));
        node.hanging.insert("pull app:1".into());
        node.sync();
        node.journal();
        node.exit("init", 1);
        assert_eq!(node.journal(), ["0 stop proxy", "0 start proxy", "0 start init"], "{policy}");
    }
}

#[test]
fn a_quick_exit_waits_for_the_start_of_the_other_main_containers() {
    let mut node = Node::new(pod(&[], &[cause("app", "Never"), plain("late")]));
    node.hanging.insert("pull late:1".into());
    node.sync();
    node.exit("app", 1);
    node.hanging.clear();
    let result = Ok(PulledImage::default());
    node.handle(Event::ImagePulled { container: "late".into(), image: "late:1".into(), result });
    assert_eq!(node.journal(), ["0 start app", "0 start late", "0 stop late", "0 start app", "0 start late"]);
}
