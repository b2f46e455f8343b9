//! The directories of a node's `local-path` volumes. Everything here blocks.
//!
//! A directory is made once. Its record, the link `STATE_DIR/volumes/VOLUME`, is outside of its folder.
//! So a missing disk is told from a new volume, and the node knows all folders without a server.

mod backup;
mod copies;
mod generation;
mod incoming;
mod linked;
mod lost;
mod partial;
mod restored;
mod standby;
mod uptime;
mod workspace;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_client::local_volumes::Directory;
use litek8s_daemon::{files, mounts};
use litek8s_protocol::local_path::provisioned_for;
use litek8s_volume::remove::{self, Mounts};
use tokio::sync::Notify;

use super::trash;
use crate::disk::{absent, entries};
pub(super) use partial::Partial;
pub(crate) use standby::{Found, Label, Place, StandbyCopies};
use uptime::Uptime;

const RECORDS: &str = "volumes";
/// In it, an empty file that is as old as the records.
const SINCE: &str = ".since";
const DEFAULT_FOLDER: &str = "storage";

/// Signals a new record. Each pod opens a store of its own.
pub(super) static CHANGED: Notify = Notify::const_new();

/// The error for a directory that a volume has had.
#[derive(Debug, thiserror::Error)]
#[error("the directory {} is missing: mount its disk", .0.display())]
pub(super) struct Missing(PathBuf);

#[derive(Debug, Clone)]
pub(crate) struct Store {
    records: PathBuf,
    default_folder: PathBuf,
    /// Where new volumes go, unless their class says otherwise.
    pub(super) folder: PathBuf,
    /// The volumes that are being received or deleted.
    locked: Arc<Mutex<BTreeSet<String>>>,
    uptime: Arc<Mutex<Uptime>>,
}

impl Store {
    pub(crate) fn new(state_dir: &Path, folder: Option<PathBuf>) -> Self {
        let default_folder = state_dir.join(DEFAULT_FOLDER);
        let folder = folder.unwrap_or_else(|| default_folder.clone());
        Self {
            records: state_dir.join(RECORDS),
            default_folder,
            folder,
            locked: Arc::default(),
            uptime: Arc::new(Mutex::new(Uptime::new(Timestamp::now()))),
        }
    }

    /// Makes a volume's directory ready for a pod. It is created only if the volume `is_new`, and has no record.
    pub(crate) fn open(&self, volume: &str, path: &Path, is_new: bool) -> anyhow::Result<()> {
        let is_recorded = self.records.join(volume).is_symlink();
        if !path.is_dir() && !self.restore(path)? {
            ensure!(
                is_new && !is_recorded && provisioned_for(path) == Some(volume),
                Missing(path.to_owned())
            );
            self.check_disk(folder_of(path))?;
            litek8s_volume::directory::volume(path, 0o777, None)?;
        }
        // A full system disk keeps no pod from its data.
        if let Err(error) = self.record(volume, path) {
            tracing::warn!(volume, %error, "failed to record a volume, continuing");
        }
        Ok(())
    }

    /// Moves a volume's directory to the trash.
    pub(super) fn delete(&self, volume: &str, path: &Path) -> anyhow::Result<()> {
        let (folder, exists) = (folder_of(path), path.try_exists()?);
        ensure!(
            provisioned_for(path) == Some(volume) && (!exists || self.folders().contains(folder)),
            "{} was not created for {volume}, so it is not deleted: set the volume's reclaim policy to Retain",
            path.display()
        );
        let lock = self.lock(volume)?;
        lock.partial(path).discard()?;
        if exists {
            let owned = linked::owned(path);
            match trash::put(&owned, path) {
                Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                    remove::tree(&owned, Mounts::Refuse)?;
                }
                result => {
                    result.with_context(|| format!("failed to move {} to the trash", owned.display()))?
                }
            }
        } else {
            self.check_disk(folder)?;
        }
        if path.is_symlink() {
            fs::remove_file(path)?;
        }
        Ok(self.forget_if_gone(path)?)
    }

    /// Brings a directory back from the trash. Returns whether it was there.
    pub(super) fn restore(&self, path: &Path) -> anyhow::Result<bool> {
        let Some(entry) = in_trash(path).filter(|_| !path.exists()) else { return Ok(false) };
        entry.restore().with_context(|| format!("failed to restore {}", entry.location.display()))?;
        tracing::info!(path = %path.display(), "restored a volume from the trash");
        Ok(true)
    }

    /// The `now` for [`Self::collect_garbage`].
    pub(crate) fn expiry_time(&self) -> Timestamp {
        if self.expiry_delay().is_zero() { Timestamp::now() } else { Timestamp::MIN }
    }

    /// No trash expires until the agent has run for as long as trash is kept. Nobody could restore a volume while the
    /// machine was off, and one without a battery sets its clock only after the boot, or much later.
    fn expiry_delay(&self) -> Duration {
        let mut uptime = self.uptime.lock().unwrap_or_else(PoisonError::into_inner);
        trash::RETENTION.unsigned_abs().saturating_sub(uptime.at(Timestamp::now()))
    }

    /// Erases what has expired, and the oldest of the rest while its folder `is_short` of space. Returns whether any trash
    /// is left.
    pub(crate) fn collect_garbage(&self, now: Timestamp, is_short: impl Fn(&Path) -> bool) -> bool {
        let mut is_left = false;
        for folder in self.folders() {
            let warn =
                |error| tracing::warn!(folder = %folder.display(), %error, "failed to empty the trash");
            self.give_up_restores(&folder).unwrap_or_else(warn);
            trash::erase(&folder).unwrap_or_else(warn);
            self.erase_partials(&folder, now, &is_short).unwrap_or_else(warn);
            for entry in trash::list(&folder) {
                let has_expired = entry.expires <= now;
                if !has_expired && !is_short(&folder) {
                    is_left = true;
                    break;
                }
                tracing::info!(path = %entry.origin.display(), has_expired, "erasing a deleted volume");
                // A rename may need a block, which a full disk lacks.
                let remove = |_| remove::tree(&entry.location, Mounts::Refuse).map_err(io::Error::other);
                let erased = entry.give_up().or_else(remove).and_then(|()| trash::erase(&folder));
                erased.and(self.forget_if_gone(&entry.origin)).unwrap_or_else(warn);
            }
        }
        is_left
    }

    /// The second since which every directory that this node has made has a record.
    pub(super) fn recording_since(&self) -> io::Result<i64> {
        files::private_directory(&self.records)?;
        Ok(File::options()
            .append(true)
            .create(true)
            .mode(files::PRIVATE_FILE)
            .open(self.records.join(SINCE))?
            .metadata()?
            .mtime())
    }

    /// Records the volumes that an earlier release has made, or that came with a disk.
    pub(super) fn adopt(&self) -> io::Result<()> {
        self.recording_since()?;
        let recorded = self.recorded();
        let mut found = self.found().into_iter().filter(|(volume, _)| !recorded.contains_key(volume));
        found.try_for_each(|(volume, path)| self.record(&volume, &path))
    }

    /// The volumes in the trash, the oldest first, without those that a move has brought back.
    pub(super) fn deleted(&self) -> Vec<String> {
        let all: BTreeSet<trash::Entry> =
            self.folders().iter().flat_map(|folder| trash::list(folder)).collect();
        all.iter()
            .filter(|entry| !entry.origin.exists())
            .filter_map(|entry| provisioned_for(&entry.origin))
            .map(str::to_owned)
            .collect()
    }

    /// All directories, also the missing and the deleted ones, without their sizes.
    pub(super) fn list(&self) -> Vec<Directory> {
        let deleted = self.folders().into_iter().flat_map(|folder| trash::list(&folder));
        let deleted: BTreeMap<_, _> = deleted.map(|entry| (entry.origin.clone(), entry)).collect();
        let names = deleted.keys().filter_map(|path| Some((provisioned_for(path)?.to_owned(), path.clone())));
        let known = self.recorded().into_iter().chain(self.found()).chain(names);
        let by_path: BTreeMap<_, _> = known.map(|(volume, path)| (path, volume)).collect();
        let describe = |(path, volume): (PathBuf, String)| {
            let mut directory = Directory::default();
            if path.is_dir() {
                directory.location = Some(path.clone());
            } else if let Some(entry) = deleted.get(&path) {
                directory.location = Some(entry.location.clone());
                directory.expires = Some(Time(entry.expires.max(Timestamp::now() + self.expiry_delay())));
            }
            (directory.volume, directory.path) = (volume, path);
            directory
        };
        by_path.into_iter().map(describe).collect()
    }

    /// Fails if a folder's disk is missing. A folder that has held a volume has a trash directory.
    fn check_disk(&self, folder: &Path) -> anyhow::Result<()> {
        self.check_disk_of(folder, false)
    }

    /// The same for a folder that may have had a standby, which has no record of a volume.
    fn check_disk_of(&self, folder: &Path, had_standby: bool) -> anyhow::Result<()> {
        check_mounted(folder)?;
        let trash = trash::directory(folder);
        ensure!(
            trash.is_dir()
                || self.found().iter().any(|(_, path)| folder_of(path) == folder)
                || !(had_standby || self.used_folders().contains(folder)),
            "the disk of {} is missing: mount it; if it is lost, `mkdir -p {}` allows new volumes there",
            folder.display(),
            trash.display()
        );
        Ok(())
    }

    fn record(&self, volume: &str, path: &Path) -> io::Result<()> {
        let link = self.records.join(volume);
        if provisioned_for(path) == Some(volume) {
            files::private_directory(&trash::directory(folder_of(path)))?;
        }
        if link.read_link().is_ok_and(|target| target == path) {
            return Ok(());
        }
        // After a power cut, a record without its directory would keep the pod waiting.
        File::open(folder_of(path))?.sync_all()?;
        files::private_directory(&self.records)?;
        absent(fs::remove_file(&link))?;
        std::os::unix::fs::symlink(path, link)?;
        CHANGED.notify_one();
        File::open(&self.records)?.sync_all()
    }

    fn forget_if_gone(&self, path: &Path) -> io::Result<()> {
        let Some(volume) = provisioned_for(path).filter(|_| !path.exists() && in_trash(path).is_none())
        else {
            return Ok(());
        };
        let link = self.records.join(volume);
        if link.read_link().is_ok_and(|target| target == path) {
            // Without its generation, a directory that a backup has replaced would count as the newest.
            if self.found().iter().all(|(other, _)| other != volume) {
                absent(fs::remove_file(self.generation_file(volume)))?;
            }
            self.forget_missing(volume)?;
            absent(fs::remove_file(self.damage_record(volume)))?;
            absent(fs::remove_file(link))
        } else {
            Ok(())
        }
    }

    fn recorded(&self) -> BTreeMap<String, PathBuf> {
        let read = |link: PathBuf| Some((link.file_name()?.to_str()?.to_owned(), link.read_link().ok()?));
        entries(&self.records).into_iter().flatten().filter_map(read).collect()
    }

    /// The volumes in all folders, with or without a record.
    fn found(&self) -> Vec<(String, PathBuf)> {
        let paths = self.folders().into_iter().flat_map(|folder| entries(&folder).unwrap_or_default());
        paths
            .filter(|path| path.is_dir())
            .filter_map(|path| Some((provisioned_for(&path)?.to_owned(), path)))
            .collect()
    }

    /// The folders that hold volumes, or will.
    pub(crate) fn folders(&self) -> BTreeSet<PathBuf> {
        let mut folders = self.used_folders();
        folders.extend([self.default_folder.clone(), self.folder.clone()]);
        folders
    }

    /// That of an imported directory is not ours.
    fn used_folders(&self) -> BTreeSet<PathBuf> {
        let provisioned =
            self.recorded().into_iter().filter(|(volume, path)| provisioned_for(path) == Some(volume));
        provisioned.map(|(_, path)| folder_of(&path).to_owned()).collect()
    }
}

/// Fails if `/etc/fstab` has a disk for an empty directory that is not mounted.
pub(crate) fn check_mounted(directory: &Path) -> anyhow::Result<()> {
    match mounts::missing(directory) {
        Some(point) => bail!("/etc/fstab has a disk for {} that is not mounted", point.display()),
        None => Ok(()),
    }
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn in_trash(path: &Path) -> Option<trash::Entry> {
    trash::list(folder_of(path)).into_iter().rfind(|entry| entry.origin == path)
}

#[cfg(test)]
mod tests;
