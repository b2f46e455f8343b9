//! Power cuts between a pull and its flush, on ext4. A copy of a mounted disk holds what a power cut would leave: only
//! what has reached the device.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use litek8s_image::{GcPolicy, Image, Limits, Removal, Store};
use nix::mount::{MsFlags, mount};

use crate::archives::{Parts, gzip, noise, tar};
use crate::node::{Node, content, run};
use crate::pull::{APP, serving};

const SIZE: usize = 20_000;

fn version(seed: u8) -> Parts {
    Parts::new([tar().file("base", "base"), tar().file("content", noise(seed, SIZE))], gzip)
}

/// A disk for the node's store.
pub(crate) struct Disk {
    file: PathBuf,
    boots: usize,
}

impl Disk {
    pub(crate) fn attach(node: &mut Node) -> Self {
        let mut disk = Self { file: node.path("disk"), boots: 0 };
        File::create(&disk.file).unwrap().set_len(16 << 20).unwrap();
        run("mkfs.ext4", &["-q", disk.file.to_str().unwrap()]);
        disk.cut_power(node);
        disk
    }

    /// Boots the node again, with another boot ID.
    pub(crate) fn cut_power(&mut self, node: &mut Node) {
        self.boots += 1;
        let [copy, at, id] = ["disk", "root", "id"].map(|name| node.path(&format!("{name}-{}", self.boots)));
        fs::copy(&self.file, &copy).unwrap();
        fs::create_dir(&at).unwrap();
        run("mount", &["-o", "loop", copy.to_str().unwrap(), at.to_str().unwrap()]);
        fs::write(&id, format!("boot-{}\n", self.boots)).unwrap();
        mount(Some(&id), "/proc/sys/kernel/random/boot_id", None::<&str>, MsFlags::MS_BIND, None::<&str>)
            .unwrap();
        (self.file, node.store) = (copy, Store::open(&at, Limits::default()).unwrap());
    }
}

/// Commits the journal, as any program's `fsync` does. Names and sizes reach the disk, but not the content of new files.
fn commit_journal(dir: &Path) {
    File::create(dir.join("of-a-pod")).unwrap().sync_all().unwrap();
}

fn is_version(image: Option<Image>, seed: u8) -> bool {
    image.is_some_and(|image| content(&image) == noise(seed, SIZE))
}

#[tokio::test]
async fn a_tag_keeps_its_durable_image_until_the_new_one_is_flushed() {
    let (mut node, registry) = serving(&version(1));
    let mut disk = Disk::attach(&mut node);
    node.pull(APP).await.unwrap();
    assert!(node.store.needs_sync().unwrap());
    node.store.sync().unwrap();
    assert!(!node.store.needs_sync().unwrap());

    registry.push("app", &version(2));
    let id = node.pull(APP).await.unwrap().id;
    let restarted = Store::open(node.store.dir(), Limits::default()).unwrap();
    assert!(is_version(restarted.get(&APP.parse().unwrap()), 2), "a restart of the agent loses nothing");
    commit_journal(node.store.dir());
    disk.cut_power(&mut node);
    assert_eq!(node.counts()[2], 3, "the new layer's folder has reached the disk");
    assert!(is_version(node.get(APP), 1) && node.store.by_id(&id).is_none());

    // A flush in the next boot must not bless what the power cut has left.
    node.store.sync().unwrap();
    assert!(node.store.by_id(&id).is_none());
    assert!(is_version(node.pull(APP).await.ok(), 2));
    node.store.sync().unwrap();
    disk.cut_power(&mut node);
    assert!(is_version(node.get(APP), 2));
    node.store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap();
    assert_eq!(node.counts(), [0; 4]);
}

#[tokio::test]
async fn a_layer_that_was_not_flushed_is_never_used_but_its_blob_saves_the_download() {
    let (mut node, registry) = serving(&version(1));
    let mut disk = Disk::attach(&mut node);
    let image = node.pull(APP).await.unwrap();
    // The kernel has written everything by itself, except for the content of one file.
    fs::write(image.layers[1].join("content"), vec![0; SIZE]).unwrap();
    rustix::fs::syncfs(File::open(node.store.dir()).unwrap()).unwrap();
    disk.cut_power(&mut node);
    assert!(node.get(APP).is_none() && node.store.by_id(&image.id).is_none());
    assert_eq!(node.store.contents(image.id.parse().unwrap()).unwrap(), None);

    registry.take_requests();
    assert!(is_version(node.pull(APP).await.ok(), 1));
    assert_eq!(registry.take_requests().len(), 2, "the manifest and the configuration");
    assert!(node.store.contents(image.id.parse().unwrap()).unwrap().is_some());
}

#[tokio::test]
async fn a_name_that_is_removed_before_the_flush_does_not_go_back_to_its_old_image() {
    let (node, registry) = serving(&version(1));
    node.pull(APP).await.unwrap();
    node.store.sync().unwrap();
    registry.push("app", &version(2));
    node.pull(APP).await.unwrap();
    node.store.remove(APP, Removal::Complete).unwrap();
    assert!(node.get(APP).is_none() && !node.store.needs_sync().unwrap());
}
