//! The pods that ask for a fence and have none, so that they would not fail over. Pure.
//!
//! # Reasons: doctor: nodes
//!
//! - `NotFenced`: The pod asks for a fence, but would not fail over.

use crate::inspect::objects::{is_pod_ready, title};
use k8s_openapi::api::core::v1::Pod;
use litek8s_protocol::fence::{self, ANNOTATION_FENCE};

use crate::{Area, Finding, Report, Severity, Snapshot};

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    report.findings.extend(cluster.active_pods().filter(|pod| is_pod_ready(pod)).filter_map(unfenced));
}

fn unfenced(pod: &Pod) -> Option<Finding> {
    let node = pod.spec.as_ref()?.node_name.as_ref()?;
    pod.metadata.annotations.as_ref()?.get(ANNOTATION_FENCE).filter(|value| *value != "false")?;
    let cause = match fence::condition(pod) {
        _ if fence::is_acknowledged(pod) => return None,
        Some(condition) => condition.message.clone()?,
        None => format!("{node} has not acknowledged {ANNOTATION_FENCE}, which needs a litek8s agent"),
    };
    let message = format!("the pod would not fail over: {cause}");
    Some(Finding::new(Severity::Warning, Area::Runtime, title(pod), "NotFenced", message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_request_without_an_acknowledgement_is_found() {
        let answer =
            |status| json!([{"type": fence::CONDITION_FENCED, "status": status, "message": "a local claim"}]);
        for (value, conditions, expected) in [
            ("false", json!([]), None),
            ("true", answer("True"), None),
            ("true", answer("False"), Some("claim")),
            ("true", json!([]), Some("agent")),
        ] {
            let pod = json!({"metadata": {"annotations": {ANNOTATION_FENCE: value}},
                "spec": {"nodeName": "a"}, "status": {"conditions": conditions}});
            let found = unfenced(&serde_json::from_value(pod).unwrap());
            assert_eq!(found.as_ref().and_then(|it| it.message.rsplit(' ').next()), expected);
        }
    }
}
