//! What outlasts the passes over one tree: its index, and whether cloning its large files pays.
//!
//! A reflink ends a pause before the file is read. But it first writes the file's dirty pages, takes longer the more extents the
//! file has, and must then be read from the disk. So it is used only while it is faster than reading the file was.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::fs::{FsWord, fstatfs, ioctl_ficlone};

use super::blocks::Key;
use super::content::{self, Content, Sink};
use super::index::{Id, Index};
use super::record::Entry;
use super::{place, scratch};

/// A smaller file is read in a few milliseconds.
const MIN_CLONED: u64 = 64 << 20;
const MAX_CLONES: usize = 64;
/// After a clone that has failed or was slow, so many passes do without.
const PASSES_WITHOUT_CLONES: u64 = 200;
/// Those of XFS, Btrfs, bcachefs and ZFS, by statfs(2).
const REFLINK_FILE_SYSTEMS: [FsWord; 4] = [0x5846_5342, 0x9123_683e, 0xca45_1a4e, 0x2fc1_2fc1];

/// A directory at one end of a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The same at both ends.
    pub name: String,
    /// It must exist. At the target, nobody else may write to it or to the directory that holds it.
    pub root: PathBuf,
}

/// Who may write to a tree during a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The application, which keeps all but one processor.
    Running,
    /// Nobody. The application waits for the pass, but not for [`Tree::send_clones`].
    Frozen,
    /// Nobody.
    Stopped,
}

pub(super) struct Tree {
    pub(super) root: PathBuf,
    pub(super) index: Index,
    /// The number of the current pass.
    pub(super) pass: u64,
    clones: Vec<(Id, Entry, File)>,
    first_pass_with_clones: u64,
    /// How long one thread took for a MiB of the last large file.
    read_time: Option<Duration>,
}

impl Tree {
    pub(super) fn new(root: PathBuf, index: Index) -> Self {
        Self { root, index, pass: 0, clones: Vec::new(), first_pass_with_clones: 0, read_time: None }
    }

    /// Sends what has changed in a regular file, or keeps a clone of it for later.
    pub(super) fn send_file(
        &mut self,
        (id, entry, file): (Id, Entry, &File),
        mode: Mode,
        key: &Key,
        sink: &mut dyn Sink,
    ) -> io::Result<()> {
        let size = entry.metadata.size;
        let may_clone = size >= MIN_CLONED
            && self.pass >= self.first_pass_with_clones
            && REFLINK_FILE_SYSTEMS.contains(&fstatfs(file)?.f_type);
        let mebibytes = u32::try_from(size >> 20).unwrap_or(u32::MAX);
        if may_clone
            && mode == Mode::Frozen
            && let Some(clone) = self.clone_file(file, mebibytes)
        {
            self.clones.push((id, entry, clone));
            return Ok(());
        }
        let threads = if mode == Mode::Running || size < MIN_CLONED / 8 { 1 } else { content::threads() };
        let (began, is_first) = (Instant::now(), self.index.hashes_from(id, 0)?.is_none());
        Content { index: &mut self.index, sink, key, id, file, threads }.send(entry)?;
        if may_clone && mode == Mode::Running && !is_first {
            self.read_time = Some(began.elapsed() / mebibytes);
            // Otherwise the clone would do that during the pause.
            file.sync_data()?;
        }
        Ok(())
    }

    /// Completes a frozen pass. It must come before the next pass.
    pub(super) fn send_clones(&mut self, key: &Key, sink: &mut dyn Sink) -> io::Result<()> {
        for (id, entry, file) in std::mem::take(&mut self.clones) {
            let place = entry.place.clone();
            let content = Content { index: &mut self.index, sink, key, id, file: &file, threads: 1 };
            content.send(entry).map_err(|error| place::explain(&error, "read", &self.root, &place))?;
        }
        Ok(())
    }

    fn clone_file(&mut self, file: &File, mebibytes: u32) -> Option<File> {
        let (began, directory) =
            (Instant::now(), self.root.parent().filter(|_| self.clones.len() < MAX_CLONES)?);
        let clone = scratch::file(directory).ok().filter(|clone| ioctl_ficlone(clone, file).is_ok());
        let threads = u32::try_from(content::threads()).unwrap_or(1);
        let was_slow = self.read_time.is_some_and(|time| began.elapsed() * threads / mebibytes > time);
        if clone.is_none() || was_slow {
            self.first_pass_with_clones = self.pass + PASSES_WITHOUT_CLONES;
        }
        clone
    }
}
