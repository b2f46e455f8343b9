//! Has each node probe the API's Service, its DNS and its VIPs, and turns the results into findings.

mod connect;

use futures::StreamExt;
use kube::{Client, ResourceExt};
use litek8s_crds::{PROBES_PATH, Probe, ProbeFailure, ProbeKind};

use crate::api::{self, Failure};
use crate::nodes::is_ready;
use crate::servers::is_litek8s;
use crate::{Area, Cluster, Finding, Mode, Report, Severity};

/// How many nodes are asked at a time.
const CONCURRENCY: usize = 32;
/// The kinds of probe, each with its area.
const KINDS: [(ProbeKind, Area); 5] = [
    (ProbeKind::Api, Area::Services),
    (ProbeKind::ClusterDns, Area::Dns),
    (ProbeKind::ForwardedDns, Area::Dns),
    (ProbeKind::Vip, Area::Vips),
    (ProbeKind::Gateway, Area::Vips),
];

/// What a node has answered, by its name.
type Answer = (String, Result<Vec<Probe>, Failure>);

pub(crate) async fn run(client: &Client, cluster: &Cluster, mode: Mode, report: &mut Report) {
    let mut asked = Vec::new();
    for node in cluster.nodes.iter().flatten().filter(|node| mode >= Mode::Probe && is_ready(node)) {
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        // A kubelet has no probes, and the agent beside it no connection on which it could be asked.
        if info.is_some_and(|info| is_litek8s(&info.kubelet_version)) {
            asked.push(ask(client, node.name_any()));
        }
    }
    let answers: Vec<Answer> = futures::stream::iter(asked).buffered(CONCURRENCY).collect().await;
    check(&answers, report);
    if mode >= Mode::Connect {
        connect::run(client, cluster, report).await;
    }
}

async fn ask(client: &Client, node: String) -> Answer {
    let answer = api::json(client, &format!("/api/v1/nodes/{node}/proxy{PROBES_PATH}")).await;
    (node, answer)
}

fn check(answers: &[Answer], report: &mut Report) {
    let mut forbidden = None;
    for (node, answer) in answers {
        let object = format!("Node {node}");
        match answer {
            Ok(probes) => {
                // Without the node's own DNS, its forwarders cannot be judged.
                let dns_failed =
                    probes.iter().any(|one| one.kind == ProbeKind::ClusterDns && one.failure.is_some());
                let judged = probes.iter().filter(|one| !(dns_failed && one.kind == ProbeKind::ForwardedDns));
                report.findings.extend(judged.filter_map(|probe| finding(node, probe)));
            }
            Err(failure) if failure.is_forbidden() => forbidden = Some(failure),
            Err(failure) if failure.code == Some(404) => {
                let message = "its agent is of a release without probes";
                report.add(
                    Finding::new(Severity::Unchecked, Area::Nodes, object, "NoProbes", message)
                        .with_cure("upgrade it"),
                );
            }
            Err(failure) => {
                let message =
                    format!("its agent does not answer the server, so logs and exec fail too: {failure}");
                let finding = Finding::new(Severity::Error, Area::Nodes, object, "AgentUnreachable", message);
                report.add(finding.with_cure("see whether the agent runs, and its log"));
            }
        }
    }
    report.findings.extend(forbidden.map(|failure| failure.unchecked(Area::Nodes, "the nodes' probes")));
    let all = answers.iter().flat_map(|(_, answer)| answer.iter().flatten());
    for area in [Area::Services, Area::Dns, Area::Vips] {
        let sent: Vec<&Probe> = all.clone().filter(|probe| KINDS.contains(&(probe.kind, area))).collect();
        let answered = sent.iter().filter(|probe| probe.failure.is_none()).count();
        if !sent.is_empty() {
            report.summarize(area, format!("{answered} of {} probes by the nodes answered", sent.len()));
        } else if report.areas.iter().any(|known| known.area == area) {
            report.summarize(area, "not probed by the nodes");
        }
    }
}

fn finding(node: &str, probe: &Probe) -> Option<Finding> {
    let (failure, target) = (probe.failure.as_ref()?, probe.target);
    let &(kind, area) = KINDS.iter().find(|(kind, _)| *kind == probe.kind)?;
    let on_node = format!("Node {node}");
    let (severity, object, reason, message, cure) = if kind == ProbeKind::Api {
        let cure =
            "see whether its firewall lets it out, and the agent's log for failures of the Service proxy";
        (
            Severity::Error,
            on_node,
            "ClusterIPFails",
            format!("the API's cluster IP {target}: {failure}"),
            cure,
        )
    } else if kind == ProbeKind::ClusterDns {
        let cure =
            "let its firewall pass the interface litek8s-dns, and give all agents the same --cluster-domain";
        (
            Severity::Error,
            on_node,
            "ClusterDNSFails",
            format!("a Service's name at {target}: {failure}"),
            cure,
        )
    } else if kind == ProbeKind::ForwardedDns {
        let cure =
            "check the node's /etc/resolv.conf, or the forwarders in the ConfigMap kube-system/litek8s-dns";
        let message = format!("pods do not resolve names outside the cluster: {failure}");
        (Severity::Warning, on_node, "ForwardedDNSFails", message, cure)
    } else if kind == ProbeKind::Gateway {
        let cure = "unless the router ignores pings, the VIP is on the wrong link: correct the VipNetwork's interface";
        let message = format!("the gateway {} of Service {}: {failure}", target.ip(), probe.service);
        (Severity::Warning, on_node, "GatewayDoesNotReply", message, cure)
    } else {
        let message = format!("{target}, tried from its own Node {node}: {failure}");
        let service = format!("Service {}", probe.service);
        if *failure == ProbeFailure::Timeout {
            // A policy may keep the node out and let clients in.
            let cure = "unless a NetworkPolicy keeps the node out, see the mesh and the firewalls on the way to the pods";
            (Severity::Warning, service, "VipSilent", message, cure)
        } else {
            let cure = "see whether the endpoints listen on the Service's targetPort, on all their addresses";
            (Severity::Error, service, "VipRefuses", message, cure)
        }
    };
    Some(Finding::new(severity, area, object, reason, message).with_cure(cure))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::found;

    #[test]
    fn each_failed_probe_and_each_node_that_was_not_asked_is_a_finding() {
        let probe = |kind, failure| {
            let mut probe = Probe::new(kind, "shop/web", ([203, 0, 113, 10], 80).into());
            probe.failure = failure;
            probe
        };
        let all =
            |failure: Option<ProbeFailure>| Ok(KINDS.map(|(kind, _)| probe(kind, failure.clone())).to_vec());
        let failed = |code| Err(Failure { code: Some(code), message: String::new() });
        let some = vec![
            probe(ProbeKind::ForwardedDns, Some(ProbeFailure::Failed("SERVFAIL".into()))),
            probe(ProbeKind::Vip, Some(ProbeFailure::Refused)),
            probe(ProbeKind::Other, Some(ProbeFailure::Refused)),
        ];
        let answers = [
            ("a", all(None)),
            ("b", all(Some(ProbeFailure::Timeout))),
            ("c", Ok(some)),
            ("d", failed(403)),
            ("e", failed(403)),
            ("f", failed(404)),
            ("g", failed(503)),
        ];
        let expected = [
            "WRONG Node b: ClusterIPFails",
            "WRONG Node b: ClusterDNSFails",
            "look Service shop/web: VipSilent",
            "look Node b: GatewayDoesNotReply",
            "look Node c: ForwardedDNSFails",
            "WRONG Service shop/web: VipRefuses",
            "? Node f: NoProbes",
            "WRONG Node g: AgentUnreachable",
            "? the nodes' probes: Forbidden",
        ];
        let answers = answers.map(|(node, answer)| (node.to_owned(), answer));
        assert_eq!(found(|report| check(&answers, report)), expected);
    }
}
