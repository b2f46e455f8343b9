//! Shows the progress of one pull in its pod's status, and takes it away again when the pull ends or is cancelled.

use std::sync::atomic::{AtomicBool, Ordering};

use litek8s_pod_worker::Event;
use tokio::sync::mpsc::UnboundedSender;

pub(super) struct PullProgress<'a> {
    events: &'a UnboundedSender<Event>,
    field_path: &'a str,
    /// Most pulls end before they show anything, and then cost the worker no step.
    is_shown: AtomicBool,
}

impl<'a> PullProgress<'a> {
    pub(super) fn new(events: &'a UnboundedSender<Event>, field_path: &'a str) -> Self {
        Self { events, field_path, is_shown: AtomicBool::new(false) }
    }

    pub(super) fn show(&self, message: String) {
        self.is_shown.store(true, Ordering::Relaxed);
        self.send(Some(message));
    }

    fn send(&self, message: Option<String>) {
        // A worker that has ended has no status to update.
        let _ = self.events.send(Event::PullProgressed { field_path: self.field_path.to_owned(), message });
    }
}

impl Drop for PullProgress<'_> {
    fn drop(&mut self) {
        if *self.is_shown.get_mut() {
            self.send(None);
        }
    }
}
