//! Admission webhooks whose Service cannot answer. They are never called from here. Pure.
//!
//! # Reasons: doctor: servers
//!
//! - `WebhookUnavailable`: An admission webhook's Service is missing, lacks the port, or has no ready endpoint.

use std::collections::BTreeSet;

use crate::inspect::objects::{key, ports, title};
use serde_json::Value;

use crate::evidence::{Kinds, Object};
use crate::services::{is_alias, served};
use crate::{Area, Finding, Report, Severity, Snapshot};

/// Runs after the checks of the workloads, and needs the Services and EndpointSlices of all namespaces.
pub(crate) fn check(cluster: &Snapshot, kinds: &Kinds, report: &mut Report) {
    let served = served(&cluster.slices);
    for object in &kinds.objects {
        let broken = |webhook| Some((webhook, finding(cluster, &served, object, webhook)?));
        let broken = Vec::from_iter(object.webhooks.iter().filter_map(broken));
        for (webhook, _) in &broken {
            let refusal = format!("failed calling webhook {}", webhook["name"]);
            for found in report.findings.iter_mut().filter(|found| found.message.contains(&refusal)) {
                *found = found.clone().following([object.title.clone()]);
            }
        }
        let findings = broken.into_iter().map(|(_, finding)| finding);
        report.findings.extend(findings.min_by_key(|finding| finding.severity));
    }
}

fn finding(
    cluster: &Snapshot,
    served: &BTreeSet<String>,
    object: &Object,
    webhook: &Value,
) -> Option<Finding> {
    let rules = webhook["rules"].as_array().filter(|rules| !rules.is_empty())?;
    let resources = rules.iter().flat_map(|rule| rule["resources"].as_array().into_iter().flatten());
    let resources = Vec::from_iter(BTreeSet::from_iter(resources.filter_map(Value::as_str))).join(", ");
    let reference = &webhook["clientConfig"]["service"];
    let (namespace, name) = (reference["namespace"].as_str()?, reference["name"].as_str()?);
    let port = reference["port"].as_i64().unwrap_or(443);
    let is_required = webhook["failurePolicy"] != "Ignore";
    let found = |severity, lack: &str| {
        let outcome = if is_required { "the API refuses" } else { "the webhook is skipped for" };
        let message = format!(
            "the Service {namespace}/{name} of the webhook {} {lack}, so {outcome} the matching requests \
             for {resources}",
            webhook["name"].as_str().unwrap_or_default()
        );
        Finding::new(severity, Area::Servers, &object.title, "WebhookUnavailable", message)
    };
    let lasting = if is_required { Severity::Error } else { Severity::Warning };
    let Some(service) = cluster.services.named(namespace, name) else {
        let fix = "reinstall the application that served the webhook; if you removed it on purpose, delete \
             this webhook configuration too";
        return Some(found(lasting, "does not exist").with_cure(fix));
    };
    if is_alias(service) {
        None
    } else if ports(service).all(|own| i64::from(own.port) != port) {
        let offered = Vec::from_iter(ports(service).map(|own| own.port.to_string())).join(" or ");
        let fix = format!("set clientConfig.service.port to {offered}");
        Some(found(lasting, &format!("has no port {port}")).with_cure(fix))
    } else {
        let is_down = !served.contains(&key(service));
        is_down.then(|| found(Severity::Warning, "has no ready endpoint").following([title(service)]))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn a_webhook_is_an_error_if_it_is_required_and_cannot_come_back_by_itself() {
        let service =
            |name| json!({"metadata": {"namespace": "n", "name": name}, "spec": {"ports": [{"port": 443}]}});
        let mut cluster = cluster(&[]);
        cluster.services = all(json!(["up", "down"].map(service)));
        cluster.slices =
            all(json!([{"metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "up"}},
            "endpoints": [{"addresses": ["10.42.0.2"]}]}]));
        for (name, port, policy, expected) in [
            ("up", 443, "Fail", None),
            ("up", 8443, "Fail", Some("error")),
            ("gone", 443, "Fail", Some("error")),
            ("gone", 443, "Ignore", Some("warning")),
            ("down", 443, "Fail", Some("warning")),
        ] {
            let webhook = json!({"name": "w", "failurePolicy": policy, "rules": [{"resources": ["pods"]}],
                "clientConfig": {"service": {"namespace": "n", "name": name, "port": port}}});
            let object = Object::new("Hooks", &json!({"metadata": {"name": "h"}, "webhooks": [webhook]}));
            let kinds = Kinds { objects: Vec::from_iter(object), unread: Vec::new() };
            let expected = Vec::from_iter(expected.map(|mark| format!("{mark} Hooks h: WebhookUnavailable")));
            assert_eq!(found(|report| check(&cluster, &kinds, report)), expected, "{webhook}");
        }
    }
}
