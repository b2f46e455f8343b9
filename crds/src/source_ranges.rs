//! Which clients a Service of the type LoadBalancer admits.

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
