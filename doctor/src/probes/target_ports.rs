//! Services whose ready pods refuse the target port, by the probes of those pods' own nodes. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `TargetPortClosed`: A ready pod refuses connections to the Service's `targetPort`.
//!
//! # Reasons: doctor: not checked
//!
//! - `PortNotChecked`: The Service was not probed.

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::objects::{containers, controller, key, ports, title};
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use litek8s_crds::{Probe, ProbeFailure, ProbeKind};
use litek8s_policy_compiler::pod_addresses;

use super::Answer;
use crate::inspections::{Explanation, Inspections, declared_ports};
use crate::runtime::pods::read_log;
use crate::services::{self, selected};
use crate::{Area, Finding, Mode, Report, Severity, Snapshot};

pub(super) fn check(cluster: &Snapshot, answers: &[Answer], mode: Mode, report: &mut Report) {
    let probes = answers.iter().flat_map(|(_, answer)| answer.iter().flatten());
    let mut by_port: BTreeMap<(&str, u16), Vec<&Probe>> = BTreeMap::new();
    for probe in probes.filter(|probe| probe.kind == ProbeKind::TargetPort) {
        by_port.entry((probe.service.as_str(), probe.target.port())).or_default().push(probe);
    }
    if !by_port.is_empty() {
        let open = by_port.values().filter(|all| all.iter().all(|probe| probe.failure.is_none())).count();
        report.summarize(Area::Services, format!("{open} of {} TCP target ports open", by_port.len()));
    }
    report
        .findings
        .extend(by_port.values().filter_map(|probes| finding(cluster, probes, &report.inspections)));
    let probed = BTreeSet::from_iter(by_port.keys().map(|(service, _)| *service));
    let mut explained = report.failing();
    explained.extend(report.chain_only.iter().map(|found| found.object.clone()));
    for service in cluster.services.iter().filter(|service| !explained.contains(&title(*service))) {
        report.chain_only.extend(not_probed(service, probed.contains(key(service).as_str()), mode));
    }
}

fn not_probed(service: &Service, is_probed: bool, mode: Mode) -> Option<Finding> {
    // A headless Service's ports are never probed, and are often placeholders.
    if !services::has_cluster_ip(service) && !services::is_alias(service) {
        return None;
    }
    let other =
        ports(service).filter_map(|port| port.protocol.as_deref()).find(|protocol| *protocol != "TCP");
    let message = match is_probed {
        true => format!("the Service's {} ports were not probed", other?),
        false => "none of the Service's target ports was probed".to_owned(),
    };
    let cure = match mode == Mode::ReadOnly {
        true => {
            format!("probe them with `litek8s doctor -n {} svc/{}`", service.namespace()?, service.name_any())
        }
        false => "connect to the Service from a pod to test it".to_owned(),
    };
    Some(services::finding(Severity::Unchecked, service, "PortNotChecked", message).with_cure(cure))
}

/// `probes` are those of one port of one Service.
fn finding(cluster: &Snapshot, probes: &[&Probe], inspections: &Inspections) -> Option<Finding> {
    let (probe, failure) = probes.iter().find_map(|probe| Some((*probe, probe.failure.as_ref()?)))?;
    let (namespace, name) = probe.service.split_once('/')?;
    let pods = selected(cluster.services.named(namespace, name)?, &cluster.pods);
    let pod_of =
        |probe: &Probe| pods.iter().copied().find(|pod| pod_addresses(pod).contains(&probe.target.ip()));
    let owner = |pod: &Pod| controller(&pod.metadata).map(|owner| owner.uid.clone());
    let closed = pod_of(probe);
    let mut open = probes.iter().copied().filter(|one| one.failure.is_none()).filter_map(pod_of);
    let unrelated = closed.and_then(|closed| open.find(|open| owner(open) != owner(closed)));
    let listeners = closed.map(|pod| inspections.of(pod).map(|facts| facts.listeners.as_ref()));
    let mut cause = match listeners {
        Some(Ok(Some(listeners))) => {
            Explanation::of_port(listeners, probe.target.port(), "the Service's targetPort")
        }
        Some(Err(why)) => Explanation::not_checked(why),
        Some(Ok(None)) | None => Explanation::default(),
    };
    if *failure == ProbeFailure::Refused && !matches!(listeners, Some(Ok(Some(_)))) {
        let declared = declared_ports(closed.into_iter().flat_map(containers));
        let by_spec = Explanation::of_declared(&declared, probe.target.port(), "the Service's targetPort");
        cause = if by_spec.fix.is_some() { by_spec } else { cause };
    }
    if let Some(open) = unrelated.filter(|_| *failure == ProbeFailure::Refused) {
        cause.fix = Some(format!(
            "pod {} answers, but belongs to another workload; check whether the Service's selector \
             matches too many pods",
            open.name_any()
        ));
    }
    let cure = cause.fix.take().or(closed.map(|pod| read_log(pod, ""))).unwrap_or_default();
    let name = closed.map(|pod| format!(" {}", pod.name_any())).unwrap_or_default();
    let message =
        format!("failed to connect to the ready pod{name} at {} from its own node: {failure}", probe.target);
    let object = format!("Service {}", probe.service);
    Some(
        Finding::new(Severity::Warning, Area::Services, object, "TargetPortClosed", cause.after(&message))
            .with_cure(cure),
    )
}
