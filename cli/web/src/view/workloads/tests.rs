//! Tests of the grouping of pods, and of the states of workloads.

use litek8s_doctor::inspect::NodeStates;
use serde_json::{Value, json};

use super::*;
use crate::view::listing;

fn owned(name: &str, kind: &str, owner: &str) -> Value {
    let owner = json!({"apiVersion": "v1", "kind": kind, "name": owner, "uid": "u", "controller": true});
    json!({"metadata": {"name": name, "labels": {"pod-template-hash": "abc"}, "ownerReferences": [owner]}})
}

#[test]
fn pods_stand_under_their_topmost_controller() {
    let mut objects = Snapshot::default();
    objects.deployments = listing(json!([
        {"metadata": {"name": "web"}, "spec": {"replicas": 2}},
        {"metadata": {"name": "idle"}, "spec": {"replicas": 0}},
    ]));
    objects.jobs = listing(json!([owned("backup-1", "CronJob", "backup")]));
    objects.pods = listing(json!([
        owned("web-abc-1", "ReplicaSet", "web-abc"),
        owned("backup-1-x", "Job", "backup-1"),
        owned("plain-1", "ReplicaSet", "plain"),
        {"metadata": {"name": "alone"}},
    ]));
    let all = workloads(&objects, Timestamp::UNIX_EPOCH).workloads;
    let found: Vec<_> = all
        .iter()
        .map(|one| (one.owner.kind.as_str(), one.owner.name.as_str(), one.desired, one.pods.len()))
        .collect();
    let expected = [
        ("Pod", "alone", None, 1),
        ("CronJob", "backup", None, 1),
        ("Deployment", "idle", Some(0), 0),
        ("ReplicaSet", "plain", None, 1),
        ("Deployment", "web", Some(2), 1),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_pods_status_names_what_keeps_it_from_running() {
    let with = |phase: &str, ready: &str, state: Value| {
        let container = json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        let status = json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [container]});
        let pod = pods::view(
            &serde_json::from_value(json!({"metadata": {}, "status": status})).unwrap(),
            &NodeStates::default(),
            Timestamp::UNIX_EPOCH,
        );
        (pod.health, pod.status)
    };
    let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
    let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    for (found, health, status) in [
        (with("Running", "True", json!({"running": {}})), Health::Ready, "Running"),
        (with("Running", "False", json!({"running": {}})), Health::Waiting, "NotReady"),
        (with("Pending", "False", waiting("ContainerCreating")), Health::Waiting, "Pending"),
        (with("Running", "False", waiting("CrashLoopBackOff")), Health::Failing, "CrashLoopBackOff"),
        (with("Failed", "False", killed), Health::Failing, "OOMKilled"),
        (with("Succeeded", "False", json!({})), Health::Finished, "Completed"),
    ] {
        assert_eq!(found, (health, status.to_owned()));
    }
}

/// A pod of the workload `w`, which was created at `second`.
fn pod(kind: &str, second: u8, node: &str, phase: &str) -> Value {
    let mut pod = owned(&format!("p{second}"), kind, "w");
    pod["metadata"]["creationTimestamp"] = json!(format!("1970-01-01T00:00:{second:02}Z"));
    pod["spec"] = json!({"nodeName": node, "containers": []});
    let ready = if phase == "Running" { "True" } else { "False" };
    pod["status"] = json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}]});
    pod
}

/// The state of the only workload, and the pod that is listed first.
fn judge(mut objects: Snapshot, pods: &[Value]) -> (State, String) {
    let node = |name: &str, condition: Value| json!({"metadata": {"name": name}, "status": {"conditions": [condition]}});
    objects.nodes = listing(json!([
        node("dead", json!({"type": "litek8s.dev/Reachable", "status": "False", "reason": "Dead"})),
        node("live", json!({"type": "Ready", "status": "True"})),
    ]));
    objects.states = NodeStates::without_leases(&objects.nodes[..]);
    objects.pods = listing(json!(pods));
    let [only] = &workloads(&objects, Timestamp::UNIX_EPOCH).workloads[..] else {
        panic!("not one workload")
    };
    (only.state, only.pods.first().map(|pod| pod.name.clone()).unwrap_or_default())
}

#[test]
fn a_pod_that_was_replaced_does_not_count() {
    let pod = |second, node, phase| pod("StatefulSet", second, node, phase);
    let mut looping = pod(2, "live", "Running");
    looping["status"]["containerStatuses"] = json!([{"name": "c", "image": "", "imageID": "", "ready": true,
        "restartCount": 3, "state": {"running": {}},
        "lastState": {"terminated": {"exitCode": 1, "finishedAt": "1970-01-01T00:00:00Z"}}}]);
    for (pods, state, first) in [
        (vec![pod(1, "dead", "Running"), pod(2, "live", "Running")], State::Healthy, "p2"),
        (vec![pod(1, "live", "Failed"), pod(2, "live", "Running")], State::Healthy, "p2"),
        (vec![pod(1, "live", "Failed"), pod(2, "live", "Pending")], State::Waiting, "p2"),
        (vec![pod(1, "dead", "Running"), pod(2, "live", "Pending")], State::Failing, "p1"),
        (vec![pod(1, "live", "Running"), looping], State::Failing, "p1"),
        (vec![], State::Waiting, ""),
    ] {
        let mut objects = Snapshot::default();
        objects.stateful_sets = listing(json!([{"metadata": {"name": "w"}, "spec": {"replicas": 1}}]));
        assert_eq!(judge(objects, &pods), (state, first.to_owned()), "{pods:?}");
    }
}

#[test]
fn a_cron_job_is_as_good_as_its_latest_finished_job() {
    for (ends, state) in [
        (["Failed", "Complete"], State::Idle),
        (["Complete", "Failed"], State::Failing),
        (["Failed", "Suspended"], State::Failing),
    ] {
        let job = |second: u8| {
            let mut job = pod("CronJob", second, "", "");
            job["spec"] = json!({"template": {}});
            job["status"] = json!({"conditions": [{"type": ends[usize::from(second)], "status": "True"}]});
            job
        };
        let mut objects = Snapshot::default();
        objects.jobs = listing(json!([job(1), job(0)]));
        assert_eq!(judge(objects, &[]).0, state, "{ends:?}");
    }
}
