//! Alertmanager is not sent changes but the present alerts, again and again, and sends messages of its own. Pure.
//!
//! # Reasons: Notifications
//!
//! - `NotificationTest`: The name of the test alert for Alertmanager.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::text::{TEST, description};
use crate::object::Spec;
use crate::silence::is_silenced;
use crate::status::{Problem, Severity, State, Status, Tracked};

/// An alert that is not repeated ends after this time. It outlasts a restart of all servers, which must not look like
/// the end of a problem.
const LIFETIME: Duration = Duration::from_secs(3600);
const TEST_LIFETIME: Duration = Duration::from_secs(300);

pub(crate) fn has_alerts(status: &Status) -> bool {
    status.problems.iter().any(|tracked| tracked.state != State::Pending)
}

pub(super) fn list(spec: &Spec, status: &Status, with_test: bool, now: Timestamp) -> Value {
    let after = |lifetime: Duration| now.checked_add(lifetime).unwrap_or(now);
    let of_problem = |tracked: &Tracked| {
        let end = match tracked.state {
            State::Pending => return None,
            State::Reported if is_silenced(spec, &tracked.problem, now) => return None,
            State::Reported => after(LIFETIME),
            State::Ended => tracked.ended.as_ref()?.0,
        };
        // Alertmanager refuses an alert that ends before it starts.
        Some(alert(&spec.cluster_name, &tracked.problem, tracked.since.0.min(end), end))
    };
    let mut alerts = Vec::from_iter(status.problems.iter().filter_map(of_problem));
    if with_test {
        let problem = Problem {
            object: "Notification default".to_owned(),
            reason: "NotificationTest".to_owned(),
            message: TEST.to_owned(),
            ..Problem::default()
        };
        alerts.push(alert(&spec.cluster_name, &problem, now, after(TEST_LIFETIME)));
    }
    Value::Array(alerts)
}

/// The labels identify the alert. They are those of the report, so the end has the same ones.
fn alert(cluster: &str, problem: &Problem, start: Timestamp, end: Timestamp) -> Value {
    let severity = if problem.severity == Severity::Error { "critical" } else { "warning" };
    let mut labels = json!({"alertname": problem.reason, "cluster": cluster, "object": problem.object, "severity": severity});
    if let Some(namespace) = &problem.namespace {
        labels["namespace"] = json!(namespace);
    }
    let summary = format!("{}: {}", problem.object, problem.reason);
    json!({
        "labels": labels,
        "annotations": {"summary": summary, "description": description(problem)},
        "startsAt": Time(start),
        "endsAt": Time(end),
    })
}
