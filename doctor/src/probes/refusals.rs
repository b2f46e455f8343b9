//! Gives a failed probe of a cluster IP or a VIP the cause that the other answers show. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `NoServiceProxy`: The node's agent runs without its Service proxy, and no other proxy was seen to answer.

use litek8s_crds::ProbeKind;

use super::Answer;
use crate::evidence::networks::Networks;
use crate::inspect::objects::node_condition;
use crate::services::served;
use crate::{Area, Finding, Report, Severity, Snapshot};

const NO_PROXY: &str = "the node's agent runs without its Service proxy";
const PROXY_FIX: &str = "unless another proxy is to serve the node, remove disable-kube-proxy or \
    --service-proxy=false from the agent's settings, and restart the agent";

/// Runs when all probes have their findings.
pub(super) fn explain(cluster: &Snapshot, answers: &[Answer], networks: &Networks, report: &mut Report) {
    for (node, probes) in answers.iter().filter_map(|(node, answer)| Some((node, answer.as_ref().ok()?))) {
        let object = format!("Node {node}");
        let network = networks.get(&(node.clone(), String::new()));
        if network.is_some_and(|answer| answer.as_ref().is_ok_and(|network| !network.service_proxy)) {
            let runtime =
                cluster.nodes.named("", node).and_then(|it| node_condition(it, "ContainerRuntimeReady"));
            let has_no_pods = runtime.is_some_and(|found| found.reason.as_deref() == Some("RuntimeDisabled"));
            let severity = if has_no_pods { Severity::Warning } else { Severity::Error };
            for found in
                report.findings.iter_mut().filter(|it| it.object == object && it.reason == "ClusterIPFails")
            {
                let message = format!("{NO_PROXY}, and no other proxy answers: {}", found.message);
                *found = Finding::new(severity, Area::Services, &object, "NoServiceProxy", message)
                    .with_cure(PROXY_FIX);
            }
        } else if probes.iter().all(|probe| probe.kind != ProbeKind::Api)
            && cluster.services.named("default", "kubernetes").is_some()
        {
            // An agent of 0.4.0 leaves out this probe if it has no proxy.
            let message = format!("{NO_PROXY}, and is too old to try whether another proxy answers");
            let found = Finding::new(Severity::Unchecked, Area::Services, object, "NoServiceProxy", message);
            report.add(found.with_cure(PROXY_FIX));
        }
    }
    for position in 0..report.findings.len() {
        if let Some(fix) = of_vip(cluster, answers, &report.findings, &report.findings[position]) {
            report.findings[position].cure = fix;
        }
    }
}

/// `None` unless more is known about a VIP's refusal than that the `targetPort` may be wrong.
fn of_vip(cluster: &Snapshot, answers: &[Answer], all: &[Finding], refusal: &Finding) -> Option<String> {
    let service = refusal.object.strip_prefix("Service ").filter(|_| refusal.reason == "VipRefuses")?;
    let probes =
        || answers.iter().flat_map(|(node, answer)| answer.iter().flatten().map(move |probe| (node, probe)));
    let (holder, _) = probes()
        .find(|(_, it)| it.kind == ProbeKind::Vip && it.service == service && it.failure.is_some())?;
    let known = |object: &str, reason: &str| all.iter().find(|it| it.object == object && it.reason == reason);
    let cause =
        known(&format!("Node {holder}"), "NoServiceProxy").or(known(&refusal.object, "TargetPortClosed"));
    if let Some(cause) = cause {
        Some(cause.cure.clone())
    } else if cluster.slices.complete().is_ok() && !served(&cluster.slices).contains(service) {
        Some("the Service has no ready endpoint; see the findings about its pods".to_owned())
    } else {
        probes().any(|(_, it)| it.kind == ProbeKind::TargetPort && it.service == service).then(|| {
            format!("the pods accept connections from their own nodes, so check whether the firewall of {holder} rejects this one")
        })
    }
}
