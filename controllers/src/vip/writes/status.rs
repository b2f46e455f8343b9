//! Turns reports into status objects.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, PortStatus, Service};
use litek8s_crds::{VipConfigStatus, VipNetworkStatus, names};
use serde_json::{Value, json};

use crate::runtime::condition;
use crate::vip::inputs::request::Request;
use crate::vip::placement::report::{ConfigReport, NetworkReport, ServiceReport};

/// How many ports a status lists over all of its addresses. The first address lists them in any case.
const MAX_PORT_ENTRIES: usize = 4096;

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

/// The conditions, counts and warnings in the status of a VipNetwork.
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
        ..VipNetworkStatus::default()
    }
}

/// The fields of a Service's status that this controller owns; `None` when they are already as they should be.
pub(crate) fn service(
    report: &ServiceReport,
    service: &Service,
    request: Option<&Request>,
    now: Timestamp,
) -> Option<Value> {
    let before = service.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let generation = service.metadata.generation;
    let wanted = condition(names::CONDITION_VIPS_READY, &report.verdict, generation, before, now);
    let ingress = request.map(|request| ingress(report, service, request));
    if before.contains(&wanted) && ingress.as_ref().is_none_or(|ingress| has_ingress(service, ingress)) {
        return None;
    }
    let mut status = json!({ "conditions": [wanted] });
    if let Some(ingress) = ingress {
        status["loadBalancer"] = json!({ "ingress": ingress });
    }
    Some(status)
}

/// Whether a Service's status has these entries. Servers before Kubernetes 1.30 drop `ipMode`.
pub(crate) fn has_ingress(service: &Service, wanted: &[LoadBalancerIngress]) -> bool {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let present = balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default();
    wanted.iter().map(|one| (&one.ip, &one.ports)).eq(present.iter().map(|one| (&one.ip, &one.ports)))
}

/// The ports tell the next decision and the proxies who had a port of a shared address first. A Service with an ignored
/// annotation gets none, because that is how it is recognised.
pub(crate) fn ingress(
    report: &ServiceReport,
    service: &Service,
    request: &Request,
) -> Vec<LoadBalancerIngress> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()).map(|port| PortStatus {
        port: port.port,
        protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
        error: None,
    });
    let ports: Vec<PortStatus> = ports.filter(|_| request.ignored.is_none()).collect();
    let entries = report.placed.iter().enumerate().map(|(position, ip)| LoadBalancerIngress {
        ip: Some(ip.to_string()),
        ip_mode: Some("VIP".to_owned()),
        ports: (!ports.is_empty() && position * ports.len() < MAX_PORT_ENTRIES).then(|| ports.clone()),
        hostname: None,
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use litek8s_crds::VipService;

    use super::*;
    use crate::runtime::Verdict;
    use crate::vip::fixture::at;
    use crate::vip::inputs::request::has_condition;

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
        let request = Request::default();
        let first =
            service(&report(true, &["203.0.113.10"]), &Service::default(), Some(&request), at(1)).unwrap();
        assert_eq!(first["loadBalancer"]["ingress"][0]["ip"], "203.0.113.10");
        let written = with(&first);
        assert!(has_condition(&written) && !has_condition(&Service::default()));
        assert_eq!(service(&report(true, &["203.0.113.10"]), &written, Some(&request), at(9)), None);
        assert!(service(&report(true, &[]), &written, Some(&request), at(9)).is_some());
        assert!(service(&report(false, &["203.0.113.10"]), &written, Some(&request), at(9)).is_some());
    }
}
