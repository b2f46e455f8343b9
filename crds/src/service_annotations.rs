//! The annotations by which a Service of type LoadBalancer asks for addresses, a pool and sharing: ours, MetalLB's and
//! kube-vip's. They count only on a Service whose [load balancer](crate::load_balancer) is one of ours.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::names;

/// kube-vip's list of addresses. It has no sharing key: Services that name one address share it.
pub const KUBE_VIP_ADDRESSES: &str = "kube-vip.io/loadbalancerIPs";
/// The lists of addresses of other implementations. As in all of these tables, the first that is set counts.
pub const FOREIGN_ADDRESSES: &[&str] =
    &["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs", KUBE_VIP_ADDRESSES];
/// The names of a pool of other implementations.
pub const FOREIGN_POOL: &[&str] = &["metallb.io/address-pool", "metallb.universe.tf/address-pool"];
/// The sharing keys.
pub const SHARING_KEY: &[&str] =
    &[names::ANNOTATION_SHARING_KEY, "metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];

/// The first of these annotations that is not blank, and its value. Charts write blank ones for unset values.
pub fn first<'a>(metadata: &'a ObjectMeta, keys: &[&'static str]) -> Option<(&'static str, &'a str)> {
    let annotations = metadata.annotations.as_ref()?;
    let mut set = keys.iter().filter_map(|&key| Some((key, annotations.get(key)?.trim())));
    set.find(|(_, value)| !value.is_empty())
}

/// The addresses that a Service asks its load balancer for, in its own spelling.
pub fn requested_addresses(service: &Service) -> Vec<&str> {
    let has_own = first(&service.metadata, &[names::ANNOTATION_ADDRESSES]).is_some();
    match first(&service.metadata, FOREIGN_ADDRESSES) {
        Some((_, text)) if !has_own => split(text).collect(),
        Some(_) | None => own_addresses(service),
    }
}

/// The same without the annotations of other implementations.
pub fn own_addresses(service: &Service) -> Vec<&str> {
    let annotation = first(&service.metadata, &[names::ANNOTATION_ADDRESSES]).map(|(_, text)| text);
    let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref());
    annotation.into_iter().chain(field).flat_map(split).collect()
}

/// Splits at what people put between addresses: commas, semicolons, white space, and the marks of a JSON list.
fn split(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |c: char| c.is_whitespace() || matches!(c, ',' | ';' | '[' | ']' | '"' | '\'');
    text.split(is_separator).filter(|part| !part.is_empty())
}
