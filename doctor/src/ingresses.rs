//! Ingresses that no controller serves, that lack their certificate, or that lead nowhere. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `NoIngressController`, `ControllerNotReady`: No controller serves the Ingress, or its controller has no ready
//!   pod.
//! - `NoBackend`, `NoBackendPort`, `BackendFails`: The Ingress's Service is missing, lacks the port, or is failing.
//! - `NoTLSSecret`: The Ingress's TLS Secret does not exist.
//!
//! # Reasons: doctor: not checked
//!
//! - `SecretNotChecked`, `ControllerNotChecked`: The Ingress's Secret cannot be read, or its controller cannot be
//!   identified.

mod controllers;

use std::collections::BTreeSet;

use crate::inspect::objects::{ports, title};
use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::networking::v1::{Ingress, IngressServiceBackend};
use kube::ResourceExt;

use crate::{Area, Finding, Report, Severity, Snapshot, workloads};
pub(crate) use controllers::Controllers;

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

fn class_name(ingress: &Ingress) -> Option<&String> {
    ingress.spec.as_ref()?.ingress_class_name.as_ref().or(ingress.annotations().get(CLASS_ANNOTATION))
}

pub(crate) fn backends(ingress: &Ingress) -> impl Iterator<Item = &IngressServiceBackend> {
    let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
    let paths = rules.flat_map(|rule| &rule.http).flat_map(|http| &http.paths);
    let default = ingress.spec.iter().flat_map(|spec| &spec.default_backend);
    paths.map(|path| &path.backend).chain(default).flat_map(|backend| &backend.service)
}

/// The titles of the Services that an Ingress names.
pub(crate) fn services(ingress: &Ingress) -> impl Iterator<Item = String> {
    backends(ingress).map(move |backend| service_title(ingress, backend))
}

pub(crate) fn service_title(ingress: &Ingress, backend: &IngressServiceBackend) -> String {
    format!("Service {}/{}", ingress.namespace().unwrap_or_default(), backend.name)
}

/// The port of its Service that a backend names.
pub(crate) fn backend_port<'a>(
    service: &'a Service,
    backend: &IngressServiceBackend,
) -> Option<&'a ServicePort> {
    let wanted = backend.port.as_ref()?;
    ports(service)
        .find(|port| wanted.number == Some(port.port) || (wanted.name.is_some() && wanted.name == port.name))
}

/// Runs after the checks of the Services, whose findings it refers to.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(ingresses) = report.need(&cluster.ingresses, Area::Services, "Ingresses") else { return };
    let knows_classes = report.need(&cluster.ingress_classes, Area::Services, "IngressClasses").is_some();
    let (failing, controllers) = (report.failing(), Controllers::new(cluster, &workloads::all(cluster)));
    check_secrets(cluster, report);
    for ingress in ingresses.iter() {
        report
            .findings
            .extend(controller_down(&controllers, ingress).filter(|_| cluster.pods.complete().is_ok()));
        report.chain_only.extend(controllers.of(ingress).is_none().then(|| unrecognized_controller(ingress)));
        if let Some(finding) = unserved(cluster, ingress).filter(|_| knows_classes) {
            report.add(finding);
            continue;
        }
        let mut said = BTreeSet::new();
        let broken =
            backends(ingress).filter_map(|backend| broken_backend(cluster, ingress, backend, &failing));
        report.findings.extend(broken.filter(|found| said.insert(found.message.clone())));
    }
}

/// Removes the findings about an Ingress's other backends, which a request for this one does not meet.
pub(crate) fn keep_backend(
    cluster: &Snapshot,
    ingress: &Ingress,
    backend: &IngressServiceBackend,
    report: &mut Report,
) {
    let (own, failing) = (title(ingress), report.failing());
    report.findings.retain(|found| {
        found.object != own || !["NoBackend", "NoBackendPort", "BackendFails"].contains(&&*found.reason)
    });
    report.findings.extend(broken_backend(cluster, ingress, backend, &failing));
}

fn broken_backend(
    cluster: &Snapshot,
    ingress: &Ingress,
    backend: &IngressServiceBackend,
    failing: &BTreeSet<String>,
) -> Option<Finding> {
    dangling(cluster, ingress, backend).or_else(|| {
        let service = failing.get(&service_title(ingress, backend))?;
        Some(
            finding(ingress, "BackendFails", format!("the Ingress routes to {service}, which has a problem"))
                .following([service.clone()]),
        )
    })
}

fn check_secrets(cluster: &Snapshot, report: &mut Report) {
    for (key, exists) in &cluster.tls_secrets {
        let (severity, reason, message, cure) = match exists {
            Ok(true) => continue,
            Ok(false) => (
                Severity::Warning,
                "NoTLSSecret",
                "an Ingress uses this Secret for TLS, but it does not exist",
                "create the Secret in the Ingress's namespace, or correct secretName; if cert-manager \
                 should issue it, run `kubectl describe certificates -A`",
            ),
            Err(failure) => (
                Severity::Unchecked,
                "SecretNotChecked",
                failure.message.as_str(),
                "run this again with permission to get the Secret",
            ),
        };
        report.add(
            Finding::new(severity, Area::Services, format!("Secret {key}"), reason, message).with_cure(cure),
        );
    }
}

fn controller_down(controllers: &Controllers<'_>, ingress: &Ingress) -> Option<Finding> {
    let controller = controllers.of(ingress).filter(|controller| controller.ready_pod.is_none())?;
    let message = format!("the ingress controller, {}, has no ready pod", controller.workloads.join(" and "));
    let found = finding(ingress, "ControllerNotReady", message)
        .with_cure("scale the controller up, or wait for it to start");
    Some(found.following(controller.workloads.iter().chain(&controller.services).cloned()))
}

/// No fault: a controller may run outside the cluster.
fn unrecognized_controller(ingress: &Ingress) -> Finding {
    let message = "doctor could not tell which workload is the controller of this Ingress";
    Finding::new(Severity::Unchecked, Area::Services, title(ingress), "ControllerNotChecked", message)
        .with_cure("give the IngressClass and the controller's pods the same label app.kubernetes.io/name")
}

fn finding(ingress: &Ingress, reason: &str, message: String) -> Finding {
    Finding::new(Severity::Warning, Area::Services, title(ingress), reason, message)
}

/// Not every controller publishes an address or needs a class, so only the lack of both counts.
fn unserved(cluster: &Snapshot, ingress: &Ingress) -> Option<Finding> {
    let addresses =
        ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let class = class_name(ingress);
    let classes = Vec::from_iter(cluster.ingress_classes.iter().map(ResourceExt::name_any));
    if addresses.is_some_and(|all| !all.is_empty()) || class.is_some_and(|class| classes.contains(class)) {
        return None;
    }
    let why = class.map_or_else(
        || "it names no IngressClass".to_owned(),
        |class| format!("there is no IngressClass {class}"),
    );
    let cure = match classes.is_empty() {
        true => "install an ingress controller, such as Traefik".to_owned(),
        false => format!("set ingressClassName to {}", classes.join(" or ")),
    };
    Some(
        finding(
            ingress,
            "NoIngressController",
            format!("no controller has given the Ingress an address, and {why}"),
        )
        .with_cure(cure),
    )
}

fn dangling(cluster: &Snapshot, ingress: &Ingress, backend: &IngressServiceBackend) -> Option<Finding> {
    cluster.services.complete().ok()?;
    let (namespace, name) = (ingress.namespace()?, &backend.name);
    let Some(service) = cluster.services.named(&namespace, name) else {
        let cure = "correct the Service's name in the Ingress; an Ingress can route only to Services in its own \
             namespace";
        return Some(
            finding(ingress, "NoBackend", format!("there is no Service {namespace}/{name}")).with_cure(cure),
        );
    };
    let wanted = backend.port.as_ref()?;
    if ports(service).next().is_none() || backend_port(service, backend).is_some() {
        return None;
    }
    let wanted = wanted.name.clone().or(wanted.number.map(|number| number.to_string()))?;
    let offered = Vec::from_iter(ports(service).map(|port| port.port.to_string())).join(" or ");
    let cure = format!("use the Service's port in the Ingress, not the pod's port: {offered}");
    Some(finding(ingress, "NoBackendPort", format!("Service {name} has no port {wanted}")).with_cure(cure))
}
