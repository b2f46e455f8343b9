//! The warnings that a controller keeps recording about an object which has no other finding. Pure.

use std::collections::BTreeMap;

use crate::inspect::Quotation;
use crate::inspect::objects::{last_seen, pod_condition};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Event;

use crate::events::{excerpt, with_error, with_words};
use crate::evidence::Kinds;
use crate::{Area, Finding, Report, Severity, Snapshot, conditions};

/// A warning that came less often, or for a shorter time, is taken for one of a start.
const MIN_COUNT: i32 = 3;
const MIN_SPAN: SignedDuration = SignedDuration::from_secs(30);
/// The longest time for which a warning counts. A server tries a manifest again within a minute.
const MAX_AGE: SignedDuration = SignedDuration::from_mins(2);
/// Other checks read from the status of these kinds whether a warning still holds.
const JUDGED_KINDS: [&str; 6] = ["Node", "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job"];
const JUDGED_GROUPS: [&str; 2] = ["litek8s.dev", "netwrangler.dev"];

/// Runs after all other checks.
pub(crate) fn check(cluster: &Snapshot, kinds: &Kinds, report: &mut Report) {
    let changes =
        BTreeMap::from_iter(kinds.objects.iter().map(|one| (&one.title, conditions::last_change(one))));
    let mut events = Vec::from_iter(cluster.warnings.iter().filter_map(|one| Some((last_seen(one)?, one))));
    events.sort_by_key(|(last, _)| std::cmp::Reverse(*last));
    let mut failing = report.failing();
    for (last, event) in events.into_iter().filter(|(last, _)| cluster.now.duration_since(*last) < MAX_AGE) {
        let [kind, namespace, name] = subject(event);
        let Quotation { summary, output } = Quotation::of(event);
        let (reason, message) = (text(&event.reason), excerpt(summary.trim()));
        // The server deletes this Event when the file has been applied.
        if reason == "ApplyManifestFailed" && kind == "File" && namespace == "kube-system" {
            report.add(Finding::new(
                Severity::Warning,
                Area::Servers,
                format!("File {name}"),
                reason,
                message,
            ));
            continue;
        }
        let object = if namespace.is_empty() {
            format!("{kind} {name}")
        } else {
            format!("{kind} {namespace}/{name}")
        };
        let Some(count) = repetitions(event, last, cluster.now) else { continue };
        let is_outdated =
            changes.get(&object).copied().flatten() >= Some(last) || is_over(cluster, event, last);
        if !is_outdated && failing.insert(object.clone()) {
            // Only a quotation of a container has a summary that is known to be harmless.
            let (what, words) =
                if output.is_empty() { ("a warning is repeated", summary) } else { (&*message, "") };
            let message = format!("{what} ({count} times, last at {last:.0})");
            let finding = Finding::new(Severity::Warning, Area::Runtime, object, &excerpt(reason), message);
            report.add(with_error(with_words(finding, words), output));
        }
    }
}

fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

fn subject(event: &Event) -> [&str; 3] {
    let object = &event.involved_object;
    [&object.kind, &object.namespace, &object.name].map(text)
}

/// The count of an Event that has not missed two of its repetitions.
fn repetitions(event: &Event, last: Timestamp, now: Timestamp) -> Option<i32> {
    let count = event.series.as_ref().and_then(|series| series.count).or(event.count)?;
    let first = event.first_timestamp.as_ref().map(|time| time.0);
    let span = last.duration_since(first.or(event.event_time.as_ref().map(|time| time.0))?);
    (count >= MIN_COUNT && span >= MIN_SPAN && now.duration_since(last) <= span / (count - 1) * 2)
        .then_some(count)
}

/// Whether the object's state is the later word.
fn is_over(cluster: &Snapshot, event: &Event, last: Timestamp) -> bool {
    let [kind, namespace, name] = subject(event);
    let group = text(&event.involved_object.api_version).split('/').next().unwrap_or_default();
    match kind {
        // A pod that is not ready has its own check, and one that is has passed its probes.
        "Pod" => {
            let ready =
                cluster.pods.named(namespace, name).and_then(|pod| pod_condition(pod, "Ready", "True"));
            let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
            since.is_none_or(|since| since.0 >= last) || text(&event.reason) == "Unhealthy"
        }
        // A claim without a volume has its own check too.
        "PersistentVolumeClaim" => {
            let claim = cluster.claims.named(namespace, name).and_then(|claim| claim.spec.as_ref());
            let volume = claim.and_then(|spec| cluster.volumes.named("", spec.volume_name.as_ref()?));
            let since = volume.and_then(|volume| volume.status.as_ref()?.last_phase_transition_time.as_ref());
            since.is_none_or(|since| since.0 >= last)
        }
        "Service" => {
            cluster.services.named(namespace, name).is_none() || text(&event.reason).starts_with("Vip")
        }
        // The list of the servers says whether it still fails.
        "Lease" if text(&event.reason) == "SnapshotFailed" => true,
        "Ingress" => cluster.ingresses.named(namespace, name).is_none(),
        _ => JUDGED_KINDS.contains(&kind) || JUDGED_GROUPS.contains(&group),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn a_warning_counts_while_it_is_repeated_and_no_later_state_contradicts_it() {
        let time = |minute: &str| format!("2026-01-01T00:{minute}Z");
        let pod = |name: &str, since: &str| {
            json!({"metadata": {"namespace": "n", "name": name},
                "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": time(since)}]}})
        };
        let mut cluster = cluster(&[]);
        cluster.pods = all(json!([pod("old", "00:00"), pod("recovered", "59:55")]));
        for (kind, name, count, first, last, expected) in [
            ("Widget", "w", 6, "58:00", "59:50", 1),
            ("Pod", "old", 6, "58:00", "59:50", 1),
            ("Widget", "stopped", 60, "58:00", "59:00", 0),
            ("Widget", "twice", 2, "58:00", "59:50", 0),
            ("Widget", "burst", 6, "59:50", "59:59", 0),
            ("Widget", "rare", 3, "00:00", "50:00", 0),
            ("Pod", "recovered", 6, "58:00", "59:50", 0),
            ("Pod", "deleted", 6, "58:00", "59:50", 0),
            ("ReplicaSet", "judged", 6, "58:00", "59:50", 0),
        ] {
            cluster.warnings = all(json!([{"metadata": {}, "reason": "R", "count": count,
                "involvedObject": {"kind": kind, "namespace": "n", "name": name},
                "firstTimestamp": time(first), "lastTimestamp": time(last)}]));
            let found = found(|report| check(&cluster, &Kinds::default(), report));
            assert_eq!(found, vec![format!("warning {kind} n/{name}: R"); expected], "{name}");
        }
    }
}
