//! A file system that holds pods' files, and what can be freed on it without stopping a pod.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use litek8s_volume::mount_table::share_space;
use tokio::task::spawn_blocking;

use super::{EVICTION_TIMEOUT, Signal, Thresholds};
use crate::btrfs::Btrfs;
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
    btrfs: Arc<OnceLock<Option<Btrfs>>>,
}

impl Disk {
    pub(super) fn new(
        host: &Arc<Host>,
        thresholds: &Thresholds,
        folder: Option<PathBuf>,
        signal: Signal,
    ) -> Self {
        Self { host: host.clone(), thresholds: thresholds.clone(), folder, signal, btrfs: Arc::default() }
    }

    pub(super) fn directory(&self) -> &Path {
        self.folder.as_deref().unwrap_or(&self.host.state_dir)
    }

    pub(super) async fn supply(&self) -> Option<Supply> {
        let disk = self.clone();
        spawn_blocking(move || disk.read()).await.ok()?
    }

    pub(super) fn threshold(&self, supply: Supply) -> u64 {
        self.thresholds.minimum(self.signal, supply.capacity)
    }

    pub(super) fn is_short(&self, supply: Supply) -> bool {
        supply.available < self.threshold(supply)
    }

    /// Blocks.
    fn btrfs(&self) -> Option<&Btrfs> {
        self.btrfs.get_or_init(|| Btrfs::of(self.directory())).as_ref()
    }

    /// Blocks.
    fn read(&self) -> Option<Supply> {
        let FileSystem { bytes, inodes, .. } = machine::file_system(self.directory()).ok()?;
        if self.signal == Signal::Inodes {
            return Some(inodes);
        }
        let pending = self.btrfs().map_or(0, Btrfs::pending_bytes);
        Some(Supply { available: bytes.available.saturating_sub(pending), ..bytes })
    }

    /// Btrfs shows the space of deleted files, and what compression saves, only after a commit. Blocks.
    fn commit(&self) {
        if self.btrfs().is_some()
            && let Err(error) =
                std::fs::File::open(self.directory()).and_then(|it| Ok(rustix::fs::syncfs(it)?))
        {
            tracing::warn!(%error, "failed to sync a disk, so its free space may be outdated");
        }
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
                share_space(folder, directory) && {
                    disk.commit();
                    disk.read().is_some_and(|supply| disk.is_short(supply))
                }
            });
            disk.commit();
        });
        // The disk of another folder may hang.
        drop(tokio::time::timeout(EVICTION_TIMEOUT, erase).await);
    }
}
