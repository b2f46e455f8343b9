//! Claims and volumes, and pods that use them.

use litek8s_protocol::local_path::{DELETE_PREFIX, DELETED, DELETED_PREFIX, DIRECTORY, PROVISIONER};

use super::*;
use crate::storage::{IS_DEFAULT, SELECTED_NODE};

pub(super) const CLAIM: Kind = Kind::PersistentVolumeClaim;
pub(super) const VOLUME: Kind = Kind::PersistentVolume;

fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}})
}

pub(super) fn using(claim: &str) -> Value {
    json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]})
}

fn on(node: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
    json!({"storageClassName": "late", "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}})
}

impl World {
    pub(super) fn add_claim(&mut self, name: &str, spec: Value) {
        self.put(CLAIM, name, json!({"spec": merged(claim_spec(), &spec), "status": {"phase": "Pending"}}));
    }

    pub(super) fn add_volume(&mut self, name: &str, size: &str, spec: Value) {
        let base = json!({
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, "persistentVolumeReclaimPolicy": "Retain",
        });
        self.put(VOLUME, name, json!({"spec": merged(base, &spec), "status": {"phase": "Pending"}}));
    }

    pub(super) fn add_late_class(&mut self, provisioner: &str, more: &Value) {
        let class = json!({"provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"});
        self.put(Kind::StorageClass, "late", merged(class, more));
    }

    pub(super) fn annotate(&mut self, node: &str, key: &str, value: &str) {
        self.put(Kind::Node, node, json!({"metadata": {"annotations": {key: value}}}));
        self.settle();
    }

    pub(super) fn phase(&self, kind: Kind, name: &str) -> &str {
        self.get(kind, name)["status"]["phase"].as_str().unwrap_or("gone")
    }

    /// The volume of a claim, if both agree that they are bound.
    pub(super) fn volume_of(&self, claim: &str) -> Option<&str> {
        let volume = self.get(CLAIM, claim)["spec"]["volumeName"].as_str()?;
        let is_mutual =
            self.get(VOLUME, volume)["spec"]["claimRef"]["uid"] == self.get(CLAIM, claim)["metadata"]["uid"];
        (is_mutual && self.phase(CLAIM, claim) == "Bound" && self.phase(VOLUME, volume) == "Bound")
            .then_some(volume)
    }
}

/// A world in which the claim `data` has a local-path volume on `n2`, and the name of that volume.
pub(super) fn provisioned() -> (World, String) {
    let mut world = World::with_nodes(&["n1", "n2"]);
    world.annotate("n2", DIRECTORY, "/storage/");
    world.add_claim("data", json!({}));
    assert_eq!(world.schedule("p", using("data")), "n2");
    world.remove(Kind::Pod, "p");
    let volume = world.volume_of("data").unwrap().to_owned();
    (world, volume)
}

pub(super) fn request<'a>(world: &'a World, volume: &str) -> &'a Value {
    &world.get(Kind::Node, "n2")["metadata"]["annotations"][format!("{DELETE_PREFIX}{volume}")]
}

#[test]
fn a_claim_gets_the_smallest_volume_that_suits_it() {
    let mut world = World::new();
    world.add_volume("too-small", "1Gi", json!({}));
    world.add_volume("other-class", "2Gi", json!({"storageClassName": "other"}));
    world.add_volume("block", "2Gi", json!({"volumeMode": "Block"}));
    world.add_volume("read-only", "2Gi", json!({"accessModes": ["ReadOnlyMany"]}));
    world.add_volume("reserved", "2Gi", json!({"claimRef": {"namespace": "default", "name": "invited"}}));
    world.add_volume("large", "10Gi", json!({}));
    world.add_volume("right", "3Gi", json!({}));
    world.settle();
    world.add_claim("choosy", json!({"selector": {"matchLabels": {"fast": "yes"}}}));
    ["first", "second", "third", "invited"].into_iter().for_each(|name| world.add_claim(name, json!({})));
    world.settle();
    let volumes = ["choosy", "first", "second", "third", "invited"].map(|claim| world.volume_of(claim));
    assert_eq!(volumes, [None, Some("right"), Some("large"), None, Some("reserved")]);
    assert_eq!(world.get(CLAIM, "first")["status"]["capacity"]["storage"], "3Gi");
    assert_eq!(world.reasons("third"), ["FailedBinding"]);
    world.add_volume("later", "2Gi", json!({}));
    world.settle();
    assert_eq!(world.volume_of("third"), Some("later"));
}

#[test]
fn a_claim_that_names_a_volume_gets_only_that() {
    let mut world = World::new();
    world.add_volume("small", "1Gi", json!({}));
    world.add_volume("v", "2Gi", json!({}));
    for (claim, volume) in [("first", "v"), ("second", "v"), ("greedy", "small")] {
        world.add_claim(claim, json!({"volumeName": volume}));
        world.settle();
    }
    assert_eq!(world.volume_of("first"), Some("v"));
    assert_eq!(
        (world.reasons("second"), world.reasons("greedy")),
        (vec!["FailedBinding"], vec!["VolumeMismatch"])
    );
    world.remove(VOLUME, "v");
    world.add_node("n1", json!({}));
    assert_says(
        &world.schedule("p", using("first")),
        r#""first" bound to non-existent persistentvolume "v""#,
    );
    assert_eq!((world.phase(CLAIM, "first"), world.phase(CLAIM, "second")), ("Lost", "Pending"));
}

#[test]
fn a_released_volume_serves_no_other_claim_until_it_is_freed() {
    for (policy, phase) in [("Retain", "Released"), ("Delete", "Failed"), ("Recycle", "Failed")] {
        let mut world = World::new();
        world.add_volume("v", "2Gi", json!({"persistentVolumeReclaimPolicy": policy}));
        world.add_claim("data", json!({}));
        world.settle();
        world.remove(CLAIM, "data");
        world.add_claim("data", json!({}));
        world.settle();
        assert_eq!((world.phase(VOLUME, "v"), world.volume_of("data")), (phase, None), "{policy}");
        world.put(VOLUME, "v", json!({"spec": {"claimRef": null}}));
        world.settle();
        assert_eq!(world.volume_of("data"), Some("v"));
    }
}

#[test]
fn a_pod_says_which_claim_it_waits_for() {
    let mut world = World::with_nodes(&["n1", "n2"]);
    assert_eq!(
        world.schedule("p", using("data")),
        "0/2 nodes are available: persistentvolumeclaim \"data\" not found. \
         preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
    );
    world.add_claim("data", json!({}));
    world.settle();
    assert_says(world.result("p"), "pod has unbound immediate PersistentVolumeClaims");
    world.add_volume("v", "2Gi", merged(on("n2"), &json!({"storageClassName": null})));
    world.settle();
    assert_eq!(world.result("p"), "n2");
    let elsewhere = merged(using("data"), &json!({"nodeSelector": {HOSTNAME: "n1"}}));
    assert_says(&world.schedule("q", elsewhere), "1 node(s) didn't match PersistentVolume's node affinity");
}

#[test]
fn pods_that_come_at_once_share_out_the_local_volumes() {
    let mut world = World::with_nodes(&["n1", "n2", "n3"]);
    world.add_late_class("kubernetes.io/no-provisioner", &json!({}));
    ["n2", "n3"].into_iter().for_each(|node| world.add_volume(node, "2Gi", on(node)));
    ["a", "b", "c"].into_iter().for_each(|name| world.add_claim(name, json!({"storageClassName": "late"})));
    world.settle();
    assert_eq!((world.volume_of("a"), world.reasons("a")), (None, vec!["WaitForFirstConsumer"]));
    ["a", "b", "c"].into_iter().for_each(|name| world.add_pod(name, using(name)));
    world.settle();
    for (name, node) in [("a", "n2"), ("b", "n3")] {
        assert_eq!((world.result(name), world.volume_of(name)), (node, Some(node)));
    }
    assert_says(world.result("c"), "3 node(s) didn't find available persistent volumes to bind");
}

#[test]
fn a_pod_holds_its_room_while_an_external_provisioner_works() {
    let mut world = World::with_nodes(&["n1", "n2"]);
    let allowed = json!([{"matchLabelExpressions": [{"key": HOSTNAME, "values": ["n2"]}]}]);
    world.add_late_class("example.com/disk", &json!({"allowedTopologies": allowed}));
    world.add_claim("data", json!({"storageClassName": "late"}));
    assert_eq!(world.schedule("p", merged(using("data"), &requesting("4"))), "");
    let annotations = &world.get(CLAIM, "data")["metadata"]["annotations"];
    assert_eq!(annotations[SELECTED_NODE], "n2");
    assert_eq!(annotations["volume.kubernetes.io/storage-provisioner"], "example.com/disk");
    let on_n2 = merged(requesting("4"), &json!({"nodeSelector": {HOSTNAME: "n2"}}));
    assert_says(&world.schedule("rival", on_n2.clone()), "Insufficient cpu");
    // It has not started, so it is not deleted for a more important pod.
    assert_eq!(world.schedule("high", merged(on_n2, &json!({"priority": 1}))), "n2");
    assert_says(world.result("p"), "Insufficient cpu");
    world.remove(Kind::Pod, "high");
    let uid = world.get(CLAIM, "data")["metadata"]["uid"].clone();
    let claim = json!({"claimRef": {"namespace": "default", "name": "data", "uid": uid}});
    world.add_volume("v", "2Gi", merged(on("n2"), &claim));
    world.settle();
    assert_eq!((world.result("p"), world.volume_of("data")), ("n2", Some("v")));
}

#[test]
fn read_write_once_pod_admits_one_pod() {
    let mut world = World::with_nodes(&["n1"]);
    world.annotate("n1", DIRECTORY, "/storage");
    world.add_claim("data", json!({"accessModes": ["ReadWriteOncePod"]}));
    world.add_pod("first", using("data"));
    assert_says(&world.schedule("second", using("data")), "ReadWriteOncePod access mode already in-use");
    assert_eq!(world.result("first"), "n1");
    world.remove(Kind::Pod, "first");
    world.settle();
    assert_eq!(world.result("second"), "n1");
}

#[test]
fn an_ephemeral_volume_uses_no_claim_but_its_own() {
    let mut world = World::with_nodes(&["n1"]);
    world.annotate("n1", DIRECTORY, "/storage");
    world.add_claim("p-v", json!({}));
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": claim_spec()});
    let spec = json!({"volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": template}}]});
    assert_says(
        &world.schedule("p", spec),
        "PVC default/p-v was not created for pod default/p (pod is not owner)",
    );
    world.remove(CLAIM, "p-v");
    world.settle();
    assert_eq!(world.result("p"), "n1");
    assert_eq!(world.get(CLAIM, "p-v")["metadata"]["labels"], json!({"a": "b"}));
}

#[test]
fn the_class_comes_with_the_first_node_and_displaces_no_default() {
    for has_default in [false, true] {
        let mut world = World::with_nodes(&["n1"]);
        world.add_late_class(
            "example.com/disk",
            &json!({"metadata": {"annotations": {IS_DEFAULT[0]: has_default.to_string()}}}),
        );
        world.annotate("n1", DIRECTORY, "relative");
        assert!(world.get(Kind::StorageClass, "local-path").is_null());
        world.annotate("n1", DIRECTORY, "/storage");
        let class = world.get(Kind::StorageClass, "local-path");
        assert_eq!(class["provisioner"], PROVISIONER);
        assert_eq!(class["metadata"]["annotations"][IS_DEFAULT[0]], (!has_default).to_string());
        world.remove(Kind::StorageClass, "local-path");
        world.annotate("n1", DIRECTORY, "/elsewhere");
        assert!(world.get(Kind::StorageClass, "local-path").is_null(), "it can be replaced");
    }
}

#[test]
fn what_a_directory_cannot_be_is_refused_by_name() {
    let mut world = World::with_nodes(&["n1"]);
    world.annotate("n1", DIRECTORY, "/storage");
    world.add_claim("data", json!({"accessModes": ["ReadWriteMany"]}));
    assert_says(&world.schedule("p", using("data")), "didn't find available persistent volumes to bind");
    let event = world.events.iter().find(|event| event.reason == "ProvisioningFailed").unwrap();
    assert_says(&event.message, "only the access modes ReadWriteOnce and ReadWriteOncePod");
}

#[test]
fn a_claim_whose_selected_node_is_gone_gets_another() {
    let mut world = World::with_nodes(&["n1"]);
    world.annotate("n1", DIRECTORY, "/storage");
    let name = "x".repeat(253);
    world.add_claim(&name, json!({}));
    world.put(CLAIM, &name, json!({"metadata": {"annotations": {SELECTED_NODE: "gone"}}}));
    assert_eq!(world.schedule("p", using(&name)), "n1");
    let path = &world.get(VOLUME, world.volume_of(&name).unwrap())["spec"]["local"]["path"];
    assert_eq!(path.as_str().unwrap().len(), "/storage/".len() + 255);
}

#[test]
fn a_volume_stays_until_its_own_node_has_deleted_the_directory() {
    for is_deleted_first in [false, true] {
        let (mut world, volume) = provisioned();
        let answer = format!("{DELETED_PREFIX}{volume}");
        if is_deleted_first {
            world.delete(VOLUME, &volume);
        }
        world.annotate("n2", &answer, DELETED);
        assert_eq!((world.volume_of("data"), request(&world, &volume)), (Some(&*volume), &Value::Null));
        world.remove(CLAIM, "data");
        world.annotate("n1", &answer, DELETED);
        assert_eq!(*request(&world, &volume), format!("/storage/{volume}_default_data"));
        world.annotate("n2", &answer, "the disk is read-only");
        assert_eq!(
            (world.phase(VOLUME, &volume), world.reasons(&volume)),
            ("Released", vec!["VolumeFailedDelete"])
        );
        world.annotate("n2", &answer, DELETED);
        assert_eq!(world.phase(VOLUME, &volume), "gone");
        assert_eq!(world.get(Kind::Node, "n2")["metadata"]["annotations"], json!({DIRECTORY: "/storage/"}));
    }
}

#[test]
fn a_retained_directory_is_never_deleted() {
    let (mut world, volume) = provisioned();
    world.put(VOLUME, &volume, json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    world.remove(CLAIM, "data");
    world.settle();
    assert_eq!((world.phase(VOLUME, &volume), request(&world, &volume)), ("Released", &Value::Null));
    world.delete(VOLUME, &volume);
    world.settle();
    assert_eq!((world.phase(VOLUME, &volume), request(&world, &volume)), ("gone", &Value::Null));
}

#[test]
fn a_volume_belongs_to_its_node_and_not_to_a_label() {
    let (mut world, volume) = provisioned();
    world.remove(Kind::Node, "n2");
    world.add_node("n1", json!({"metadata": {"labels": {HOSTNAME: "n2"}}}));
    assert_says(&world.schedule("p", using("data")), "didn't match PersistentVolume's node affinity");
    assert_eq!(world.volume_of("data"), Some(&*volume));
    world.remove(CLAIM, "data");
    world.settle();
    assert_eq!(world.phase(VOLUME, &volume), "gone");
}

#[test]
fn a_claim_that_cannot_be_read_keeps_its_data() {
    let (mut world, volume) = provisioned();
    world.put(CLAIM, "data", json!({"status": {"conditions": [null]}}));
    world.restart();
    world.settle();
    assert_eq!((world.phase(VOLUME, &volume), request(&world, &volume)), ("Bound", &Value::Null));
    world.remove(CLAIM, "data");
    world.settle();
    assert!(request(&world, &volume).is_string());
}
