//! Removes Events one hour after they last occurred. A time in the future counts as that at which it was written.

use jiff::Timestamp;
use litek8s_machinery::time::seconds_after;
use litek8s_store::{Event, EventKind, Object, ObjectKey};
use serde::Deserialize;

use super::controllers::{Decision, Facts};
use super::edit;
use crate::leader::work_queue::WorkQueue;

/// How many seconds an Event is kept after its last occurrence.
const TTL: i64 = 3600;
/// Events that expire within this many seconds are removed together.
const GRANULARITY: i64 = 5;

fn is_event(key: &ObjectKey) -> bool {
    *key.resource.resource == *"events" && matches!(&*key.resource.group, "" | "events.k8s.io")
}

/// Sets the timer of an object, if it is an Event.
pub(super) fn on_object(facts: &Facts<'_>, object: &Object, queue: &mut WorkQueue) {
    if let Some(last) = is_event(&object.key).then(|| last_seen(object)).flatten() {
        queue.add_at(object.key.clone(), expiry(last.min(facts.now)), facts.now);
    }
}

pub(super) fn on_event(facts: &Facts<'_>, event: &Event, queue: &mut WorkQueue) {
    match event.kind {
        EventKind::Deleted if is_event(&event.object.key) => queue.cancel_timer(&event.object.key),
        EventKind::Deleted => {}
        EventKind::Added | EventKind::Modified => on_object(facts, &event.object, queue),
    }
}

/// Deletes an Event whose timer has fired, unless it has occurred again since.
pub(super) fn decide(facts: &Facts<'_>, key: &ObjectKey) -> Decision {
    let Some(event) = facts.view.get(key) else { return Vec::new().into() };
    let end = last_seen(event).filter(|last| *last <= facts.now).map(expiry);
    match end.filter(|end| *end > facts.now) {
        Some(end) => Decision { commands: Vec::new(), requeue_at: Some(end) },
        None => vec![edit::delete(event)].into(),
    }
}

fn expiry(last: Timestamp) -> Timestamp {
    let second = last.as_second() + TTL;
    seconds_after(Timestamp::UNIX_EPOCH, second - second.rem_euclid(GRANULARITY) + GRANULARITY)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Times {
    last_timestamp: Option<String>,
    event_time: Option<String>,
    series: Option<Series>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Series {
    last_observed_time: Option<String>,
}

impl Times {
    fn latest(self, created: Option<String>) -> Option<Timestamp> {
        let observed = self.series.and_then(|series| series.last_observed_time);
        let times = [self.last_timestamp, self.event_time, observed, created];
        times.into_iter().filter_map(|time| time?.parse().ok()).max()
    }
}

fn last_seen(event: &Object) -> Option<Timestamp> {
    serde_json::from_slice::<Times>(&event.json).ok()?.latest(event.meta.creation_timestamp.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_latest_of_an_events_times_counts() {
        let times = |event: Value| serde_json::from_value::<Times>(event).unwrap();
        let event = json!({
            "eventTime": "2024-01-01T00:00:01.500000Z",
            "series": {"lastObservedTime": "2024-01-01T02:00:00.000000Z"},
            "lastTimestamp": null,
        });
        let created = Some("2024-01-01T00:00:00Z".to_owned());
        assert_eq!(times(event).latest(created), Some("2024-01-01T02:00:00Z".parse().unwrap()));
        assert_eq!(times(json!({})).latest(None), None);
    }
}
