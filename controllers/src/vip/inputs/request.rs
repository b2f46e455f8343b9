//! What a Service of type LoadBalancer asks for, in our annotations or in those of MetalLB and kube-vip. Pure.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use litek8s_crds::service_annotations::{
    FOREIGN_ADDRESSES, FOREIGN_POOL, KUBE_VIP_ADDRESSES, SHARING_KEY, first, own_addresses,
    requested_addresses,
};
use litek8s_crds::{VipNetwork, names};

use crate::cidr;

/// The request of a Service whose load balancer is this controller.
#[derive(Debug, Default)]
pub(crate) struct Request {
    /// In the Service's own spelling. Without any, it gets addresses from a pool.
    pub(crate) addresses: Vec<String>,
    pub(crate) pool: Option<String>,
    pub(crate) sharing_key: Option<String>,
    /// An annotation that an earlier release did not read, and that would take away the address which that release gave.
    pub(crate) ignored: Option<&'static str>,
}

impl Request {
    pub(crate) fn of(service: &Service, networks: &[Arc<VipNetwork>]) -> Self {
        let metadata = &service.metadata;
        let own = first(metadata, &[names::ANNOTATION_ADDRESSES]);
        let mut request = Self {
            addresses: requested_addresses(service).into_iter().map(str::to_owned).collect(),
            pool: first(metadata, &[names::ANNOTATION_NETWORK]).map(|(_, name)| name.to_owned()),
            sharing_key: first(metadata, SHARING_KEY).map(|(_, key)| key.to_owned()),
            ignored: None,
        };
        if let Some((key, _)) = first(metadata, FOREIGN_ADDRESSES).filter(|_| own.is_none()) {
            let is_listed = |ip| request.addresses.iter().any(|entry| cidr::address(entry) == Some(ip));
            if !of_earlier_release(service).all(is_listed) {
                let addresses = own_addresses(service).into_iter().map(str::to_owned).collect();
                return Self { addresses, ignored: Some(key), ..request };
            }
            if key == KUBE_VIP_ADDRESSES {
                request.sharing_key.get_or_insert_with(|| key.to_owned());
            }
        } else if let Some((key, pool)) = first(metadata, FOREIGN_POOL)
            && request.addresses.is_empty()
            && request.pool.is_none()
        {
            if !of_earlier_release(service).all(|ip| networks.iter().any(|one| is_in_pool(one, pool, ip))) {
                return Self { ignored: Some(key), ..request };
            }
            request.pool = Some(pool.to_owned());
        }
        request
    }
}

/// The addresses in a Service's status, with their entries.
pub(crate) fn ingress(service: &Service) -> impl Iterator<Item = (IpAddr, &LoadBalancerIngress)> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let entries = balancer.and_then(|balancer| balancer.ingress.as_ref()).into_iter().flatten();
    // Such addresses belong to machines that pass the traffic on, as nodes do for LoadBalancer ports.
    let vips = entries.filter(|entry| entry.ip_mode.as_deref() != Some("Proxy"));
    vips.filter_map(|entry| Some((cidr::address(entry.ip.as_deref()?)?, entry)))
}

/// Whether a Service has this controller's condition.
pub(crate) fn has_condition(service: &Service) -> bool {
    let conditions = service.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == names::CONDITION_VIPS_READY)
}

/// The addresses from a release that read only our own annotations. Such a release lists no ports in the status.
fn of_earlier_release(service: &Service) -> impl Iterator<Item = IpAddr> {
    let is_earlier = has_condition(service) && ingress(service).all(|(_, entry)| entry.ports.is_none());
    ingress(service).filter(move |_| is_earlier).map(|(ip, _)| ip)
}

fn is_in_pool(network: &VipNetwork, pool: &str, ip: IpAddr) -> bool {
    [network.metadata.name.as_deref(), network.spec.pool_name.as_deref()].contains(&Some(pool))
        && cidr::network(&network.spec.network_cidr).is_some_and(|cidr| cidr.contains(&ip))
}
