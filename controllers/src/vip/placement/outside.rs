//! Finds pods that lie outside every known cluster network. A packet from a VIP to such a pod keeps the VIP's mark and
//! leaves by the VIP's interface, so the pod never gets it. Pure.
//!
//! # Reasons: Services
//!
//! - `EndpointsOutsideCluster`: Some pods have addresses outside `clusterCIDRs` and the Nodes' `podCIDRs`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::report::{ConfigReport, ServiceReport};
use crate::cidr;
use crate::runtime::{Verdict, few};
use crate::vip::inputs::{Inputs, Service};

/// The reason of both conditions.
const REASON: &str = "EndpointsOutsideCluster";
const FIX: &str = "add the pods' network to clusterCIDRs of VipConfig default";

/// Makes the conditions of the Services with such pods, and that of the VipConfig, say so. `services` are in the order
/// of `reports`.
pub(super) fn report<'a>(
    inputs: &Inputs,
    services: impl Iterator<Item = &'a Service>,
    reports: &mut [ServiceReport],
    config: &mut ConfigReport,
) {
    let (Some(pod_networks), Some(spec)) = (&inputs.pod_networks, &config.accepted) else { return };
    let configured = spec.cluster_cidrs.iter().filter_map(|text| cidr::network(text));
    let networks: Vec<IpNet> = configured.chain(pod_networks.iter().copied()).collect();
    let nodes: BTreeSet<&IpAddr> = inputs.nodes.iter().flat_map(|node| &node.addresses).collect();
    let is_inside = |ip: &IpAddr| nodes.contains(ip) || networks.iter().any(|network| network.contains(ip));
    let mut affected = Vec::new();
    for (service, report) in services.zip(reports) {
        let has_vip = |ip: &IpAddr| report.placed.iter().any(|vip| vip.is_ipv4() == ip.is_ipv4());
        // Other endpoints may well be machines of the VIP's own network.
        let pods = service.endpoints.iter().filter(|endpoint| endpoint.pod.is_some() && endpoint.ready);
        let outside = pods.map(|pod| pod.address).filter(|ip| has_vip(ip) && !is_inside(ip)).min();
        let Some(address) = outside else { continue };
        affected.push(format!("{}/{}", service.key.namespace, service.key.name));
        if report.verdict.good {
            let message = format!(
                "its pod at {address} is outside clusterCIDRs and the Nodes' podCIDRs, so it receives no \
                 traffic from a VIP; {FIX}"
            );
            report.verdict = Verdict::new(false, REASON, message);
        }
    }
    if !affected.is_empty() {
        let mut message = format!(
            "pods of Services are outside clusterCIDRs and the Nodes' podCIDRs ({}); {FIX}",
            few(&affected)
        );
        if config.degraded.good {
            message = format!("{message}; {}", config.degraded.message);
        }
        config.degraded = Verdict::new(true, REASON, message);
    }
}
