//! The files of a restore point, whether it is a backup or a directory on this node. Reading them blocks.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::files::{Entry, Kind, Origin, Paths, Stored};
use litek8s_protocol::backup::{Failure, Progress};
use litek8s_restic::Selection;
use litek8s_volume::tree::Tree;
use tokio_util::sync::CancellationToken;

use crate::backup::way::{Target, Way};
use crate::host::Host;
use crate::volumes::local_path::Store;
use crate::volumes::local_path::restore::failure;
use crate::volumes::pod_dir::blocking;

type OnEntry<'a> = &'a mut dyn FnMut(Entry) -> Result<(), Failure>;

pub(super) enum Source {
    Backup(Box<Backup>),
    Copy { entry: PathBuf, location: PathBuf, tree: Tree },
}

pub(super) struct Backup {
    pub(super) way: Way,
    pub(super) snapshot: String,
    /// The claim's directory in the snapshot.
    pub(super) root: String,
}

impl Backup {
    async fn open(host: &Host, stored: &Stored, cancel: CancellationToken) -> Result<Self, Failure> {
        let target =
            Target { repository: &stored.repository, ticket: stored.ticket.as_ref(), known_id: None };
        let way = Way::find(host, target, &cancel).await?;
        Ok(Self { way, snapshot: stored.snapshot.clone(), root: stored.source.clone() })
    }

    fn select<'a>(&'a self, paths: &'a [String]) -> Selection<'a> {
        Selection::new(&self.snapshot, &self.root, paths)
    }
}

impl Source {
    pub(super) async fn open(
        host: &Host,
        origin: &Origin,
        cancel: CancellationToken,
    ) -> Result<Self, Failure> {
        match origin {
            Origin::Backup(stored) => Ok(Self::Backup(Box::new(Backup::open(host, stored, cancel).await?))),
            Origin::Copy(entry) => {
                let (store, entry) = (host.local_volumes.clone(), PathBuf::from(entry));
                blocking(move || Self::of_copy(&store, entry)).await.map_err(failure)
            }
        }
    }

    pub(super) fn of_copy(store: &Store, entry: PathBuf) -> anyhow::Result<Self> {
        let location = store.locate(&entry)?;
        Ok(Self::Copy { tree: Tree::open(&location)?, entry, location })
    }

    /// Shows `on_entry` each path and what is in it, a directory before its contents. Fails if a path does not exist.
    pub(super) fn list(
        &self,
        paths: &[String],
        recursive: bool,
        on_entry: OnEntry<'_>,
    ) -> anyhow::Result<()> {
        let mut absent = BTreeSet::from_iter(paths.iter().map(String::as_str));
        let mut show = |entry: Entry| {
            absent.remove(entry.path.as_str());
            on_entry(entry)
        };
        match self {
            Self::Backup(backup) => {
                backup.way.restic.list_files(backup.select(paths), recursive, &mut show)?
            }
            Self::Copy { tree, .. } => {
                for path in paths.iter().map(Path::new) {
                    if tree.metadata(path)?.is_none() {
                        continue;
                    }
                    tree.visit(path, &mut |item| {
                        if recursive || item.path == path || item.path.parent() == Some(path) {
                            show(entry(item.path, &item.metadata)).map_err(io::Error::other)?;
                        }
                        Ok(())
                    })?;
                }
            }
        }
        if let Some(path) = absent.first() {
            bail!(
                "the restore point has no file {path:?}. Paths are relative to the root of the PVC: see what it has with \
                 --list, or choose an earlier restore point with --at"
            );
        }
        Ok(())
    }

    /// Writes the `paths`, of about `size` bytes, below the empty directory `staging`. Returns the directory that stands for the
    /// claim's root, and what is missing because of damage.
    pub(super) fn fetch(
        &self,
        paths: &[String],
        staging: &Path,
        size: u64,
        progress: &dyn Fn(Progress),
    ) -> anyhow::Result<(PathBuf, Paths)> {
        match self {
            Self::Backup(backup) => {
                let missing =
                    backup.way.restic.restore_intact(backup.select(paths), staging, size, progress)?;
                let root = staging.join(backup.root.trim_start_matches('/'));
                // A snapshot could have a link in place of the claim's directory.
                let relative = root.strip_prefix(staging)?;
                let found = Tree::open(staging)?.metadata(relative)?;
                ensure!(
                    found.as_ref().is_none_or(Metadata::is_dir),
                    "the backup has no directory {}",
                    backup.root
                );
                std::fs::create_dir_all(&root)?;
                Ok((root, missing))
            }
            Self::Copy { tree, .. } => {
                paths.iter().try_for_each(|path| tree.copy(Path::new(path), staging))?;
                Ok((staging.to_owned(), Paths::default()))
            }
        }
    }

    /// Fails if the trash was emptied while a copy was read, because files that vanish are passed over.
    pub(super) fn check_unchanged(&self, store: &Store) -> anyhow::Result<()> {
        if let Self::Copy { entry, location, .. } = self {
            ensure!(
                store.locate(entry).is_ok_and(|now| now == *location),
                "the restore point was moved or erased while it was being read, so files may be missing"
            );
        }
        Ok(())
    }
}

pub(super) fn entry(path: &Path, metadata: &Metadata) -> Entry {
    let kinds = [
        (metadata.is_file(), Kind::File),
        (metadata.is_dir(), Kind::Directory),
        (metadata.is_symlink(), Kind::Link),
    ];
    let kind = kinds.into_iter().find_map(|(is, kind)| is.then_some(kind)).unwrap_or(Kind::Special);
    let modified = metadata.modified().ok().and_then(|time| Timestamp::try_from(time).ok()).map(Time);
    Entry::new(path.to_string_lossy().into_owned(), kind, metadata.len(), modified)
}
