//! Notifications that do not reach their receivers. Their owner would otherwise take the silence for good news. Pure.
//!
//! # Reasons: doctor: servers
//!
//! - `NotificationsFailing`: Notifications cannot be sent.

use crate::inspect::objects::title;
use litek8s_crds::notification::{DELIVERED, NAME};
use serde_json::Value;

use crate::{Area, Finding, Report, Severity, Snapshot};

const FIX: &str = "correct that cause, and check the result with `litek8s notify test`; `litek8s notify add` changes a \
                   URL or token";

/// The heartbeat is an object of its own, so that its failure is news also while another receiver has long been failing.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(object) = cluster.notifications.named("", NAME) else { return };
    let Some(status) = &object.status else { return };
    let mut add = |object: String, message: String| {
        let finding = Finding::new(Severity::Warning, Area::Runtime, object, "NotificationsFailing", message);
        report.add(finding.with_cure(FIX));
    };
    let receivers = status.ledger.get("receivers").and_then(Value::as_array).into_iter().flatten();
    let (heartbeat, others): (Vec<&Value>, Vec<&Value>) =
        receivers.filter(|it| it["error"].is_string()).partition(|it| it["format"] == "heartbeat");
    let heartbeat = heartbeat.first().and_then(|it| it["error"].as_str());
    if let Some(error) = heartbeat {
        let message = format!("you may not be told if the whole cluster fails: {error}");
        add(format!("the heartbeat of {}", title(object)), message);
    }
    let is_explained = |kind: &str| kind == DELIVERED && heartbeat.is_some() && others.is_empty();
    if let Some(failed) = status.conditions.iter().find(|it| it.status == "False" && !is_explained(&it.type_))
    {
        add(title(object), format!("messages may not reach you: {}", failed.message));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::fixture::{all, cluster, found};

    #[test]
    fn only_a_false_condition_is_a_finding() {
        let failing = "warning Notification default: NotificationsFailing";
        for (status, expected) in [("True", ""), ("Unknown", ""), ("False", failing)] {
            let condition = json!({"type": "Delivered", "status": status, "reason": "R", "message": "m",
                "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let mut cluster = cluster(&[]);
            cluster.notifications = all(
                json!([{"metadata": {"name": "default"}, "spec": {}, "status": {"conditions": [condition]}}]),
            );
            assert_eq!(found(|report| super::check(&cluster, report)).concat(), expected);
        }
    }

    #[test]
    fn a_failing_heartbeat_is_a_finding_beside_that_of_another_receiver() {
        let heartbeat = "warning the heartbeat of Notification default: NotificationsFailing";
        let other = "warning Notification default: NotificationsFailing";
        let condition = json!({"type": "Delivered", "status": "False", "reason": "R", "message": "m",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        for (error, expected) in [(json!(null), &[heartbeat][..]), (json!("e"), &[heartbeat, other])] {
            let receivers =
                json!([{"format": "ntfy", "error": error}, {"format": "heartbeat", "error": "e"}]);
            let mut cluster = cluster(&[]);
            cluster.notifications = all(json!([{"metadata": {"name": "default"}, "spec": {},
                "status": {"conditions": [condition], "receivers": receivers}}]));
            assert_eq!(found(|report| super::check(&cluster, report)), expected);
        }
    }
}
