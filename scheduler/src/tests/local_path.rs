//! `local-path` volumes that come from another cluster, and their folders.

use litek8s_protocol::local_path::inventory::{GENERATION, GENERATION_PREFIX, INVENTORY, START_EMPTY};
use litek8s_protocol::local_path::transfer::{AHEAD, OBSOLETE, RENEW_TIMEOUT, RENEWED, STARTED, TARGET};
use litek8s_protocol::local_path::{
    CREATED, DELETE_PREFIX, DELETED, DELETED_PREFIX, DIRECTORY, LINK, PROVISIONER, RESTORE_PREFIX, TRASH,
};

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
fn a_volume_is_taken_out_of_the_trash_unless_it_is_released_or_replaced() {
    let (mut world, volume) = provisioned();
    let is_requested = |world: &World, node| {
        world.get(Kind::Node, node)["metadata"]["annotations"][format!("{RESTORE_PREFIX}{volume}")]
            .is_string()
    };
    ["n1", "n2"].into_iter().for_each(|node| world.annotate(node, TRASH, &format!("pvc-gone,{volume}")));
    assert!(is_requested(&world, "n2") && !is_requested(&world, "n1"));
    for (entries, expected) in
        [(json!({"/storage/pvc-later_default_data": "pvc-later"}), false), (json!({}), true)]
    {
        world.annotate("n2", INVENTORY, &json!({"entries": entries}).to_string());
        assert_eq!(is_requested(&world, "n2"), expected);
    }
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
    assert!(world.events.iter().any(|event| event.message.contains(r#"directory "fast""#)));
    world.add_late_class(PROVISIONER, &json!({"parameters": {"nodePath": "/fast/"}}));
    world.settle();
    let volume = world.volume_of("data").unwrap();
    assert_eq!(world.get(VOLUME, volume)["spec"]["local"]["path"], format!("/fast/{volume}_default_data"));
}

pub(super) fn configure(world: &mut World, text: &str) {
    let map = json!({"data": {"config.json": text, "setup": "#!/bin/sh"}}).to_string();
    let change =
        Change::local_path_config(Key::new("kube-system", "local-path-config"), Some(map.as_bytes()));
    world.scheduler.apply(&change);
    world.binder.apply(&change);
    world.settle();
}

/// The path of a claim's volume, or else its last event.
fn outcome<'a>(world: &'a World, claim: &str) -> &'a str {
    match world.volume_of(claim) {
        Some(volume) => world.get(VOLUME, volume)["spec"]["local"]["path"].as_str().unwrap(),
        None => &world.events.iter().rfind(|it| &*it.regarding.key.name == claim).unwrap().message,
    }
}

#[test]
fn the_config_map_of_k3s_chooses_nodes_and_folders() {
    let mut world = new_cluster();
    configure(&mut world, "{");
    world.add_late_class(PROVISIONER, &json!({"parameters": {"nodePath": "/b"}}));
    for (claim, class, pod) in [("data", "local-path", "p"), ("other", "late", "q")] {
        world.add_claim(claim, json!({"storageClassName": class}));
        world.schedule(pod, using(claim));
        assert!(outcome(&world, claim).contains("is invalid"));
    }
    let config = json!({
        "nodePathMap": [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["/disk"]}, {"node": "n1", "paths": []}],
        "storageClassConfigs": {"late": {"nodePathMap": [{"node": "n1", "paths": ["/a", "/b/"]}]}},
    });
    configure(&mut world, &config.to_string());
    assert_eq!([world.result("p"), world.result("q")], ["n2", "n1"]);
    assert!(
        outcome(&world, "data").starts_with("/disk/pvc-") && outcome(&world, "other").starts_with("/b/pvc-")
    );
    assert!(world.reasons("data").contains(&"ConfigurationIgnored"));
}

#[test]
fn a_pattern_stays_in_its_folder_and_out_of_other_volumes() {
    let (mut world, _) = provisioned();
    for (claim, pattern, expected) in [
        ("a", "{{ .PVC.Namespace }}/ {{- .PVC.Name -}} /", "/storage/default/a"),
        ("b", "{{ index .PVC.Labels \"app\" }}-{{.PVName}}", "/storage/web-pvc-uid"),
        ("c", "{{ .PVC.Namespace }}/a/inner", "contains files of the volume"),
        ("d", "x/../..", "not a valid path"),
        ("e", ".trash/1", "not a valid path"),
        ("f", "{{ .PVC.Annotations.none }}", "this PVC does not have"),
        ("g", "{{ .PVC.Name | lower }}", "not supported"),
    ] {
        world.add_late_class(PROVISIONER, &json!({"parameters": {"pathPattern": pattern}}));
        world.add_claim(claim, json!({"storageClassName": "late"}));
        world.put(
            CLAIM,
            claim,
            json!({"metadata": {"labels": {"app": "web"}, "annotations": {SELECTED_NODE: "n2"}}}),
        );
        world.settle();
        assert!(outcome(&world, claim).contains(expected), "{}", outcome(&world, claim));
    }
    let volume = world.volume_of("a").unwrap().to_owned();
    world.remove(CLAIM, "a");
    world.settle();
    assert_eq!(*request(&world, &volume), format!("/storage/{volume}_default_a"));
    assert_eq!(*request(&world, &volume), world.get(VOLUME, &volume)["metadata"]["annotations"][LINK]);
}

#[test]
fn a_pattern_reaches_no_directory_of_another_namespace_unless_the_class_allows_it() {
    let (refused, chosen) = ("another namespace could also use", "{{ .PVC.Annotations.path }}");
    for (pattern, path, allows, expected) in [
        ("{{ .PVC.Name }}", "", "", refused),
        ("{{ .PVC.Namespace }}-{{ .PVC.Name }}", "", "", refused),
        ("default/{{ .PVC.Annotations.path }}", "other/db", "", refused),
        (chosen, "other/default", "false", refused),
        (chosen, "default/db", "", "/storage/default/db"),
        (chosen, "other/db", "true", "/storage/other/db"),
        ("apps/{{ .PVC.Namespace }}/{{ .PVC.Name }}", "", "", "/storage/apps/default/a"),
        ("{{ .PVC.Name }}-{{ .PVC.UID }}", "", "", "/storage/a-uid"),
    ] {
        let (mut world, _) = provisioned();
        let metadata = json!({"annotations": {"allowUnsafePathPattern": allows}});
        world.add_late_class(
            PROVISIONER,
            &json!({"metadata": metadata, "parameters": {"pathPattern": pattern}}),
        );
        world.add_claim("a", json!({"storageClassName": "late"}));
        world.put(CLAIM, "a", json!({"metadata": {"annotations": {SELECTED_NODE: "n2", "path": path}}}));
        world.settle();
        assert!(outcome(&world, "a").contains(expected), "{pattern} {path}: {}", outcome(&world, "a"));
    }
}

#[test]
fn a_volume_is_marked_once_a_container_has_mounted_it() {
    let (mut world, volume) = provisioned();
    world.schedule("p", using("data"));
    let mount = json!([{"name": "v", "mountPath": "/v"}]);
    for (mounts, id, created) in
        [(&mount, None, "false"), (&json!([]), Some("1"), "false"), (&mount, Some("1"), "true")]
    {
        let spec = json!({"containers": [{"name": "c", "volumeMounts": mounts}]});
        world.put(
            Kind::Pod,
            "p",
            json!({"spec": spec, "status": {"containerStatuses": [{"containerID": id}]}}),
        );
        world.settle();
        assert_eq!(world.get(VOLUME, &volume)["metadata"]["annotations"][CREATED], created);
    }
}

#[test]
fn a_move_holds_pods_and_ends_with_its_claim() {
    let (mut world, volume) = provisioned();
    world.put(
        VOLUME,
        &volume,
        json!({"metadata": {"annotations": {TARGET: "n1:/copy", OBSOLETE: "n2:/storage"}}}),
    );
    assert!(world.schedule("p", using("data")).contains("is being moved to n1"));
    assert!(request(&world, &volume).is_null());
    world.remove(CLAIM, "data");
    world.settle();
    assert_eq!(
        world.get(Kind::Node, "n1")["metadata"]["annotations"][format!("{DELETE_PREFIX}{volume}")],
        "/copy"
    );
    for (node, left) in [("n2", 1), ("n1", 0)] {
        world.annotate(node, &format!("{DELETED_PREFIX}{volume}"), DELETED);
        assert_eq!(world.all(VOLUME).count(), left);
    }
}

#[test]
fn pods_start_when_a_move_is_no_longer_renewed() {
    let (mut world, volume) = provisioned();
    let hold = |renewal: &str| json!({"metadata": {"annotations": {TARGET: "n1:/copy", STARTED: "noon", RENEWED: renewal}}});
    world.put(VOLUME, &volume, hold("of an earlier move"));
    assert!(world.schedule("p", using("data")).contains("is being moved to n1"));
    for turn in 0..9 {
        world.put(VOLUME, &volume, hold(&format!("noon {turn}")));
        for _ in 0..2 {
            assert!((0..64).all(|_| world.binder.next_task(world.now).is_none()));
            world.now += RENEW_TIMEOUT * 3 / 4;
        }
    }
    world.restart();
    world.settle();
    assert_eq!(world.get(Kind::Pod, "p")["spec"]["nodeName"], "n2");
    assert_eq!(world.get(VOLUME, &volume)["metadata"]["annotations"][AHEAD], "n1:/copy");
    world.remove(CLAIM, "data");
    world.settle();
    assert_eq!(world.get(VOLUME, &volume)["metadata"]["annotations"][OBSOLETE], "n1:/copy");
}

#[test]
fn a_claim_waits_beside_an_orphan_of_its_name_until_it_may_start_empty() {
    let mut world = new_cluster();
    let inventory = json!({
        "entries": {"/storage/pvc-1_default_data": "pvc-1", "/storage/pvc-2_default_moved": "pvc-2"},
        "generations": {"pvc-2": {"number": 1, "node": "n2", "path": "/deleted"}},
    });
    world.annotate("n1", INVENTORY, &inventory.to_string());
    for (claim, expected) in [("data", "`litek8s restore claim "), ("moved", "/pvc-uid"), ("new", "/pvc-uid")]
    {
        world.add_claim(claim, json!({}));
        world.schedule(&format!("of-{claim}"), using(claim));
        assert!(outcome(&world, claim).contains(expected), "{}", outcome(&world, claim));
    }
    world.put(CLAIM, "data", json!({"metadata": {"annotations": {START_EMPTY: "true"}}}));
    world.settle();
    assert!(world.volume_of("data").is_some());
}

#[test]
fn a_pattern_gives_a_claim_its_orphan_but_not_what_another_claim_has_restored() {
    let (mut world, volume) = provisioned();
    let (restored, orphan) = (outcome(&world, "data").to_owned(), "/storage/pvc-1_default_b");
    let inventory = json!({
        "entries": {&restored: volume, orphan: "pvc-1"}, "links": {&restored: "/storage/a", orphan: "/storage/b"},
    });
    world.annotate("n2", INVENTORY, &inventory.to_string());
    world.add_late_class(
        PROVISIONER,
        &json!({"parameters": {"pathPattern": "{{ .PVC.Name }}", "allowUnsafePathPattern": "true"}}),
    );
    for (claim, expected) in [("a", "contains files of the volume"), ("b", "/storage/b")] {
        world.add_claim(claim, json!({"storageClassName": "late"}));
        world.schedule(&format!("of-{claim}"), using(claim));
        assert!(outcome(&world, claim).contains(expected), "{}", outcome(&world, claim));
    }
}

#[test]
fn a_node_learns_that_a_volume_has_left_a_directory_with_the_name_of_another() {
    let (mut world, volume) = provisioned();
    let (path, left) = (outcome(&world, "data").to_owned(), "/storage/pvc-other_default_data");
    let recorded = json!({"number": 5, "node": "n1", "path": left});
    let inventory = json!({"entries": {left: "pvc-other"}, "generations": {&volume: recorded}});
    world.annotate("n1", INVENTORY, &inventory.to_string());
    world.put(VOLUME, &volume, json!({"metadata": {"annotations": {GENERATION: "7"}}}));
    world.settle();
    let key = format!("{GENERATION_PREFIX}{volume}");
    assert_eq!(world.get(Kind::Node, "n1")["metadata"]["annotations"][&key], format!("7:n2:{path}"));
}

#[test]
fn every_node_with_a_copy_gets_the_generation_and_only_the_volumes_own_raises_it() {
    let (mut world, volume) = provisioned();
    let (path, key) = (outcome(&world, "data").to_owned(), format!("{GENERATION_PREFIX}{volume}"));
    world.annotate("n1", TRASH, &volume);
    world.put(VOLUME, &volume, json!({"metadata": {"annotations": {GENERATION: "3"}}}));
    world.settle();
    let recorded = json!({"generations": {&volume: {"number": 5, "node": "n2", "path": path}}});
    for (node, stored) in [("n1", "3"), ("n2", "5")] {
        assert_eq!(world.get(Kind::Node, node)["metadata"]["annotations"][&key], format!("3:n2:{path}"));
        world.annotate(node, INVENTORY, &recorded.to_string());
        assert!(world.get(Kind::Node, node)["metadata"]["annotations"][&key].is_null());
        assert_eq!(world.get(VOLUME, &volume)["metadata"]["annotations"][GENERATION], stored);
    }
}
