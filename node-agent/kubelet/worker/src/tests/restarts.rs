//! Restarts of containers, of the agent and of the machine; changes of the spec.

use serde_json::json;

use super::node::{Node, container, plain, sidecar};
use crate::{Event, PodState};

#[test]
fn restarts_back_off_to_five_minutes_and_a_long_run_resets_that() {
    let mut node = Node::started(json!({"containers": [plain("app")]}));
    node.exit("app", 1);
    for delay in [10.0, 20.0, 40.0, 80.0, 160.0, 300.0, 300.0] {
        node.exit("app", 1);
        node.pass(delay - 0.5);
        assert_eq!((node.phase(), node.reason("app").as_str()), ("Running", "CrashLoopBackOff"), "{delay}");
        assert_eq!(node.container("app").last_state.clone().unwrap().terminated.unwrap().exit_code, 1);
        node.pass(0.5);
        assert_eq!(node.reason("app"), "Running", "{delay}");
    }
    node.pass(600.0);
    node.exit("app", 1);
    assert_eq!((node.reason("app").as_str(), node.container("app").restart_count), ("Running", 9));
}

#[test]
fn the_restart_policy_and_the_exit_code_decide_the_phase() {
    for (policy, code, phase) in [
        ("Always", 0, "Running"),
        ("OnFailure", 1, "Running"),
        ("OnFailure", 0, "Succeeded"),
        ("Never", 0, "Succeeded"),
        ("Never", 1, "Failed"),
    ] {
        let spec = json!({"restartPolicy": policy, "initContainers": [sidecar("proxy")], "containers": [plain("app")]});
        let mut node = Node::started(spec);
        node.exit("app", code);
        assert_eq!((node.phase(), node.has_sandbox), (phase, phase == "Running"), "{policy} {code}");
    }
}

#[test]
fn a_restart_rule_overrides_the_policy_for_its_exit_codes() {
    let rules = json!([{"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}]);
    let app = container("app", json!({"restartPolicy": "Never", "restartPolicyRules": rules}));
    let mut node = Node::started(json!({"containers": [app]}));
    node.exit("app", 42);
    node.exit("app", 1);
    assert_eq!((node.phase(), node.container("app").restart_count), ("Failed", 1));
}

#[test]
fn an_agents_restart_changes_no_status_and_starts_nothing() {
    let probed = |name| container(name, json!({"readinessProbe": {}, "lifecycle": {"postStart": {}}}));
    let mut node =
        Node::new(json!({"initContainers": [plain("a")], "containers": [probed("good"), probed("bad")]}));
    node.failing.insert("Readiness bad".into());
    node.sync();
    node.exit("a", 0);
    node.pass(60.0);
    node.journal();
    let before = node.status.clone();
    assert!(node.container("good").ready && !node.container("bad").ready);
    node.hanging.extend(["volumes".into(), "Readiness good".into()]);
    node.restart_agent();
    assert_eq!(node.status, before);
    node.pass(60.0);
    assert_eq!((&node.status.clone(), node.journal()), (&before, vec![]));
}

#[test]
fn after_a_reboot_init_containers_and_sidecars_run_again_in_order() {
    let mut node = Node::started(
        json!({"initContainers": [plain("a"), sidecar("proxy")], "containers": [plain("app")]}),
    );
    node.exit("a", 0);
    node.journal();
    node.reboot();
    assert_eq!((node.phase(), node.holds("Ready")), ("Running", false));
    node.pass(5.0);
    node.exit("a", 0);
    assert_eq!(node.journal(), ["0 start a", "5 start proxy", "5 start app"]);
    let last = node.container("app").last_state.clone().unwrap().terminated.unwrap();
    assert_eq!((last.exit_code, node.container("app").restart_count), (137, 1));
}

#[test]
fn a_pod_that_never_restarts_fails_with_its_sandbox_and_repeats_nothing() {
    for initialized in [false, true] {
        let spec =
            json!({"restartPolicy": "Never", "initContainers": [plain("a")], "containers": [plain("app")]});
        let mut node = Node::started(spec);
        if initialized {
            node.exit("a", 0);
        }
        node.journal();
        node.reboot();
        assert_eq!((node.phase().to_owned(), node.journal()), ("Failed".to_owned(), vec![]));
    }
}

#[test]
fn a_shutdown_stops_the_containers_and_the_next_boot_brings_them_back() {
    let mut node = Node::started(json!({"terminationGracePeriodSeconds": 600, "containers": [plain("app")]}));
    node.deaf.insert("app".into());
    node.handle(Event::Shutdown(30));
    assert!(!node.holds("Ready"));
    node.pass(100.0);
    assert_eq!((node.phase(), node.state.is_stopped()), ("Running", true));
    node.reboot();
    assert_eq!(node.journal(), ["0 start app", "0 stop app", "30 kill app", "100 start app"]);
}

#[test]
fn work_that_a_shutdown_interrupts_does_not_count_as_done() {
    for (policy, phase, restarts) in [("OnFailure", "Running", 1), ("Never", "Failed", 0)] {
        let mut node = Node::started(json!({"restartPolicy": policy, "containers": [plain("app")]}));
        node.handle(Event::Shutdown(30));
        assert_eq!(node.reason("app"), "Completed");
        node.reboot();
        assert_eq!((node.phase(), node.container("app").restart_count), (phase, restarts));
        assert_eq!(node.holds("DisruptionTarget"), policy == "Never");
    }
}

#[test]
fn without_a_checkpoint_the_status_keeps_counts_and_completions() {
    let mut node =
        Node::started(json!({"restartPolicy": "OnFailure", "containers": [plain("done"), plain("app")]}));
    node.exit("done", 0);
    node.exit("app", 1);
    node.journal();
    node.pod.status = Some(node.status.clone());
    node.running.clear();
    node.state = PodState::new(&node.pod, node.now);
    node.sync();
    assert_eq!((node.journal(), node.container("app").restart_count), (vec!["0 start app".to_owned()], 2));
}

#[test]
fn a_new_image_restarts_that_container_only_whatever_the_policy() {
    let mut node =
        Node::started(json!({"restartPolicy": "Never", "containers": [plain("app"), plain("other")]}));
    node.journal();
    node.edit("/spec/containers/0/image", json!("app:2"));
    assert_eq!(node.journal(), ["0 stop app", "0 start app"]);
    assert_eq!(node.container("app").image, "app:2");
}

#[test]
fn an_init_container_that_is_stopped_for_a_new_image_has_not_initialized_the_pod() {
    let mut node = Node::started(json!({"initContainers": [plain("a")], "containers": [plain("app")]}));
    node.failing.insert("pull a:2".into());
    node.edit("/spec/initContainers/0/image", json!("a:2"));
    assert_eq!(node.journal(), ["0 start a", "0 stop a", "0 pull a:2"]);
    assert!(!node.holds("Initialized"));
    node.failing.clear();
    node.pass(10.0);
    node.exit("a", 0);
    assert_eq!(node.journal(), ["10 start a", "10 start app"]);
}

#[test]
fn a_resize_is_in_place_unless_the_policy_of_a_changed_resource_says_otherwise() {
    let policy = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    let app = container(
        "app",
        json!({"resources": {"limits": {"cpu": "1", "memory": "1Gi"}}, "resizePolicy": policy}),
    );
    let mut node = Node::started(json!({"containers": [app]}));
    let cpu = |node: &Node| node.container("app").resources.clone().unwrap().limits.unwrap()["cpu"].0.clone();
    node.journal();
    node.failing.insert("resize".into());
    node.edit("/spec/containers/0/resources/limits/cpu", json!("2"));
    assert_eq!((node.holds("PodResizeInProgress"), cpu(&node).as_str()), (true, "1"));
    node.failing.clear();
    node.pass(1.0);
    assert_eq!((node.holds("PodResizeInProgress"), cpu(&node).as_str()), (false, "2"));
    assert_eq!(node.journal(), [r#"0 resize ["app"]"#, r#"1 resize ["app"]"#]);
    node.edit("/spec/containers/0/resources/limits/memory", json!("2Gi"));
    assert_eq!(node.journal(), ["1 stop app", "1 resize []", "1 start app"]);
}

fn with_pod_level_limits() -> Node {
    let policy = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    let limits = json!({"limits": {"cpu": "1", "memory": "1Gi"}});
    let own = container("own", json!({"resources": limits, "resizePolicy": policy}));
    let app = container("app", json!({"resizePolicy": policy}));
    let mut node = Node::started(json!({"resources": limits, "containers": [own, app]}));
    node.journal();
    node
}

#[test]
fn a_pod_level_resize_reaches_the_containers_that_have_no_limit_of_their_own() {
    let mut node = with_pod_level_limits();
    let cpu = |node: &Node| node.status.resources.clone().unwrap().limits.unwrap()["cpu"].0.clone();
    node.failing.insert("resize".into());
    node.edit("/spec/resources/limits/cpu", json!("2"));
    assert_eq!((node.holds("PodResizeInProgress"), cpu(&node).as_str()), (true, "1"));
    node.failing.clear();
    node.pass(1.0);
    assert_eq!((node.holds("PodResizeInProgress"), cpu(&node).as_str()), (false, "2"));
    assert_eq!(node.journal(), [r#"0 resize ["app"]"#, r#"1 resize ["app"]"#]);
    node.edit("/spec/resources/limits/memory", json!("2Gi"));
    assert_eq!(node.journal(), ["1 stop app", "1 resize []", "1 start app"]);
}

#[test]
fn a_stored_state_without_pod_level_resources_restarts_no_container() {
    let mut node = with_pod_level_limits();
    node.state.sandbox.as_mut().unwrap().pod_level = None;
    for record in node.state.containers.values_mut() {
        record.running_mut().unwrap().inherited_limits = None;
    }
    node.restart_agent();
    assert_eq!(node.journal(), [r#"0 resize ["app"]"#]);
    assert!(node.status.resources.is_some() && !node.holds("PodResizeInProgress"));
}

#[test]
fn a_pod_that_loses_its_address_is_stopped_gracefully_and_initialized_again_if_it_may_restart() {
    for (policy, phase, starts) in [("Always", "Running", &["0 start a"][..]), ("Never", "Failed", &[])] {
        let spec =
            json!({"restartPolicy": policy, "initContainers": [plain("a")], "containers": [plain("app")]});
        let mut node = Node::started(spec);
        node.exit("a", 0);
        node.journal();
        node.state.replace_sandbox(&node.pod, node.now);
        assert_eq!(node.state.needed_address(), None);
        node.sync();
        let mut journal = node.journal();
        assert_eq!((journal[0].as_str(), node.phase()), ("0 stop app", phase));
        journal.retain(|line| line.contains("start"));
        assert_eq!(journal, starts);
    }
}
