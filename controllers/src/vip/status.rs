//! Turns reports into status objects.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use litek8s_crds::{VipConfigStatus, VipNetworkStatus, names};
use serde_json::{Value, json};

use super::report::{ConfigReport, NetworkReport, ServiceReport};
use crate::runtime::condition;

/// The status of the VipConfig.
pub(crate) fn config(report: &ConfigReport, before: &VipConfigStatus, now: Timestamp) -> VipConfigStatus {
    let generation = Some(report.generation);
    let condition = |kind, verdict| condition(kind, verdict, generation, &before.conditions, now);
    VipConfigStatus {
        observed_generation: generation,
        conditions: vec![
            condition(names::CONDITION_ACCEPTED, &report.verdict),
            condition(names::CONDITION_READY, &report.ready),
            condition(names::CONDITION_DEGRADED, &report.degraded),
        ],
        accepted: report.accepted.clone(),
    }
}

/// The status of a VipNetwork.
pub(crate) fn network(report: &NetworkReport, before: &VipNetworkStatus, now: Timestamp) -> VipNetworkStatus {
    let generation = Some(report.generation);
    let condition = |kind, verdict| condition(kind, verdict, generation, &before.conditions, now);
    VipNetworkStatus {
        observed_generation: generation,
        conditions: vec![
            condition(names::CONDITION_ACCEPTED, &report.accepted),
            condition(names::CONDITION_READY, &report.ready),
            condition(names::CONDITION_DEGRADED, &report.degraded),
        ],
        used_addresses: report.used,
        free_addresses: report.free,
        warnings: report.warnings.clone(),
    }
}

/// The fields of a Service's status that this controller owns; `None` when they are already as they should be.
pub(crate) fn service(
    report: &ServiceReport,
    service: &Service,
    load_balancer: bool,
    now: Timestamp,
) -> Option<Value> {
    let before = service.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let generation = service.metadata.generation;
    let wanted = condition(names::CONDITION_VIPS_READY, &report.verdict, generation, before, now);
    let addresses: Vec<String> = report.placed.iter().map(ToString::to_string).collect();
    let said = before.contains(&wanted);
    if said && (!load_balancer || addresses == ingress(service)) {
        return None;
    }
    let mut status = json!({ "conditions": [wanted] });
    if load_balancer {
        let ingress: Vec<Value> = addresses.iter().map(|ip| json!({ "ip": ip, "ipMode": "VIP" })).collect();
        status["loadBalancer"] = json!({ "ingress": ingress });
    }
    Some(status)
}

/// Whether a Service that no longer asks for VIPs still has this controller's condition.
pub(crate) fn left_over(service: &Service) -> bool {
    let conditions = service.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == names::CONDITION_VIPS_READY)
}

fn ingress(service: &Service) -> Vec<String> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = balancer.and_then(|balancer| balancer.ingress.as_ref());
    ingress.into_iter().flatten().filter_map(|ingress| ingress.ip.clone()).collect()
}

#[cfg(test)]
mod tests {
    use litek8s_crds::VipService;

    use super::super::fixture::at;
    use super::*;
    use crate::runtime::Verdict;

    fn report(good: bool, placed: &[&str]) -> ServiceReport {
        ServiceReport {
            key: VipService { namespace: "shop".into(), name: "web".into() },
            uid: "u".into(),
            verdict: Verdict::new(good, "Reason", "words"),
            placed: placed.iter().map(|ip| ip.parse().unwrap()).collect(),
            addresses: Vec::new(),
        }
    }

    fn with(status: &Value) -> Service {
        serde_json::from_value(json!({ "metadata": { "name": "web" }, "status": status })).unwrap()
    }

    #[test]
    fn what_did_not_change_is_not_written() {
        let first = service(&report(true, &["203.0.113.10"]), &Service::default(), true, at(1)).unwrap();
        assert_eq!(first["loadBalancer"]["ingress"][0]["ip"], "203.0.113.10");
        let written = with(&first);
        assert!(left_over(&written) && !left_over(&Service::default()));
        assert_eq!(service(&report(true, &["203.0.113.10"]), &written, true, at(9)), None);
        assert!(service(&report(true, &[]), &written, true, at(9)).is_some());
        assert!(service(&report(false, &["203.0.113.10"]), &written, true, at(9)).is_some());
    }
}
