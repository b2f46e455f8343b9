//! The newest Events of a selection.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::Event;
use serde::Serialize;

use crate::objects::Objects;

const MAX_EVENTS: usize = 50;

#[derive(Debug, Serialize)]
pub(super) struct EventView {
    /// When it last happened, in Unix seconds.
    time: i64,
    warning: bool,
    reason: String,
    message: String,
    count: i32,
    /// `Kind name`
    object: String,
}

pub(super) fn newest(objects: &Objects, wanted: impl Fn(&Event) -> bool) -> Vec<EventView> {
    let mut events: Vec<&Event> = objects.events.iter().filter(|event| wanted(event)).collect();
    events.sort_by_key(|event| Reverse(last_seen(event)));
    events.into_iter().take(MAX_EVENTS).map(view).collect()
}

/// In Unix milliseconds. Which fields an Event has depends on the API that it was written with.
fn last_seen(event: &Event) -> i64 {
    let times = [
        event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|time| time.0),
        event.last_timestamp.as_ref().map(|time| time.0),
        event.event_time.as_ref().map(|time| time.0),
        event.metadata.creation_timestamp.as_ref().map(|time| time.0),
    ];
    times.into_iter().flatten().next().map_or(0, |time| time.as_millisecond())
}

fn view(event: &Event) -> EventView {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    EventView {
        time: last_seen(event) / 1000,
        warning: event.type_.as_deref() == Some("Warning"),
        reason: text(&event.reason),
        message: text(&event.message),
        count: event.series.as_ref().and_then(|series| series.count).or(event.count).unwrap_or(1),
        object: format!("{} {}", text(&event.involved_object.kind), text(&event.involved_object.name)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::objects::listing;

    #[test]
    fn events_of_both_apis_are_ordered_by_their_last_occurrence() {
        let events = listing(json!([
            {"metadata": {"name": "a"}, "involvedObject": {}, "lastTimestamp": "1970-01-01T00:00:20Z", "count": 2},
            {"metadata": {"name": "b"}, "involvedObject": {}, "eventTime": "1970-01-01T00:00:10.000000Z",
                "series": {"count": 7, "lastObservedTime": "1970-01-01T00:00:30.000000Z"}},
        ]));
        let found = newest(&Objects { events, ..Objects::default() }, |_| true);
        assert_eq!(
            found.iter().map(|event| (event.time, event.count)).collect::<Vec<_>>(),
            [(30, 7), (20, 2)]
        );
    }
}
