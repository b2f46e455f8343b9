//! Counts what the nodes have probed, and what they have not. An area with such a gap is not `ok`. Pure.

use std::collections::BTreeSet;

use litek8s_crds::{Probe, ProbeKind};

use super::{Answer, KINDS, denied};
use crate::inspect::objects::{is_endpoint_ready, key, ports, service_of, users};
use crate::report::NOT_IN_USE;
use crate::services::has_cluster_ip;
use crate::{Area, Report, Severity, Snapshot};

fn probes(answers: &[Answer]) -> impl Iterator<Item = &Probe> {
    answers.iter().flat_map(|(_, answer)| answer.iter().flatten())
}

fn note_gap(report: &mut Report, area: Area, gap: String) {
    report.summarize(area, gap);
    report.degrade(area, Severity::Unchecked);
}

/// Adds the probes of the API, of DNS and of the VIPs to the summaries.
pub(super) fn summarize(cluster: &Snapshot, answers: &[Answer], report: &mut Report) {
    let count = |kind| probes(answers).filter(|probe| probe.kind == kind).count();
    let ready = cluster.ready_nodes().len();
    let has_answers = answers.iter().any(|(_, answer)| answer.is_ok());
    for (area, of_each_node) in
        [(Area::Services, Some(ProbeKind::Api)), (Area::Dns, Some(ProbeKind::ClusterDns)), (Area::Vips, None)]
    {
        let sent = Vec::from_iter(probes(answers).filter(|probe| KINDS.contains(&(probe.kind, area))));
        let answered = sent.iter().filter(|probe| probe.failure.is_none()).count();
        if !sent.is_empty() {
            report.summarize(area, format!("{answered} of {} probes from the nodes answered", sent.len()));
            if let Some(missing @ 1..) = of_each_node.map(|kind| ready.saturating_sub(count(kind))) {
                note_gap(report, area, format!("not probed on {missing} of {ready} ready nodes"));
            }
        } else if report.areas.iter().any(|known| known.area == area && known.summary != NOT_IN_USE)
            && !(area == Area::Vips && has_answers && cluster.addresses.is_empty())
        {
            note_gap(report, area, "not probed by the nodes".to_owned());
        }
    }
    let nodes = count(ProbeKind::ClusterDns);
    if let without @ 1.. = nodes.saturating_sub(count(ProbeKind::ForwardedDns)) {
        let gap = format!("external names not checked: no upstream DNS server on {without} of {nodes} nodes");
        note_gap(report, Area::Dns, gap);
    }
}

/// Counts the Services with a TCP port that have no probe of a target port or of their VIP. A node sends a limited
/// number of probes.
pub(super) fn count_unprobed_services(cluster: &Snapshot, answers: &[Answer], report: &mut Report) {
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        return;
    }
    let has_tcp = |service| ports(service).any(|port| port.protocol.as_deref().is_none_or(|it| it == "TCP"));
    let services = cluster.services.iter().filter(|service| has_cluster_ip(service) && has_tcp(*service));
    let services = BTreeSet::from_iter(services.map(key));
    let unprobed = |kind, mut expected: BTreeSet<String>| {
        probes(answers)
            .filter(|probe| probe.kind == kind)
            .for_each(|probe| drop(expected.take(&probe.service)));
        expected.retain(|service| services.contains(service));
        expected
    };
    let is_up = |node: &str| cluster.states.failed(node).is_none();
    let with_pods = cluster.slices.iter().filter(|slice| {
        slice.endpoints.iter().flatten().any(|one| {
            let is_pod = one.target_ref.as_ref().is_some_and(|target| target.kind.as_deref() == Some("Pod"));
            is_pod && is_endpoint_ready(one) && one.node_name.as_deref().is_some_and(is_up)
        })
    });
    if let count @ 1.. = unprobed(ProbeKind::TargetPort, with_pods.filter_map(service_of).collect()).len() {
        note_gap(report, Area::Services, format!("{count} with target ports that were not probed"));
    }
    let held = cluster.addresses.iter().filter(|one| !one.is_withdrawn() && is_up(&one.spec.node));
    let mut rest = unprobed(ProbeKind::Vip, held.flat_map(users).collect());
    if rest.is_empty() {
        return;
    }
    if let count @ 1.. = denied::services(cluster).iter().filter(|(_, service)| rest.remove(service)).count()
    {
        note_gap(
            report,
            Area::Vips,
            format!("{count} not probed, because a network policy would drop the probe"),
        );
    }
    if !rest.is_empty() && probes(answers).any(|probe| KINDS.contains(&(probe.kind, Area::Vips))) {
        note_gap(report, Area::Vips, format!("{} not probed", rest.len()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::inspect::request::Failure;

    #[test]
    fn an_area_is_ok_only_if_every_node_and_service_was_probed() {
        const READY: &[[&str; 3]] = &[["Ready", "True", "R"]];
        let mut cluster = cluster(&[("a", READY), ("b", READY)]);
        cluster.services = all(
            json!([{"metadata": {"namespace": "shop", "name": "web"}, "spec": {"ports": [{"port": 80}]}}]),
        );
        cluster.slices = all(json!([{"addressType": "IPv4",
            "metadata": {"namespace": "shop", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
            "endpoints": [{"addresses": ["10.42.0.2"], "nodeName": "b", "targetRef": {"kind": "Pod"}}]}]));
        let sent = |kinds: &[ProbeKind]| {
            Ok(Vec::from_iter(
                kinds.iter().map(|kind| Probe::new(*kind, "shop/web", ([10, 42, 0, 2], 80).into())),
            ))
        };
        let (api, port) = (ProbeKind::Api, ProbeKind::TargetPort);
        for (answer, gap) in [
            (sent(&[api, port]), None),
            (sent(&[port]), Some("not probed on 1 of 2 ready nodes")),
            (sent(&[api]), Some("1 with target ports that were not probed")),
            (Err(Failure::new(Some(404), "")), Some("not probed on 1 of 2 ready nodes")),
        ] {
            let (answers, mut report) =
                ([("a".to_owned(), sent(&[api])), ("b".to_owned(), answer)], Report::default());
            summarize(&cluster, &answers, &mut report);
            count_unprobed_services(&cluster, &answers, &mut report);
            let area = &report.areas[0];
            assert_eq!(area.severity, gap.map(|_| Severity::Unchecked), "{area:?}");
            assert!(area.summary.contains(gap.unwrap_or("2 of 2 probes")), "{area:?}");
        }
    }
}
