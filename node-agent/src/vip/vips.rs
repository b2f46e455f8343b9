//! Converts a VipAddress into an input of the plan, or reports why it cannot be used. Pure.
//!
//! # Reasons: VipAddress
//!
//! - `InvalidAddress`: A field of the VipAddress is not an address or a network.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::ObjectReference;
use litek8s_crds::{VipAddress, VipNetwork, VipNetworkSpec, names};
use litek8s_plan::{Mac, Vip};

/// Why a VipAddress is not part of the plan: reason and message for its condition.
pub(crate) type Unusable = (&'static str, String);

/// The key `namespace/name`.
pub(crate) fn key_of(address: &VipAddress) -> String {
    let metadata = &address.metadata;
    format!(
        "{}/{}",
        metadata.namespace.as_deref().unwrap_or_default(),
        metadata.name.as_deref().unwrap_or_default()
    )
}

/// The VIP, if it can be read.
pub(crate) fn address_of(address: &VipAddress) -> Option<IpAddr> {
    address.spec.virtual_cidr.parse().ok().as_ref().map(IpNet::addr)
}

/// The Service of a VipAddress, as an Event refers to it.
pub(crate) fn service_of(address: &VipAddress) -> ObjectReference {
    let owner = address.metadata.owner_references.iter().flatten().find(|owner| owner.kind == "Service");
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Service".to_owned()),
        namespace: Some(address.spec.service.namespace.clone()),
        name: Some(address.spec.service.name.clone()),
        // By this `kubectl describe` finds a Service's Events.
        uid: owner.map(|service| service.uid.clone()),
        ..ObjectReference::default()
    }
}

/// Whether the VipAddress is being deleted and waits for its node to release it.
pub(crate) fn waits(address: &VipAddress) -> bool {
    let metadata = &address.metadata;
    let held = metadata.finalizers.iter().flatten().any(|name| name == names::FINALIZER_RELEASE);
    held && address.is_withdrawn()
}

/// Converts a VipAddress for the plan.
pub(crate) fn read(address: &VipAddress) -> Result<Vip, Unusable> {
    let status = address.status.as_ref();
    let spec = &address.spec;
    let virtual_cidr: IpNet = parse("virtualCIDR", &spec.virtual_cidr)?;
    let gateway: IpAddr = parse("gatewayIP", &spec.gateway_ip)?;
    let source_cidrs: Result<Vec<IpNet>, Unusable> =
        spec.source_cidrs.iter().map(|text| parse("sourceCIDRs", text)).collect();
    let endpoints: BTreeSet<IpAddr> = status
        .map(|status| status.endpoints.as_slice())
        .unwrap_or_default()
        .iter()
        .filter_map(|endpoint| endpoint.address.parse().ok())
        .collect();
    Ok(Vip {
        name: key_of(address),
        index: spec.index,
        interface: spec.interface.clone(),
        virtual_cidr,
        gateway: Some(gateway),
        source_cidrs: source_cidrs?,
        detected: false,
        mark: spec.firewall_mark,
        table: spec.route_table,
        priority: spec.routing_priority,
        egress: spec.egress_enabled,
        endpoints: if spec.egress_enabled { endpoints } else { BTreeSet::new() },
    })
}

/// The completed specification of a VipNetwork, with the gateway that it has for `node`.
pub(crate) fn network_on(network: &VipNetwork, node: &str) -> VipNetworkSpec {
    let mut spec = network.completed();
    spec.gateway_ip = spec.gateway_on(node).to_owned();
    spec
}

/// Completes a VIP from the result of [`network_on`]. A routed VIP gets its gateway from there, because that of its
/// VipAddress may be on another node's link.
pub(crate) fn on_network(vip: Vip, network: Option<&VipNetworkSpec>) -> Vip {
    let own = network.filter(|_| vip.is_routed()).and_then(|network| network.gateway_ip.parse().ok());
    let detected = network.is_some_and(VipNetworkSpec::needs_detection);
    Vip { gateway: own.or(vip.gateway), detected, ..vip }
}

/// Parses a hardware address as `ip link` writes it.
pub(crate) fn read_mac(text: &str) -> Option<Mac> {
    let bytes: Option<Vec<u8>> = text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    bytes?.try_into().ok()
}

fn parse<T: std::str::FromStr>(field: &str, text: &str) -> Result<T, Unusable> {
    text.parse().map_err(|_| ("InvalidAddress", format!("{field}: {text} is not an address or network")))
}
