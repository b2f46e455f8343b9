//! When the addresses that pods have looked up have to be written to the kernel, and when they are saved.

use std::collections::BTreeSet;
use std::time::Duration;

use litek8s_kernel::ElementChanges;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::book::{Book, PERIOD, Snapshot};
use crate::domains;
use crate::gate::Attachments;
use crate::lookups::{Lookups, seconds};

/// After a write, lookups wait this many times as long as it took, up to the limit. So a pod that floods the DNS server
/// takes only a part of a processor.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// A timer cannot wait for less than this.
const MIN_PAUSE: Duration = Duration::from_millis(1);

pub(super) struct LookupSchedule {
    lookups: Lookups,
    pub(super) saved: watch::Sender<Lookups>,
    /// The generation of the book that was taken last.
    taken: u64,
    paused_until: Option<Instant>,
    /// When entries may expire next, if any is in force.
    next_expiry: Option<Instant>,
}

impl LookupSchedule {
    pub(super) fn new(lookups: Lookups) -> Self {
        let saved = watch::Sender::new(lookups.clone());
        Self { lookups, saved, taken: 0, paused_until: None, next_expiry: None }
    }

    /// Waits until the kernel may have to learn something. Cancel-safe.
    pub(super) async fn due(&self) {
        if let Some(end) = self.paused_until {
            sleep_until(end).await;
        }
        match self.next_expiry {
            Some(expiry) => drop(tokio::time::timeout_at(expiry, self.lookups.added()).await),
            None => self.lookups.added().await,
        }
    }

    /// The whole book for a pass, without the pods that have gone.
    pub(super) fn take_all(&mut self, attachments: &Attachments) -> Snapshot {
        let (lookups, view) = (self.lookups.clone(), self.lookups.views().borrow().clone());
        let attached: BTreeSet<&str> = attachments.iter().filter_map(|pod| pod.uid.as_deref()).collect();
        let mut book = lookups.book();
        book.retain(|uid| attached.contains(uid) || view.rules.pods.contains_key(uid));
        self.begin_write(&mut book);
        book.take_changes();
        book.pods.clone()
    }

    /// What has changed since the book was last taken.
    pub(super) fn take_changes(&mut self) -> ElementChanges {
        let (lookups, view) = (self.lookups.clone(), self.lookups.views().borrow().clone());
        let (changes, entries) = {
            let mut book = lookups.book();
            self.begin_write(&mut book);
            (book.take_changes(), book.pods.clone())
        };
        domains::update(&view, &entries, &changes)
    }

    /// Looks for expired entries once in a period.
    fn begin_write(&mut self, book: &mut Book) {
        self.taken = book.generation;
        if self.next_expiry.is_none_or(|expiry| expiry <= Instant::now()) {
            let now = seconds();
            let until_next_period = Duration::from_secs(PERIOD - now % PERIOD);
            self.next_expiry = book.expire(now).then(|| Instant::now() + until_next_period);
        }
    }

    /// Records that the kernel has what was taken last.
    pub(super) fn applied(&self) {
        self.lookups.set_applied(self.taken);
        let is_unsaved = std::mem::take(&mut self.lookups.book().is_unsaved);
        if is_unsaved {
            self.saved.send_modify(|_| ());
        }
    }

    /// Starts the pause after a write that began at `began`.
    pub(super) fn pause(&mut self, began: Instant) {
        let pause = (began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE);
        self.paused_until = (pause >= MIN_PAUSE).then(|| Instant::now() + pause);
    }
}
