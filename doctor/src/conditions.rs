//! The failed conditions of objects that no other check knows. Their controllers' words are quoted, and no fix is
//! made up. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `ConditionFailed`: A condition without a reason of its own keeps failing.
//!
//! # Reasons: doctor: not checked
//!
//! - `KindsNotChecked`: Some kinds of resources could not be listed.

use std::collections::BTreeMap;

use crate::inspect::objects::controller;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::events::{excerpt, with_words};
use crate::evidence::{Kinds, Object};
use crate::{Area, Finding, Report, Severity};

/// How long a controller may take to set an object up. An autoscaler waits for two scrapes.
pub(crate) const GRACE: SignedDuration = SignedDuration::from_secs(45);
/// The types that must be true, by the API conventions, kstatus, the Gateway API and the autoscaler. The more
/// specific ones come first.
const POSITIVE: &str =
    "Accepted ResolvedRefs Programmed AbleToScale ScalingActive Synced Reconciled Healthy Available Ready";
/// The ends of the types that must not be true.
const NEGATIVE: &str = "Degraded Stalled Failed Failure Error";
/// Parts of the reasons with which an object is idle on purpose.
const INTENDED: &str = "Disabled Suspend Paused Stopped Hibernat Completed";
const MAX_UNREAD: usize = 5;

pub(crate) fn check(kinds: &Kinds, now: Timestamp, report: &mut Report) {
    let failed = Vec::from_iter(kinds.objects.iter().filter_map(|one| Some((one, finding(one, now)?))));
    let mut by_owner = BTreeMap::<&str, Vec<String>>::new();
    for (object, _) in &failed {
        if let Some(owner) = controller(&object.metadata) {
            by_owner.entry(&owner.uid).or_default().push(object.title.clone());
        }
    }
    for (object, finding) in failed {
        // An owner waits for what it has made, and an autoscaler for its pods.
        let owned = by_owner.remove(object.metadata.uid.as_deref().unwrap_or_default()).unwrap_or_default();
        report.needs.extend(object.scales.clone().map(|workload| (workload, object.title.clone())));
        report.add(finding.following(owned).following(object.scales.clone()));
    }
    if !kinds.unread.is_empty() {
        let mut names = kinds.unread[..kinds.unread.len().min(MAX_UNREAD)].join(", ");
        if let more @ 1.. = kinds.unread.len().saturating_sub(MAX_UNREAD) {
            names.push_str(&format!(" and {more} more"));
        }
        let message = format!(
            "these kinds were not fully listed, because a permission is missing or a limit was reached: \
             {names}"
        );
        report.add(Finding::new(
            Severity::Unchecked,
            Area::Runtime,
            "other kinds",
            "KindsNotChecked",
            message,
        ));
    }
}

fn text<'a>(condition: &'a Value, field: &str) -> &'a str {
    condition[field].as_str().unwrap_or_default()
}

fn changed(condition: &Value) -> Option<Timestamp> {
    text(condition, "lastTransitionTime").parse().ok()
}

/// When one of an object's conditions last changed.
pub(crate) fn last_change(object: &Object) -> Option<Timestamp> {
    object.conditions.iter().filter_map(changed).max()
}

/// The rank of a condition that has failed; the lowest says the most.
fn rank(condition: &Value) -> Option<usize> {
    let kind = text(condition, "type");
    match text(condition, "status") {
        _ if INTENDED.split(' ').any(|part| text(condition, "reason").contains(part)) => None,
        "False" => POSITIVE.split(' ').position(|one| one == kind).map(|position| position + 1),
        "True" if !kind.starts_with("No") => NEGATIVE.split(' ').any(|end| kind.ends_with(end)).then_some(0),
        _ => None,
    }
}

fn finding(object: &Object, now: Timestamp) -> Option<Finding> {
    let metadata = Some(&object.metadata).filter(|metadata| metadata.deletion_timestamp.is_none())?;
    let lasts = |condition: &&Value| {
        let since = changed(condition).or(metadata.creation_timestamp.as_ref().map(|time| time.0));
        let observed = condition["observedGeneration"].as_i64();
        since.is_some_and(|since| now.duration_since(since) > GRACE)
            && observed.is_none_or(|observed| Some(observed) >= metadata.generation)
    };
    let failed = object.conditions.iter().filter(lasts).filter_map(|one| Some((rank(one)?, one)));
    let (_, condition) = failed.min_by_key(|(rank, _)| *rank)?;
    let [kind, status, reason, words] =
        ["type", "status", "reason", "message"].map(|field| text(condition, field));
    let message = excerpt(&format!("{kind} is {status}"));
    let reason = if reason.is_empty() { "ConditionFailed" } else { reason };
    let finding = Finding::new(Severity::Warning, Area::Runtime, &object.title, &excerpt(reason), message);
    Some(with_words(finding, words))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{cluster, found};

    fn condition([kind, status, reason, minute]: [&str; 4]) -> Value {
        json!({"type": kind, "status": status, "reason": reason, "lastTransitionTime": format!("2026-01-01T00:{minute}Z")})
    }

    fn kinds(objects: &[Value]) -> Kinds {
        Kinds {
            objects: objects.iter().filter_map(|one| Object::new("Widget", one)).collect(),
            unread: Vec::new(),
        }
    }

    #[test]
    fn only_a_lasting_unintended_failure_of_the_present_generation_counts() {
        let mut outdated = condition(["Ready", "False", "R", "00:00"]);
        outdated["observedGeneration"] = 1.into();
        for (condition, count) in [
            (condition(["Ready", "False", "R", "00:00"]), 1),
            (condition(["SyncFailed", "True", "R", "00:00"]), 1),
            (condition(["Ready", "True", "R", "00:00"]), 0),
            (condition(["Ready", "False", "R", "59:50"]), 0),
            (condition(["Degraded", "False", "R", "00:00"]), 0),
            (condition(["DisruptionAllowed", "False", "R", "00:00"]), 0),
            (condition(["ScalingActive", "False", "ScalingDisabled", "00:00"]), 0),
            (outdated, 0),
            (json!("no object"), 0),
        ] {
            for status in
                [json!({"conditions": [condition]}), json!({"parents": [{"conditions": [condition]}]})]
            {
                let kinds = kinds(&[json!({"metadata": {"name": "w", "generation": 2}, "status": status})]);
                let found = found(|report| check(&kinds, cluster(&[]).now, report));
                assert_eq!(found, vec!["warning Widget w: R"; count], "{status}");
            }
        }
    }

    #[test]
    fn an_owner_is_listed_below_what_it_has_made() {
        let status = json!({"conditions": [condition(["Ready", "False", "R", "00:00"])]});
        let owners = json!([{"uid": "u", "controller": true}]);
        let kinds = kinds(&[
            json!({"metadata": {"name": "owner", "uid": "u"}, "status": status}),
            json!({"metadata": {"name": "part", "ownerReferences": owners}, "status": status}),
        ]);
        let mut report = Report::default();
        check(&kinds, cluster(&[]).now, &mut report);
        let [found] = &Finding::group(report.findings)[..] else { panic!("not one finding") };
        assert_eq!((&*found.object, &*found.cure), ("Widget part", ""));
    }
}
