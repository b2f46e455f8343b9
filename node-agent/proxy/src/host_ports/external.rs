//! Who else on this machine has the ports of Services with `externalIPs`. It matters where such an address is the
//! machine's own. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Service};
use litek8s_crds::{Port, PortProtocol};
use litek8s_podspec::host_ports;

use super::decide::{Claim, MachinePorts, key};
use crate::inputs::{HostPorts, PortUsers, ServiceKey, lists_vips, vips_are_ready};

/// Whether a Service has external IPs that are not all VIPs.
pub(super) fn is_requested(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.external_ips.iter().flatten().next().is_some())
        && !(lists_vips(service) && vips_are_ready(service) == Some(true))
}

/// The ports of such Services.
#[derive(Debug, Default)]
pub(super) struct ExternalPorts {
    pub(super) all: BTreeSet<Port>,
    /// Those that are a pod's `hostPort`.
    pub(super) of_pods: BTreeSet<Port>,
}

impl ExternalPorts {
    pub(super) fn new<'a>(services: impl Iterator<Item = &'a Arc<Service>>, pods: &[&Pod]) -> Self {
        let specs =
            services.filter(|service| is_requested(service)).filter_map(|service| service.spec.as_ref());
        let all: BTreeSet<Port> =
            specs.flat_map(|spec| spec.ports.iter().flatten()).filter_map(Port::load_balancer).collect();
        let of_pods = (pods.iter().flat_map(|pod| pod.spec.iter().flat_map(host_ports)))
            .filter(|port| !port.ip.is_some_and(|ip| ip.is_loopback()))
            .filter_map(|port| {
                Some(Port { number: port.port, protocol: PortProtocol::parse(&port.protocol)? })
            });
        Self { of_pods: of_pods.filter(|port| all.contains(port)).collect(), all }
    }

    /// Adds the users of each port to a decision. `machine` has observed [`Self::all`].
    pub(super) fn add_to(
        &self,
        ports: &mut HostPorts,
        claims: &BTreeMap<Port, Claim<'_>>,
        machine: &MachinePorts,
    ) {
        let users = |port: Port| PortUsers {
            everywhere: machine.is_used(port) || self.of_pods.contains(&port),
            bound: machine.bound_addresses(port),
            service: claims.get(&port).map(|claim| ServiceKey::of(&claim.service.metadata)),
        };
        ports.external = self.all.iter().map(|&port| (key(port), users(port))).collect();
        ports.owners.external_pods.clone_from(&self.of_pods);
    }
}
