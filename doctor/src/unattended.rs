//! Objects on which no controller has acted. Pure.
//!
//! # Reasons: doctor: workloads
//!
//! - `NotObserved`: No controller has acted on the object's current spec.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `NoLoadBalancer`: No controller of its class has given the LoadBalancer an address.
//!
//! # Reasons: doctor: not checked
//!
//! - `NoStatus`: No controller has written a status for the object.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use litek8s_crds::names;

use crate::conditions::GRACE;
use crate::events::with_words;
use crate::evidence::{Kinds, Object, Progress};
use crate::{Area, Finding, Report, Severity, Snapshot, services};

/// Runs last: whatever a controller has said about an object tells more.
pub(crate) fn check(cluster: &Snapshot, kinds: &Kinds, report: &mut Report) {
    let balancers = cluster.services.iter().filter_map(|one| without_address(one, cluster.now));
    let others = kinds.objects.iter().filter_map(|one| waiting(one, cluster.now));
    let failing = report.failing();
    for found in balancers.chain(others).filter(|found| !failing.contains(&found.object)) {
        if found.severity == Severity::Unchecked { report.chain_only.push(found) } else { report.add(found) }
    }
}

/// The checks of the VIPs judge a Service without a class, or with ours.
fn without_address(service: &Service, now: Timestamp) -> Option<Finding> {
    let class = service.spec.as_ref()?.load_balancer_class.as_deref()?;
    let addresses =
        service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let waits = class != names::LOAD_BALANCER_CLASS
        && addresses.is_none_or(Vec::is_empty)
        && service.metadata.deletion_timestamp.is_none()
        && now.duration_since(service.creation_timestamp()?.0) > GRACE;
    waits.then(|| {
        let message =
            format!("no controller for the loadBalancerClass {class} has given the Service an address");
        services::finding(Severity::Warning, service, "NoLoadBalancer", message).with_cure(
            "check that the controller for that class is installed and running; to change the class, \
             recreate the Service",
        )
    })
}

fn waiting(object: &Object, now: Timestamp) -> Option<Finding> {
    let since = object.written.filter(|since| now.duration_since(*since) > GRACE)?;
    let (severity, reason, message) = match &object.progress {
        _ if object.metadata.deletion_timestamp.is_some() => return None,
        Progress::Current => return None,
        // Some kinds never get one.
        Progress::NoStatus => (
            Severity::Unchecked,
            "NoStatus",
            format!("no controller has written a status for this object since {since:.0}"),
        ),
        Progress::Pending(_) => {
            (Severity::Warning, "NotObserved", "no controller has accepted this object".to_owned())
        }
        Progress::Behind { observed, present } => (
            Severity::Warning,
            "NotObserved",
            format!("the status describes generation {observed}, but the spec is at generation {present}"),
        ),
    };
    let cure = "check that a controller for this kind is installed and running, and read its log";
    let words = if let Progress::Pending(words) = &object.progress { words.as_str() } else { "" };
    Some(
        with_words(Finding::new(severity, Area::Runtime, &object.title, reason, message), words)
            .with_cure(cure),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn a_load_balancer_of_another_class_gets_time_for_its_address() {
        let mut cluster = cluster(&[]);
        for (class, minute, ingress, count) in [
            ("example.com/other", "00:00", json!([]), 1),
            ("example.com/other", "59:50", json!([]), 0),
            ("example.com/other", "00:00", json!([{"ip": "192.0.2.1"}]), 0),
            (names::LOAD_BALANCER_CLASS, "00:00", json!([]), 0),
        ] {
            let created = format!("2026-01-01T00:{minute}Z");
            cluster.services =
                all(json!([{"metadata": {"namespace": "n", "name": "s", "creationTimestamp": created},
                "spec": {"loadBalancerClass": class}, "status": {"loadBalancer": {"ingress": ingress}}}]));
            let found = found(|report| check(&cluster, &Kinds::default(), report));
            assert_eq!(found, vec!["warning Service n/s: NoLoadBalancer"; count]);
        }
    }

    #[test]
    fn a_status_may_lag_after_a_change_and_while_its_object_is_suspended() {
        let pending = json!({"conditions": [{"type": "Accepted", "status": "Unknown", "reason": "Pending"}]});
        for (minute, suspend, status, count) in [
            ("00:00", false, json!({"observedGeneration": 1}), 1),
            ("00:00", false, pending, 1),
            ("59:50", false, json!({"observedGeneration": 1}), 0),
            ("00:00", true, json!({"observedGeneration": 1}), 0),
            ("00:00", false, json!({"observedGeneration": 2}), 0),
            ("00:00", false, json!({}), 0),
        ] {
            let fields = json!([{"time": format!("2026-01-01T00:{minute}Z")}]);
            let object = json!({"metadata": {"name": "w", "generation": 2, "managedFields": fields},
                "spec": {"suspend": suspend}, "status": status});
            let kinds = Kinds { objects: Vec::from_iter(Object::new("Widget", &object)), unread: Vec::new() };
            let found = found(|report| check(&cluster(&[]), &kinds, report));
            assert_eq!(found, vec!["warning Widget w: NotObserved"; count], "{object}");
        }
    }
}
