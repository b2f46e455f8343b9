//! The addresses and DNS names of single pods that lead to none. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `UnknownPodAddress`, `UnknownPodName`: A pod calls an address or a DNS name that no ready pod has.

use std::net::{IpAddr, Ipv4Addr};

use crate::inspect::objects::{controller, is_pod_ready, title};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use litek8s_policy_compiler::pod_addresses;

use super::{hosts, settings};
use crate::evidence::ConfigMaps;
use crate::policies::dns::subject;
use crate::services::{has_cluster_ip, is_alias};
use crate::workloads::{selects, service_name_fix};
use crate::{Area, Finding, Report, Severity, Snapshot};

/// How resolvers report a name without an address, in lower case.
const UNRESOLVED: [&str; 7] =
    ["bad address", "no such host", "resolve", "nxdomain", "not known", "enotfound", "unknownhost"];

enum Fault<'a> {
    /// It is in a node's range for pods.
    UnusedAddress,
    /// The pod's name is not below this Service's.
    OtherSubdomain(&'a Pod, &'a Service),
    /// With the pod's subdomain.
    NoService(&'a Pod, &'a str),
}

/// `pods` are those of one workload. `knows_all` says whether the snapshot has all namespaces.
pub(super) fn check(
    cluster: &Snapshot,
    config_maps: &ConfigMaps,
    pods: &[&Pod],
    knows_all: bool,
    report: &mut Report,
) {
    let logged = pods.iter().find_map(|pod| {
        let log = report.logs.get(&subject(pod)).filter(|log| !log.last_lines.is_empty())?;
        Some((*pod, log.last_lines.clone()))
    });
    let (pod, log) = logged.unwrap_or_else(|| (pods[0], String::new()));
    let home = pod.namespace().unwrap_or_default();
    if let Some(found) = unready_peer(cluster, pod, &log) {
        return report.explain(found);
    }
    let mut texts = settings(pod, config_maps);
    texts.push(("the pod's log".to_owned(), "", log.as_str()));
    let mut faults = Vec::new();
    for (index, (place, _, text)) in texts.iter().enumerate() {
        // A log also has the addresses of clients that are gone.
        let judges_addresses = knows_all && index + 1 < texts.len();
        for (_, host) in hosts::words(text) {
            let fault = match host.parse::<Ipv4Addr>() {
                Ok(address) => {
                    (judges_addresses && is_unused(cluster, address)).then_some(Fault::UnusedAddress)
                }
                Err(_) => unpublished(cluster, host, &home),
            };
            faults.extend(fault.map(|fault| (place, host, fault)));
        }
    }
    let is_logged = |host: &str| hosts::words(&log).any(|(_, word)| word == host);
    let Some((place, host, fault)) = faults.into_iter().min_by_key(|(_, host, _)| !is_logged(host)) else {
        return;
    };
    let (reason, cause, fix) = describe(&fault);
    let message = format!("{place} refers to {host}, but {cause}");
    let found = Finding::new(Severity::Warning, Area::Services, subject(pod), reason, message).with_cure(fix);
    if is_logged(host) { report.explain(found) } else { report.chain_only.push(found) }
}

/// A pod that cannot resolve a peer behind its own headless Service, where neither is ready.
fn unready_peer(cluster: &Snapshot, pod: &Pod, log: &str) -> Option<Finding> {
    let (home, subdomain) = (pod.namespace()?, pod.spec.as_ref()?.subdomain.as_ref()?);
    let service = cluster.services.named(&home, subdomain).filter(|one| selects(one, pod.labels()))?;
    if is_pod_ready(pod)
        || has_cluster_ip(service)
        || service.spec.as_ref()?.publish_not_ready_addresses == Some(true)
    {
        return None;
    }
    let lines =
        log.split(" | ").filter(|line| UNRESOLVED.iter().any(|words| line.to_lowercase().contains(words)));
    let (_, host) = lines.flat_map(hosts::words).find(|(_, host)| {
        let labels = Vec::from_iter(host.split('.'));
        let [name, domain, rest @ ..] = &labels[..] else { return false };
        let peer = cluster.pods.named(&home, name).filter(|peer| !pod_addresses(peer).is_empty());
        domain == subdomain
            && rest.first().is_none_or(|one| *one == home)
            && peer.is_some_and(|peer| !is_pod_ready(peer))
    })?;
    let message = format!(
        "the pod's log refers to {host}, but {} publishes a pod's DNS name only when that pod is \
             ready",
        title(service)
    );
    let found = Finding::new(Severity::Warning, Area::Services, subject(pod), "UnknownPodName", message);
    Some(found.with_cure(
        "if the pods need each other to become ready, set publishNotReadyAddresses: true in that Service",
    ))
}

/// The first address of a range is its node's.
fn is_unused(cluster: &Snapshot, address: Ipv4Addr) -> bool {
    let ranges = cluster.nodes.iter().filter_map(|node| node.spec.as_ref()?.pod_cidrs.as_ref()).flatten();
    let mut ranges = ranges.filter_map(|range| range.parse::<Ipv4Net>().ok());
    ranges.any(|range| range.contains(&address) && range.hosts().next().is_some_and(|first| address > first))
        && cluster.pods.complete().is_ok()
        && cluster.active_pods().all(|pod| !pod_addresses(pod).contains(&IpAddr::V4(address)))
}

/// For `POD.SERVICE`, with or without a namespace.
fn unpublished<'a>(cluster: &'a Snapshot, host: &str, home: &str) -> Option<Fault<'a>> {
    let mut labels = host.split('.');
    let (name, domain, namespace) = (labels.next()?, labels.next()?, labels.next().unwrap_or(home));
    let pod =
        cluster.pods.named(namespace, name).filter(|_| labels.next().is_none_or(|label| label == "svc"))?;
    let spec = pod.spec.as_ref().filter(|spec| spec.hostname.as_deref() == Some(name))?;
    // It may also be `SERVICE.NAMESPACE`.
    if cluster.services.complete().is_err() || cluster.services.named(domain, name).is_some() {
        return None;
    }
    match (cluster.services.named(namespace, domain), spec.subdomain.as_deref().filter(|own| *own == domain))
    {
        (Some(service), None) => Some(Fault::OtherSubdomain(pod, service)),
        (None, Some(subdomain)) => Some(Fault::NoService(pod, subdomain)),
        (Some(_), Some(_)) | (None, None) => None,
    }
}

/// The reason, the cause and the fix.
fn describe(fault: &Fault<'_>) -> (&'static str, String, String) {
    match *fault {
        Fault::UnusedAddress => (
            "UnknownPodAddress",
            "no pod has that address, which is in the pod network".to_owned(),
            "connect to the name of a Service instead, because a pod's address changes when the pod is \
             replaced"
                .to_owned(),
        ),
        Fault::NoService(pod, name) => (
            "UnknownPodName",
            format!("there is no Service {name} to publish that name"),
            format!("create a Service {name} with clusterIP: None that selects {}", title(pod)),
        ),
        Fault::OtherSubdomain(pod, service) => {
            let (name, set) =
                (service.name_any(), controller(&pod.metadata).filter(|one| one.kind == "StatefulSet"));
            let own = pod.spec.as_ref().and_then(|spec| spec.subdomain.as_deref()).unwrap_or_default();
            let field = if set.is_some() { "serviceName" } else { "subdomain" };
            let fits = !has_cluster_ip(service) && !is_alias(service) && selects(service, pod.labels());
            let fix = set.filter(|_| fits).map(|set| service_name_fix(&set.name, &name));
            (
                "UnknownPodName",
                format!("{} has the {field} {own:?}, not {name:?}", title(pod)),
                fix.unwrap_or_default(),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::report::log::Log;

    #[test]
    fn an_address_or_name_that_no_pod_has_needs_the_log_to_be_a_finding_of_the_cluster() {
        let mut cluster = cluster(&[]);
        cluster.nodes = all(json!([{"metadata": {"name": "a"}, "spec": {"podCIDRs": ["10.42.0.0/24"]}}]));
        cluster.services = all(json!([{"metadata": {"namespace": "n", "name": "peers"}}]));
        for (value, log, confirmed, unconfirmed) in [
            ("10.42.0.9", "10.42.0.9:80: no route", "UnknownPodAddress", ""),
            ("http://10.42.0.9", "", "", "UnknownPodAddress"),
            ("10.42.0.2 10.42.0.1 10.42.0.0/16 192.0.2.1", "from 10.42.0.9", "", ""),
            ("", "bad address 'db-0.peers'", "UnknownPodName", ""),
            ("db-0.db.n.svc.cluster.local", "", "", "UnknownPodName"),
            ("db-0.log db-0.peers.example.com", "", "", ""),
        ] {
            cluster.pods = all(
                json!([{"metadata": {"namespace": "n", "name": "db-0"}, "status": {"podIP": "10.42.0.2"},
                "spec": {"hostname": "db-0", "subdomain": "db", "containers": [{"name": "c", "args": [value]}]}}]),
            );
            let mut report = Report::default();
            report.logs.insert("Pod n/db-0".to_owned(), Log { last_lines: log.to_owned(), ..Log::default() });
            check(&cluster, &ConfigMaps::new(), &Vec::from_iter(cluster.pods.iter()), true, &mut report);
            let reasons = [&report.findings, &report.chain_only]
                .map(|all| Vec::from_iter(all.iter().map(|one| &*one.reason)).concat());
            assert_eq!(reasons, [confirmed, unconfirmed], "{value}");
        }
    }
}
