//! The names of the files that have several. inotify reports only the name through which a file was changed, and only
//! the new name when a link is made.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::Stat;

use super::files::find;
use super::paths::remove_subtree;

/// About 16 MiB.
const MAX_NAMES: usize = 64 << 10;

/// Once all names of a file are known, the events of its new and removed names keep it so.
#[derive(Default)]
pub(super) struct Links {
    inodes: BTreeMap<Arc<Path>, u64>,
    names: HashMap<u64, BTreeSet<Arc<Path>>>,
    /// The files that may have further names in the tree.
    incomplete: BTreeSet<u64>,
    /// The files that have changed, each with whether it has lost a name.
    changed: BTreeMap<u64, bool>,
    /// There were too many names, so none is kept.
    pub(super) is_overfull: bool,
}

impl Links {
    /// Records that `path` is this file, which is no directory.
    pub(super) fn add(&mut self, path: &Path, stat: &Stat) {
        let inode = stat.st_ino;
        if stat.st_nlink <= 1 || self.is_overfull || self.inodes.get(path) == Some(&inode) {
            return;
        }
        if self.inodes.len() >= MAX_NAMES {
            *self = Self { is_overfull: true, ..Self::default() };
            return;
        }
        self.forget(path);
        if !self.names.contains_key(&inode) {
            self.incomplete.insert(inode);
        }
        let path = Arc::<Path>::from(path);
        self.names.entry(inode).or_default().insert(path.clone());
        self.inodes.insert(path, inode);
        self.changed.entry(inode).or_default();
    }

    /// Records that `top` and the names below it are gone.
    pub(super) fn forget(&mut self, top: &Path) {
        for (path, inode) in remove_subtree(&mut self.inodes, top) {
            let names = self.names.entry(inode).or_default();
            names.remove(&path);
            if names.is_empty() {
                self.names.remove(&inode);
                self.changed.remove(&inode);
            } else {
                self.changed.insert(inode, true);
            }
        }
    }

    /// Records a change of the file at `path`.
    pub(super) fn touch(&mut self, path: &Path) {
        if let Some(inode) = self.inodes.get(path) {
            self.changed.entry(*inode).or_default();
        }
    }

    /// Shows `report` all names of the changed files, each with whether its file has lost a name.
    pub(super) fn take_changed(&mut self, mut report: impl FnMut(&Path, bool)) {
        for (inode, has_lost_name) in std::mem::take(&mut self.changed) {
            self.names.get(&inode).into_iter().flatten().for_each(|path| report(path, has_lost_name));
        }
    }

    /// Whether a file has had a name that only a search of the tree can find.
    pub(super) fn needs_search(&mut self, root: BorrowedFd<'_>) -> io::Result<bool> {
        while let Some(inode) = self.incomplete.first().copied() {
            let (mut found, mut links) = (0_u128, u128::MAX);
            for path in self.names.get(&inode).into_iter().flatten() {
                if let Some(stat) = find(root, path)?.filter(|stat| stat.st_ino == inode) {
                    (found, links) = (found + 1, stat.st_nlink.into());
                }
            }
            if found < links {
                return Ok(true);
            }
            self.incomplete.remove(&inode);
        }
        Ok(false)
    }

    /// To be called when every file of the tree has been added. The names that are still missing are outside of it.
    pub(super) fn complete(&mut self) {
        self.incomplete.clear();
    }

    /// Whether [`Self::needs_search`] has anything to examine.
    pub(super) fn is_complete(&self) -> bool {
        self.incomplete.is_empty()
    }
}
