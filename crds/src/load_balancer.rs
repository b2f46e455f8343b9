//! Who serves a Service of the type LoadBalancer. The API server, the VIP controller, the nodes and the diagnosis all
//! ask here, so that no Service has two load balancers. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;

use crate::names::{self, CONDITION_LOAD_BALANCER_PORTS, CONDITION_VIPS_READY};
use crate::other_load_balancer::has_yielded;
use crate::service_annotations::{FOREIGN_POOL, first, requested_addresses};
use crate::vip_config::VipConfig;

/// Label of a Service that another proxy implements (KEP-2447).
pub const LABEL_PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// The load balancer of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Balancer {
    /// The nodes, at these addresses of theirs. With an empty list, every node at all of its addresses.
    Nodes(Vec<IpAddr>),
    /// The VIP controller. The Service may still be waiting for its address.
    Vips,
    /// Another program, such as MetalLB or a cloud provider's controller.
    Other,
    /// No controller has acted on it. Only [`Balancer::current`] returns this.
    Undecided,
}

/// What the choice depends on besides the Service.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// `defaultLoadBalancer` of the VipConfig, if there is one.
    pub vips_are_default: Option<bool>,
    /// The addresses of the nodes that open LoadBalancer ports. Without any, as under another distribution or with
    /// `--disable-loadbalancer-ports`, Services without a class belong to that cluster's own load balancer.
    pub node_addresses: Arc<BTreeSet<IpAddr>>,
}

impl Facts {
    /// Reads the VipConfig named `default`, and all Nodes.
    pub fn new<'a>(config: Option<&VipConfig>, nodes: impl IntoIterator<Item = &'a Node>) -> Self {
        let serving =
            nodes.into_iter().filter(|node| node.annotations().contains_key(names::ANNOTATION_SERVICE_PORTS));
        Self {
            vips_are_default: config.map(|config| config.spec.default_load_balancer),
            node_addresses: Arc::new(serving.flat_map(node_addresses).collect()),
        }
    }
}

impl Balancer {
    /// Who is to serve a Service; `None` if it is no LoadBalancer.
    pub fn choose(service: &Service, facts: &Facts) -> Option<Self> {
        let is_ours = match class(service)? {
            Some(names::LOAD_BALANCER_CLASS) => true,
            Some(_) => return Some(Self::Other),
            // While there is no VipConfig, a Service that has a VIP must not move to the nodes' addresses.
            None => facts
                .vips_are_default
                .unwrap_or_else(|| may_have_vips(service) || has_yielded(service, CONDITION_VIPS_READY)),
        };
        let (has_vips, is_taken) = (has_vips(service), is_served_by_other(service));
        let nodes_may_serve =
            !is_taken && !facts.node_addresses.is_empty() && !service.labels().contains_key(LABEL_PROXY_NAME);
        // A kubelet may report a VIP on one of its interfaces as the node's own address.
        let is_of_node = |ip: &IpAddr| {
            facts.node_addresses.contains(ip)
                && !(has_vips && status_addresses(service).any(|vip| vip == *ip))
        };
        let selected = single_addresses(service).filter(|all| nodes_may_serve && all.iter().all(is_of_node));
        Some(match selected {
            Some(addresses) => Self::Nodes(addresses),
            None if is_ours => Self::Vips,
            None if !requests_address(service) && nodes_may_serve => Self::Nodes(Vec::new()),
            None if requests_address(service) && (nodes_may_serve || has_vips) => Self::Vips,
            None => Self::Other,
        })
    }

    /// Who serves a Service now, as far as it says itself; `None` if it is no LoadBalancer. A new request for an address
    /// counts at once, so that the nodes close their ports even if no controller runs.
    pub fn current(service: &Service) -> Option<Self> {
        let class = class(service)?;
        let is_left = has_yielded(service, CONDITION_VIPS_READY) && !ingress(service).is_empty();
        let is_taken = class.is_none() && is_served_by_other(service) && !may_have_vips(service);
        let asks = class.is_some() || requests_address(service);
        let on_nodes = condition(service, CONDITION_LOAD_BALANCER_PORTS).is_some();
        Some(match single_addresses(service) {
            _ if is_left || is_taken || class.is_some_and(|class| class != names::LOAD_BALANCER_CLASS) => {
                Self::Other
            }
            Some(addresses) if on_nodes => Self::Nodes(addresses),
            None if on_nodes && !asks => Self::Nodes(Vec::new()),
            _ if asks || condition(service, CONDITION_VIPS_READY).is_some() => Self::Vips,
            _ => Self::Undecided,
        })
    }
}

/// Whether a LoadBalancer Service asks for an address or a pool, by any field or annotation that litek8s reads. A request
/// that cannot be met counts too.
pub fn requests_address(service: &Service) -> bool {
    let has = |keys: &[&'static str]| first(&service.metadata, keys).is_some();
    lists_vips(service)
        || has(&[names::ANNOTATION_NETWORK])
        || has(FOREIGN_POOL)
        || !requested_addresses(service).is_empty()
}

/// Whether a Service's status has addresses that neither the nodes nor the VIP controller have written.
pub fn is_served_by_other(service: &Service) -> bool {
    !has_vips(service) && !ingress(service).iter().all(is_of_nodes)
}

/// Whether an entry of a Service's status is one of the nodes' LoadBalancer ports.
pub fn is_of_nodes(entry: &LoadBalancerIngress) -> bool {
    entry.ip_mode.as_deref() == Some("Proxy") && entry.ports.is_some()
}

/// The entries of a Service's status.
pub fn ingress(service: &Service) -> &[LoadBalancerIngress] {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default()
}

/// The IP addresses in a Service's status.
pub fn status_addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    ingress(service).iter().filter_map(|entry| entry.ip.as_ref()?.parse().ok())
}

/// The IP addresses in a Node's status.
pub fn node_addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter(|one| one.type_.ends_with("IP")).filter_map(|one| one.address.parse().ok())
}

/// `loadBalancerClass`; the outer `None` for a Service of another type.
fn class(service: &Service) -> Option<Option<&str>> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("LoadBalancer"))?;
    Some(spec.load_balancer_class.as_deref())
}

/// Whether a Service asks for its `externalIPs` as VIPs, and has some.
fn lists_vips(service: &Service) -> bool {
    service.labels().get(names::LABEL_INGRESS).is_some_and(|value| value == names::ENABLED)
        && service.spec.iter().any(|spec| spec.external_ips.iter().flatten().next().is_some())
}

/// The requested addresses, if there are some and all could be those of nodes.
fn single_addresses(service: &Service) -> Option<Vec<IpAddr>> {
    let parsed: Option<Vec<IpAddr>> =
        requested_addresses(service).into_iter().map(|text| text.parse().ok()).collect();
    parsed.filter(|all| !all.is_empty() && !lists_vips(service))
}

fn condition<'a>(service: &'a Service, type_: &str) -> Option<&'a Condition> {
    service.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}

/// Whether the VIP controller has written the addresses in a Service's status. Unlike MetalLB, it lists the ports.
fn has_vips(service: &Service) -> bool {
    condition(service, CONDITION_VIPS_READY).is_some()
        && ingress(service).first().is_some_and(|entry| entry.ports.is_some() && !is_of_nodes(entry))
}

/// The same, but it also accepts a ready Service without ports, such as one whose annotation is ignored.
fn may_have_vips(service: &Service) -> bool {
    has_vips(service)
        || (condition(service, CONDITION_VIPS_READY).is_some_and(|condition| condition.status == "True")
            && !ingress(service).iter().all(is_of_nodes))
}

#[cfg(test)]
mod tests;
