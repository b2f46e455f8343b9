//! Services whose ready pods refuse the target port, by the probes of those pods' own nodes. Pure.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_controllers::inspect::objects::containers;
use litek8s_crds::{Probe, ProbeFailure, ProbeKind};

use super::Answer;
use crate::services::selected;
use crate::{Area, Finding, Report, Severity, Snapshot};

pub(super) fn check(cluster: &Snapshot, answers: &[Answer], report: &mut Report) {
    let probes = answers.iter().flat_map(|(_, answer)| answer.iter().flatten());
    let mut worst: BTreeMap<(&str, u16), &Probe> = BTreeMap::new();
    for probe in probes.filter(|probe| probe.kind == ProbeKind::TargetPort) {
        let known = worst.entry((probe.service.as_str(), probe.target.port())).or_insert(probe);
        if known.failure.is_none() {
            *known = probe;
        }
    }
    if !worst.is_empty() {
        let open = worst.values().filter(|probe| probe.failure.is_none()).count();
        report.summarize(Area::Services, format!("{open} of {} target ports open", worst.len()));
    }
    report.findings.extend(worst.values().filter_map(|probe| finding(cluster, probe)));
}

fn finding(cluster: &Snapshot, probe: &Probe) -> Option<Finding> {
    let (failure, (namespace, name)) = (probe.failure.as_ref()?, probe.service.split_once('/')?);
    let pods = selected(cluster.services.named(namespace, name)?, &cluster.pods);
    let ports = pods.into_iter().flat_map(containers).flat_map(|container| container.ports.iter().flatten());
    let declared: BTreeSet<String> = ports
        .map(|port| format!("{}/{}", port.container_port, port.protocol.as_deref().unwrap_or("TCP")))
        .collect();
    let cure = if *failure != ProbeFailure::Refused {
        "see whether the pod is overloaded, or a firewall in it or on its node drops the port".to_owned()
    } else if declared.is_empty() || declared.contains(&format!("{}/TCP", probe.target.port())) {
        "set targetPort to the program's port, and let it listen on all addresses, not only on localhost"
            .to_owned()
    } else {
        format!(
            "set targetPort and protocol to what its pods declare: {}",
            Vec::from_iter(declared).join(" or ")
        )
    };
    let message = format!("its ready pod at {}, tried from that pod's node: {failure}", probe.target);
    let object = format!("Service {}", probe.service);
    Some(Finding::new(Severity::Warning, Area::Services, object, "TargetPortClosed", message).with_cure(cure))
}
