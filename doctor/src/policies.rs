//! Network policies that are valid and hardly meant so. The verdicts are those of `litek8s policy explain`. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `PortNotAdmitted`: A network policy blocks the Service's port.
//! - `ControllerNotAdmitted`: A network policy blocks the ingress controller.

pub(crate) mod dns;

use std::net::IpAddr;

use crate::inspect::objects::{ports, title};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::networking::v1::{
    Ingress, IngressServiceBackend, NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPort,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use litek8s_podspec::matches_labels;
use litek8s_policy_compiler::model::{Connection, Model, Reason};
use litek8s_policy_compiler::pod_addresses;

use crate::ingresses::{self, Controllers};
use crate::services::{self, has_cluster_ip, selected, target_port};
use crate::{Area, Finding, Report, Severity, Snapshot, workloads};

/// They differ among the pods of one application.
const GENERATED_LABELS: [&str; 6] = ["-hash", "pod-name", "pod-index", "-uid", "job-name", "-generation"];

/// An address that only a rule for everybody admits.
const NOBODY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED);

/// The NetworkPolicies that select a pod.
pub(crate) fn of<'a>(cluster: &'a Snapshot, pod: &Pod) -> Vec<&'a NetworkPolicy> {
    let selects = |policy: &&NetworkPolicy| {
        let selector = policy.spec.as_ref().and_then(|spec| spec.pod_selector.as_ref());
        selector.is_none_or(|selector| matches_labels(selector, pod.labels()))
    };
    cluster.policies.in_namespace(&pod.namespace().unwrap_or_default()).filter(selects).collect()
}

/// Runs after the checks of the pods and workloads, whose findings it refers to.
pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(policies) = report.need(&cluster.policies, Area::Services, "network policies") else { return };
    if policies.is_empty() && cluster.cluster_policies.is_empty() {
        return;
    }
    let input = match cluster.policy_input() {
        Ok(input) => input,
        Err(failure) => return report.add(failure.unchecked(Area::Services, "network policies")),
    };
    let model = Model::new(&input);
    report.findings.extend(cluster.services.iter().filter_map(|service| shut_out(cluster, &model, service)));
    let (mut failing, controllers) = (report.failing(), Controllers::new(cluster, &workloads::all(cluster)));
    for ingress in cluster.ingresses.iter() {
        let Some(proxy) = controllers.of(ingress).and_then(|controller| controller.ready_pod) else {
            continue;
        };
        let denied = ingresses::backends(ingress)
            .filter_map(|backend| controller_denied(cluster, &model, proxy, ingress, backend));
        report.findings.extend(denied.filter(|found| failing.insert(found.object.clone())));
    }
    dns::check(cluster, input, report);
}

/// The title of the policy that denies.
pub(crate) fn denying(reason: &Reason) -> Option<String> {
    if let Reason::Isolated(policies) = reason {
        policies.first().map(|(policy, _)| format!("NetworkPolicy {policy}"))
    } else if let Reason::Denied(rule) | Reason::FailedClosed(rule, _) = reason {
        Some(format!("ClusterNetworkPolicy {}", rule.policy))
    } else {
        None
    }
}

/// A pod as a rule would select it.
pub(crate) fn describe_peer(pod: &Pod) -> String {
    let own =
        pod.labels().iter().filter(|(label, _)| !GENERATED_LABELS.iter().any(|end| label.ends_with(end)));
    let labels = Vec::from_iter(own.map(|(label, value)| format!("{label}={value}"))).join(",");
    let labels = if labels.is_empty() { labels } else { format!(" with {labels}") };
    format!("the pods{labels} in the namespace {}", pod.namespace().unwrap_or_default())
}

/// One pod of a Service, with its address.
pub(crate) fn sample<'a>(cluster: &'a Snapshot, service: &Service) -> Option<(&'a Pod, IpAddr)> {
    selected(service, &cluster.pods).into_iter().find_map(|pod| Some((pod, *pod_addresses(pod).first()?)))
}

/// A backend that `proxy`, a pod of the Ingress's controller, may not reach.
fn controller_denied(
    cluster: &Snapshot,
    model: &Model<'_>,
    proxy: &Pod,
    ingress: &Ingress,
    backend: &IngressServiceBackend,
) -> Option<Finding> {
    let service = cluster.services.named(&ingress.namespace()?, &backend.name)?;
    let (pod, destination) = sample(cluster, service)?;
    let port = target_port(ingresses::backend_port(service, backend)?, pod)?;
    let source = pod_addresses(proxy).into_iter().find(|own| own.is_ipv4() == destination.is_ipv4())?;
    // On the host's network, the source address depends on the route.
    model.pod_at(source)?;
    let verdict = model.judge(&Connection { source, destination, port: Some(port) });
    let (policy, rule, peer) = match denying(&verdict.egress.reason) {
        Some(policy) => (policy, "egress to", pod),
        None => (denying(&verdict.ingress.reason)?, "ingress from", proxy),
    };
    let message = format!(
        "{policy} blocks the ingress controller, {}, from connecting to {port} of the Service's pods",
        title(proxy)
    );
    let cure = format!("allow {rule} {} on {port}", describe_peer(peer));
    Some(services::finding(Severity::Warning, service, "ControllerNotAdmitted", message).with_cure(cure))
}

/// A Service to whose pods the policies admit nobody on any of its ports.
fn shut_out(cluster: &Snapshot, model: &Model<'_>, service: &Service) -> Option<Finding> {
    let (pod, destination) = sample(cluster, service).filter(|_| has_cluster_ip(service))?;
    let connection = Connection { source: NOBODY, destination, port: None };
    let Reason::Isolated(isolating) = model.judge(&connection).ingress.reason else { return None };
    let policies = Vec::from_iter(isolating.iter().map(|(policy, _)| policy.to_string())).join(", ");
    let rules = Vec::from_iter(
        of(cluster, pod).into_iter().filter_map(|policy| policy.spec.as_ref()?.ingress.as_ref()).flatten(),
    );
    let mut closed = Vec::new();
    for port in ports(service) {
        let (number, protocol) = (i32::from(target_port(port, pod)?.number), port.protocol.as_deref()?);
        // A ClusterNetworkPolicy may accept before these rules are asked.
        if !cluster.cluster_policies.is_empty() || rules.iter().any(|rule| may_admit(rule, protocol, number))
        {
            return None;
        }
        closed.push(format!("{number}/{protocol}"));
    }
    let message = format!(
        "NetworkPolicy {policies} isolates the Service's pods, and no rule allows traffic to {}",
        closed.join(" or ")
    );
    let cure = "add an ingress rule for that port; a policy must name the pod's port, not the Service's";
    Some(services::finding(Severity::Warning, service, "PortNotAdmitted", message).with_cure(cure))
}

fn may_admit(rule: &NetworkPolicyIngressRule, protocol: &str, number: i32) -> bool {
    let covers = |entry: &NetworkPolicyPort| {
        entry.protocol.as_deref().unwrap_or("TCP") == protocol
            && match &entry.port {
                Some(IntOrString::Int(first)) => {
                    (*first..=entry.end_port.unwrap_or(*first)).contains(&number)
                }
                Some(IntOrString::String(_)) | None => true,
            }
    };
    rule.ports.as_ref().is_none_or(|ports| ports.is_empty() || ports.iter().any(covers))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn only_the_controller_is_to_be_admitted_and_only_to_its_port() {
        let pod = |namespace: &str, app: &str, ip: &str| {
            json!({"metadata": {"namespace": namespace, "name": app, "uid": app, "labels": {"app": app}},
                "spec": {"nodeName": "a"}, "status": {"phase": "Running", "podIP": ip}})
        };
        let mut cluster = cluster(&[]);
        cluster.namespaces = all(json!([{"metadata": {"name": "n"}}, {"metadata": {"name": "edge"}}]));
        cluster.pods = all(json!([pod("n", "web", "10.42.0.2"), pod("edge", "proxy", "10.42.0.3")]));
        cluster.services = all(json!([{"metadata": {"namespace": "n", "name": "web"},
            "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080, "protocol": "TCP"}]}}]));
        cluster.policies = all(json!([{"metadata": {"namespace": "n", "name": "deny"},
            "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}]));
        let (input, proxy) = (cluster.policy_input().unwrap(), cluster.pods.named("edge", "proxy").unwrap());
        let ingress = from_value(json!({"metadata": {"namespace": "n"}})).unwrap();
        let backend = from_value(json!({"name": "web", "port": {"number": 80}})).unwrap();
        let cure = controller_denied(&cluster, &Model::new(&input), proxy, &ingress, &backend).unwrap().cure;
        assert!(
            cure.starts_with("allow ingress from the pods with app=proxy in the namespace edge on "),
            "{cure}"
        );
        assert!(cure.contains("8080"), "{cure}");
    }
}
