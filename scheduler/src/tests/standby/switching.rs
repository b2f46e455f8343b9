//! Handovers and failovers, also with a leader that ends between any two writes.

use litek8s_protocol::local_path::transfer::{AHEAD, TARGET};

use super::*;

/// More than the writes and Events of any switch.
const CRASH_POINTS: usize = 30;

#[test]
fn a_drain_moves_the_pod_at_once_with_all_data_and_another_moves_it_back() {
    let mut lab = Lab::protected(&["a", "b"]);
    let before = lab.status("a");
    for (from, to) in [("n1", "n2"), ("n2", "n1")] {
        lab.drain(from);
        lab.run(1);
        assert_eq!(lab.running_on(), Some(to));
        lab.kill(from);
        lab.run(60);
        lab.boot(from);
        lab.cordon(from, false);
        lab.run(12);
        lab.assert_following(from);
        lab.assert_nothing_lost();
        assert!(lab.status("a").is_returned && lab.agents[from].directories.is_empty());
    }
    assert_eq!((lab.status("a").group, lab.status("a").path), (before.group, before.path));
}

#[test]
fn a_cordon_alone_moves_nothing_and_neither_does_a_pod_that_still_runs() {
    let mut lab = Lab::protected(&["a"]);
    lab.add_pod("reader", &["a"], &json!({}));
    lab.run(1);
    lab.cordon("n1", true);
    lab.run(15);
    assert_eq!(lab.running_on(), Some("n1"));
    // A PodDisruptionBudget keeps the second pod.
    lab.drain("n1");
    lab.run(15);
    assert!(!lab.world.reasons("a").contains(&"HandoverStarted"));
    lab.world.remove(Kind::Pod, "reader");
    lab.run(2);
    assert_eq!(lab.running_on(), Some("n2"));
    lab.assert_nothing_lost();
}

#[test]
fn a_template_with_a_node_name_gets_its_volume_back() {
    let mut lab = Lab::protected(&["a"]);
    lab.template = Some(json!({"nodeName": "n1"}));
    lab.drain("n1");
    lab.run(200);
    assert_eq!(lab.running_on(), Some("n1"));
    lab.assert_nothing_lost();
}

#[test]
fn a_handover_that_stalls_is_taken_back() {
    let mut lab = Lab::protected(&["a"]);
    lab.agent("n2").is_stuck = true;
    lab.drain("n1");
    lab.run(135);
    assert_says(&lab.status("a").failure, "n2 made no progress for 120 s: the disk is full");
    assert!(lab.world.reasons("a").contains(&"SwitchFailed"));
    lab.run(35);
    assert_eq!(lab.status("a").state, State::Switching);
    lab.cordon("n1", false);
    lab.run(2);
    assert_eq!(lab.running_on(), Some("n1"));
    lab.assert_nothing_lost();
}

#[test]
fn a_requested_handover_waits_for_the_pod_and_can_be_withdrawn() {
    let mut lab = Lab::protected(&["a", "b"]);
    let last = lab.volume("b");
    lab.request("n2", false);
    lab.run(20);
    assert!(lab.annotations(VOLUME, &last).contains_key(TARGET) && lab.running_on() == Some("n1"));
    lab.annotate(VOLUME, &last, REQUEST, Value::Null);
    lab.run(12);
    lab.assert_following("n2");
    lab.request("n2", false);
    lab.run(1);
    lab.world.delete(Kind::Pod, "db");
    lab.run(2);
    assert_eq!((lab.running_on(), lab.is_requested()), (Some("n2"), false));
    lab.assert_nothing_lost();
}

#[test]
fn a_request_that_cannot_be_met_says_why() {
    let mut lab = Lab::protected(&["a"]);
    let volume = lab.volume("a");
    let expect = |lab: &mut Lab, cause| {
        lab.run(1);
        assert_says(&lab.status("a").failure, cause);
        assert_eq!((lab.running_on(), lab.is_requested()), (Some("n1"), false));
    };
    lab.annotate(VOLUME, &volume, REQUEST, "now");
    expect(&mut lab, "is invalid");
    lab.request("n3", true);
    expect(&mut lab, "the standby is on n2, and not on n3");
    lab.annotate(VOLUME, &volume, AHEAD, "n3:/s/x");
    lab.request("n2", false);
    expect(&mut lab, "default/a is being moved");
    lab.kill("n2");
    lab.run(5);
    lab.request("n2", true);
    expect(&mut lab, "n2 does not answer");
}

#[test]
fn a_failover_keeps_the_old_copy_and_makes_a_new_standby_beside_it() {
    let mut lab = Lab::protected(&["a"]);
    lab.world.remove(Kind::Node, "n3");
    lab.run(3);
    lab.kill("n1");
    lab.run(100);
    assert_eq!(lab.running_on(), None);
    let (moment, old) = (lab.status("a").moment.unwrap(), lab.agents["n1"].directories.clone());
    lab.request("n2", true);
    lab.run(2);
    assert_eq!((lab.running_on(), lab.is_requested()), (Some("n2"), false));
    let path = old.keys().next().unwrap().clone();
    assert_eq!(lab.diverged("a"), [Diverged { node: "n1".to_owned(), path: path.clone(), moment }]);
    lab.boot("n1");
    lab.run(15);
    lab.assert_following("n1");
    assert_eq!((lab.status("a").path, &lab.agents["n1"].directories), (format!("{path}_2"), &old));
    // The old copy may come back with its disk.
    lab.written = lab.data("a").to_vec();
    lab.agent("n1").directories.clear();
    lab.agent("n1").unmounted.push(path);
    lab.run(1);
    assert_eq!(lab.diverged("a").len(), 1);
    // The owner gives it up.
    lab.agent("n1").unmounted.clear();
    lab.run(1);
    assert_eq!(lab.diverged("a"), []);
}

#[test]
fn a_failover_can_be_requested_for_a_deleted_node_and_for_a_live_one() {
    for is_deleted in [true, false] {
        let mut lab = Lab::protected(&["a", "b"]);
        if is_deleted {
            lab.kill("n1");
            lab.world.remove(Kind::Node, "n1");
            lab.run(30);
        }
        lab.request("n2", true);
        lab.run(15);
        assert_eq!((lab.running_on(), lab.diverged("b").len()), (Some("n2"), 1));
    }
}

#[test]
fn the_fence_fails_over_only_within_the_limit() {
    let mut lab = Lab::fenced(&["a"]);
    lab.agent("n2").is_stuck = true;
    lab.run(60);
    lab.kill("n1");
    lab.run(60);
    assert_says(&lab.status("a").obstacle, "standby-max-loss allows 60 s");
    assert_eq!(lab.running_on(), None);
    lab.annotate(CLAIM, "a", MAX_LOSS, "2m");
    lab.run(2);
    assert_eq!(lab.running_on(), Some("n2"));
}

#[test]
fn a_pod_that_was_deleted_by_force_may_still_run_behind_a_partition() {
    let mut lab = Lab::fenced(&["a"]);
    lab.is_fenced = false;
    lab.kill("n1");
    lab.run(5);
    lab.world.remove(Kind::Pod, "db");
    lab.agent("n1")
        .lease
        .insert(litek8s_protocol::fence::ANNOTATION_RELEASED.to_owned(), "another".to_owned());
    lab.run(100);
    assert_says(&lab.status("a").obstacle, "no fence has confirmed");
    assert_eq!(lab.running_on(), None);
}

#[test]
fn a_new_leader_finishes_a_handover_from_any_write() {
    for writes in 0..CRASH_POINTS {
        let mut lab = Lab::protected(&["a", "b"]);
        lab.crash_after = Some(writes);
        lab.drain("n1");
        lab.run(15);
        assert_eq!(lab.running_on(), Some("n2"), "{writes}");
        lab.assert_following("n1");
        lab.assert_nothing_lost();
    }
}

#[test]
fn a_new_leader_finishes_a_failover_from_any_write() {
    for writes in 0..CRASH_POINTS {
        let mut lab = Lab::fenced(&["a", "b"]);
        lab.kill("n1");
        lab.run(29);
        assert_eq!(lab.running_on(), None);
        lab.crash_after = Some(writes);
        lab.run(15);
        assert_eq!((lab.running_on(), lab.diverged("a").len(), lab.diverged("b").len()), (Some("n2"), 1, 1));
        lab.assert_following("n3");
    }
}

#[test]
fn a_restored_server_leaves_alone_what_the_nodes_know_better() {
    let mut lab = Lab::protected(&["a"]);
    let snapshot = lab.world.objects.clone();
    lab.drain("n1");
    lab.run(15);
    lab.world.objects = snapshot;
    lab.change_leader();
    lab.run(2);
    lab.request("n2", true);
    lab.annotate(CLAIM, "a", ANNOTATION, "false");
    lab.run(30);
    let status = lab.status("a");
    assert_says(&status.failure, "run `litek8s volume rebind default/a`");
    assert_eq!((status.state, status.moment, lab.running_on()), (State::Behind, None, None));
    assert_eq!(Vec::from_iter(lab.agents["n2"].directories.values()), [&lab.written]);
}
