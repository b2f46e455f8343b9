//! What a pod calls: the Services that its variables, arguments and ConfigMaps name. A name proves no call, so what is
//! wrong with one is shown only in a chain, unless the pod's log or a drop confirms it. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `UnknownService`, `UnknownServicePort`: A pod calls a Service or a port that does not exist.
//! - `NoClusterDNS`: A pod calls a Service by name, but does not use the cluster's DNS.
//! - `NoLocalEndpoint`: `internalTrafficPolicy: Local` leaves the caller's node without an endpoint.
//! - `CallDenied`: A network policy blocks a pod's call to a Service.

mod denied;
mod hosts;
mod pods;

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::objects::{containers, controller, is_pod_ready, ports, title};
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use litek8s_podspec::is_terminal;

use crate::evidence::{ConfigMaps, Dropped, whole_config_maps};
use crate::policies::describe_peer;
use crate::policies::dns::subject;
use crate::report::doubt::ERRORS_LOGGED;
use crate::services::{has_cluster_ip, selected};
use crate::workloads::selects;
use crate::{Area, Finding, Report, Severity, Snapshot};
use hosts::Form;

/// Of one workload.
const MAX_CALLS: usize = 50;

/// A host that the pods of one workload name.
struct Call<'a> {
    /// Not empty.
    pods: Vec<&'a Pod>,
    /// Where it is named, such as `its variable DB_HOST`.
    place: String,
    host: &'a str,
    port: Option<u16>,
    form: Form,
    /// `None` if there is no such Service.
    service: Option<&'a Service>,
}

/// Runs after the checks of the pods and Services, whose findings it refers to. `knows_all` says whether the snapshot
/// has the Services of all namespaces.
pub(crate) fn check(
    cluster: &Snapshot,
    config_maps: &ConfigMaps,
    drops: &BTreeSet<Dropped>,
    knows_all: bool,
    report: &mut Report,
) {
    let mut replicas = BTreeMap::<_, Vec<&Pod>>::new();
    for pod in cluster.pods.iter().filter(|pod| !is_terminal(pod) || report.logs.contains_key(&subject(pod)))
    {
        let owner = controller(&pod.metadata).map_or_else(|| title(pod), |owner| owner.uid.clone());
        replicas.entry(owner).or_default().push(pod);
    }
    let calls = Vec::from_iter(replicas.values().flat_map(|pods| of(cluster, config_maps, pods)));
    let failing = report.failing();
    for call in &calls {
        let is_logged = is_logged(call, report);
        if let Some(service) = call.service.map(title) {
            report.needs.extend(call.pods.iter().map(|pod| (title(*pod), service.clone())));
            if is_logged && failing.contains(&service) {
                call.pods.iter().for_each(|pod| report.follow(&subject(pod), &service));
                continue;
            }
        }
        if let Some(server) = erring_server(cluster, call, &calls, is_logged, report) {
            call.pods.iter().for_each(|pod| report.follow(&subject(pod), &server));
        }
        if let Some(fault) = fault(cluster, call, knows_all, is_logged) {
            add(call, fault, is_logged, report);
        }
    }
    for own in replicas.values() {
        pods::check(cluster, config_maps, own, knows_all, report);
    }
    denied::check(cluster, &calls, drops, report);
}

/// The texts of a pod's settings, each with its place and key.
fn settings<'a>(pod: &'a Pod, config_maps: &'a ConfigMaps) -> Vec<(String, &'a str, &'a str)> {
    let values = |name: &String| config_maps.get(&(pod.namespace()?, name.clone()));
    let mut all = Vec::new();
    for container in containers(pod) {
        for variable in container.env.iter().flatten() {
            let source = variable.value_from.as_ref().and_then(|source| source.config_map_key_ref.as_ref());
            let value =
                variable.value.as_ref().or(source.and_then(|source| values(&source.name)?.get(&source.key)));
            all.extend(value.map(|text| {
                (format!("the environment variable {}", variable.name), &*variable.name, &**text)
            }));
        }
        let mut flag = "";
        for word in container.command.iter().chain(&container.args).flatten() {
            all.push((
                "the container's command".to_owned(),
                std::mem::replace(&mut flag, word.as_str()),
                word.as_str(),
            ));
        }
    }
    for name in whole_config_maps(pod) {
        let entries = values(name).into_iter().flatten();
        all.extend(
            entries.map(|(key, text)| (format!("the key {key} of ConfigMap {name}"), &**key, &**text)),
        );
    }
    all
}

fn of<'a>(cluster: &'a Snapshot, config_maps: &'a ConfigMaps, pods: &[&'a Pod]) -> Vec<Call<'a>> {
    let (pod, mut calls) = (pods[0], Vec::<Call<'a>>::new());
    let home = pod.namespace().unwrap_or_default();
    let aliases = pod.spec.iter().flat_map(|spec| spec.host_aliases.iter().flatten());
    let aliases =
        Vec::from_iter(aliases.flat_map(|alias| alias.hostnames.iter().flatten()).map(String::as_str));
    for (place, key, text) in settings(pod, config_maps) {
        for hosts::Mention { host, port, form } in hosts::mentions(key, text) {
            let Some(([namespace, name], is_certain)) = hosts::service(host, &home) else { continue };
            let service = cluster.services.named(namespace, name);
            let counts = match service {
                Some(service) => namespace != home || !selects(service, pod.labels()),
                None => is_certain && form == Form::Address,
            };
            let is_new = || calls.iter().all(|call| (call.host, call.port) != (host, port));
            if counts && calls.len() < MAX_CALLS && is_new() && !aliases.contains(&host) {
                calls.push(Call { pods: pods.to_vec(), place: place.clone(), host, port, form, service });
            }
        }
    }
    calls
}

/// Whether the last lines of a failing pod name the host or its address.
fn is_logged(call: &Call<'_>, report: &Report) -> bool {
    let address = call.service.and_then(|service| service.spec.as_ref()?.cluster_ip.as_deref());
    let logs = call.pods.iter().filter_map(|pod| report.logs.get(&subject(pod)));
    logs.flat_map(|log| hosts::words(&log.last_lines))
        .any(|(_, word)| word.eq_ignore_ascii_case(call.host) || Some(word) == address)
}

/// The called pod that logs errors, if the caller's log names it, or has an error status and it calls nothing else.
fn erring_server(
    cluster: &Snapshot,
    call: &Call<'_>,
    calls: &[Call<'_>],
    is_logged: bool,
    report: &Report,
) -> Option<String> {
    let log = call.pods.iter().find_map(|pod| report.logs.get(&subject(pod)))?;
    let is_only = calls.iter().filter(|other| std::ptr::eq(other.pods[0], call.pods[0])).count() == 1;
    let service =
        call.service.filter(|_| is_logged || (is_only && log.last_lines.contains("returned error")))?;
    let mut servers = selected(service, &cluster.pods).into_iter().map(title);
    servers.find(|pod| report.findings.iter().any(|one| one.object == *pod && one.reason == ERRORS_LOGGED))
}

/// Why a call cannot arrive.
enum Fault<'a> {
    /// The pod asks its node's name servers.
    NoClusterDns {
        needed_policy: &'static str,
    },
    /// With a Service of that name in another namespace.
    NoService {
        namesake: Option<&'a Service>,
    },
    NoPort {
        service: &'a Service,
        port: u16,
    },
    /// The Service has `internalTrafficPolicy: Local`, and ready pods only on other nodes than this one of a caller.
    NoLocalEndpoint {
        service: &'a Service,
        node: &'a str,
    },
    /// With the policy's title, and the pod that it keeps the caller from.
    Denied {
        policy: String,
        callee: &'a Pod,
        port: String,
        is_egress: bool,
        has_dropped: bool,
        /// A label that the policy asks of the peer's namespace, and that none has.
        unknown_label: Option<String>,
    },
}

fn fault<'a>(cluster: &'a Snapshot, call: &Call<'a>, knows_all: bool, is_logged: bool) -> Option<Fault<'a>> {
    let Some(service) = call.service else {
        let home = call.pods[0].namespace()?;
        let ([_, name], _) = hosts::service(call.host, &home).filter(|_| knows_all)?;
        let mut namesakes = cluster.services.iter().filter(|one| one.metadata.name.as_deref() == Some(name));
        let (first, second) = (namesakes.next(), namesakes.next());
        // The node's search domains may know a short name.
        let is_likely = is_logged || first.is_some() || call.host.contains('.');
        return is_likely.then_some(Fault::NoService { namesake: first.filter(|_| second.is_none()) });
    };
    let spec = call.pods[0].spec.as_ref().filter(|_| call.form == Form::Address)?;
    match (spec.dns_policy.as_deref(), spec.host_network == Some(true)) {
        (Some("Default" | "ClusterFirst"), true) => {
            Some(Fault::NoClusterDns { needed_policy: "ClusterFirstWithHostNet" })
        }
        (Some("Default"), false) => Some(Fault::NoClusterDns { needed_policy: "ClusterFirst" }),
        _ => {
            let port = call.port.filter(|port| ports(service).all(|own| own.port != i32::from(*port)));
            let fault = port.map(|port| Fault::NoPort { service, port });
            fault.or_else(|| no_local_endpoint(cluster, call, service)).filter(|_| has_cluster_ip(service))
        }
    }
}

fn no_local_endpoint<'a>(cluster: &'a Snapshot, call: &Call<'a>, service: &'a Service) -> Option<Fault<'a>> {
    service.spec.as_ref().filter(|spec| spec.internal_traffic_policy.as_deref() == Some("Local"))?;
    let node_of = |pod: &'a Pod| pod.spec.as_ref()?.node_name.as_deref();
    let ready = selected(service, &cluster.pods).into_iter().filter(|pod| is_pod_ready(pod));
    let served = BTreeSet::from_iter(ready.filter_map(node_of));
    let node = call.pods.iter().copied().filter_map(node_of).find(|node| !served.contains(node))?;
    (!served.is_empty()).then_some(Fault::NoLocalEndpoint { service, node })
}

/// A confirmed fault is the cause of what else is wrong with the pods.
fn add(call: &Call<'_>, fault: Fault<'_>, is_confirmed: bool, report: &mut Report) {
    let (reason, cause, fix) = match fault {
        Fault::NoClusterDns { needed_policy } => (
            "NoClusterDNS",
            "the pod does not use the cluster's DNS".to_owned(),
            format!("set dnsPolicy: {needed_policy}"),
        ),
        Fault::NoService { namesake } => {
            let fix = namesake.map(|one| {
                format!(
                    "if you mean {}, use the name {}.{}",
                    title(one),
                    one.name_any(),
                    one.namespace().unwrap_or_default()
                )
            });
            let place = if call.host.contains('.') { "" } else { " in the pod's namespace" };
            ("UnknownService", format!("there is no such Service{place}"), fix.unwrap_or_default())
        }
        Fault::NoPort { service, port } => {
            let offered = Vec::from_iter(ports(service).map(|own| own.port.to_string())).join(" or ");
            let fix = format!("connect to the Service's port {offered}, or add port {port} to the Service");
            ("UnknownServicePort", format!("{} has no port {port}", title(service)), fix)
        }
        Fault::NoLocalEndpoint { service, node } => (
            "NoLocalEndpoint",
            format!("{} has internalTrafficPolicy: Local, and no ready pod on {node}", title(service)),
            "if pods on other nodes should serve this client, set internalTrafficPolicy: Cluster".to_owned(),
        ),
        Fault::Denied { policy, callee, port, is_egress, has_dropped, unknown_label } => {
            let (rule, peer) = if is_egress { ("egress to", callee) } else { ("ingress from", call.pods[0]) };
            let fix =
                format!("if this connection should work, allow {rule} {} on {port}", describe_peer(peer));
            let drops = if has_dropped { ", and has dropped packets within the last minute" } else { "" };
            let label = unknown_label
                .map(|label| format!("; its namespaceSelector has {label}, which no namespace has"));
            let label = label.unwrap_or_default();
            (
                "CallDenied",
                format!("{policy} blocks the connection to {port} of {}{drops}{label}", title(callee)),
                fix,
            )
        }
    };
    let message = format!("{} refers to {}, but {cause}", call.place, call.host);
    let mut subjects = Vec::from_iter(call.pods.iter().map(|pod| subject(pod)));
    subjects.dedup();
    for (index, object) in subjects.iter().enumerate() {
        let found = Finding::new(Severity::Warning, Area::Services, object, reason, &message).with_cure(&fix);
        let found = found.following((index > 0).then(|| subjects[0].clone()));
        if is_confirmed { report.explain(found) } else { report.chain_only.push(found) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};
    use crate::report::log::Log;

    #[test]
    fn a_local_service_fails_only_the_callers_on_nodes_without_a_ready_pod() {
        let mut cluster = cluster(&[]);
        for (policy, node, ready, count) in [
            ("Local", "b", "True", 1),
            ("Local", "a", "True", 0),
            ("Cluster", "b", "True", 0),
            ("Local", "b", "False", 0),
        ] {
            cluster.services = all(json!([{"metadata": {"namespace": "n", "name": "db"},
                "spec": {"selector": {"app": "db"}, "internalTrafficPolicy": policy}}]));
            cluster.pods = all(json!([
                {"metadata": {"namespace": "n", "name": "db", "labels": {"app": "db"}}, "spec": {"nodeName": "a"},
                    "status": {"conditions": [{"type": "Ready", "status": ready}]}},
                {"metadata": {"namespace": "n", "name": "p"},
                    "spec": {"nodeName": node, "containers": [{"name": "c", "env": [{"name": "DB_HOST", "value": "db"}]}]}},
            ]));
            let mut report = Report::default();
            report
                .logs
                .insert("Pod n/p".to_owned(), Log { last_lines: "no DB".to_owned(), ..Log::default() });
            check(&cluster, &ConfigMaps::new(), &BTreeSet::new(), true, &mut report);
            assert_eq!(
                Vec::from_iter(report.findings.iter().map(|one| &*one.reason)),
                vec!["NoLocalEndpoint"; count]
            );
        }
    }

    #[test]
    fn a_call_that_cannot_arrive_is_a_finding_of_the_cluster_only_if_the_log_confirms_it() {
        let service = |[namespace, name]: [&str; 2]| json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"ports": [{"port": 80}]}});
        let mut cluster = cluster(&[]);
        cluster.services = all(json!([["n", "api"], ["data", "db"]].map(service)));
        for (url, log, confirmed, unconfirmed) in [
            ("http://api:80", "api", "", ""),
            ("http://db.data", "", "", ""),
            ("http://example.com", "example.com", "", ""),
            ("http://nas", "", "", ""),
            ("http://nas", "bad address 'nas'", "UnknownService", ""),
            ("http://db", "", "", "UnknownService"),
            ("http://api:8080", "dial api:8080: refused", "UnknownServicePort", ""),
        ] {
            cluster.pods = all(json!([{"metadata": {"namespace": "n", "name": "p"},
                "spec": {"containers": [{"name": "c", "env": [{"name": "URL", "value": url}]}]}}]));
            let mut report = Report::default();
            report.logs.insert("Pod n/p".to_owned(), Log { last_lines: log.to_owned(), ..Log::default() });
            check(&cluster, &ConfigMaps::new(), &BTreeSet::new(), true, &mut report);
            let reasons = [&report.findings, &report.chain_only]
                .map(|all| Vec::from_iter(all.iter().map(|one| &*one.reason)).concat());
            assert_eq!(reasons, [confirmed, unconfirmed], "{url}");
        }
    }
}
