//! Volumes of a `pathPattern`. Their directories can have any name below the folder, so their entries are links.
//!
//! A relative link leads to a directory that was made for the volume. An absolute one leads to a directory that was there
//! before, and is never deleted. A directory is created, received and restored as the entry itself, and renamed for its
//! first pod.

use std::fs::File;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, ensure};
use litek8s_daemon::files;
use litek8s_protocol::local_path::provisioned_for;

use super::{Missing, Store, folder_of, in_trash, trash};
use crate::disk::entries;

/// Two pods may start with one volume.
static LINKING: Mutex<()> = Mutex::new(());

impl Store {
    /// As [`Store::open`], for a volume whose `directory` is not its `entry`.
    pub(crate) fn open_linked(
        &self,
        volume: &str,
        entry: &Path,
        directory: &Path,
        is_new: bool,
    ) -> anyhow::Result<()> {
        if !entry.is_symlink() {
            let _linking = LINKING.lock().unwrap_or_else(PoisonError::into_inner);
            let relative = check(entry, directory)?;
            if directory.is_dir() && !entry.exists() && in_trash(entry).is_none() {
                symlink(directory, entry)?;
            }
            self.open(volume, entry, is_new)?;
            if !entry.is_symlink() {
                files::private_directory(folder_of(directory))?;
                trash::rename(entry, directory).with_context(|| {
                    format!("failed to rename {} to {}", entry.display(), directory.display())
                })?;
                symlink(relative, entry)?;
                File::open(folder_of(entry))?.sync_all()?;
            }
        }
        ensure!(directory.is_dir(), Missing(directory.to_owned()));
        self.open(volume, entry, false)
    }
}

/// The path of `directory` below the folder, if no pod can have a part in where it leads.
pub(super) fn check<'a>(entry: &Path, directory: &'a Path) -> anyhow::Result<&'a Path> {
    let relative = directory.strip_prefix(folder_of(entry)).ok().filter(|path| is_below(path));
    let relative =
        relative.with_context(|| format!("{} is not in its storage directory", directory.display()))?;
    let has_link = directory.ancestors().take(relative.iter().count()).any(Path::is_symlink);
    ensure!(!has_link, "{} leads through a symbolic link", directory.display());
    match overlapping(entry, directory).into_iter().find(|other| other != directory) {
        Some(other) => anyhow::bail!("{} overlaps the volume at {}", directory.display(), other.display()),
        None => Ok(relative),
    }
}

/// What goes to the trash with an entry: the directory that only this volume has had, or else the entry itself.
pub(super) fn owned(entry: &Path) -> PathBuf {
    let directory =
        entry.read_link().ok().filter(|path| is_below(path)).map(|path| folder_of(entry).join(path));
    directory.filter(|path| overlapping(entry, path).is_empty()).unwrap_or_else(|| entry.to_owned())
}

/// The directories of the folder's other volumes that have files in common with `directory`.
fn overlapping(entry: &Path, directory: &Path) -> Vec<PathBuf> {
    let folder = folder_of(entry);
    let others =
        entries(folder).into_iter().flatten().filter(|it| it != entry && provisioned_for(it).is_some());
    let directories = others.map(|other| other.read_link().map_or(other, |target| folder.join(target)));
    directories.filter(|other| other.starts_with(directory) || directory.starts_with(other)).collect()
}

fn is_below(relative: &Path) -> bool {
    relative.file_name().is_some() && relative.components().all(|part| matches!(part, Component::Normal(_)))
}
