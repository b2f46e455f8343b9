//! Shares one tree's notifications among its readers, and tells them to scan whenever some may have been lost. It keeps
//! no state on a disk, so the first take after a restart is a scan too.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::pipe::{PipeFlags, pipe_with};

use super::Writers;
use super::open_files::{Stamps, flush};
use super::paths::{Changed, Pending};
use super::processes::Processes;
use super::tracker::Tracker;
use super::unsettled::{Unsettled, file_system};
use crate::walk::open_directory;

/// How long a change can go unnoticed that had no notification.
const SAFETY_SCAN_INTERVAL: Duration = Duration::from_hours(6);
/// After a failure to watch a tree, the next attempt waits so many times as long as that one took.
const RETRY_FACTOR: u32 = 100;
/// Events are read in batches, in which the kernel has merged repeated writes.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// The changes of one directory. It holds an inotify instance and a thread from the first take until it is dropped.
pub struct Watch {
    root: PathBuf,
    state: Mutex<State>,
}

/// One reader's view of a [`Watch`].
pub struct Subscription {
    watch: Arc<Watch>,
    id: u64,
    unsettled: Unsettled,
}

#[derive(Default)]
struct State {
    following: Option<Following>,
    retry: Option<Instant>,
    readers: BTreeMap<u64, Pending>,
}

struct Following {
    tracker: Tracker,
    since: Instant,
    /// Closing it ends the thread.
    _thread: OwnedFd,
}

impl Watch {
    /// The watch of `root`, which all callers with that path share. It reads nothing yet.
    pub fn shared(root: &Path) -> io::Result<Arc<Self>> {
        static ALL: Mutex<Vec<Weak<Watch>>> = Mutex::new(Vec::new());
        let root = std::path::absolute(root)?;
        open_directory(&root)?;
        let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|watch| watch.strong_count() > 0);
        if let Some(watch) = all.iter().filter_map(Weak::upgrade).find(|watch| watch.root == root) {
            return Ok(watch);
        }
        let watch = Arc::new(Self { root, state: Mutex::default() });
        all.push(Arc::downgrade(&watch));
        Ok(watch)
    }

    /// A new reader, for which everything has changed.
    #[must_use]
    pub fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut state = self.state();
        let id = state.readers.last_key_value().map_or(0, |(last, _)| last + 1);
        state.readers.insert(id, Pending::EVERYTHING);
        Subscription { watch: self.clone(), id, unsettled: Unsettled::everything() }
    }

    /// Adds the latest changes to those of each reader.
    fn collect(self: &Arc<Self>, writers: Writers, now: Instant) -> io::Result<MutexGuard<'_, State>> {
        let flushed = if writers == Writers::Running { self.flush_mapped_files()? } else { Stamps::new() };
        let mut state = self.state();
        let is_due =
            |it: &mut Following| writers == Writers::Running && now >= it.since + SAFETY_SCAN_INTERVAL;
        state.following.take_if(is_due);
        let changed = state.following.as_mut().and_then(|it| it.tracker.take(writers, &flushed, now).ok());
        if changed.is_none() {
            state.following = None;
            if writers == Writers::Running && state.retry.is_none_or(|retry| now >= retry) {
                let began = Instant::now();
                state.following = self.follow(now).ok();
                state.retry = state.following.is_none().then(|| now + began.elapsed() * RETRY_FACTOR);
            }
        }
        let changed = changed.unwrap_or(Changed::Everything);
        state.readers.values_mut().for_each(|pending| pending.extend(&changed));
        Ok(state)
    }

    /// Without the lock, because a disk can be slow.
    fn flush_mapped_files(&self) -> io::Result<Stamps> {
        let mapped = self.state().following.as_ref().map(|it| it.tracker.mapped()).unwrap_or_default();
        Ok(if mapped.is_empty() { mapped } else { flush(open_directory(&self.root)?.as_fd(), mapped) })
    }

    fn follow(self: &Arc<Self>, now: Instant) -> io::Result<Following> {
        let mut tracker = Tracker::start(&self.root)?;
        // The scan that the readers are about to make covers what the start has found.
        tracker.take(Writers::Running, &Stamps::new(), now)?;
        let (watch, events, (closed, thread)) =
            (Arc::downgrade(self), tracker.descriptor(), pipe_with(PipeFlags::CLOEXEC)?);
        std::thread::Builder::new()
            .name("changes".to_owned())
            .spawn(move || drain(&watch, &events, &closed))?;
        Ok(Following { tracker, since: now, _thread: thread })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the kernel's queue from overflowing between two takes. No result depends on how promptly it runs.
fn drain(watch: &Weak<Watch>, events: &OwnedFd, closed: &OwnedFd) {
    let mut has_more = false;
    loop {
        let mut both = [PollFd::new(events, PollFlags::IN), PollFd::new(closed, PollFlags::IN)];
        let result = poll(&mut both, has_more.then_some(&Timespec::default()));
        let is_open = matches!(result, Ok(_) | Err(Errno::INTR)) && both[1].revents().is_empty();
        let Some(watch) = watch.upgrade().filter(|_| is_open) else { return };
        watch.state().following.take_if(|it| it.tracker.drain().map(|more| has_more = more).is_err());
        drop(watch);
        std::thread::sleep(BATCH_INTERVAL);
    }
}

impl Subscription {
    /// What may have changed since the last take. Whatever changes after this call began is in this result or in the next, so
    /// a reader takes first and reads afterwards. If the writers are stopped, nothing is left for the next.
    ///
    /// A file that is open may be named although it has not changed, but not for long: only one that is written with
    /// `O_DIRECT` for two minutes, and one that is open for writing on a tmpfs for as long as it is.
    ///
    /// # Errors
    /// When the root is missing. A lack of inotify watches is no error: every take is [`Changed::Everything`] then.
    pub fn take(&mut self, writers: Writers) -> io::Result<Changed> {
        self.take_at(writers, Instant::now())
    }

    fn take_at(&mut self, writers: Writers, now: Instant) -> io::Result<Changed> {
        let file_system = file_system(&self.watch.root)?;
        let changed = self.watch.collect(writers, now)?.readers.entry(self.id).or_default().take();
        let will_scan = changed == Changed::Everything && writers == Writers::Running;
        let processes = if will_scan { Processes::recent() } else { Processes::latest() };
        self.unsettled =
            processes.map_or_else(|_| Unsettled::everything(), |it| Unsettled::new(it, file_system));
        Ok(changed)
    }

    /// Makes the next take [`Changed::Everything`], for a reader that has failed to use the last one.
    pub fn reset(&mut self) {
        self.watch.state().readers.insert(self.id, Pending::EVERYTHING);
    }

    /// The files whose times, read after the last take, prove nothing at a later scan.
    #[must_use]
    pub fn unsettled(&self) -> &Unsettled {
        &self.unsettled
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.watch.state().readers.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::changes::{CLOCK_TICK, Change};

    fn subscribe(root: &Path) -> Subscription {
        std::thread::sleep(2 * CLOCK_TICK);
        let mut subscription = Watch::shared(root).unwrap().subscribe();
        assert_eq!(subscription.take(Writers::Running).unwrap(), Changed::Everything);
        subscription
    }

    #[test]
    fn a_change_without_a_notification_waits_for_the_safety_scan_and_no_freeze_is_used_for_that() {
        let outside = tempfile::tempdir_in("/var/tmp").unwrap();
        let root = outside.path().join("root");
        fs::create_dir(&root).unwrap();
        fs::write(root.join("file"), "0").unwrap();
        let mut subscription = subscribe(&root);
        fs::hard_link(root.join("file"), outside.path().join("link")).unwrap();
        fs::write(outside.path().join("link"), "1").unwrap();
        let later = Instant::now() + SAFETY_SCAN_INTERVAL;
        assert_ne!(subscription.take_at(Writers::Stopped, later).unwrap(), Changed::Everything);
        assert_eq!(subscription.take_at(Writers::Running, later).unwrap(), Changed::Everything);
        assert_ne!(subscription.take_at(Writers::Running, later).unwrap(), Changed::Everything);
    }

    #[test]
    fn an_overflow_of_the_queue_leads_to_scans_until_the_writers_run_again() {
        let root = tempfile::tempdir_in("/var/tmp").unwrap();
        let files = ["a", "b"].map(|name| fs::File::create(root.path().join(name)).unwrap());
        let mut subscription = subscribe(root.path());
        let limit = fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap();
        let stalled = subscription.watch.state();
        for number in 0..=limit.trim().parse::<usize>().unwrap().min(1 << 17) {
            rustix::io::pwrite(&files[number % 2], b"0", 0).unwrap();
        }
        drop(stalled);
        for writers in [Writers::Stopped, Writers::Stopped, Writers::Running] {
            assert_eq!(subscription.take(writers).unwrap(), Changed::Everything);
        }
        assert_ne!(subscription.take(Writers::Stopped).unwrap(), Changed::Everything);
    }

    #[test]
    fn a_write_through_a_hard_link_that_is_gone_at_once_is_found_by_a_search() {
        for (others, writers, delay) in [(0, Writers::Stopped, 0), (1500, Writers::Running, 2)] {
            let root = tempfile::tempdir_in("/var/tmp").unwrap();
            let (file, link) = (root.path().join("file"), root.path().join("link"));
            (0..others).for_each(|number| fs::write(root.path().join(number.to_string()), "").unwrap());
            fs::write(&file, "0").unwrap();
            let mut subscription = subscribe(root.path());
            let stalled = subscription.watch.state();
            fs::hard_link(&file, &link).unwrap();
            fs::write(&link, "1").and_then(|()| fs::remove_file(&link)).unwrap();
            drop(stalled);
            let changed = subscription.take_at(writers, Instant::now() + Duration::from_secs(delay)).unwrap();
            let expected = ["", "file", "link"].map(|path| Change { path: path.into(), is_subtree: false });
            assert_eq!(changed, Changed::Paths(expected.into()));
        }
    }
}
