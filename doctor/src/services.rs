//! Services: ports that nodes cannot give them, and why one has no endpoint. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `NoReadyPod`: None of the Service's or gateway's pods is ready.
//! - `UnknownTargetPort`: The pods do not declare the Service's `targetPort`.
//! - `PortConflict`: Another Service or program has the port on some node.
//! - `ExternalNameIsAddress`: The Service's `externalName` is an IP address.

mod addresses;
mod devices;
mod endpoint_nodes;
mod endpoint_ports;
mod reachability;

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::inspect::objects::{is_endpoint_ready, is_pod_ready, key, port, ports, service_of, title};
use crate::inspect::{Listed, Reported};
use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use litek8s_crds::policy::Port;
use litek8s_crds::{client_address, names};
use litek8s_podspec::is_terminal;
use litek8s_policy_compiler::named_ports;

use crate::{Area, Finding, Report, Severity, Snapshot};

/// The Services with a ready endpoint, as `namespace/name`.
pub(crate) fn served(slices: &Listed<EndpointSlice>) -> BTreeSet<String> {
    slices
        .iter()
        .filter(|slice| slice.endpoints.iter().flatten().any(is_endpoint_ready))
        .filter_map(service_of)
        .collect()
}

/// Where a Service's port leads on one pod.
pub(crate) fn target_port(entry: &ServicePort, pod: &Pod) -> Option<Port> {
    let protocol = port(entry.protocol.as_deref(), entry.port)?.protocol;
    match entry.target_port.as_ref()? {
        IntOrString::Int(number) => port(entry.protocol.as_deref(), *number),
        IntOrString::String(name) => named_ports(pod)
            .into_iter()
            .find_map(|(own, port)| (own == *name && port.protocol == protocol).then_some(port)),
    }
}

pub(crate) fn is_alias(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("ExternalName"))
}

/// Without one, its ports are often placeholders.
pub(crate) fn has_cluster_ip(service: &Service) -> bool {
    !is_alias(service) && service.spec.as_ref().is_some_and(|spec| spec.cluster_ip.as_deref() != Some("None"))
}

/// Whether it asks for an address or a port outside the cluster.
pub(crate) fn is_external(service: &Service) -> bool {
    [names::LABEL_INGRESS, names::LABEL_EGRESS].iter().any(|label| service.labels().contains_key(*label))
        || service.spec.as_ref().is_some_and(|spec| {
            matches!(spec.type_.as_deref(), Some("LoadBalancer" | "NodePort"))
                || spec.external_ips.as_ref().is_some_and(|all| !all.is_empty())
        })
}

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(services) = report.need(&cluster.services, Area::Services, "Services") else { return };
    report.summarize(Area::Services, format!("{} in total", services.len()));
    let mut unreachable = reachability::findings(cluster);
    for service in services.iter() {
        let is_explained =
            |found: &Finding| found.reason == "NoEndpoints" && unreachable.contains_key(&key(service));
        report.findings.extend(port_conflicts(service).filter(|found| !is_explained(found)));
    }
    report.findings.extend(addresses::taken(cluster));
    let Some(slices) = report.need(&cluster.slices, Area::Services, "the Services' endpoints") else {
        return;
    };
    let Some(pods) = report.need(&cluster.pods, Area::Services, "the Services' pods") else { return };
    let served = served(slices);
    for service in services.iter().filter(|service| !is_alias(service)) {
        let (key, selected) = (key(service), selected(service, pods));
        if let Some(finding) = unreachable.remove(&key) {
            report.add(finding);
        } else if !selected.is_empty() {
            report.findings.extend(backends(service, &selected, served.contains(&key)));
        }
    }
    report.findings.extend(endpoint_ports::findings(cluster));
    report.findings.extend(endpoint_nodes::findings(cluster));
    report.findings.extend(devices::findings(cluster));
    report.findings.extend(services.iter().flat_map(Reported::findings));
    report.findings.extend(services.iter().filter_map(alias_of_address));
    let preserving = services
        .iter()
        .filter(|service| client_address::is_requested(service) && service.findings().is_empty());
    if let count @ 1.. = preserving.count() {
        report.summarize(Area::Services, format!("{count} preserving the client's source IP"));
    }
}

pub(crate) fn finding(
    severity: Severity,
    service: &Service,
    reason: &str,
    message: impl Into<String>,
) -> Finding {
    Finding::new(severity, Area::Services, title(service), reason, message)
}

fn alias_of_address(service: &Service) -> Option<Finding> {
    let name = service.spec.as_ref()?.external_name.as_ref().filter(|_| is_alias(service))?;
    let message = format!(
        "the externalName {} is an IP address, but a CNAME record can only point to a name",
        name.parse::<IpAddr>().ok()?
    );
    Some(finding(Severity::Warning, service, "ExternalNameIsAddress", message).with_cure(
        "if pods look up this Service in DNS, use a Service without a selector and an \
                 EndpointSlice instead",
    ))
}

fn port_conflicts(service: &Service) -> impl Iterator<Item = Finding> {
    let kinds = [names::CONDITION_LOAD_BALANCER_PORTS, names::CONDITION_NODE_PORTS];
    let conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.filter(move |found| kinds.contains(&found.type_.as_str()) && found.status == "False").map(
        move |found| {
            let cure = match found.reason.as_str() {
                "PortConflict" => {
"give the Service another port or a VIP, or free the port on the nodes that the message names"
}
                "NoNodes" => "check that at least one node is ready and runs without --disable-loadbalancer-ports",
                _ => "",
            };
            finding(Severity::Error, service, &found.reason, &found.message).with_cure(cure)
        },
    )
}

/// The unfinished pods that a Service selects.
pub(crate) fn selected<'a>(service: &Service, pods: &'a Listed<Pod>) -> Vec<&'a Pod> {
    let Some(selector) = service.spec.as_ref().and_then(|spec| spec.selector.as_ref()) else {
        return Vec::new();
    };
    let mut selected = pods.with_labels(&service.namespace().unwrap_or_default(), selector);
    selected.retain(|pod| !is_terminal(pod));
    selected
}

/// What keeps the pods that a Service selects from serving it.
fn backends(service: &Service, selected: &[&Pod], served: bool) -> Option<Finding> {
    let warning = |reason, message: String, cure: &str| {
        Some(finding(Severity::Warning, service, reason, message).with_cure(cure))
    };
    for port in ports(service) {
        if let Some(IntOrString::String(name)) = &port.target_port
            && selected.iter().all(|pod| target_port(port, pod).is_none())
        {
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            let message = format!(
                "port {} targets the {protocol} port named {name}, but none of the Service's pods has \
                 that port",
                port.port
            );
            let named = selected.iter().flat_map(|pod| named_ports(pod));
            let named = BTreeSet::from_iter(named.map(|(name, port)| format!("{name} ({port})")));
            let cure = match named.is_empty() {
                true => "correct targetPort, or give the container's port that name".to_owned(),
                false => format!("set targetPort and protocol to {}", Vec::from_iter(named).join(" or ")),
            };
            return warning("UnknownTargetPort", message, &cure);
        }
    }
    match selected.iter().find(|pod| is_pod_ready(pod)) {
        _ if served => None,
        None => warning(
            "NoReadyPod",
            "none of the Service's pods is ready".to_owned(),
            "wait for the pods to start",
        )
        .map(|found| found.following(selected.iter().map(|pod| title(*pod)))),
        Some(pod) => warning(
            "NoEndpoints",
            format!("the Service has no endpoint, although pod {} is ready", pod.name_any()),
            "if this persists, check that the pod has an address in one of the Service's ipFamilies",
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn a_service_without_a_backend_is_told_why() {
        let service = |name: &str, app: &str, target: Value| {
            json!({"metadata": {"namespace": "n", "name": name},
                "spec": {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": target}]}})
        };
        let pod = |app: &str, ready: &str| {
            json!({"metadata": {"namespace": "n", "name": app, "labels": {"app": app}},
                "spec": {"containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 80}]}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]}})
        };
        let conflict = json!({"metadata": {"namespace": "n", "name": "ssh"}, "status": {"conditions": [
            {"type": names::CONDITION_LOAD_BALANCER_PORTS, "status": "False", "reason": "PortConflict", "message": "m",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
        let mut cluster = cluster(&[]);
        cluster.pods = all(json!([pod("up", "True"), pod("down", "False")]));
        cluster.slices =
            all(json!([{"metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "well"}},
            "addressType": "IPv4", "endpoints": [{"addresses": ["10.42.0.2"]}]}]));
        cluster.services = all(json!([
            service("well", "up", json!("http")),
            service("typo", "pu", json!(80)),
            service("port", "up", json!("web")),
            service("down", "down", json!(80)),
            service("family", "up", json!(80)),
            conflict,
        ]));
        let expected = [
            "error Service n/ssh: PortConflict",
            "warning Service n/port: UnknownTargetPort",
            "warning Service n/down: NoReadyPod",
            "warning Service n/family: NoEndpoints",
        ];
        assert_eq!(found(|report| check(&cluster, report)), expected);
        assert_eq!(
            found(|report| crate::podless_services::check(&cluster, report)),
            ["warning Service n/typo: NoPodSelected"]
        );
    }
}
