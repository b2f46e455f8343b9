//! Events. Those of `events.k8s.io/v1` have more rules than those of `v1`, whose paths their errors have all the same.

use super::Checks;
use crate::field::Path;
use crate::resource::NameRule;
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[("core-event", core_event), ("event", event)];

/// The fields that `events.k8s.io/v1` has only for Events that were written as `v1`.
const DEPRECATED: [(&str, &str); 4] = [
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
    ("deprecatedSource", "source"),
];
const RENAMED: [(&str, &str); 2] = [("regarding", "involvedObject"), ("note", "message")];
const SAME: [&str; 7] =
    ["action", "eventTime", "reason", "related", "reportingController", "reportingInstance", "type"];

/// Whether a time is set: a required one defaults to Go's zero.
pub(super) fn has_time(time: Field) -> bool {
    !time.is_empty() && !time.str().starts_with("0001-01-01T")
}

fn core_event(event: Field) {
    common(event, ["involvedObject.namespace", "reportingComponent", "message"]);
}

/// The rules of both groups, with the names that three fields have in this one.
fn common(event: Field, [about, controller, message]: [&str; 3]) {
    let about = event.get(about).at(Path::new("involvedObject.namespace"));
    let (own, is_new) = (event.get("metadata.namespace").str(), has_time(event.get("eventTime")));
    // Events about cluster-scoped objects are in `default`. New ones may be in `kube-system`, and all others anywhere.
    let fits = match about.str() {
        "" => own == "default" || is_new && own == "kube-system",
        namespace => is_new || own == namespace,
    };
    if !fits {
        about.invalid_as(about.str(), "does not match event.namespace");
    }
    if !is_new {
        return;
    }
    let controller = event.get(controller);
    controller.require();
    controller.qualified_name();
    for field in ["reportingInstance", "action", "reason"].map(|name| event.get(name)) {
        if field.require() && field.str().len() > 128 {
            field.invalid_as("", "can have at most 128 characters");
        }
    }
    if event.get(message).str().len() > 1024 {
        event.get("message").invalid_as("", "can have at most 1024 characters");
    }
}

fn event(event: Field) {
    common(event, ["regarding.namespace", "reportingController", "note"]);
    let series = event.get("series");
    if series.is_set() && (event.old().is_none() || series.changed()) {
        if series.get("count").int() < Some(2) {
            series.get("count").invalid_as("", "should be at least 2");
        }
        if !has_time(series.get("lastObservedTime")) {
            series.get("lastObservedTime").required("");
        }
    }
    if event.old().is_some() {
        for (name, shown) in DEPRECATED.into_iter().chain(RENAMED).chain(SAME.map(|name| (name, name))) {
            event.get(name).at(Path::new(shown)).immutable();
        }
        return;
    }
    event.get("metadata.name").name(NameRule::Subdomain);
    event.get("eventTime").require();
    let kind = event.get("type");
    if !matches!(kind.str(), "Normal" | "Warning") {
        kind.invalid_as("", format!("has invalid value: {}", kind.str()));
    }
    for (_, shown) in DEPRECATED.into_iter().filter(|(name, _)| !event.get(name).is_empty()) {
        event.get(shown).invalid_as("", "needs to be unset");
    }
}
