//! What policies see of pods, namespaces, nodes and the cluster's DNS.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use litek8s_crds::names::ANNOTATION_WIREGUARD_PUBLIC_KEY;
use litek8s_crds::policy::{ANNOTATION_AUDIT, PolicyRef, Port, Protocol};

pub(crate) type Labels = BTreeMap<String, String>;

/// The namespace in which policies expect CoreDNS.
pub(crate) const DNS_NAMESPACE: &str = "kube-system";

/// The label that every namespace has, with its name.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

pub(crate) fn name(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

pub(crate) fn namespace(meta: &ObjectMeta) -> &str {
    meta.namespace.as_deref().unwrap_or_default()
}

pub(crate) fn annotation<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The `resourceVersion` as a number; 0 if it is none.
pub(crate) fn revision(meta: &ObjectMeta) -> u64 {
    meta.resource_version.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(crate) fn policy_ref(meta: &ObjectMeta) -> PolicyRef {
    PolicyRef {
        namespace: meta.namespace.clone().filter(|name| !name.is_empty()),
        name: name(meta).to_owned(),
    }
}

pub(crate) fn is_audited(meta: &ObjectMeta) -> bool {
    annotation(meta, ANNOTATION_AUDIT) == Some("true")
}

/// The labels of a namespace, with the one that holds its name.
pub(crate) fn namespace_labels(name: &str, labels: Option<&Labels>) -> Labels {
    let mut labels = labels.cloned().unwrap_or_default();
    labels.insert(NAMESPACE_NAME.to_owned(), name.to_owned());
    labels
}

/// The node of a pod that policies can select: one that is bound, has a network of its own and has not finished.
pub(crate) fn selectable_on(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    let node = spec.node_name.as_deref().filter(|node| !node.is_empty())?;
    (spec.host_network != Some(true) && !matches!(phase(pod), "Succeeded" | "Failed")).then_some(node)
}

pub(crate) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
}

/// The addresses in a pod's status, sorted.
pub fn pod_addresses(pod: &Pod) -> Vec<IpAddr> {
    let Some(status) = &pod.status else { return Vec::new() };
    addresses(status.pod_ips.iter().flatten().map(|entry| &entry.ip).chain(&status.pod_ip))
}

/// Of several pods that show one address, the one with the greatest claim has it: a pod that is not being deleted, and
/// of those the latest. The others lost it without their status saying so.
pub(crate) type Claim = (bool, Option<Time>, Option<String>);

pub(crate) fn claim(pod: &Pod) -> Claim {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    let since = started.or(pod.metadata.creation_timestamp.as_ref()).cloned();
    (pod.metadata.deletion_timestamp.is_none(), since, pod.metadata.uid.clone())
}

/// The named ports of a pod's containers and sidecars.
pub fn named_ports(pod: &Pod) -> Vec<(String, Port)> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let sidecars =
        spec.init_containers.iter().flatten().filter(|init| init.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|container| container.ports.iter().flatten());
    ports
        .filter_map(|port| {
            let protocol = Protocol::from_name(port.protocol.as_deref().unwrap_or("TCP"))?;
            Some((port.name.clone()?, Port { protocol, number: port.container_port.try_into().ok()? }))
        })
        .collect()
}

/// The addresses in a node's status, sorted.
pub fn node_addresses(node: &Node) -> Vec<IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses(all.map(|entry| &entry.address))
}

/// What a `nodes` peer matches, sorted: also the node's own address in each of its pod networks, which is the first.
/// Services lead there for a pod with `hostNetwork` in another site.
pub(crate) fn node_peer_addresses(node: &Node) -> Vec<IpAddr> {
    // Another network plugin may give that address to a pod.
    let in_mesh = node
        .metadata
        .annotations
        .as_ref()
        .is_some_and(|all| all.contains_key(ANNOTATION_WIREGUARD_PUBLIC_KEY));
    let networks = node.spec.iter().filter(|_| in_mesh).flat_map(|spec| spec.pod_cidrs.iter().flatten());
    let networks = networks.filter_map(|text| text.parse::<IpNet>().ok());
    let mut all = node_addresses(node);
    all.extend(networks.filter_map(|network| network.hosts().find(|host| *host != network.network())));
    all.sort();
    all.dedup();
    all
}

/// The addresses at which the nodes answer DNS themselves. A Service with a selector has real pods, which policies
/// select like any other.
pub fn dns_addresses(service: Option<&Service>) -> Vec<IpAddr> {
    let spec = service.and_then(|service| service.spec.as_ref());
    let spec = spec.filter(|spec| spec.selector.as_ref().is_none_or(BTreeMap::is_empty));
    addresses(spec.into_iter().flat_map(|spec| spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip)))
}

/// The labels of CoreDNS's pods.
pub(crate) fn dns_labels() -> Labels {
    [("k8s-app".to_owned(), "kube-dns".to_owned())].into()
}

/// The named ports of CoreDNS's pods.
pub(crate) fn dns_ports() -> Vec<(String, Port)> {
    [("dns", Protocol::Udp), ("dns-tcp", Protocol::Tcp)]
        .map(|(name, protocol)| (name.to_owned(), Port { protocol, number: 53 }))
        .into()
}

fn addresses<'a>(texts: impl Iterator<Item = &'a String>) -> Vec<IpAddr> {
    let mut addresses: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}
