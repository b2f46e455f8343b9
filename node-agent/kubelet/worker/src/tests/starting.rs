//! From a new pod to running containers.

use serde_json::json;

use super::node::{Node, container, plain, sidecar};
use crate::{Event, Failure};

#[test]
fn a_plain_pod_is_ready_without_any_timer() {
    let node = Node::started(json!({"containers": [plain("app")]}));
    assert_eq!((node.phase(), node.reason("app").as_str()), ("Running", "Running"));
    for condition in ["PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"]
    {
        assert!(node.holds(condition), "{condition}");
    }
    assert_eq!(node.status.pod_ip.as_deref(), Some("10.42.0.2"));
    assert_eq!(node.container("app").container_id.as_ref().unwrap().len(), "crun://".len() + 64);
}

#[test]
fn init_containers_run_in_order_and_a_sidecar_holds_the_next_until_it_has_started() {
    let proxy =
        container("proxy", json!({"restartPolicy": "Always", "startupProbe": {"failureThreshold": 9}}));
    let mut node =
        Node::new(json!({"initContainers": [plain("a"), proxy, plain("b")], "containers": [plain("app")]}));
    node.failing.insert("Startup proxy".into());
    node.pass(1.0);
    node.exit("a", 0);
    node.pass(4.0);
    assert_eq!(node.journal(), ["0 start a", "1 start proxy"]);
    assert_eq!((node.phase(), node.reason("app").as_str()), ("Pending", "PodInitializing"));
    node.failing.clear();
    node.pass(1.0);
    assert!(!node.holds("Initialized"));
    node.exit("b", 0);
    assert_eq!(node.journal(), ["5 start b", "6 start app"]);
    assert!(node.holds("Initialized") && node.holds("Ready"));
}

#[test]
fn a_sidecar_that_crashes_does_not_initialize_the_pod_again() {
    let mut node = Node::started(
        json!({"initContainers": [sidecar("proxy"), plain("a")], "containers": [plain("app")]}),
    );
    node.exit("a", 0);
    node.journal();
    node.exit("proxy", 1);
    node.exit("proxy", 1);
    assert!(node.holds("Initialized") && !node.holds("Ready"));
    node.exit("app", 1);
    assert_eq!(node.journal(), ["0 start proxy", "0 start app"]);
}

#[test]
fn a_failed_init_container_fails_a_pod_that_never_restarts() {
    let spec = json!({"restartPolicy": "Never", "initContainers": [plain("a"), plain("b")], "containers": [plain("app")]});
    let mut node = Node::started(spec);
    node.exit("a", 1);
    assert_eq!(node.journal(), ["0 start a"]);
    assert_eq!(node.phase(), "Failed");
    assert_eq!(node.reason("app"), "PodInitializing");
}

#[test]
fn a_post_start_hook_holds_back_running_and_the_next_container_and_kills_when_it_fails() {
    let first = container("first", json!({"lifecycle": {"postStart": {}}}));
    let spec = json!({"restartPolicy": "Never", "containers": [first, plain("second")]});
    let mut node = Node::new(spec.clone());
    node.hanging.insert("PostStart first".into());
    node.pass(60.0);
    assert_eq!(node.journal(), ["0 start first", "0 PostStart first"]);
    assert_eq!((node.phase(), node.reason("first").as_str()), ("Pending", "ContainerCreating"));

    let mut node = Node::new(spec);
    node.failing.insert("PostStart first".into());
    node.sync();
    assert_eq!(node.journal(), ["0 start first", "0 PostStart first", "0 stop first", "0 start second"]);
    assert!(node.events.contains(&"FailedPostStartHook".to_owned()));
}

#[test]
fn a_failing_pull_backs_off_holds_no_other_container_and_ends_with_an_import_or_another_image() {
    let mut node = Node::new(json!({"containers": [plain("app"), plain("other")]}));
    node.failing.insert("pull app:1".into());
    node.sync();
    assert_eq!((node.reason("app").as_str(), node.reason("other").as_str()), ("ErrImagePull", "Running"));
    node.pass(75.0);
    assert_eq!(node.reason("app"), "ImagePullBackOff");
    assert_eq!(
        node.journal(),
        ["0 pull app:1", "0 start other", "10 pull app:1", "30 pull app:1", "70 pull app:1"]
    );
    node.handle(Event::Retry);
    node.edit("/spec/containers/0/image", json!("app:2"));
    assert_eq!(node.journal(), ["75 pull app:1", "75 start app"]);
}

#[test]
fn the_status_shows_each_long_pull_until_it_ends() {
    let mut node = Node::new(json!({"containers": [plain("a"), plain("b")]}));
    for (field_path, message, expected) in [
        ("a", Some("a 1%"), Some("a 1%")),
        ("b", Some("b 5%"), Some("a 1%; b 5%")),
        ("a", Some("a 9%"), Some("a 9%; b 5%")),
        ("b", None, Some("a 9%")),
        ("a", None, None),
    ] {
        node.handle(Event::PullProgressed {
            field_path: field_path.into(),
            message: message.map(Into::into),
        });
        assert_eq!((node.status.reason.as_deref(), node.status.message.as_deref()), (None, expected));
    }
}

#[test]
fn the_image_of_a_volume_has_the_reasons_and_the_back_off_of_a_pull() {
    let mut node = Node::new(json!({"containers": [plain("app")]}));
    node.failing.insert("pull volume".into());
    node.sync();
    assert_eq!(node.reason("app"), "ErrImagePull");
    node.pass(35.0);
    assert_eq!(node.reason("app"), "ImagePullBackOff");
    assert_eq!(node.events[..2], ["FailedMount", "BackOff"]);
    node.failing.clear();
    node.handle(Event::Retry);
    assert_eq!(node.journal(), ["0 pull volume", "10 pull volume", "30 pull volume", "35 start app"]);
}

#[test]
fn what_is_missing_is_shown_and_waited_for() {
    for (failing, reason, event) in [
        ("volumes", "ContainerCreating", "FailedMount"),
        ("sandbox", "ContainerCreating", "FailedCreatePodSandBox"),
        ("start app", "CreateContainerConfigError", "Failed"),
    ] {
        let mut node = Node::new(json!({"restartPolicy": "Never", "containers": [plain("app")]}));
        node.failing.insert(failing.into());
        node.pass(100.0);
        let waiting = node.container("app").state.clone().unwrap().waiting.unwrap();
        assert_eq!((node.phase(), waiting.reason.as_deref()), ("Pending", Some(reason)));
        assert!(waiting.message.unwrap().contains("fails") && node.events.contains(&event.to_owned()));
        node.failing.clear();
        node.pass(8.0);
        assert_eq!((node.phase(), node.container("app").restart_count), ("Running", 0), "{failing}");
    }
}

#[test]
fn a_refused_pod_stays_pending_says_why_and_can_be_deleted() {
    let mut node = Node::new(json!({"containers": [plain("app")]}));
    node.handle(Event::Refused(Failure::new("Unsupported", "no CSI")));
    node.pass(100.0);
    assert_eq!(
        (node.phase(), node.reason("app").as_str(), node.has_sandbox),
        ("Pending", "Unsupported", false)
    );
    node.delete(30);
    assert!(node.state.is_finished());
}

#[test]
fn an_ephemeral_container_starts_beside_a_stuck_init_container_and_runs_once() {
    let spec =
        json!({"initContainers": [plain("a")], "containers": [plain("app")], "ephemeralContainers": []});
    let mut node = Node::started(spec);
    node.edit("/spec/ephemeralContainers", json!([plain("debug")]));
    node.exit("debug", 1);
    node.pass(60.0);
    assert_eq!(node.journal(), ["0 start a", "0 start debug"]);
    assert_eq!(node.reason("debug"), "Error");
}

#[test]
fn the_status_says_which_mounts_are_read_only_recursively() {
    let mount = |mode| json!({"name": "v", "mountPath": "/v", "readOnly": true, "recursiveReadOnly": mode});
    let mounts = ["Disabled", "IfPossible", "Enabled"].map(mount);
    let node = Node::started(json!({"containers": [container("app", json!({"volumeMounts": mounts}))]}));
    let shown = node.container("app").volume_mounts.iter().flatten();
    let modes: Vec<_> = shown.filter_map(|mount| mount.recursive_read_only.as_deref()).collect();
    assert_eq!(modes, ["Disabled", "Enabled", "Enabled"]);
}

#[test]
fn the_condition_of_the_scheduler_follows_the_generation_too() {
    let mut node = Node::started(json!({"containers": [plain("app")]}));
    node.pod.status = Some(node.status.clone());
    node.pod.metadata.generation = Some(7);
    node.sync();
    assert!(node.holds("PodScheduled"));
    assert!(node.status.conditions.iter().flatten().all(|it| it.observed_generation == Some(7)));
}
