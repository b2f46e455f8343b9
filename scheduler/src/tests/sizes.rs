//! The sizes of `local-path` volumes: their expansion, and the preference for a disk with room.

use litek8s_protocol::local_path::space::SPACE;
use litek8s_protocol::local_path::{CLASS, DIRECTORY, PROVISIONER};

use super::binding::{CLAIM, VOLUME, provisioned, using};
use super::local_path::configure;
use super::*;

fn asking(size: &str) -> Value {
    json!({"resources": {"requests": {"storage": size}}})
}

impl World {
    /// Nodes `n1`, `n2` and so on, with this many GiB of room in their own folders.
    fn with_rooms(rooms: &[u64]) -> Self {
        let mut world = Self::new();
        for (index, room) in rooms.iter().enumerate() {
            let node = format!("n{}", index + 1);
            world.add_node(&node, json!({}));
            world.annotate(&node, DIRECTORY, "/storage/");
            world.report(&node, &[("/storage", *room)], &json!({}));
        }
        world
    }

    fn report(&mut self, node: &str, rooms: &[(&str, u64)], used: &Value) {
        let disks = rooms.iter().map(|(folder, room)| json!({"folders": [folder], "room": room << 30}));
        self.annotate(node, SPACE, &json!({"disks": Vec::from_iter(disks), "used": used}).to_string());
    }

    /// Schedules a pod with a new claim, and removes it again, so that only the volume stays. Returns its node.
    fn place(&mut self, claim: &str, size: &str) -> String {
        self.add_claim(claim, asking(size));
        let node = self.schedule("p", using(claim));
        self.remove(Kind::Pod, "p");
        node
    }
}

#[test]
fn an_enlarged_claim_and_its_volume_get_the_new_size_whenever_the_leader_changes() {
    let (mut world, volume) = provisioned();
    world.put(CLAIM, "data", json!({"spec": asking("7Gi")}));
    let task = (0..10).find_map(|_| world.binder.next_task(world.now)).unwrap();
    world.execute(task.actions);
    assert_eq!(world.get(VOLUME, &volume)["spec"]["capacity"]["storage"], "7Gi");
    world.restart();
    world.settle();
    assert_eq!(world.get(CLAIM, "data")["status"]["capacity"]["storage"], "7Gi");
    let reasons = world.reasons("data");
    assert!(reasons.ends_with(&["VolumeResizeSuccessful"]) && !reasons.contains(&"ExternalExpanding"));
}

#[test]
fn the_class_allows_expansion_unless_its_owner_has_decided() {
    let mut world = World::with_rooms(&[1]);
    assert_eq!(world.get(Kind::StorageClass, CLASS)["allowVolumeExpansion"], true);
    for (provisioner, stored, expected) in
        [(PROVISIONER, None, Some(true)), (PROVISIONER, Some(false), Some(false)), ("other", None, None)]
    {
        let class = json!({"provisioner": provisioner, "allowVolumeExpansion": stored});
        world.put(Kind::StorageClass, CLASS, class);
        world.settle();
        assert_eq!(world.get(Kind::StorageClass, CLASS)["allowVolumeExpansion"].as_bool(), expected);
    }
    world.add_late_class(PROVISIONER, &json!({}));
    world.settle();
    assert!(world.get(Kind::StorageClass, "late")["allowVolumeExpansion"].is_null());
}

#[test]
fn a_new_volume_goes_to_a_node_with_room_and_else_to_the_one_with_most() {
    assert_eq!(World::with_rooms(&[5, 50, 8]).place("a", "10Gi"), "n2");
    assert_eq!(World::with_rooms(&[5, 8, 50]).place("a", "1Ti"), "n3");
    assert_eq!(World::with_rooms(&[20, 500]).place("a", "10Gi"), "n1", "more than enough is no better");
    assert_eq!(World::with_rooms(&[0, 0]).place("a", "10Gi"), "n1", "nothing is refused");
}

#[test]
fn a_node_that_reports_nothing_is_not_taken_for_full() {
    let mut world = World::with_rooms(&[1, 1]);
    world.annotate("n2", SPACE, "{}");
    assert_eq!(world.place("a", "10Gi"), "n2");
}

#[test]
fn what_other_claims_may_still_take_counts() {
    let mut world = World::with_rooms(&[15, 12]);
    assert_eq!([world.place("a", "10Gi"), world.place("b", "10Gi")], ["n1", "n2"]);
    // That volume is full, and takes no more.
    let used = json!({world.volume_of("b").unwrap(): 10_u64 << 30});
    world.report("n2", &[("/storage", 12)], &used);
    assert_eq!(world.place("c", "10Gi"), "n2");
}

#[test]
fn the_claims_of_one_pod_need_room_together() {
    let mut world = World::with_rooms(&[15, 25]);
    let volumes = ["a", "b"].map(|claim| {
        world.add_claim(claim, asking("10Gi"));
        json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}})
    });
    assert_eq!(world.schedule("p", json!({"volumes": volumes})), "n2");
}

#[test]
fn a_new_volume_goes_to_the_folder_with_room() {
    let mut world = World::with_rooms(&[0]);
    configure(
        &mut world,
        &json!({"nodePathMap": [{"node": "n1", "paths": ["/a", "/b/", "/c"]}]}).to_string(),
    );
    world.report("n1", &[("/a", 1), ("/b", 100), ("/c", 5)], &json!({}));
    for claim in ["a", "b", "c", "d"] {
        world.place(claim, "10Gi");
        let path = &world.get(VOLUME, world.volume_of(claim).unwrap())["spec"]["local"]["path"];
        assert!(path.as_str().unwrap().starts_with("/b/"), "{path}");
    }
}
