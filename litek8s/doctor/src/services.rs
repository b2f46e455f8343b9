//! Services: ports that nodes cannot give them, and why one has no endpoint. Pure.

mod reachability;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use litek8s_controllers::inspect::objects::{
    containers, is_endpoint_ready, is_pod_ready, key, service_of, title,
};
use litek8s_controllers::inspect::{Listed, Reported};
use litek8s_crds::{client_address, names};
use litek8s_podspec::is_terminal;

use crate::workloads::{self, Workload, selects};
use crate::{Area, Finding, Report, Severity, Snapshot};

/// The Services with a ready endpoint, as `namespace/name`.
pub(crate) fn served(slices: &Listed<EndpointSlice>) -> BTreeSet<String> {
    slices
        .iter()
        .filter(|slice| slice.endpoints.iter().flatten().any(is_endpoint_ready))
        .filter_map(service_of)
        .collect()
}

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(services) = report.need(&cluster.services, Area::Services, "Services") else { return };
    report.summarize(Area::Services, format!("{} in all", services.len()));
    let mut unreachable = reachability::findings(cluster);
    for service in services.iter() {
        let is_explained =
            |found: &Finding| found.reason == "NoEndpoints" && unreachable.contains_key(&key(service));
        report.findings.extend(port_conflicts(service).filter(|found| !is_explained(found)));
    }
    let Some(slices) = report.need(&cluster.slices, Area::Services, "the Services' endpoints") else {
        return;
    };
    let Some(pods) = report.need(&cluster.pods, Area::Services, "the Services' pods") else { return };
    let (served, workloads) = (served(slices), workloads::all(cluster));
    for service in services.iter() {
        let key = key(service);
        report.findings.extend(
            unreachable.remove(&key).or_else(|| backends(service, pods, &workloads, served.contains(&key))),
        );
    }
    report.findings.extend(services.iter().flat_map(Reported::findings));
    let preserving = services
        .iter()
        .filter(|service| client_address::is_requested(service) && service.findings().is_empty());
    if let count @ 1.. = preserving.count() {
        report.summarize(Area::Services, format!("{count} with the client's address"));
    }
}

fn finding(severity: Severity, service: &Service, reason: &str, message: impl Into<String>) -> Finding {
    Finding::new(severity, Area::Services, title(service), reason, message)
}

fn port_conflicts(service: &Service) -> impl Iterator<Item = Finding> {
    let kinds = [names::CONDITION_LOAD_BALANCER_PORTS, names::CONDITION_NODE_PORTS];
    let conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.filter(move |found| kinds.contains(&found.type_.as_str()) && found.status == "False").map(
        move |found| {
            let cure = match found.reason.as_str() {
                "PortConflict" => "free the port there or give the Service another; the other nodes serve it",
                "NoNodes" => "see whether a node is ready and runs without --disable-loadbalancer-ports",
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

/// What keeps the pods that a Service selects from serving it. The endpoints of one without a selector are its owner's.
fn backends(
    service: &Service,
    pods: &Listed<Pod>,
    workloads: &[Workload<'_>],
    served: bool,
) -> Option<Finding> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"))?;
    let selected = selected(service, pods);
    let warning = |reason, message: String, cure: &str| {
        Some(finding(Severity::Warning, service, reason, message).with_cure(cure))
    };
    if selected.is_empty() {
        return no_pod(service, pods, workloads).filter(|_| !served);
    }
    let named: BTreeSet<&String> = selected
        .iter()
        .flat_map(|pod| containers(pod))
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| port.name.as_ref())
        .collect();
    for port in spec.ports.iter().flatten() {
        if let Some(IntOrString::String(name)) = &port.target_port
            && !named.contains(name)
        {
            let message =
                format!("port {} leads to the port named {name}, which none of its pods has", port.port);
            return warning("UnknownTargetPort", message, "correct targetPort, or name the container's port");
        }
    }
    match selected.iter().find(|pod| is_pod_ready(pod)) {
        _ if served => None,
        None => warning("NoReadyPod", "none of its pods is ready".to_owned(), "wait for them to start")
            .map(|found| found.following(selected.iter().map(|pod| title(*pod)))),
        Some(pod) => warning(
            "NoEndpoints",
            format!("it has no endpoint, although pod {} is ready", pod.name_any()),
            "if that lasts, see whether the pod has an address of the Service's ipFamilies",
        ),
    }
}

fn no_pod(service: &Service, pods: &Listed<Pod>, workloads: &[Workload<'_>]) -> Option<Finding> {
    let selector = service.spec.as_ref()?.selector.as_ref().filter(|selector| !selector.is_empty())?;
    let labels: Vec<String> = selector.iter().map(|(label, value)| format!("{label}={value}")).collect();
    let message = format!("no pod in its namespace has the labels {}", labels.join(","));
    let workload = workloads.iter().find(|workload| workload.backs(service));
    let elsewhere = pods.iter().find(|pod| !is_terminal(pod) && selects(service, pod.labels()));
    let cure = match (workload, elsewhere) {
        (Some(idle), _) if idle.wanted == 0 => {
            format!("{} wants no pod: scale it up, or let it fit a node", idle.title)
        }
        (None, Some(pod)) => format!("{} has them: create the Service in that namespace", title(pod)),
        _ => "correct the selector, or start the pods".to_owned(),
    };
    let found = finding(Severity::Warning, service, "NoPodSelected", message).with_cure(cure);
    Some(found.following(workload.map(|workload| workload.title.clone())))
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
            "WRONG Service n/ssh: PortConflict",
            "look Service n/typo: NoPodSelected",
            "look Service n/port: UnknownTargetPort",
            "look Service n/down: NoReadyPod",
            "look Service n/family: NoEndpoints",
        ];
        assert_eq!(found(|report| check(&cluster, report)), expected);
    }
}
