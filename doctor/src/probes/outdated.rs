//! Sets aside the failed probes that show no fault, because their pod has gone or a node has only just returned. Pure.
//!
//! # Reasons: doctor: not checked
//!
//! - `NodeJustReturned`: A probe has failed within 30 s after a node's return.

use std::collections::BTreeSet;

use litek8s_crds::{Probe, ProbeKind};
use litek8s_policy_compiler::pod_addresses;

use super::Answer;
use crate::inspect::objects::is_pod_ready;
use crate::services::selected;
use crate::{Area, Finding, Report, Severity, Snapshot};

/// The probes that depend on pods. A node reports those anew after its return, and the other nodes learn of that later.
const OF_PODS: [ProbeKind; 3] = [ProbeKind::TargetPort, ProbeKind::Vip, ProbeKind::HostNetwork];

/// What is removed counts as not probed.
pub(super) fn remove(cluster: &Snapshot, answers: &mut [Answer], report: &mut Report) {
    let mut returned = BTreeSet::new();
    for (node, answer) in answers {
        let Ok(probes) = answer else { continue };
        probes.retain(|probe| {
            if probe.failure.is_none() || !OF_PODS.contains(&probe.kind) {
                return true;
            }
            let cause = returned_node(cluster, node, probe);
            returned.extend(cause.map(str::to_owned));
            cause.is_none() && !has_lost_its_pod(cluster, probe)
        });
    }
    for node in returned {
        let message = "the node has only just returned, and some of its Services do not answer yet";
        let finding = Finding::new(
            Severity::Unchecked,
            Area::Services,
            format!("Node {node}"),
            "NodeJustReturned",
            message,
        );
        report.add(finding.with_cure("run this again in half a minute"));
    }
}

/// The node that has sent the probe, or one to which it may have gone.
fn returned_node<'a>(cluster: &'a Snapshot, sender: &'a str, probe: &Probe) -> Option<&'a str> {
    let (namespace, name) = probe.service.split_once('/')?;
    let service = cluster.services.named(namespace, name).filter(|_| probe.kind != ProbeKind::TargetPort);
    let pods = service.into_iter().flat_map(|service| selected(service, &cluster.pods));
    let hosts = pods.filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref());
    [sender].into_iter().chain(hosts).find(|node| cluster.states.has_just_returned(node))
}

/// Whether a target port was probed at an address that none of the Service's ready pods has.
fn has_lost_its_pod(cluster: &Snapshot, probe: &Probe) -> bool {
    let service =
        probe.service.split_once('/').and_then(|(namespace, name)| cluster.services.named(namespace, name));
    let Some(service) = service.filter(|one| one.spec.as_ref().is_some_and(|spec| spec.selector.is_some()))
    else {
        return false;
    };
    let mut serving = selected(service, &cluster.pods).into_iter().filter(|pod| is_pod_ready(pod));
    probe.kind == ProbeKind::TargetPort
        && cluster.pods.complete().is_ok()
        && !serving.any(|pod| pod_addresses(pod).contains(&probe.target.ip()))
}

#[cfg(test)]
mod tests {
    use litek8s_crds::ProbeFailure;
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::inspect::NodeStates;

    #[test]
    fn a_refusal_counts_only_at_a_ready_pod_on_a_node_that_has_settled() {
        let (earlier, just_now) = ("2026-01-01T00:30:00Z", "2026-01-01T00:59:50Z");
        for (kind, sender, ready_since, pod_ip, counts) in [
            (ProbeKind::TargetPort, "a", earlier, "10.42.0.2", true),
            (ProbeKind::TargetPort, "a", earlier, "10.42.0.3", false),
            (ProbeKind::TargetPort, "a", just_now, "10.42.0.2", false),
            (ProbeKind::Vip, "b", just_now, "10.42.0.2", false),
            (ProbeKind::Vip, "b", earlier, "10.42.0.3", true),
            (ProbeKind::Api, "a", just_now, "10.42.0.2", true),
        ] {
            let mut cluster = cluster(&[]);
            cluster.nodes = all(
                json!([{"metadata": {"name": "a", "creationTimestamp": "2026-01-01T00:00:00Z"},
                "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": ready_since}]}}]),
            );
            cluster.states = NodeStates::new(&cluster.nodes[..], &cluster.leases[..], cluster.now);
            let metadata = json!({"namespace": "shop", "name": "web", "labels": {"app": "web"}});
            cluster.services = all(json!([{"metadata": metadata, "spec": {"selector": {"app": "web"}}}]));
            cluster.pods = all(json!([{"metadata": metadata, "spec": {"nodeName": "a", "containers": []},
                "status": {"podIP": pod_ip, "conditions": [{"type": "Ready", "status": "True"}]}}]));
            let probe = Probe::new(kind, "shop/web", ([10, 42, 0, 2], 80).into());
            let mut answers =
                [(sender.to_owned(), Ok(vec![Probe { failure: Some(ProbeFailure::Refused), ..probe }]))];
            remove(&cluster, &mut answers, &mut Report::default());
            assert_eq!(
                answers[0].1.as_ref().unwrap().len(),
                usize::from(counts),
                "{kind:?}, {ready_since}, {pod_ip}"
            );
        }
    }
}
