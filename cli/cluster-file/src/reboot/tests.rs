//! The decisions of a reboot, on a cluster with the nodes `a` and `b`.

use std::collections::BTreeSet;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use litek8s_protocol::fence::ANNOTATION_FENCE;
use litek8s_protocol::local_path::standby::STATUS;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::baseline::{Baseline, Phase};
use super::objects::Objects;
use super::pods::{Departure, exhausted_budgets, fenced};
use super::quorum::pauses_api;
use super::record::{Current, Record};
use crate::state::{Member, State};

fn decode<K: DeserializeOwned>(objects: &[Value]) -> Vec<K> {
    objects.iter().map(|object| litek8s_codec::decode_value(object).unwrap()).collect()
}

fn with(mut object: Value, part: &str, field: &str, value: Value) -> Value {
    object[part][field] = value;
    object
}

fn node(name: &str) -> Value {
    json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
}

/// A ready pod, whose controller has the name's first letter.
fn pod(name: &str, node: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name[..1], "uid": "", "controller": true});
    let container = json!({"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0, "containerID": name});
    json!({"metadata": {"namespace": "n", "name": name, "labels": {"app": name[..1]}, "ownerReferences": [owner]},
        "spec": {"nodeName": node, "containers": []},
        "status": {"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [container]}})
}

fn with_claim(name: &str) -> Value {
    with(
        pod(name, "a"),
        "spec",
        "volumes",
        json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]),
    )
}

/// On `a`, with a standby on `b`.
fn volume(claim: &str, state: &str) -> Value {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]});
    json!({"metadata": {"annotations": {STATUS: json!({"node": "b", "state": state}).to_string()}},
        "spec": {"claimRef": {"namespace": "n", "name": claim}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}},
        "status": {"phase": "Bound"}})
}

fn cluster(pods: &[Value]) -> Objects {
    Objects { nodes: decode(&[node("a"), node("b")]), pods: decode(pods), ..Objects::default() }
}

fn joined(names: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(names).join(" ")
}

fn leaving(objects: &Objects, has_cordoned: bool) -> String {
    joined(Departure::of(objects, "a", has_cordoned).leaving.iter().map(|pod| pod.name_any()))
}

#[test]
fn only_a_pod_that_another_node_may_take_is_evicted() {
    let mut daemon = pod("daemon", "a");
    daemon["metadata"]["ownerReferences"][0]["kind"] = "DaemonSet".into();
    let mut objects = cluster(&[
        pod("web", "a"),
        pod("elsewhere", "b"),
        daemon,
        with(pod("bare", "a"), "metadata", "ownerReferences", json!([])),
        with(pod("pinned", "a"), "spec", "nodeSelector", json!({"disk": "ssd"})),
        with_claim("follows"),
        with_claim("copying"),
    ]);
    objects.volumes = decode(&[volume("follows", "Following"), volume("copying", "Copying")]);
    assert_eq!(leaving(&objects, false), "web follows");
    assert_eq!(
        Departure::of(&objects, "a", false).describe(),
        ["move n/follows, n/web", "stop n/bare, n/copying, n/pinned until it is back"]
    );

    let cordoned = |name| with(node(name), "spec", "unschedulable", json!(true));
    let tainted = with(node("b"), "spec", "taints", json!([{"key": "gpu", "effect": "NoSchedule"}]));
    for other in [cordoned("b"), tainted, with(node("b"), "status", "conditions", json!([]))] {
        objects.nodes = decode(&[node("a"), other]);
        assert_eq!(leaving(&objects, false), "");
    }
    objects.nodes = decode(&[cordoned("a"), node("b")]);
    assert_eq!([leaving(&objects, false), leaving(&objects, true)], ["", "web follows"]);
}

#[test]
fn a_budget_is_waited_for_unless_it_can_never_allow_the_reboot() {
    let pinned = |name| with(pod(name, "a"), "spec", "nodeSelector", json!({"disk": "ssd"}));
    for (pods, (expected, desired, allowed), is_attainable, is_exhausted) in [
        (vec![pod("w1", "a")], (1, 1, 0), false, true),
        (vec![pod("w1", "a"), pod("w2", "a")], (2, 1, 1), true, true),
        (vec![pinned("w1"), pinned("w2")], (2, 1, 1), false, true),
        (vec![pinned("w1")], (2, 1, 0), true, true),
        (vec![pinned("w1"), pod("w2", "b")], (2, 1, 1), true, false),
        (vec![pod("w1", "b"), pod("other", "a")], (1, 2, 0), true, false),
    ] {
        let status = json!({"expectedPods": expected, "desiredHealthy": desired, "disruptionsAllowed": allowed, "currentHealthy": 0});
        let mut objects = cluster(&pods);
        objects.budgets = decode(&[json!({"metadata": {"namespace": "n", "name": "w"}, "status": status,
            "spec": {"selector": {"matchLabels": {"app": "w"}}}})]);
        let departure = Departure::of(&objects, "a", false);
        assert_eq!(departure.check_budgets(false).is_ok(), is_attainable, "{pods:?}");
        assert!(departure.check_budgets(true).is_ok() && (is_attainable || departure.leaving.is_empty()));
        assert_eq!(!exhausted_budgets(&objects, "a").is_empty(), is_exhausted, "{pods:?}");
    }
}

#[test]
fn fences_are_lifted_on_the_machine_and_everywhere_if_the_api_pauses() {
    let with_fence =
        |name, node| with(pod(name, node), "metadata", "annotations", json!({ANNOTATION_FENCE: "true"}));
    let objects =
        cluster(&[with_fence("x", "a"), with_fence("y", "b"), with_fence("z", "dead"), pod("w", "a")]);
    let lifted = |pauses_api| joined(fenced(&objects, "a", pauses_api).iter().map(|pod| pod.name_any()));
    assert_eq!([lifted(false), lifted(true)], ["x", "x y"]);
}

#[test]
fn only_what_was_ready_before_is_waited_for() {
    let starting = |name| with(pod(name, "b"), "status", "conditions", json!([]));
    let waiting =
        with(pod("w3", ""), "status", "conditions", json!([{"type": "PodScheduled", "status": "False"}]));
    let broken = with(starting("broken"), "spec", "nodeName", json!("a"));
    let before = cluster(&[pod("w1", "a"), pod("w2", "b"), broken.clone(), pod("other", "b")]);
    let baseline = Baseline::new(&before, "a", BTreeSet::new(), BTreeSet::new());
    for (case, pods, expected) in [
        ("moved", vec![pod("w2", "b"), pod("w3", "b"), broken, starting("other")], [false, false]),
        ("starting", vec![pod("w2", "b"), starting("w3")], [true, true]),
        ("no room", vec![pod("w2", "b"), waiting], [false, true]),
        ("an old status", vec![pod("w1", "a"), pod("w2", "b")], [false, true]),
        ("scaled down", vec![pod("w2", "b")], [false, false]),
    ] {
        let lacks = |phase| !baseline.lacking(&cluster(&pods), phase).is_empty();
        assert_eq!([Phase::Draining, Phase::Rebooted].map(lacks), expected, "{case}");
    }
}

#[test]
fn a_standby_that_kept_up_must_do_so_again() {
    let with_standbys =
        |state| Objects { volumes: decode(&[volume("db", state), volume("new", "Copying")]), ..cluster(&[]) };
    let baseline = Baseline::new(&with_standbys("Idle"), "a", BTreeSet::new(), BTreeSet::new());
    for (state, expected) in
        [("Following", ["", ""]), ("Switching", ["n/db", "n/db"]), ("Unknown", ["", "n/db"])]
    {
        let unsettled = |phase| joined(baseline.unsettled_claims(&with_standbys(state), phase));
        assert_eq!([Phase::Draining, Phase::Rebooted].map(unsettled), expected, "{state}");
    }
}

#[test]
fn the_api_pauses_only_where_the_cluster_has_no_spare_server() {
    // A capital letter is a member that is down.
    for (members, returning, expected) in [
        ("a", None, Some(true)),
        ("ab", None, Some(true)),
        ("abc", None, Some(false)),
        ("abC", None, None),
        ("abC", Some("c"), Some(false)),
        ("Abc", None, Some(false)),
        ("abcdE", None, Some(false)),
        ("bcD", None, Some(false)),
    ] {
        let member = |letter: char| {
            let (name, role) = (letter.to_lowercase().to_string(), "voter".to_owned());
            (name.clone(), Member { name, role, live: letter.is_lowercase(), ..Member::default() })
        };
        let state = State { members: members.chars().map(member).collect(), ..State::default() };
        assert_eq!(pauses_api(&state, "a", returning).ok(), expected, "{members}");
    }
}

#[test]
fn only_a_recent_run_for_the_same_machines_is_continued() {
    let names = |text: &str| BTreeSet::from_iter(text.split(' ').map(str::to_owned));
    let began = Timestamp::from_second(1_800_000_000).unwrap();
    for (chosen, hours, remaining, is_abandoned) in
        [("a b", 23, "b", false), ("a b", 25, "a b", true), ("a", 0, "a", true)]
    {
        let mut record = Record::default();
        assert!(record.continue_or_begin(names("a b"), began).is_none());
        (record.done, record.current) = (names("a"), Some(Current::default()));
        let abandoned = record.continue_or_begin(names(chosen), began + SignedDuration::from_hours(hours));
        assert_eq!((&*joined(record.remaining().cloned()), abandoned.is_some()), (remaining, is_abandoned));
    }
}
