//! The newest Events of a selection.

use std::cmp::Reverse;

use k8s_openapi::api::core::v1::Event;
use litek8s_doctor::inspect::objects::last_seen;
use litek8s_doctor::inspect::{Quotation, Snapshot};
use serde::Serialize;

use crate::hidden::Hidden;

const MAX_EVENTS: usize = 50;

#[derive(Debug, Serialize)]
pub(super) struct Events {
    newest: Vec<EventView>,
    /// How many are left out.
    older: usize,
}

#[derive(Debug, Serialize)]
struct EventView {
    /// When it last happened, in Unix seconds.
    time: i64,
    warning: bool,
    reason: String,
    message: String,
    /// The placeholder for what a container has printed; empty if the Event quotes none.
    output: String,
    count: i32,
    /// As in findings: `Kind namespace/name`, or `Kind name`.
    object: String,
}

pub(super) fn newest(objects: &Snapshot, hidden: &Hidden, wanted: impl Fn(&Event) -> bool) -> Events {
    let mut events: Vec<&Event> = objects.events.sorted().filter(|event| wanted(event)).collect();
    events.sort_by_key(|event| Reverse(last_seen(event)));
    let newest = events.iter().take(MAX_EVENTS).map(|event| view(event, hidden)).collect();
    Events { newest, older: events.len().saturating_sub(MAX_EVENTS) }
}

fn view(event: &Event, hidden: &Hidden) -> EventView {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    let Quotation { summary, output } = Quotation::of(event);
    let about = &event.involved_object;
    let scope = about.namespace.as_ref().filter(|it| !it.is_empty()).map(|it| format!("{it}/"));
    EventView {
        time: last_seen(event).map_or(0, jiff::Timestamp::as_second),
        warning: event.type_.as_deref() == Some("Warning"),
        reason: text(&event.reason),
        message: summary.to_owned(),
        output: hidden.hide(&text(&event.metadata.name), output),
        count: event.series.as_ref().and_then(|series| series.count).or(event.count).unwrap_or(1),
        object: format!("{} {}{}", text(&about.kind), text(&scope), text(&about.name)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::view::listing;

    #[test]
    fn events_of_both_apis_are_ordered_by_their_last_occurrence() {
        let mut objects = Snapshot::default();
        objects.events = listing(json!([
            {"metadata": {"name": "a"}, "involvedObject": {}, "lastTimestamp": "1970-01-01T00:00:20Z", "count": 2},
            {"metadata": {"name": "b"}, "involvedObject": {}, "eventTime": "1970-01-01T00:00:10.000000Z",
                "series": {"count": 7, "lastObservedTime": "1970-01-01T00:00:30.000000Z"}},
        ]));
        let found = newest(&objects, &Hidden::default(), |_| true);
        assert_eq!(
            found.newest.iter().map(|event| (event.time, event.count)).collect::<Vec<_>>(),
            [(30, 7), (20, 2)]
        );
    }

    #[test]
    fn the_output_of_a_probe_is_hidden() {
        let (mut objects, hidden) = (Snapshot::default(), Hidden::default());
        objects.events = listing(json!([{"metadata": {"name": "a"}, "involvedObject": {"kind": "Pod"},
            "reason": "Unhealthy", "message": "Liveness probe failed: hunter2"}]));
        let text = json!(newest(&objects, &hidden, |_| true)).to_string();
        assert!(text.contains("Liveness probe failed") && !text.contains("hunter2"), "{text}");
        assert_eq!(hidden.first_in(&text).unwrap(), "hunter2");
    }
}
