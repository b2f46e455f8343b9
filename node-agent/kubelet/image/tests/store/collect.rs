//! Removal and garbage collection, on a disk that really fills.

use std::fs::{self, File};
use std::io::{self, Read};
use std::time::Duration;

use litek8s_image::{GcPolicy, Limits, Removal, Store, StoreError};

use crate::archives::{Parts, noise, plain, tar};
use crate::node::{Node, content};
use crate::registry::Registry;

/// k3s#10209.
#[tokio::test]
async fn a_full_disk_costs_only_pulled_images_that_nobody_uses() {
    let node = Node::with("size=32m", Limits::default());
    let registry = Registry::start();
    node.use_mirrors(&[&registry.url]);
    let image =
        |seed| Parts::new([tar().file("base", "base"), tar().file("content", noise(seed, 3 << 20))], plain);
    registry.push("unused", &image(1));
    registry.push("used", &image(2));
    node.import(&image(3).oci_archive("imported:1")).unwrap();
    node.pull("r.test/unused:1").await.unwrap();
    let used = node.pull("r.test/used:1").await.unwrap();
    let policy = GcPolicy { min_age: Duration::ZERO, ..GcPolicy::default() };
    assert_eq!(node.store.collect_garbage(policy).unwrap().images, [], "there is room");

    let filled = io::copy(&mut io::repeat(1).take(32 << 20), &mut File::create(node.path("logs")).unwrap());
    assert_eq!(filled.unwrap_err().kind(), io::ErrorKind::StorageFull);
    // As after a restart of the agent.
    let store = Store::open(node.store.dir(), Limits::default()).unwrap();
    assert_eq!(store.collect_garbage(GcPolicy::default()).unwrap().images, [], "all are young");
    let collected = store.collect_garbage(policy).unwrap();

    assert_eq!(collected.images.iter().map(|image| &image.names[0]).collect::<Vec<_>>(), ["r.test/unused:1"]);
    assert!(collected.bytes >= 6 << 20 && node.used_bytes() <= 26 << 20, "the layer and its blob");
    assert!(content(&used) == noise(2, 3 << 20));
    drop(used);
    assert_eq!(store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap().images.len(), 1);
    fs::remove_file(node.path("logs")).unwrap();
    let imported = node.get("imported:1").unwrap();
    assert!(content(&imported) == noise(3, 3 << 20));
    assert_eq!(imported.read_file("base").unwrap().unwrap(), b"base");
}

#[tokio::test]
async fn an_import_stays_pinned_through_a_pull_but_not_when_another_takes_its_name() {
    let node = Node::new();
    let registry = Registry::start();
    node.use_mirrors(&[&registry.url]);
    let collect = || node.store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap().images.len();
    registry.push("app", &Parts::holding("old"));
    node.import(&Parts::holding("old").oci_archive("r.test/app:1")).unwrap();
    let old = node.pull("r.test/app:1").await.unwrap().id;
    assert_eq!(collect(), 0);

    let running = node.store.by_id(&old).unwrap();
    node.import(&Parts::holding("new").oci_archive("r.test/app:1")).unwrap();
    assert_eq!((collect(), content(&running)), (0, b"old".into()));
    drop(running);
    assert_eq!(collect(), 1);
    assert!(node.store.by_id(&old).is_none());
    assert_eq!(content(&node.get("r.test/app:1").unwrap()), b"new");
}

#[test]
fn an_image_goes_with_its_last_tag_unless_it_is_in_use() {
    let node = Node::new();
    let remove = |name: &str| node.store.remove(name, Removal::Complete);
    node.import(&Parts::holding("a").docker_archive(&["a:1", "a:2"])).unwrap();
    let image = node.get("a:1").unwrap();
    let (clone, id) = (image.clone(), image.id.clone());
    drop(image);

    assert_eq!(remove("a:1").unwrap(), ["docker.io/library/a:1"]);
    assert!(matches!(remove("a:2"), Err(StoreError::InUse(_))));
    assert!(matches!(remove(&id), Err(StoreError::InUse(_))));
    assert!(node.store.list().unwrap()[0].in_use);
    drop(clone);
    for unknown in ["a:1", "", &id[7..9]] {
        assert!(matches!(remove(unknown), Err(StoreError::NotFound(_))), "{unknown}");
    }
    assert_eq!(remove(&id[7..19]).unwrap(), ["docker.io/library/a:2"]);
    assert_eq!(node.counts(), [0; 4]);
}

#[test]
fn files_outlast_their_names_until_a_collection_finds_them_unused() {
    let node = Node::new();
    let id = node.import(&Parts::holding("a").oci_archive("a:1")).unwrap().remove(0).id;
    node.store.remove("a:1", Removal::NamesOnly).unwrap();
    assert!(node.get("a:1").is_none());
    assert_eq!(content(&node.store.by_id(&id).unwrap()), b"a");
    node.store.collect_garbage(GcPolicy { min_age: Duration::ZERO, ..GcPolicy::default() }).unwrap();
    assert_eq!(node.counts(), [0; 4]);
}
