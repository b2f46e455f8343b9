//! Volumes of CSI drivers: limits, capacity, zones, provisioners that give up, expansion and exports.

use super::binding::{CLAIM, VOLUME, using};
use super::*;
use crate::CsiKind;
use crate::storage::SELECTED_NODE;

const DRIVER: &str = "d.example";

impl World {
    fn publish_csi(&mut self, kind: CsiKind, name: &str, object: Option<Value>) {
        let json = object.map(|object| object.to_string().into_bytes());
        self.scheduler.apply(&Change::parse_csi(kind, Key::new("", name), json.as_deref()).unwrap());
        self.settle();
    }

    fn set_limit(&mut self, node: &str, count: u32) {
        let driver = json!({"name": DRIVER, "nodeID": node, "allocatable": {"count": count}});
        self.publish_csi(CsiKind::Node, node, Some(json!({"spec": {"drivers": [driver]}})));
    }

    /// Adds a volume and its claim, both of this name.
    fn add_csi_volume(&mut self, name: &str) {
        self.add_volume(name, "2Gi", json!({"csi": {"driver": DRIVER, "volumeHandle": name}}));
        self.add_claim(name, json!({"volumeName": name}));
    }

    fn selected_node(&self) -> &str {
        self.get(CLAIM, "data")["metadata"]["annotations"][SELECTED_NODE].as_str().unwrap_or_default()
    }
}

fn with_late_claim(nodes: &[&str]) -> World {
    let mut world = World::with_nodes(nodes);
    world.add_late_class(DRIVER, &json!({}));
    world.add_claim("data", json!({"storageClassName": "late"}));
    world
}

#[test]
fn a_volume_counts_once_against_the_limit_from_before_it_is_made_until_it_is_detached() {
    let mut world = with_late_claim(&["n"]);
    world.set_limit("n", 1);
    ["x", "y"].into_iter().for_each(|name| world.add_csi_volume(name));
    assert_eq!([world.schedule("a", using("x")), world.schedule("b", using("x"))], ["n", "n"]);
    assert_says(&world.schedule("c", using("data")), "exceed max volume count");
    world.set_limit("n", 2);
    assert_eq!(world.selected_node(), "n");
    let spec = json!({"attacher": DRIVER, "nodeName": "n", "source": {"persistentVolumeName": "x"}});
    world.publish_csi(CsiKind::VolumeAttachment, "x", Some(json!({"spec": spec})));
    ["a", "b"].into_iter().for_each(|pod| world.remove(Kind::Pod, pod));
    assert_says(&world.schedule("d", using("y")), "exceed max volume count");
    world.publish_csi(CsiKind::VolumeAttachment, "x", None);
    assert_eq!(world.result("d"), "n");
}

#[test]
fn a_pod_waits_for_its_driver_and_for_capacity() {
    let mut world = with_late_claim(&["n1", "n2"]);
    let spec = json!({"storageCapacity": true, "preventPodSchedulingIfMissing": true});
    world.publish_csi(CsiKind::Driver, DRIVER, Some(json!({"spec": spec})));
    assert_says(&world.schedule("a", using("data")), "2 d.example CSI driver is not installed");
    ["n1", "n2"].into_iter().for_each(|node| world.set_limit(node, 9));
    for (largest, selected) in [("1Gi", ""), ("2Gi", "n2")] {
        assert_says(world.result("a"), "2 node(s) did not have enough free storage");
        let capacity = json!({
            "storageClassName": "late", "capacity": "1Ti", "maximumVolumeSize": largest,
            "nodeTopology": {"matchLabels": {HOSTNAME: "n2"}},
        });
        world.publish_csi(CsiKind::StorageCapacity, "c", Some(capacity));
        assert_eq!(world.selected_node(), selected);
    }
}

#[test]
fn each_node_is_tried_in_turn_when_the_provisioner_gives_up() {
    let mut world = with_late_claim(&["n1", "n2", "n3"]);
    world.schedule("a", using("data"));
    let mut tried = Vec::new();
    for _ in 0..6 {
        tried.push(world.selected_node().to_owned());
        world.put(CLAIM, "data", json!({"metadata": {"annotations": {SELECTED_NODE: null}}}));
        world.settle();
    }
    tried.sort();
    assert_eq!(tried, ["n1", "n1", "n2", "n2", "n3", "n3"]);
    assert_eq!(world.now.as_secs(), 1 + 2 + 4 + 8 + 10 + 10);
}

#[test]
fn the_zone_labels_of_a_volume_select_nodes() {
    let mut world = World::new();
    world.add_node("n1", json!({"metadata": {"labels": {ZONE: "z1"}}}));
    world.add_csi_volume("x");
    world.put(
        VOLUME,
        "x",
        json!({"metadata": {"labels": {"failure-domain.beta.kubernetes.io/zone": "z2__z3"}}}),
    );
    assert_says(&world.schedule("a", using("x")), "no available volume zone");
    world.add_node("n3", json!({"metadata": {"labels": {ZONE: "z3"}}}));
    world.settle();
    assert_eq!(world.result("a"), "n3");
}

#[test]
fn a_claim_shows_the_size_of_a_file_system_that_is_yet_to_be_expanded() {
    let mut world = World::new();
    world.add_csi_volume("x");
    let annotations = json!({"volume.alpha.kubernetes.io/pre-resize-capacity": "1Gi"});
    world.put(VOLUME, "x", json!({"metadata": {"annotations": annotations}}));
    world.settle();
    assert_eq!(world.get(CLAIM, "x")["status"]["capacity"]["storage"], "1Gi");
    assert_eq!(world.reasons("x"), ["ExternalExpanding"]);
}

#[test]
fn an_exported_volume_is_bound_again_and_not_handed_to_its_provisioner() {
    for (manager, phase) in [
        ("kubectl-client-side-apply", "Bound"),
        ("litek8s-manifests", "Bound"),
        ("kustomize-controller", "Bound"),
        ("csi-provisioner", "Released"),
    ] {
        let mut world = World::new();
        let spec = json!({
            "csi": {"driver": DRIVER, "volumeHandle": "h"}, "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {"namespace": "default", "name": "x", "uid": "unknown"},
        });
        world.add_volume("x", "2Gi", spec);
        world.put(VOLUME, "x", json!({"metadata": {"managedFields": [{"manager": manager}]}}));
        world.settle();
        world.add_claim("x", json!({"volumeName": "x"}));
        world.settle();
        assert_eq!(world.phase(VOLUME, "x"), phase);
        world.remove(CLAIM, "x");
        world.settle();
        assert_eq!(world.phase(VOLUME, "x"), "Released");
    }
}
