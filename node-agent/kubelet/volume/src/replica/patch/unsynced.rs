//! What a patch has written and not yet synced. `syncfs(2)` would also wait for all that the node's pods have written, so a few
//! files are synced one by one.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::CStr;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, OFlags, fsync, statat, syncfs};

use crate::walk::open_child;

/// Each may cost a flush of the disk's cache.
const MAX_FILES: usize = 48;

pub(super) enum Unsynced {
    /// By inode.
    Files(BTreeMap<u64, OwnedFd>),
    FileSystem,
}

impl Default for Unsynced {
    fn default() -> Self {
        Self::Files(BTreeMap::new())
    }
}

impl Unsynced {
    /// To be called before the file is written, since a descriptor reports only later errors.
    pub(super) fn add(&mut self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        let Self::Files(files) = self else { return Ok(()) };
        let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let (kind, has_room) = (FileType::from_raw_mode(stat.st_mode), files.len() < MAX_FILES);
        match files.entry(stat.st_ino) {
            Entry::Occupied(_) => {}
            Entry::Vacant(entry) if has_room && (kind.is_file() || kind.is_dir()) => {
                entry.insert(open_child(parent, name, OFlags::RDONLY)?);
            }
            Entry::Vacant(_) => *self = Self::FileSystem,
        }
        Ok(())
    }

    pub(super) fn sync(&mut self, root: BorrowedFd<'_>) -> io::Result<()> {
        match std::mem::take(self) {
            Self::Files(files) => Ok(files.values().try_for_each(fsync)?),
            Self::FileSystem => Ok(syncfs(root)?),
        }
    }
}
