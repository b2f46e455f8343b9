//! The keys and causes of problems, for clusters that are given as objects.

use crate::inspect::request::Failure;
use crate::inspect::{Listed, NodeStates};
use serde_json::{Value, json};

use super::*;
use crate::fixture::{all, cluster};

const READY: [&str; 3] = ["Ready", "True", "R"];
const OLD: &str = "2026-01-01T00:00:00Z";
const MINUTES_AGO: &str = "2026-01-01T00:56:00Z";

/// The checks that these tests need, in the order of [`judge`].
fn evaluate(cluster: &Snapshot, kinds: &Kinds) -> Problems {
    let mut report = Report::default();
    report.findings.extend(cluster.members.iter().flatten().flat_map(|members| members.findings()));
    crate::nodes::check(cluster, &mut report);
    crate::runtime::check(cluster, &mut report);
    crate::workloads::check(cluster, &mut report);
    crate::services::check(cluster, &mut report);
    crate::backups::check(cluster, &mut report);
    crate::recovery::check(cluster, &mut report);
    crate::conditions::check(kinds, cluster.now, &mut report);
    crate::repeated_events::check(cluster, kinds, &mut report);
    Problems::of(cluster, kinds, report)
}

fn keys_of(problems: &Problems) -> Vec<&str> {
    problems.found.iter().map(|problem| problem.key.as_str()).collect()
}

fn problems_of(cluster: &Snapshot) -> Problems {
    evaluate(cluster, &Kinds::default())
}

/// A pod of the Deployment `n/web`, whose only container has this status.
fn replica(name: &str, node: &str, created: &str, mut container: Value) -> Value {
    let ready = if container["ready"] == true { "True" } else { "False" };
    container["name"] = "c".into();
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-1", "uid": "r", "controller": true});
    json!({
        "metadata": {"namespace": "n", "name": name, "creationTimestamp": created,
            "labels": {"app": "web", "pod-template-hash": "1"}, "ownerReferences": [owner]},
        "spec": {"nodeName": node, "containers": [{"name": "c"}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [container]},
    })
}

fn waiting(reason: &str) -> Value {
    json!({"ready": false, "state": {"waiting": {"reason": reason}}})
}

fn running(since: &str, ready: bool) -> Value {
    json!({"ready": ready, "state": {"running": {"startedAt": since}}})
}

/// Two ready nodes, and a Service that selects the pods.
fn with_pods(pods: Value) -> Snapshot {
    let mut cluster = cluster(&[("a", &[READY]), ("b", &[READY])]);
    cluster.pods = all(pods);
    cluster.services =
        all(json!([{"metadata": {"namespace": "n", "name": "web"}, "spec": {"selector": {"app": "web"}}}]));
    let labels = json!({"kubernetes.io/service-name": "web"});
    cluster.slices = all(
        json!([{"metadata": {"namespace": "n", "name": "web", "labels": labels}, "addressType": "IPv4"}]),
    );
    cluster
}

/// Gives the node `a` these conditions.
fn fail_node(cluster: &mut Snapshot, conditions: &[[&str; 3]]) {
    cluster.nodes = crate::fixture::cluster(&[("a", conditions), ("b", &[READY])]).nodes;
    cluster.states = NodeStates::without_leases(&cluster.nodes[..]);
}

fn servers(cluster: &mut Snapshot, rows: &[(&str, &str, bool)]) {
    let row = |(name, role, live): &(&str, &str, bool)| json!({"name": name, "role": role, "live": live, "raftAddress": name});
    let rows = Vec::from_iter(rows.iter().map(row));
    cluster.members = Some(Ok(serde_json::from_value(json!({"servers": rows})).unwrap()));
}

#[test]
fn a_workload_is_one_problem_whatever_its_pods_are_called_and_however_they_fail() {
    let key = "runtime/Deployment n/web";
    for pods in [
        json!([replica("web-1-a", "a", OLD, waiting("ErrImagePull"))]),
        json!([
            replica("web-1-b", "a", OLD, waiting("ImagePullBackOff")),
            replica("web-1-c", "b", OLD, running(OLD, false))
        ]),
    ] {
        let problems = problems_of(&with_pods(pods));
        assert_eq!(keys_of(&problems), [key]);
        let problem = &problems.found[0];
        assert_eq!((&*problem.object, problem.namespace.as_deref()), ("Deployment n/web", Some("n")));
        assert!(problem.message.starts_with("Pod n/web-1-"), "{problem:?}");
        assert!(problem.consequences.iter().any(|one| one.object == "Service n/web"), "{problem:?}");
    }
    let retrying = json!([replica("web-1-d", "a", MINUTES_AGO, waiting("ContainerCreating"))]);
    assert!(!problems_of(&with_pods(retrying)).has_ended(key));
    assert!(
        problems_of(&with_pods(json!([replica("web-1-d", "a", OLD, running(OLD, true))]))).has_ended(key)
    );
}

#[test]
fn a_rollout_is_no_problem_until_its_pods_are_late() {
    let mut stopping = replica("web-1-a", "a", OLD, running(OLD, false));
    stopping["metadata"]["deletionTimestamp"] = "2026-01-01T01:05:00Z".into();
    let mut crowded_out = replica("web-1-b", "", MINUTES_AGO, json!({}));
    crowded_out["spec"]["nodeName"] = Value::Null;
    crowded_out["status"] =
        json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
    for (pods, is_problem) in [
        (json!([stopping]), false),
        (json!([stopping, crowded_out]), false),
        (json!([crowded_out]), true),
        (json!([replica("web-1-b", "a", MINUTES_AGO, waiting("ContainerCreating"))]), false),
        (json!([replica("web-1-b", "a", OLD, running(MINUTES_AGO, false))]), false),
        (json!([replica("web-1-b", "a", OLD, running(OLD, false))]), true),
    ] {
        let problems = problems_of(&with_pods(pods.clone()));
        assert_eq!(problems.found.len(), usize::from(is_problem), "{pods}: {problems:?}");
    }
}

#[test]
fn a_dead_machine_is_one_problem_with_its_server_its_pods_and_its_backups() {
    let mut single = replica("db-0", "a", OLD, running(OLD, true));
    single["metadata"]["ownerReferences"][0]["kind"] = "StatefulSet".into();
    let mut with_volume = replica("web-1-a", "a", OLD, running(OLD, true));
    with_volume["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    let mut cluster = with_pods(json!([single, with_volume]));
    cluster.claims =
        all(json!([{"metadata": {"namespace": "n", "name": "data"}, "spec": {"volumeName": "v"}}]));
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]});
    cluster.volumes = all(json!([{"metadata": {"name": "v"}, "status": {"phase": "Bound"}, "spec": {
        "claimRef": {"namespace": "n", "name": "data"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}]));
    cluster.backup_configs = all(json!([{"metadata": {"name": "default"}, "spec": {},
        "status": {"claims": {"n/data": {"volume": "v", "failure": {"reason": "NodeNotReady"}}}}}]));
    servers(&mut cluster, &[("a", "voter", false), ("b", "leader", true), ("c", "witness", true)]);
    let silent = ["Ready", "Unknown", "R"];
    let dead =
        [litek8s_protocol::failover::CONDITION_REACHABLE, "False", litek8s_protocol::failover::REASON_DEAD];
    for (conditions, reason) in [(&[silent][..], "NotReady"), (&[silent, dead], "NodeDead")] {
        fail_node(&mut cluster, conditions);
        let problems = problems_of(&cluster);
        assert_eq!(keys_of(&problems), ["nodes/Node a"]);
        assert_eq!(problems.found[0].reason, reason);
        let effects = Vec::from_iter(problems.found[0].consequences.iter().map(|one| one.reason.as_str()));
        assert_eq!(effects[..2], ["ServerDown", "NoSpareVote"]);
        for effect in ["NotReplaced", "VolumeOnLostNode", "BackupFailed", "EndpointsUnreachable"] {
            assert!(effects.contains(&effect), "{effect}: {effects:?}");
        }
        for hidden in ["nodes/Node a/DiskFull", "servers/Server a/SnapshotFailed", "runtime/Deployment n/web"]
        {
            assert!(!problems.has_ended(hidden), "{hidden}");
        }
        assert!(problems.has_ended("nodes/Node b") && problems.has_ended("nodes/Node ab"));
    }
}

#[test]
fn a_full_disk_is_one_problem_with_the_pods_that_it_keeps_from_running() {
    let evicted = |name| {
        let mut pod = replica(name, "a", MINUTES_AGO, json!({}));
        pod["status"] = json!({"phase": "Failed", "reason": "Evicted"});
        pod
    };
    let mut pending = replica("web-1-c", "", OLD, json!({}));
    pending["spec"]["nodeName"] = Value::Null;
    pending["status"] = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable",
        "message": "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s)."}]});
    let mut cluster = with_pods(json!([evicted("web-1-a"), evicted("web-1-b"), pending]));
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "d", "controller": true});
    cluster.replica_sets = all(
        json!([{"metadata": {"namespace": "n", "name": "web-1", "uid": "r", "ownerReferences": [owner]}}]),
    );
    cluster.deployments = all(json!([{"metadata": {"namespace": "n", "name": "web", "uid": "d"}}]));
    assert_eq!(keys_of(&problems_of(&cluster)), ["runtime/Deployment n/web"]);
    fail_node(&mut cluster, &[READY, ["DiskPressure", "True", "KubeletHasDiskPressure"]]);
    let row = json!({"name": "a", "role": "leader", "live": true, "raftAddress": "", "health": {"diskNearlyFull": true}});
    cluster.members = Some(Ok(serde_json::from_value(json!({"servers": [row]})).unwrap()));
    let problems = problems_of(&cluster);
    assert_eq!(keys_of(&problems), ["nodes/Node a/KubeletHasDiskPressure"]);
    let effects = Vec::from_iter(problems.found[0].consequences.iter().map(|one| one.reason.as_str()));
    assert_eq!(effects, ["DiskNearlyFull", "Unschedulable", "PodFailed", "NoReadyPod"]);
}

#[test]
fn only_a_quorum_that_should_have_a_spare_vote_misses_it() {
    let mut cluster = cluster(&[("n", &[READY])]);
    let (leader, voter) = (("a", "leader", true), ("b", "voter", true));
    for (rows, expected) in [
        (&[leader][..], &[][..]),
        (&[leader, voter], &["servers/the servers/TwoVoters"]),
        (&[leader, voter, ("w", "witness", true)], &[]),
        (&[leader, voter, ("w", "witness", false)], &["servers/Server w/ServerDown"]),
    ] {
        servers(&mut cluster, rows);
        assert_eq!(keys_of(&problems_of(&cluster)), expected);
    }
    assert_eq!(problems_of(&cluster).found[0].consequences[0].reason, "NoSpareVote");
}

#[test]
fn a_restored_cluster_is_known_as_such_until_it_is_confirmed() {
    let mut cluster = cluster(&[("a", &[READY])]);
    for (status, reason) in [("False", litek8s_crds::backup::UNCONFIRMED), ("True", "Opened")] {
        let ready = json!({"type": "Ready", "status": status, "reason": reason, "message": "", "lastTransitionTime": OLD});
        cluster.backup_configs =
            all(json!([{"metadata": {"name": "default"}, "spec": {}, "status": {"conditions": [ready]}}]));
        assert_eq!(problems_of(&cluster).is_restore_unconfirmed(), status == "False");
    }
}

#[test]
fn what_was_not_checked_has_not_ended() {
    let mut cluster = cluster(&[("a", &[READY])]);
    let keys = ["runtime/the backup of n/data/BackupFailed", "other/Certificate n/web", "nodes/Node a"];
    let ended = |cluster: &Snapshot, kinds: &Kinds| keys.map(|key| evaluate(cluster, kinds).has_ended(key));
    assert_eq!(ended(&cluster, &Kinds::default()), [true; 3]);
    let unread = Kinds { objects: Vec::new(), unread: vec!["certificates".to_owned()] };
    assert_eq!(ended(&cluster, &unread), [true, false, true]);
    cluster.backup_configs = Listed::failed(Failure::new(Some(503), "no leader"));
    assert_eq!(ended(&cluster, &Kinds::default()), [false, true, true]);
}

#[test]
fn what_a_container_has_printed_is_only_in_the_output() {
    let ended = |code: i32, reason: &str, message: &str| {
        let mut container = waiting("CrashLoopBackOff");
        container["lastState"] =
            json!({"terminated": {"exitCode": code, "reason": reason, "message": message}});
        container
    };
    let refused = |reason: &str| json!({"state": {"waiting": {"reason": reason, "message": "hunter2"}}});
    let unready = || running(OLD, false);
    for (container, reason, event) in [
        (ended(1, "Error", "hunter2"), "", ""),
        (ended(128, "StartError", "no program `db -p hunter2`"), "", ""),
        (ended(137, "Error", ""), "FailedPostStartHook", "PostStart hook failed: hunter2"),
        (ended(137, "Error", ""), "Unhealthy", "Liveness probe failed: hunter2"),
        (ended(143, "Error", ""), "Unhealthy", "Startup probe failed: first line\nhunter2"),
        (refused("RunContainerError"), "", ""),
        (refused("CreateContainerError"), "", ""),
        (refused("PostStartHookError"), "", ""),
        (unready(), "Unhealthy", "Readiness probe failed: hunter2"),
        (unready(), "Unhealthy", "Startup probe failed: hunter2"),
        (unready(), "Unhealthy", "Liveness probe errored: hunter2"),
        (unready(), "FailedPreStopHook", "hunter2"),
        (running(OLD, true), "ProbeWarning", "Liveness probe warning: Response body: hunter2"),
    ] {
        let mut pod = replica("web-1-a", "a", OLD, container);
        pod["metadata"]["uid"] = "p".into();
        pod["status"]["conditions"][0]["lastTransitionTime"] = OLD.into();
        let mut cluster = with_pods(json!([pod]));
        cluster.warnings = all(json!([{"metadata": {}, "reason": reason, "message": event, "count": 9,
            "involvedObject": {"kind": "Pod", "namespace": "n", "name": "web-1-a", "uid": "p"},
            "firstTimestamp": MINUTES_AGO, "lastTimestamp": "2026-01-01T00:59:59Z"}]));
        let mut problems = problems_of(&cluster).found;
        let problem = problems.iter_mut().find(|problem| problem.output.contains("hunter2"));
        problem.unwrap_or_else(|| panic!("{pod} {event}")).output.clear();
        assert!(!format!("{problems:?}").contains("hunter2"), "{problems:?}");
    }
}

#[test]
fn what_another_controller_has_said_is_only_in_the_output() {
    let check = |cluster: &Snapshot, kinds: &Kinds| {
        let mut problems = evaluate(cluster, kinds).found;
        let problem = problems.iter_mut().find(|problem| problem.output.contains("hunter2"));
        problem.unwrap_or_else(|| panic!("{:?}", cluster.warnings.iter().next())).output.clear();
        assert!(!format!("{problems:?}").contains("hunter2"), "{problems:?}");
    };
    let failed = json!({"type": "Ready", "status": "False", "reason": "R", "message": "hunter2", "lastTransitionTime": OLD});
    let widget = json!({"metadata": {"name": "w"}, "status": {"conditions": [failed]}});
    let objects = Vec::from_iter(crate::evidence::Object::new("Widget", &widget));
    check(&with_pods(json!([])), &Kinds { objects, unread: Vec::new() });

    for (kind, container, reason, event) in [
        ("Widget", running(OLD, true), "SyncFailed", "the password hunter2 is wrong"),
        ("Pod", running(OLD, true), "RotationFailed", "hunter2"),
        ("Pod", running(OLD, false), "RotationFailed", "hunter2"),
        (
            "Pod",
            waiting("ContainerCreating"),
            "FailedMount",
            "SetUp failed: rpc error: desc = -o pass=hunter2",
        ),
        ("Pod", waiting("ContainerCreating"), "FailedAttachVolume", "Attach failed: rpc error: hunter2"),
    ] {
        let mut pod = replica("web-1-a", "a", OLD, container);
        pod["metadata"]["uid"] = "p".into();
        pod["status"]["conditions"][0]["lastTransitionTime"] = OLD.into();
        let mut cluster = with_pods(json!([pod]));
        cluster.warnings = all(json!([{"metadata": {}, "reason": reason, "message": event, "count": 9,
            "involvedObject": {"kind": kind, "namespace": "n", "name": "web-1-a", "uid": "p"},
            "firstTimestamp": MINUTES_AGO, "lastTimestamp": "2026-01-01T00:59:59Z"}]));
        check(&cluster, &Kinds::default());
    }
}
