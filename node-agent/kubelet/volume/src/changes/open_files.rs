//! The files of a tree that may be open for writing, and so may change without an event: through a mapping, or by AIO.
//!
//! A file enters when it is opened. Events cannot tell when it leaves, because inotify merges equal ones and does not say
//! how a file was opened. So it stays until `/proc` shows that nobody can write to it. Meanwhile its times show whether it
//! has changed, unless it is [`Unsettled`], in which case it is reported each time. An idle tree needs no `/proc`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use rustix::fs::{self, Mode, OFlags, ResolveFlags, Stat};

use super::Writers;
use super::baseline::{Stamp, stamp};
use super::files::{find, is_file, reopen};
use super::paths::remove_subtree;
use super::processes::{Moment, Processes};
use super::unsettled::{CLOCK_TICK, Unsettled, has_changed_since, wait_for_writes};

/// With more files that are probably closed, `/proc` is read soon, at once, or even between two takes.
const FEW: usize = 16;
const MANY: usize = 256;
const TOO_MANY: usize = 8 << 10;
/// Reading so many bytes once more costs about as much as reading `/proc`.
const LARGE: i64 = 16 << 20;

#[derive(Default)]
pub(super) struct OpenFiles {
    files: BTreeMap<PathBuf, OpenFile>,
    /// How many have entered since they were last examined.
    added: usize,
}

struct OpenFile {
    state: State,
    /// When it was last opened or closed, unless `/proc` has shown since then that it is open.
    unconfirmed: Option<Instant>,
}

#[derive(Clone, Copy)]
enum State {
    /// Nobody could write to it before that moment, so any write has set a later time.
    ClosedUntil(Moment),
    /// Any write changes that stamp.
    Settled(Stamp),
    /// A write may leave its times as they are.
    Unsettled,
    /// Likewise, until it is flushed. It had that stamp.
    Mapped(Stamp),
}

/// Mapped files, each with its stamp.
pub(super) type Stamps = BTreeMap<PathBuf, Stamp>;

impl OpenFiles {
    /// Records that the file was opened, written or closed after `moment`.
    pub(super) fn used(&mut self, path: PathBuf, moment: Moment) {
        self.entry(path, State::ClosedUntil(moment)).unconfirmed = Some(Instant::now());
    }

    /// Records a file that may have been open for any length of time.
    pub(super) fn suspect(&mut self, path: PathBuf) {
        *self.entry(path, State::Unsettled) =
            OpenFile { state: State::Unsettled, unconfirmed: Some(Instant::now()) };
    }

    fn entry(&mut self, path: PathBuf, state: State) -> &mut OpenFile {
        self.files.entry(path).or_insert_with(|| {
            self.added += 1;
            OpenFile { state, unconfirmed: None }
        })
    }

    pub(super) fn forget(&mut self, top: &Path) {
        remove_subtree(&mut self.files, top);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Whether they must be examined now, to bound the memory.
    pub(super) fn is_full(&self) -> bool {
        self.added >= TOO_MANY
    }

    /// The files for [`flush`].
    pub(super) fn mapped(&self) -> Stamps {
        let mapped = self.files.iter().filter_map(|(path, file)| match file.state {
            State::Mapped(stamp) => Some((path.clone(), stamp)),
            State::ClosedUntil(_) | State::Settled(_) | State::Unsettled => None,
        });
        mapped.collect()
    }

    /// Shows `report` the files that may have changed since the last call, and drops those that are closed.
    pub(super) fn examine(
        &mut self,
        (root, file_system): (BorrowedFd<'_>, u32),
        writers: Writers,
        flushed: &Stamps,
        mut report: impl FnMut(&Path, &Stat),
    ) -> io::Result<()> {
        let mut unsettled = Unsettled::new(Processes::latest()?, file_system);
        if writers == Writers::Running
            && let Some(processes) = self.observe(root, &unsettled)?
        {
            unsettled = Unsettled::new(processes, file_system);
        }
        self.added = 0;
        for (path, mut file) in std::mem::take(&mut self.files) {
            let Some(stat) = find(root, &path)?.filter(is_file) else { continue };
            let (stamp, processes) = (stamp(&path, &stat), &unsettled.processes);
            // The event of an open(2) comes a moment before its descriptor.
            let is_observed =
                file.unconfirmed.take_if(|at| *at + CLOCK_TICK < processes.began.instant).is_some();
            let is_closed = is_observed && !processes.can_write(stat.st_ino);
            let has_changed = match file.state {
                // Closing a writable file is an event of its own.
                State::ClosedUntil(_) if unsettled.is_tmpfs() => !is_closed,
                State::ClosedUntil(moment) => has_changed_since(&stat, moment.earliest()),
                State::Settled(earlier) => stamp != earlier,
                State::Unsettled | State::Mapped(_) => true,
            };
            if has_changed {
                report(&path, &stat);
            }
            if is_closed {
                continue;
            }
            file.state = match file.state {
                State::ClosedUntil(_) if unsettled.is_tmpfs() => file.state,
                _ if !has_changed || flushed.get(&path) == Some(&stamp) => State::Settled(stamp),
                _ if unsettled.is_settled_by_flush(&stat) => State::Mapped(stamp),
                _ if unsettled.contains(&stat) => State::Unsettled,
                State::ClosedUntil(_) | State::Settled(_) | State::Unsettled | State::Mapped(_) => {
                    // AIO without `O_DIRECT` is a write(2) that has no event at its end.
                    if writers == Writers::Running && processes.can_write(stat.st_ino) {
                        open(root, &path, stamp).iter().for_each(wait_for_writes);
                    }
                    State::Settled(stamp)
                }
            };
            self.files.insert(path, file);
        }
        Ok(())
    }

    /// Reads `/proc` if that would save enough work.
    fn observe(&self, root: BorrowedFd<'_>, latest: &Unsettled) -> io::Result<Option<Arc<Processes>>> {
        let unconfirmed = self.files.values().filter(|file| file.unconfirmed.is_some()).count();
        if unconfirmed > MANY || unconfirmed > 0 && latest.is_tmpfs() {
            return Processes::observe().map(Some);
        }
        let (mut is_useful, mut bytes, now) = (unconfirmed > FEW, 0_i64, Timestamp::now());
        for (path, file) in &self.files {
            let Some(stat) = find(root, path)? else { continue };
            let is_settled = match file.state {
                State::ClosedUntil(moment) => !has_changed_since(&stat, moment.earliest()),
                State::Settled(earlier) => earlier == stamp(path, &stat),
                State::Unsettled | State::Mapped(_) => false,
            };
            if !is_settled && latest.contains(&stat) && !has_changed_since(&stat, now) {
                is_useful = true;
                bytes = bytes.saturating_add(if latest.predates(&stat) { stat.st_size } else { 0 });
            }
        }
        if bytes >= LARGE {
            Processes::observe().map(Some)
        } else {
            is_useful.then(Processes::recent).transpose()
        }
    }
}

/// Writes back the mapped files that have kept their stamps, and returns those. The next write to one of them sets its times.
pub(super) fn flush(root: BorrowedFd<'_>, mut mapped: Stamps) -> Stamps {
    mapped.retain(|path, stamp| open(root, path, *stamp).is_some_and(|file| file.sync_data().is_ok()));
    mapped
}

/// Opens the file for reading if it still has that stamp, and so never opens a device or a pipe.
fn open(root: BorrowedFd<'_>, path: &Path, expected: Stamp) -> Option<File> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    let fd = fs::openat2(root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve).ok()?;
    fs::fstat(&fd).ok().filter(|stat| is_file(stat) && stamp(path, stat) == expected)?;
    reopen(fd.as_fd()).ok()
}
