//! The inotify instance of one tree, and the paths of its watched directories.
//!
//! Pods that run as root count against the same limits as the agent, so all trees together take at most half of each.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use super::paths::remove_subtree;
use crate::walk::proc_path;

const EVENTS: WatchFlags = WatchFlags::CREATE
    .union(WatchFlags::DELETE)
    .union(WatchFlags::MOVE)
    .union(WatchFlags::MODIFY)
    .union(WatchFlags::ATTRIB)
    .union(WatchFlags::OPEN)
    .union(WatchFlags::CLOSE_WRITE)
    .union(WatchFlags::EXCL_UNLINK);
/// Each watch keeps about 1 KiB of the kernel's memory, and 200 bytes of the agent's.
const MAX_WATCHES: usize = 256 << 10;
/// A queue that does not run empty after so many events counts as overflowed. The kernel's default limit is a quarter.
const MAX_BATCH: usize = 64 << 10;

static INSTANCES: AtomicUsize = AtomicUsize::new(0);
static WATCHES: AtomicUsize = AtomicUsize::new(0);

pub(super) struct Inotify {
    pub(super) fd: Arc<OwnedFd>,
    paths: HashMap<i32, Arc<Path>>,
    watches: BTreeMap<Arc<Path>, i32>,
    max_watches: usize,
}

impl Inotify {
    pub(super) fn new() -> io::Result<Self> {
        if INSTANCES.load(Ordering::Relaxed) >= share_of("instances") {
            return Err(Errno::MFILE.into());
        }
        let fd = Arc::new(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?);
        INSTANCES.fetch_add(1, Ordering::Relaxed);
        let max_watches = share_of("watches").min(MAX_WATCHES);
        Ok(Self { fd, paths: HashMap::new(), watches: BTreeMap::new(), max_watches })
    }

    /// Watches `directory` as `path`. If either is known otherwise, the events of a rename are still in the queue.
    pub(super) fn add(&mut self, directory: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
        if WATCHES.load(Ordering::Relaxed) >= self.max_watches {
            return Err(Errno::NOSPC.into());
        }
        let (watch, path) =
            (inotify::add_watch(&self.fd, proc_path(directory), EVENTS)?, Arc::<Path>::from(path));
        match self.paths.insert(watch, path.clone()) {
            Some(earlier) => drop(self.watches.remove(&earlier)),
            None => drop(WATCHES.fetch_add(1, Ordering::Relaxed)),
        }
        self.watches.insert(path, watch).into_iter().for_each(|other| self.release(other));
        Ok(())
    }

    /// Stops watching `top` and what is below it. Their events that are still in the queue are dropped.
    pub(super) fn forget(&mut self, top: &Path) {
        remove_subtree(&mut self.watches, top).into_iter().for_each(|(_, watch)| self.release(watch));
    }

    /// Empties the queue. Fails if events were lost, or if the root is gone.
    pub(super) fn read(&self) -> io::Result<Vec<Event>> {
        let mut buffer = [MaybeUninit::uninit(); 16 << 10];
        let (mut reader, mut events) = (inotify::Reader::new(&self.fd, &mut buffer), Vec::new());
        for _ in 0..MAX_BATCH {
            let event = match reader.next() {
                Err(Errno::AGAIN) => return Ok(events),
                Err(Errno::INTR) => continue,
                event => event?,
            };
            let (watch, flags) = (event.wd(), event.events());
            let is_root = || self.watches.get(Path::new("")) == Some(&watch);
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) || flags.contains(ReadFlags::IGNORED) && is_root() {
                break;
            }
            if !flags.contains(ReadFlags::IGNORED) && !flags.contains(ReadFlags::OPEN | ReadFlags::ISDIR) {
                let name = event.file_name().map(|name| OsStr::from_bytes(name.to_bytes()).into());
                events.push(Event { watch, name, flags });
            }
        }
        Err(io::Error::other("inotify has lost events"))
    }

    /// `None` if its directory has been forgotten.
    pub(super) fn path(&self, event: &Event) -> Option<PathBuf> {
        let directory = self.paths.get(&event.watch)?;
        Some(event.name.as_ref().map_or_else(|| directory.to_path_buf(), |name| directory.join(&**name)))
    }

    fn release(&mut self, watch: i32) {
        // The kernel has already removed the watch of a deleted directory.
        inotify::remove_watch(&self.fd, watch).ok();
        WATCHES.fetch_sub(self.paths.remove(&watch).is_some().into(), Ordering::Relaxed);
    }
}

impl Drop for Inotify {
    fn drop(&mut self) {
        INSTANCES.fetch_sub(1, Ordering::Relaxed);
        WATCHES.fetch_sub(self.paths.len(), Ordering::Relaxed);
    }
}

/// Its [path](Inotify::path) depends on the events before it.
pub(super) struct Event {
    watch: i32,
    name: Option<Box<OsStr>>,
    pub(super) flags: ReadFlags,
}

/// Half of the machine's limit, or of the user namespace's if that is lower.
fn share_of(resource: &str) -> usize {
    let files = [format!("fs/inotify/max_user_{resource}"), format!("user/max_inotify_{resource}")];
    let read = |file| std::fs::read_to_string(Path::new("/proc/sys").join(file)).ok()?.trim().parse().ok();
    files.into_iter().filter_map(read).min().unwrap_or(usize::MAX) / 2
}
