//! Has each node probe the API's Service, its DNS and its VIPs, and turns the results into findings.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `ClusterIPFails`: A node cannot connect to the API's cluster IP.
//! - `HostNetworkUnreachable`: A node cannot connect to a Service whose pods use `hostNetwork`.
//! - `ClusterDNSFails`, `ForwardedDNSFails`: A node cannot resolve a Service's name, or names outside the cluster.
//!
//! # Reasons: doctor: mesh and VIPs
//!
//! - `VipRefuses`, `VipSilent`: A VIP refuses a node's connection, or does not answer it.
//! - `GatewayDoesNotReply`: The router does not answer a ping from a VIP.
//!
//! # Reasons: doctor: not checked
//!
//! - `NoProbes`: An agent does not support probes.

mod ask;
mod connect;
mod coverage;
mod denied;
mod outdated;
mod refusals;
mod target_ports;

use litek8s_crds::{Probe, ProbeFailure, ProbeKind};

use crate::evidence::networks::Networks;
use crate::{Area, Finding, Mode, Report, Severity, Snapshot};
pub(crate) use ask::{Answer, ask_all};

/// The kinds of probe, each with its area.
const KINDS: [(ProbeKind, Area); 6] = [
    (ProbeKind::Api, Area::Services),
    (ProbeKind::ClusterDns, Area::Dns),
    (ProbeKind::ForwardedDns, Area::Dns),
    (ProbeKind::Vip, Area::Vips),
    (ProbeKind::Gateway, Area::Vips),
    (ProbeKind::HostNetwork, Area::Services),
];

pub(crate) async fn run(
    cluster: &Snapshot,
    mut answers: Vec<Answer>,
    networks: &Networks,
    mode: Mode,
    report: &mut Report,
) {
    answers.retain(|(node, _)| cluster.states.failed(node).is_none());
    outdated::remove(cluster, &mut answers, report);
    check(&answers, report);
    coverage::summarize(cluster, &answers, report);
    target_ports::check(cluster, &answers, mode, report);
    coverage::count_unprobed_services(cluster, &answers, report);
    refusals::explain(cluster, &answers, networks, report);
    if mode >= Mode::Connect {
        connect::run(cluster, report).await;
    }
}

/// Whether a node that has probes and may be asked gave no answer.
pub(crate) fn is_unanswered((_, answer): &Answer) -> bool {
    answer.as_ref().is_err_and(|failure| !failure.is_forbidden() && failure.code != Some(404))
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
                judged.filter_map(|probe| finding(node, probe)).for_each(|finding| add(finding, report));
            }
            Err(failure) if failure.is_forbidden() => forbidden = Some(failure),
            Err(failure) if failure.code == Some(404) => {
                let message = "the node's agent is too old to send probes";
                report.add(
                    Finding::new(Severity::Unchecked, Area::Nodes, object, "NoProbes", message)
                        .with_cure("upgrade the agent"),
                );
            }
            Err(failure) => {
                let message = format!(
                    "the node's agent does not answer the server, so `kubectl logs` and `kubectl \
                         exec` fail too: {failure}"
                );
                let finding = Finding::new(Severity::Error, Area::Nodes, object, "AgentUnreachable", message);
                report.add(finding.with_cure("check that the agent is running, and read its log"));
            }
        }
    }
    report.findings.extend(forbidden.map(|failure| failure.unchecked(Area::Nodes, "the nodes' probes")));
}

/// A Service whose endpoints are known to be unreachable needs no second finding.
fn add(finding: Finding, report: &mut Report) {
    let explains = |known: &Finding| {
        known.object == finding.object
            && ["EndpointsUnreachable", "HostNetworkUnreachable"].contains(&&*known.reason)
    };
    if report.findings.iter().any(explains) {
        report.degrade(finding.area, finding.severity);
    } else {
        report.add(finding);
    }
}

fn finding(node: &str, probe: &Probe) -> Option<Finding> {
    let (failure, target) = (probe.failure.as_ref()?, probe.target);
    let &(kind, area) = KINDS.iter().find(|(kind, _)| *kind == probe.kind)?;
    let on_node = format!("Node {node}");
    let (severity, object, reason, message, cure) = if kind == ProbeKind::Api {
        let cure = "if the node has a firewall, run `litek8s install agent --manage-firewall=true` on it \
             (`litek8s install server` on a server); if that flag is already set, allow the interfaces \
             litek8s* in the firewall's own configuration. Otherwise check the agent's log";
        (
            Severity::Error,
            on_node,
            "ClusterIPFails",
            format!("failed to connect to the API's cluster IP {target}: {failure}"),
            cure,
        )
    } else if kind == ProbeKind::ClusterDns {
        let cure = "allow the interfaces litek8s* in the node's firewall, with --manage-firewall=true or in the \
             firewall's own configuration, and start all agents with the same --cluster-domain";
        (
            Severity::Error,
            on_node,
            "ClusterDNSFails",
            format!("failed to resolve a Service's name at {target}: {failure}"),
            cure,
        )
    } else if kind == ProbeKind::ForwardedDns {
        let cure =
            "check the node's /etc/resolv.conf, or the forwarders in the ConfigMap kube-system/litek8s-dns";
        let message = format!("pods cannot resolve names outside the cluster: {failure}");
        (Severity::Warning, on_node, "ForwardedDNSFails", message, cure)
    } else if kind == ProbeKind::HostNetwork {
        let cure = "make the pods listen on all addresses, not only on their node's address, and allow the port \
             on litek8s-wg in that node's firewall";
        let message = format!(
            "the Service's pods use the host network in another site, and Node {node} failed to \
                 connect to {target}: {failure}"
        );
        (Severity::Warning, format!("Service {}", probe.service), "HostNetworkUnreachable", message, cure)
    } else if kind == ProbeKind::Gateway {
        let cure = "unless the router ignores pings, the VIP is on the wrong interface; correct the \
             VipNetwork's interface";
        let message =
            format!("failed to ping the router {} for Service {}: {failure}", target.ip(), probe.service);
        (Severity::Warning, on_node, "GatewayDoesNotReply", message, cure)
    } else {
        let message = format!("{target}, tried from Node {node}, which holds the VIP: {failure}");
        let service = format!("Service {}", probe.service);
        if *failure == ProbeFailure::Timeout {
            // A policy may keep the node out and let clients in.
            let cure = "unless a NetworkPolicy blocks the node, check the mesh and the firewalls between the \
                 node and the pods";
            (Severity::Warning, service, "VipSilent", message, cure)
        } else {
            let cure = "check that the pods listen on the Service's targetPort, on all of their addresses";
            (Severity::Error, service, "VipRefuses", message, cure)
        }
    };
    // Then no packet was sent, and no firewall is to blame.
    let cure = if probe.unsent {
        "check the agent's log, and whether the node's disk is full or failing (`df`, `dmesg`)"
    } else {
        cure
    };
    Some(Finding::new(severity, area, object, reason, message).with_cure(cure))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::found;
    use crate::inspect::request::Failure;

    #[test]
    fn each_failed_probe_and_each_node_that_was_not_asked_is_a_finding() {
        let probe = |kind, failure| {
            let service = if kind == ProbeKind::HostNetwork { "shop/host" } else { "shop/web" };
            let mut probe = Probe::new(kind, service, ([203, 0, 113, 10], 80).into());
            probe.failure = failure;
            probe
        };
        let all =
            |failure: Option<ProbeFailure>| Ok(KINDS.map(|(kind, _)| probe(kind, failure.clone())).to_vec());
        let failed = |code| Err(Failure::new(Some(code), String::new()));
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
            "error Node b: ClusterIPFails",
            "error Node b: ClusterDNSFails",
            "warning Service shop/web: VipSilent",
            "warning Node b: GatewayDoesNotReply",
            "warning Service shop/host: HostNetworkUnreachable",
            "warning Node c: ForwardedDNSFails",
            "error Service shop/web: VipRefuses",
            "? Node f: NoProbes",
            "error Node g: AgentUnreachable",
            "? the nodes' probes: Forbidden",
        ];
        let answers = answers.map(|(node, answer)| (node.to_owned(), answer));
        assert_eq!(found(|report| check(&answers, report)), expected);
    }

    #[test]
    fn a_probe_that_was_never_sent_does_not_blame_the_firewall() {
        for (unsent, blames_firewall) in [(false, true), (true, false)] {
            let mut probe = Probe::new(ProbeKind::Api, "default/kubernetes", ([10, 43, 0, 1], 443).into());
            probe.failure = Some(ProbeFailure::Failed("any words".to_owned()));
            probe.unsent = unsent;
            assert_eq!(finding("a", &probe).unwrap().cure.contains("firewall"), blames_firewall, "{probe:?}");
        }
    }
}
