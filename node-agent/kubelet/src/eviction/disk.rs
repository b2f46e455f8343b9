//! A file system that holds pods' files, and what can be freed on it without stopping a pod.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use litek8s_volume::mount_table::share_space;
use tokio::task::spawn_blocking;

use super::{EVICTION_TIMEOUT, Signal, Thresholds};
use crate::host::Host;
use crate::machine::{self, FileSystem, Supply};

/// The bytes or the inodes of a file system.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) host: Arc<Host>,
    pub(super) thresholds: Thresholds,
    /// A folder of local volumes on it. `None` for the disk of the state directory.
    pub(super) folder: Option<PathBuf>,
    /// [`Signal::Disk`] or [`Signal::Inodes`].
    pub(super) signal: Signal,
}

impl Disk {
    pub(super) fn directory(&self) -> &Path {
        self.folder.as_deref().unwrap_or(&self.host.state_dir)
    }

    pub(super) async fn supply(&self) -> Option<Supply> {
        let directory = self.directory().to_owned();
        let found = spawn_blocking(move || machine::file_system(&directory)).await.ok()?.ok()?;
        Some(self.select(found))
    }

    pub(super) fn threshold(&self, supply: Supply) -> u64 {
        self.thresholds.minimum(self.signal, supply.capacity)
    }

    pub(super) fn is_short(&self, supply: Supply) -> bool {
        supply.available < self.threshold(supply)
    }

    fn select(&self, found: FileSystem) -> Supply {
        if self.signal == Signal::Inodes { found.inodes } else { found.bytes }
    }

    /// Removes unused images, and then deleted volumes while the disk is below its threshold.
    pub(super) async fn reclaim(&self) {
        if self.folder.is_none() {
            self.host.images.reclaim().await;
        }
        let disk = self.clone();
        let erase = spawn_blocking(move || {
            let (store, directory) = (&disk.host.local_volumes, disk.directory());
            store.collect_garbage(store.expiry_time(), |folder| {
                share_space(folder, directory)
                    && machine::file_system(directory).is_ok_and(|found| disk.is_short(disk.select(found)))
            })
        });
        // The disk of another folder may hang.
        drop(tokio::time::timeout(EVICTION_TIMEOUT, erase).await);
    }
}
