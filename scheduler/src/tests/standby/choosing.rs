//! Which volumes get a standby, where, and what their status says.

use litek8s_protocol::failover::ANNOTATION_LAN_PEERS;
use litek8s_protocol::local_path::inventory::GENERATION;
use litek8s_protocol::local_path::space::SPACE;

use super::*;

#[test]
fn the_claim_overrides_its_namespace_and_that_the_class() {
    let mut lab = Lab::new(&["a"]);
    for (kind, name, value, node) in [
        (Kind::StorageClass, "local-path", "true", "n2"),
        (Kind::Namespace, "default", "false", ""),
        (CLAIM, "a", "n3", "n3"),
    ] {
        lab.annotate(kind, name, ANNOTATION, value);
        lab.run(12);
        assert_eq!((lab.status("a").node.as_str(), lab.condition("a").0.is_empty()), (node, node.is_empty()));
    }
    assert!(lab.agents["n2"].standbys.is_empty() && lab.assignments("n2").is_empty());
    assert_eq!((lab.assignments("n1").len(), lab.assignments("n1")), (1, lab.assignments("n3")));
}

#[test]
fn an_invalid_value_is_explained_and_changes_nothing() {
    for (key, value, hint) in [
        (ANNOTATION, "yes", "of the PVC a is \"yes\", but there is no node of that name"),
        (MAX_LOSS, "soon", "a duration such as 1m"),
        (MAX_LOSS, "-1m", "a duration such as 1m"),
        (MAX_LOSS, "10s", "set it to 30s or more"),
    ] {
        let mut lab = Lab::protected(&["a"]);
        lab.annotate(CLAIM, "a", key, value);
        lab.run(25);
        let status = lab.status("a");
        assert_eq!(
            (status.node.as_str(), status.state, status.max_loss_seconds),
            ("n2", State::Following, None)
        );
        assert_says(&status.obstacle, hint);
        assert_eq!(lab.condition("a"), ("InvalidAnnotation", status.obstacle.as_str()));
        assert_eq!(lab.world.reasons("a").iter().filter(|it| **it == "InvalidAnnotation").count(), 1);
    }
}

#[test]
fn room_counts_more_than_the_lan_and_the_choice_stays() {
    for (room, expected) in [(1_u64 << 40, "n3"), (1 << 20, "n2")] {
        let mut lab = Lab::new(&["a"]);
        let lease = json!({"metadata": {"annotations": {ANNOTATION_LAN_PEERS: "n3"}}}).to_string();
        lab.world.standbys.as_mut().unwrap().apply_agent_lease("n1", Some(lease.as_bytes()));
        lab.annotate(
            Kind::Node,
            "n3",
            SPACE,
            json!({"disks": [{"folders": ["/s"], "room": room}]}).to_string(),
        );
        lab.annotate(CLAIM, "a", ANNOTATION, "true");
        lab.run(15);
        lab.cordon(expected, true);
        lab.change_leader();
        lab.run(15);
        lab.assert_following(expected);
        assert_says(&lab.status("a").obstacle, "unschedulable");
    }
}

#[test]
fn an_agent_of_0_4_0_neither_keeps_nor_sends_a_standby() {
    let mut lab = Lab::new(&["a"]);
    ["n1", "n2"].into_iter().for_each(|node| lab.annotate(Kind::Node, node, SUPPORTED, Value::Null));
    lab.annotate(CLAIM, "a", ANNOTATION, "true");
    lab.run(1);
    assert_says(lab.condition("a").1, "n1 cannot send a standby: upgrade it");
    lab.annotate(Kind::Node, "n1", SUPPORTED, "true");
    lab.run(15);
    lab.assert_following("n3");
}

#[test]
fn a_pinned_pod_gets_only_a_named_standby_and_is_not_handed_over() {
    let mut lab = Lab::new(&["a"]);
    lab.template = Some(json!({"nodeSelector": {HOSTNAME: "n1"}}));
    lab.world.delete(Kind::Pod, "db");
    lab.run(2);
    lab.annotate(CLAIM, "a", ANNOTATION, "true");
    lab.run(1);
    assert_says(
        lab.condition("a").1,
        "the pod cannot run on n2 (node(s) didn't match Pod's node affinity/selector)",
    );
    lab.annotate(CLAIM, "a", ANNOTATION, "n2");
    lab.run(15);
    lab.drain("n1");
    lab.run(5);
    assert_says(&lab.status("a").obstacle, "the pod cannot run on n2");
    assert!(!lab.world.reasons("a").contains(&"HandoverStarted"));
}

#[test]
fn volumes_join_the_group_of_their_pod_and_stay_in_it_without_a_pod() {
    let mut lab = Lab::new(&["a", "b"]);
    lab.annotate(CLAIM, "b", ANNOTATION, "true");
    lab.run(15);
    let before = lab.status("b");
    assert_says(&before.obstacle, "also uses the local volume of default/a");
    lab.annotate(CLAIM, "a", ANNOTATION, "true");
    lab.run(15);
    lab.assert_following("n2");
    lab.template = None;
    lab.world.delete(Kind::Pod, "db");
    lab.change_leader();
    lab.run(15);
    assert_eq!([lab.status("a").group, lab.status("b").group], [&*before.group; 2]);
    lab.annotate(CLAIM, "b", ANNOTATION, "false");
    lab.run(1);
    assert_eq!(lab.assignments("n2")[&before.group].volumes.len(), 1);
}

#[test]
fn an_idle_standby_causes_no_write_and_is_not_idle_once_a_node_is_silent() {
    for (node, state) in [("n1", State::Behind), ("n2", State::Unknown)] {
        let mut lab = Lab::fenced(&["a", "b"]);
        lab.is_writing = false;
        lab.run(25);
        let revision = lab.world.revision;
        lab.change_leader();
        lab.run(100);
        assert_eq!((lab.status("a").state, lab.world.revision), (State::Idle, revision));
        lab.kill(node);
        lab.run(5);
        assert_eq!(lab.status("a").state, state);
    }
}

#[test]
fn a_standby_is_replaced_when_its_node_is_deleted_or_long_away() {
    let mut lab = Lab::protected(&["a"]);
    lab.is_writing = false;
    lab.kill("n2");
    lab.run(60);
    assert_eq!(lab.status("a").node, "n2");
    lab.world.now += Duration::from_mins(30);
    lab.is_writing = true;
    lab.run(15);
    lab.assert_following("n3");
    lab.boot("n2");
    lab.run(2);
    assert!(lab.agents["n2"].standbys.is_empty() && lab.assignments("n2").is_empty());
    lab.world.remove(Kind::Node, "n3");
    lab.run(15);
    lab.assert_following("n2");
}

#[test]
fn nothing_discards_a_standby_while_it_may_be_the_only_copy() {
    for value in ["false", "n3"] {
        let mut lab = Lab::protected(&["a"]);
        lab.kill("n1");
        lab.run(5);
        lab.annotate(CLAIM, "a", ANNOTATION, value);
        lab.run(30);
        assert!(lab.status("a").node == "n2" && lab.status("a").moment.is_some());
        lab.boot("n1");
        lab.run(15);
        assert!(lab.agents["n2"].standbys.is_empty());
    }
}

#[test]
fn the_standby_goes_with_the_claim() {
    let mut lab = Lab::protected(&["a"]);
    lab.world.put(VOLUME, &lab.volume("a"), json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    lab.template = None;
    lab.world.remove(Kind::Pod, "db");
    lab.world.remove(CLAIM, "a");
    lab.run(2);
    assert!(
        NODES.iter().all(|node| lab.assignments(node).is_empty() && lab.agents[node].standbys.is_empty())
    );
}

#[test]
fn a_standby_of_replaced_data_has_no_moment_and_is_not_promoted() {
    let mut lab = Lab::protected(&["a"]);
    let group = lab.status("a").group;
    lab.agent("n2").is_stuck = true;
    lab.annotate(VOLUME, &lab.volume("a"), GENERATION, "7");
    lab.request("n2", true);
    lab.run(2);
    assert_says(&lab.status("a").failure, "no complete copy of the present data");
    assert_eq!((lab.status("a").moment, lab.running_on(), lab.is_requested()), (None, Some("n1"), false));
    lab.agent("n2").is_stuck = false;
    lab.run(12);
    lab.assert_following("n2");
    assert_eq!(lab.status("a").group, group);
}
