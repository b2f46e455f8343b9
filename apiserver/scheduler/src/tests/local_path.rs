//! `local-path` volumes that come from another cluster, and their folders.

use litek8s_podspec::local_path::{DIRECTORY, PROVISIONER, RESTORE_PREFIX, TRASH};

use super::binding::{CLAIM, VOLUME, provisioned, request, using};
use super::*;
use crate::storage::SELECTED_NODE;

fn new_cluster() -> World {
    let mut world = World::with_nodes(&["n1", "n2"]);
    world.revision = 1000;
    ["n1", "n2"].into_iter().for_each(|node| world.annotate(node, DIRECTORY, "/storage"));
    world
}

fn export(world: &World, kind: Kind, name: &str) -> Value {
    merged(world.get(kind, name).clone(), &json!({"metadata": {"uid": null}, "status": null}))
}

#[test]
fn an_export_binds_again_in_any_order_and_however_often_it_is_applied() {
    let (old, volume) = provisioned();
    for objects in [[(VOLUME, &*volume), (CLAIM, "data")], [(CLAIM, "data"), (VOLUME, &*volume)]] {
        let mut world = new_cluster();
        for (kind, name) in objects.repeat(2) {
            world.put(kind, name, export(&old, kind, name));
            world.settle();
            assert!(request(&world, &volume).is_null());
            world.restart();
        }
        assert_eq!(world.volume_of("data"), Some(&*volume));
        world.remove(CLAIM, "data");
        world.settle();
        assert!(request(&world, &volume).is_string());
    }
}

#[test]
fn an_exported_volume_goes_to_a_new_claim_of_its_name_whatever_that_asks_for() {
    let (old, volume) = provisioned();
    let mut world = new_cluster();
    world.put(VOLUME, &volume, export(&old, VOLUME, &volume));
    world.add_claim("another", json!({}));
    world.add_claim(
        "data",
        json!({"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "9Gi"}}}),
    );
    assert_eq!(world.schedule("p", using("data")), "n2");
    assert_eq!(world.volume_of("data"), Some(&*volume));
    assert_eq!(world.get(CLAIM, "data")["status"]["capacity"]["storage"], "9Gi");
}

#[test]
fn a_volume_whose_claim_goes_while_it_is_created_is_deleted() {
    let mut world = new_cluster();
    world.add_claim("data", json!({"storageClassName": "local-path"}));
    world.put(CLAIM, "data", json!({"metadata": {"annotations": {SELECTED_NODE: "n2"}}}));
    let task = world.binder.next_task(world.now).unwrap();
    world.remove(CLAIM, "data");
    world.execute(task.actions);
    world.settle();
    let (volume, _) = world.all(VOLUME).next().unwrap();
    assert_eq!(world.phase(VOLUME, volume), "Released");
    assert!(request(&world, volume).is_string());
}

#[test]
fn of_two_exported_volumes_of_one_claim_neither_is_chosen() {
    let (old, volume) = provisioned();
    let mut world = new_cluster();
    for name in ["a-released", &volume] {
        world.put(VOLUME, name, merged(export(&old, VOLUME, &volume), &json!({"metadata": {"name": name}})));
    }
    world.add_claim("data", json!({}));
    world.schedule("p", using("data"));
    assert_eq!((world.volume_of("data"), world.all(VOLUME).count()), (None, 2));
    world.delete(VOLUME, "a-released");
    world.settle();
    assert_eq!((world.volume_of("data"), world.result("p")), (Some(&*volume), "n2"));
}

#[test]
fn a_volume_is_taken_out_of_the_trash_unless_it_is_released() {
    let (mut world, volume) = provisioned();
    let is_requested = |world: &World, node| {
        world.get(Kind::Node, node)["metadata"]["annotations"][format!("{RESTORE_PREFIX}{volume}")]
            .is_string()
    };
    ["n1", "n2"].into_iter().for_each(|node| world.annotate(node, TRASH, &format!("pvc-gone,{volume}")));
    assert!(is_requested(&world, "n2") && !is_requested(&world, "n1"));
    world.remove(CLAIM, "data");
    world.settle();
    assert!(!is_requested(&world, "n2"));
}

#[test]
fn a_class_names_the_folder() {
    let mut world = new_cluster();
    world.add_late_class(PROVISIONER, &json!({"parameters": {"nodePath": "fast"}}));
    world.add_claim("data", json!({"storageClassName": "late"}));
    world.schedule("p", using("data"));
    assert!(world.events.iter().any(|event| event.message.contains(r#"nodePath "fast""#)));
    world.add_late_class(PROVISIONER, &json!({"parameters": {"nodePath": "/fast/"}}));
    world.settle();
    let volume = world.volume_of("data").unwrap();
    assert_eq!(world.get(VOLUME, volume)["spec"]["local"]["path"], format!("/fast/{volume}_default_data"));
}
