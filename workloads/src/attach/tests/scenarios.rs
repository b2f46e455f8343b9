//! When a volume moves, when it must not, and what is reported meanwhile.

use super::*;
use crate::attach::objects::OUT_OF_SERVICE;

/// A pod runs on `b` with the volume mounted, and one waits on `a`.
fn contended() -> World {
    let mut world = World::new("ReadWriteOnce");
    for node in ["b", "a"] {
        world.add_pod(node);
        world.set_in_use(node, true);
        world.assert_settles_on(0, "b");
    }
    world.put("pods", "b", json!({"status": {"containerStatuses": [{"state": {"running": {}}}]}}));
    world
}

fn messages<'a>(world: &'a World, reason: &str) -> Vec<&'a str> {
    world.events.iter().filter(|event| event.reason == reason).map(|event| event.message.as_str()).collect()
}

#[test]
fn an_attachment_is_named_by_the_hash_of_handle_driver_and_node() {
    // SHA-256 of "abc", from FIPS 180.
    let name = "csi-ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    assert_eq!(VolumeName::new("b", "a").attachment("c"), name);
}

#[test]
fn a_ready_node_keeps_its_volume_until_it_has_unmounted_it() {
    let mut world = contended();
    let message = r#"Multi-Attach error for volume "data" Volume is already used by pod(s) b"#;
    assert_eq!(messages(&world, "FailedAttachVolume"), [message]);
    world.put("pods", "b", json!({"status": {"phase": "Succeeded"}}));
    world.put("nodes", "b", json!({"spec": {"taints": [{"key": OUT_OF_SERVICE}]}}));
    world.assert_settles_on(3600, "b");
    world.set_in_use("b", false);
    world.assert_settles_on(0, "a");
    assert_eq!(messages(&world, "SuccessfulAttachVolume").len(), 2);
    assert!(world.timers.is_empty());
}

#[test]
fn a_shared_volume_is_attached_to_each_node() {
    let mut world = World::new("ReadWriteMany");
    NODES.into_iter().for_each(|node| world.add_pod(node));
    world.assert_settles_on(0, "abc");
    world.put("pods", "b", Value::Null);
    world.assert_settles_on(0, "ac");
}

#[test]
fn a_silent_or_deleted_node_loses_the_volume_six_minutes_after_its_pod() {
    for node in [json!({"status": {"conditions": []}}), Value::Null] {
        let mut world = contended();
        world.put("nodes", "b", node);
        world.put("pods", "b", json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}}));
        world.settle_after(3600);
        world.put("pods", "b", Value::Null);
        world.settle_after(300);
        world.change_leader();
        world.settle_after(359);
        assert_eq!(world.state().0, "b");
        world.assert_settles_on(1, "a");
        assert_eq!(messages(&world, "ForcedDetach").len(), 1);
    }
}

#[test]
fn without_the_timeout_a_silent_node_keeps_the_volume_until_it_is_out_of_service() {
    let mut world = contended();
    world.controller.disable_force_detach(true);
    world.put("nodes", "b", json!({"status": {"conditions": []}}));
    world.put("pods", "b", Value::Null);
    world.assert_settles_on(3600, "b");
    world.put("nodes", "b", json!({"spec": {"taints": [{"key": OUT_OF_SERVICE}]}}));
    world.assert_settles_on(0, "a");
}

#[test]
fn a_cut_off_node_loses_the_volume_only_when_it_is_out_of_service() {
    let mut world = contended();
    world.set_condition("b", json!({"type": "litek8s.dev/Reachable", "status": "False", "reason": "CutOff"}));
    world.put("pods", "b", Value::Null);
    world.assert_settles_on(3600, "b");
    world.put("nodes", "b", json!({"spec": {"taints": [{"key": OUT_OF_SERVICE}]}}));
    world.assert_settles_on(0, "a");
}

#[test]
fn an_attachment_that_is_deleted_under_a_running_pod_comes_back_there() {
    let mut world = contended();
    world.put(ATTACHMENTS, &attachment("b"), Value::Null);
    world.assert_settles_on(0, "b");
}

#[test]
fn a_driver_can_release_a_terminating_pod_of_a_silent_node() {
    let mut world = contended();
    world.put("pods", "b", json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}}));
    for (ready, attached) in [("True", "b"), ("Unknown", "")] {
        world.set_condition("b", json!({"type": "Ready", "status": ready}));
        world.put(ATTACHMENTS, &attachment("b"), Value::Null);
        world.assert_settles_on(3600, attached);
    }
    world.put("pods", "b", Value::Null);
    world.assert_settles_on(0, "a");
}

#[test]
fn a_mount_that_a_backup_does_not_know_keeps_other_nodes_from_mounting() {
    let mut world = contended();
    world.set_in_use("c", true);
    world.settle_after(3600);
    assert_eq!(world.state().1, "");
    world.set_in_use("c", false);
    world.assert_settles_on(0, "b");
}

#[test]
fn two_persistent_volumes_with_one_handle_are_one_volume() {
    let mut world = contended();
    world.add_volume("c-v", "h", "ReadWriteOnce");
    world.put("pods", "c", json!({"spec": {"nodeName": "c", "volumes": [{"name": "v", "ephemeral": {}}]}}));
    world.settle_after(0);
    assert_eq!(messages(&world, "FailedAttachVolume").len(), 1, "the claim is not the pod's");
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "c", "uid": "c", "controller": true});
    world.put("persistentvolumeclaims", "c-v", json!({"metadata": {"ownerReferences": [owner]}}));
    world.assert_settles_on(0, "b");
    assert_eq!(messages(&world, "FailedAttachVolume").len(), 2);
}

#[test]
fn an_attacher_that_is_silent_or_fails_is_reported_until_the_driver_needs_none() {
    let mut world = World::new("ReadWriteOnce");
    world.add_pod("a");
    world.set_in_use("a", true);
    world.sync_after(0);
    world.sync_after(120);
    world.put(ATTACHMENTS, &attachment("a"), json!({"status": {"attachError": {"message": "no slot"}}}));
    world.sync_after(0);
    let causes =
        ["timed out waiting for external-attacher of d.example CSI driver to attach volume h", "no slot"];
    let expected = causes.map(|cause| format!(r#"AttachVolume.Attach failed for volume "data" : {cause}"#));
    assert_eq!(messages(&world, "FailedAttachVolume"), expected);
    world.put("csidrivers", "d.example", json!({"spec": {"attachRequired": false}}));
    world.sync_after(0);
    world.sync_after(120);
    assert_eq!(messages(&world, "FailedDetachVolume").len(), 1);
    world.assert_settles_on(0, "");
}

#[test]
fn a_heartbeat_an_unreadable_pod_and_other_volumes_cause_no_sync_of_a_volume() {
    let mut world = contended();
    world.settle_after(0);
    world.set_condition("b", json!({"type": "Ready", "status": "True", "lastHeartbeatTime": "now"}));
    world.put("pods", "b", json!({"status": {"phase": 7}}));
    assert!(world.queue.is_empty());
    world.put(
        "nodes",
        "b",
        json!({"status": {"volumesInUse": [VOLUME, "kubernetes.io/csi/d.example^other"]}}),
    );
    assert!(!world.queue.contains(&Item::Volume(VOLUME.into())));
}
