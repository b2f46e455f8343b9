//! Tells how far a long pull is: often in the pod's status, which has only the latest figures, and rarely in Events.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use litek8s_client::EventType;
use litek8s_image::Progress;

use super::command::describe_progress;

/// The time between two updates of the status.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// The first and the longest time between two Events. It doubles, since a pod's Events are rate-limited.
const EVENT_INTERVAL: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));

/// The progress of one pull, for one pod.
pub(super) struct Reporter<'a> {
    image: &'a str,
    show: &'a (dyn Fn(String) + Sync),
    record: &'a (dyn Fn(EventType, &str, String) + Sync),
    last: Mutex<LastReports>,
}

/// The times since the pull's start.
#[derive(Default)]
struct LastReports {
    status: Duration,
    event: Duration,
}

impl<'a> Reporter<'a> {
    pub(super) fn new(
        image: &'a str,
        show: &'a (dyn Fn(String) + Sync),
        record: &'a (dyn Fn(EventType, &str, String) + Sync),
    ) -> Self {
        Self { image, show, record, last: Mutex::default() }
    }

    pub(super) fn report(&self, progress: &Progress, elapsed: Duration) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if elapsed >= last.status + STATUS_INTERVAL {
            last.status = elapsed;
            (self.show)(self.message(progress));
        }
        if elapsed >= last.event + last.event.clamp(EVENT_INTERVAL.0, EVENT_INTERVAL.1) {
            last.event = elapsed;
            (self.record)(EventType::Normal, "Pulling", self.message(progress));
        }
    }

    /// `doctor` and the web UI recognise the message by its first two words.
    fn message(&self, progress: &Progress) -> String {
        let percent = progress.bytes.saturating_mul(100).checked_div(progress.total_bytes);
        let percent = percent.map(|percent| format!("{percent}%, ")).unwrap_or_default();
        format!("Pulling image {:?}: {percent}{}", self.image, describe_progress(progress))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_stays_current_while_events_get_rarer() {
        let (shown, recorded) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
        let show = |message| shown.lock().unwrap().push(message);
        let record = |_, _: &str, message: String| recorded.lock().unwrap().push(message);
        let reporter = Reporter::new("app:1", &show, &record);
        let mut seconds_of_events = Vec::new();
        for second in 0..1000 {
            let progress = Progress {
                bytes: second << 20,
                total_bytes: 1000 << 20,
                total_layers: 2,
                ..Progress::default()
            };
            reporter.report(&progress, Duration::from_secs(second));
            seconds_of_events.extend(recorded.lock().unwrap().pop().map(|_| second));
        }
        assert_eq!(seconds_of_events, [10, 20, 40, 80, 160, 320, 620, 920]);
        let shown = shown.lock().unwrap();
        assert_eq!(shown.len(), 199);
        assert_eq!(shown[9], "Pulling image \"app:1\": 5%, 50.0 MiB of 1000.0 MiB, 0 of 2 layers unpacked");
    }
}
