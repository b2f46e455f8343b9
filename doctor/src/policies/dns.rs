//! Policies that drop the DNS queries of pods, and the failures that this may explain. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `DNSDropped`: A network policy drops a pod's DNS queries.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use crate::inspect::objects::{controller, service_of, title};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::ResourceExt;
use litek8s_crds::policy::{Port, Protocol};
use litek8s_podspec::is_terminal;
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::{Cluster, pod_addresses};

use super::denying;
use crate::dns::KUBE_DNS;
use crate::{Area, Finding, Report, Severity, Snapshot};

const DNS: Port = Port { protocol: Protocol::Udp, number: 53 };
/// No pod has an address of 100::/64 (RFC 6666).
const DISCARD_PREFIX: u128 = 0x100 << 112;

/// One finding for each policy. The unexplained failures of its pods are listed below it.
pub(super) fn check(cluster: &Snapshot, input: Cluster, report: &mut Report) {
    let Some(server) = server(cluster) else { return };
    let pods =
        cluster.pods.iter().filter(|pod| asks_cluster_dns(pod) && !pod_addresses(pod).contains(&server));
    let pods = pods.filter(|pod| {
        if is_terminal(pod) {
            report.logs.contains_key(&subject(pod))
        } else {
            !pod_addresses(pod).is_empty()
        }
    });
    let denied = denied(input, pods, server);
    for found in report.findings.iter_mut().filter(|found| report.logs.contains_key(&found.object)) {
        if let Some(policy) = denied.get(&found.object) {
            // The fix of an effect is not shown, and this one holds if the policy is meant.
            found.message =
                format!("{}; the cause may be blocked DNS, otherwise {}", found.message, found.cure);
            *found = found.clone().following([policy.clone()]);
        }
    }
    let mut subjects = BTreeMap::<String, Vec<String>>::new();
    denied.into_iter().for_each(|(subject, policy)| subjects.entry(policy).or_default().push(subject));
    for (policy, all) in subjects {
        let more = if all.len() > 1 { format!(" and {} more", all.len() - 1) } else { String::new() };
        let message = format!(
            "the policy drops the DNS queries of {}{more}, so the affected pods cannot resolve names",
            all[0]
        );
        let cure = "if this is not intentional, allow egress to port 53 (UDP and TCP) in the namespace \
             kube-system";
        report.add(Finding::new(Severity::Warning, Area::Dns, policy, "DNSDropped", message).with_cure(cure));
    }
}

/// The object of the finding about a pod's failure.
pub(crate) fn subject(pod: &Pod) -> String {
    match controller(&pod.metadata).filter(|owner| owner.kind == "Job" && is_terminal(pod)) {
        Some(job) => format!("Job {}/{}", pod.namespace().unwrap_or_default(), job.name),
        None => title(pod),
    }
}

fn asks_cluster_dns(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| {
        spec.node_name.is_some()
            && spec.host_network != Some(true)
            && !matches!(spec.dns_policy.as_deref(), Some("Default" | "None"))
    })
}

fn server(cluster: &Snapshot) -> Option<IpAddr> {
    let slices = cluster.slices.iter().filter(|slice| service_of(slice).as_deref() == Some(KUBE_DNS));
    let of_pods =
        slices.flat_map(|slice| slice.endpoints.iter().flatten()).flat_map(|endpoint| &endpoint.addresses);
    cluster.dns_addresses().into_iter().chain(of_pods.filter_map(|address| address.parse().ok())).next()
}

/// The title of the denying policy, by [`subject`].
fn denied<'a>(
    mut input: Cluster,
    pods: impl Iterator<Item = &'a Pod>,
    destination: IpAddr,
) -> BTreeMap<String, String> {
    // Policies cannot tell pods with the same labels apart.
    let mut alike = BTreeMap::<_, Vec<&Pod>>::new();
    pods.for_each(|pod| alike.entry((&pod.metadata.namespace, pod.labels())).or_default().push(pod));
    // A failed pod has lost its address, and no egress rule looks at the source: a running copy is judged.
    let sources = (DISCARD_PREFIX..).map(|bits| IpAddr::V6(Ipv6Addr::from_bits(bits)));
    input.pods.retain(|pod| pod_addresses(pod).contains(&destination));
    for (pods, source) in alike.values().zip(sources.clone()) {
        let status = Some(PodStatus { pod_ip: Some(source.to_string()), ..PodStatus::default() });
        input.pods.push(Pod { status, ..pods[0].clone() });
    }
    let (model, mut denied) = (Model::new(&input), BTreeMap::new());
    for (pods, source) in alike.values().zip(sources) {
        let verdict = model.judge(&Connection { source, destination, port: Some(DNS) });
        if let Some(policy) = denying(&verdict.egress.reason) {
            denied.extend(pods.iter().map(|pod| (subject(pod), policy.clone())));
        }
    }
    denied
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::fixture::{all, cluster};
    use crate::{Finding, Report, policies, runtime};

    #[test]
    fn only_a_failure_without_another_cause_is_listed_below_the_policy() {
        let pod = |[namespace, name, reason]: [&str; 3]| {
            json!({
            "metadata": {"namespace": namespace, "name": name}, "spec": {"nodeName": "a"},
            "status": {"podIP": "10.42.0.2", "containerStatuses": [{"name": "c",
                "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                "lastState": {"terminated": {"exitCode": 1, "reason": reason}}}]}})
        };
        let pods = [
            ["n", "crash", "Error"],
            ["n", "memory", "OOMKilled"],
            ["n", "command", "StartError"],
            ["open", "crash", "Error"],
        ];
        let (mut cluster, mut report) = (cluster(&[]), Report::default());
        cluster.pods = all(json!(pods.map(pod)));
        cluster.services = all(json!([{"metadata": {"namespace": "kube-system", "name": "kube-dns"},
            "spec": {"clusterIP": "10.43.0.10"}}]));
        cluster.policies = all(json!([{"metadata": {"namespace": "n", "name": "closed"},
            "spec": {"podSelector": {}, "policyTypes": ["Egress"]}}]));
        runtime::check(&cluster, &mut report);
        policies::check(&cluster, &mut report);
        let found = Finding::group(report.findings);
        let objects = Vec::from_iter(found.iter().map(|one| &*one.object));
        assert_eq!(objects, ["Pod n/memory", "Pod n/command", "Pod open/crash", "NetworkPolicy n/closed"]);
        let text = found[3].to_string();
        assert!(
            text.contains(
                "(Error); the cause may be blocked DNS, otherwise read the log with `kubectl logs -n n crash"
            ),
            "{text}"
        );
    }
}
