//! When the addresses that pods have looked up make a pass necessary, and when they are saved.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::book::{Book, PERIOD};
use crate::gate::Attachments;
use crate::lookups::{Lookups, seconds};

/// After a pass, lookups wait this many times as long as it took, up to the limit. So a pod that floods the DNS server
/// takes only a part of a processor.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct LookupSchedule {
    pub(super) lookups: Lookups,
    pub(super) saved: watch::Sender<Book>,
    paused_until: Instant,
    /// When entries may expire next, if any is in force.
    next_expiry: Option<Instant>,
}

impl LookupSchedule {
    pub(super) fn new(lookups: Lookups) -> Self {
        let saved = watch::Sender::new(lookups.book().clone());
        Self { lookups, saved, paused_until: Instant::now(), next_expiry: None }
    }

    /// Waits until a pass is needed. Cancel-safe.
    pub(super) async fn due(&self) {
        sleep_until(self.paused_until).await;
        match self.next_expiry {
            Some(expiry) => drop(tokio::time::timeout_at(expiry, self.lookups.added()).await),
            None => self.lookups.added().await,
        }
    }

    /// The book for a pass, without the pods that have gone.
    pub(super) fn take(&mut self, attachments: &Attachments) -> Arc<Book> {
        let (mut book, now) = (self.lookups.book(), seconds());
        let view = self.lookups.views().borrow().clone();
        book.retain(|uid| {
            attachments.iter().any(|pod| pod.uid.as_deref() == Some(uid)) || view.rules.pods.contains_key(uid)
        });
        let until_next_period = Duration::from_secs(PERIOD - now % PERIOD);
        self.next_expiry = book.is_in_force(now).then(|| Instant::now() + until_next_period);
        Arc::new(book.clone())
    }

    /// Records that the kernel has this book, after a pass that began at `began`.
    pub(super) fn applied(&mut self, book: &Book, began: Instant) {
        self.lookups.set_applied(book.generation);
        self.paused_until = Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE);
        if !self.saved.borrow().has_entries_of(book) {
            self.saved.send_replace(book.clone());
        }
    }
}
