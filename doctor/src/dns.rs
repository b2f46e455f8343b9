//! The cluster's DNS: the nodes' own, or the pods behind `kube-system/kube-dns` where the nodes do not answer. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `NoReadyEndpoint`: The Service `kube-dns` has no ready pod.

use crate::inspect::objects::{key, node_condition};

use crate::nodes::of_condition;
use crate::services::served;
use crate::{Area, Finding, Report, Severity, Snapshot};

pub(crate) const KUBE_DNS: &str = "kube-system/kube-dns";

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(nodes) = report.need(&cluster.nodes, Area::Dns, "the nodes' DNS") else { return };
    let (mut answering, mut by_pods) = (0, false);
    for node in cluster.ready_nodes() {
        let Some(found) = node_condition(node, "DNSReady") else {
            by_pods = true;
            continue;
        };
        answering += usize::from(found.status == "True");
        let (severity, cure) = match found.reason.as_deref().unwrap_or_default() {
            "Listening" | "Disabled" => continue,
            "Replaced" => {
                by_pods = true;
                continue;
            }
            _ if found.status == "True" => {
                (Severity::Warning, "correct the ConfigMap kube-system/litek8s-dns")
            }
            "NoService" => {
                (Severity::Error, "the leader creates this Service; check that server's version and log")
            }
            _ => (Severity::Error, "check the agent's log; the agent keeps retrying"),
        };
        report.add(of_condition(severity, Area::Dns, node, found).with_cure(cure));
    }
    if answering > 0 || !by_pods {
        report.summarize(Area::Dns, format!("listening on {answering} of {} nodes", nodes.len()));
    }
    if by_pods {
        check_pods(cluster, report);
    }
}

fn check_pods(cluster: &Snapshot, report: &mut Report) {
    let Some(services) = report.need(&cluster.services, Area::Dns, KUBE_DNS) else { return };
    let Some(slices) = report.need(&cluster.slices, Area::Dns, KUBE_DNS) else { return };
    let finding = |severity, reason: &str, message: &str| {
        Finding::new(severity, Area::Dns, format!("Service {KUBE_DNS}"), reason, message)
    };
    if !services.iter().any(|service| key(service) == KUBE_DNS) {
        report.add(finding(
            Severity::Unchecked,
            "NoService",
            "the Service does not exist, and doctor does not check other DNS servers",
        ));
    } else if served(slices).contains(KUBE_DNS) {
        report.summarize(Area::Dns, "kube-dns has a ready endpoint");
    } else {
        report.summarize(Area::Dns, "kube-dns has no ready endpoint");
        let message = "the Service has no ready endpoint, so pods cannot resolve names on nodes whose agent does \
             not serve DNS";
        report.add(
            finding(Severity::Error, "NoReadyEndpoint", message)
                .with_cure("check the DNS pods with `kubectl get pods -n kube-system`"),
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn the_nodes_conditions_are_judged() {
        let node = |status, reason| [["Ready", "True", "R"], ["DNSReady", status, reason]];
        let cluster = cluster(&[
            ("a", &node("True", "Listening")),
            ("b", &node("False", "Disabled")),
            ("c", &node("False", "SetupFailed")),
            ("d", &node("True", "Invalid")),
        ]);
        assert_eq!(
            found(|report| check(&cluster, report)),
            ["error Node c: SetupFailed", "warning Node d: Invalid"]
        );
    }

    #[test]
    fn beside_a_kubelet_the_service_needs_an_endpoint() {
        let mut cluster = cluster(&[("a", &[["Ready", "True", "KubeletReady"]])]);
        assert_eq!(found(|report| check(&cluster, report)), ["? Service kube-system/kube-dns: NoService"]);
        cluster.services = all(json!([{"metadata": {"namespace": "kube-system", "name": "kube-dns"}}]));
        assert_eq!(
            found(|report| check(&cluster, report)),
            ["error Service kube-system/kube-dns: NoReadyEndpoint"]
        );
    }
}
