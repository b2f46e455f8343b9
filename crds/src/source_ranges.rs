//! Which clients a Service of the type LoadBalancer admits, and which ones cluster IPs do.

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;

/// Annotation of a Service: ranges, separated by commas. It counts if `loadBalancerSourceRanges` is empty, as in
/// `GetLoadBalancerSourceRanges` of k8s.io/cloud-provider.
pub const ANNOTATION_SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";

/// The ranges as they are written, without spaces around them. `None` admits every client.
pub fn source_ranges(service: &Service) -> Option<Vec<&str>> {
    let field = service.spec.as_ref()?.load_balancer_source_ranges.as_deref().unwrap_or_default();
    if !field.is_empty() {
        return Some(field.iter().map(|range| range.trim()).collect());
    }
    let annotation = service.annotations().get(ANNOTATION_SOURCE_RANGES)?.trim();
    (!annotation.is_empty()).then(|| annotation.split(',').map(str::trim).collect())
}

/// Annotation of the Service `default/kubernetes`, by the user: the networks, separated by commas, that reach all
/// cluster IPs besides nodes, pods and peers. If it is empty or missing, no other network does.
pub const ANNOTATION_CLUSTER_IP_SOURCES: &str = "litek8s.dev/cluster-ip-source-ranges";

/// The entries of a value of [`ANNOTATION_CLUSTER_IP_SOURCES`]. One that is no network is returned as it is written.
pub fn cluster_ip_sources(value: &str) -> impl Iterator<Item = Result<IpNet, &str>> {
    let entries = value.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| entry.parse::<IpNet>().ok().map(|network| network.trunc()).ok_or(entry))
}
