//! Computes the frontends of one Service from it and its EndpointSlices. Pure.

mod endpoint;
mod endpoints;
mod external;
mod on_node;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use litek8s_crds::load_balancer::{Balancer, LABEL_PROXY_NAME as PROXY_NAME};
use litek8s_crds::{Port, client_address, node_ports};
use litek8s_nft::Family;

use crate::frontend::{Action, Address, Affinity, Claim, Clients, Compiled, Frontend, Kind, Pool};
use crate::inputs::{HostPorts, Protocol, ServiceKey, has_vips};
use crate::owners::Owners;
use crate::pods::Pods;
use crate::ranking::{Observations, Suspects};
use crate::topology::Topology;
use endpoints::Endpoints;
use external::External;

/// The default of `sessionAffinityConfig.clientIP.timeoutSeconds`.
const AFFINITY_SECONDS: u64 = 10_800;
/// How many refusals of one Service are reported.
const MAX_REFUSALS: usize = 5;
const LOCAL: Option<&str> = Some("Local");

/// What holds for all Services on this node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeFacts {
    pub(crate) topology: Topology,
    pub(crate) observations: Observations,
    pub(crate) host_ports: Arc<HostPorts>,
    /// Replace the endpoints of [`api_service`] in their families.
    pub(crate) api_servers: Vec<SocketAddr>,
    /// Those of the machine and of its routers. As cluster IPs they would cut the machine off.
    pub(crate) addresses_in_use: BTreeSet<IpAddr>,
    /// Those of all servers that the agent knows.
    pub(crate) servers: BTreeSet<IpAddr>,
    pub(crate) owners: Owners,
    pub(crate) pods: Pods,
}

impl NodeFacts {
    /// Whether a Service's cluster IP would take the place of a machine that this node needs.
    fn needs_address(&self, ip: IpAddr, service: &ServiceKey) -> bool {
        self.addresses_in_use.contains(&ip) || (self.servers.contains(&ip) && *service != api_service())
    }
}

/// The Service by which pods reach the API.
pub(crate) fn api_service() -> ServiceKey {
    ServiceKey::new("default", "kubernetes")
}

/// Whether a Service that this proxy serves asks for its clients' addresses.
pub(crate) fn needs_tunnel(service: &Service) -> bool {
    let mut addresses =
        service.spec.iter().flat_map(|spec| spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip));
    client_address::is_requested(service)
        && !service.labels().contains_key(PROXY_NAME)
        && addresses.any(|text| text.parse::<IpAddr>().is_ok())
}

/// What a Service amounts to on this node. A field that makes no sense is skipped, and the rest is served.
pub(crate) fn compile(
    service: &Service,
    slices: &[&EndpointSlice],
    suspects: &Suspects,
    node: &NodeFacts,
) -> Compiled {
    let Some(spec) = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"))
    else {
        return Compiled::default();
    };
    // A headless Service has none.
    let mut cluster_ips = parse_ips(spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip));
    cluster_ips.sort();
    cluster_ips.dedup_by_key(|ip| Family::of(*ip));
    if cluster_ips.is_empty() {
        return Compiled::default();
    }
    let compiled = Compiled { revision: revision(service, slices), ..Compiled::default() };
    if service.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(PROXY_NAME)) {
        return Compiled { foreign_ips: cluster_ips, ..compiled };
    }
    let key = Arc::new(ServiceKey::of(&service.metadata));
    let (external, refusals) = external::admit(service, &key, node);
    let pods = (external.iter().any(|one| one.clients == Clients::Namespace))
        .then(|| node.pods.addresses(&key.namespace, node.observations.own_pods.as_ref()));
    let mut compiler = Compiler {
        service,
        spec,
        key,
        slices,
        suspects,
        node,
        external,
        pods,
        balancer: Balancer::current(service),
        allocated: node_ports::allocated(service),
        compiled: Compiled { needs_tunnel: needs_tunnel(service), refusals, ..compiled },
        frontends: BTreeMap::new(),
        ready_here: BTreeSet::new(),
    };
    let mut seen = BTreeSet::new();
    for port in spec.ports.iter().flatten() {
        if let (Some(protocol), Some(number)) =
            (Protocol::parse(port.protocol.as_deref()), port_number(port.port))
            && seen.insert((protocol, number))
        {
            cluster_ips.iter().for_each(|&ip| compiler.port(port, Address { ip, protocol, port: number }));
        }
    }
    compiler.compiled.refusals.truncate(MAX_REFUSALS);
    let health_check = compiler.health_check(cluster_ips.iter().any(IpAddr::is_ipv6));
    let frontends = compiler.frontends.into_values().map(Arc::new).collect();
    let (skipped_ips, cluster_ips) =
        cluster_ips.into_iter().partition(|ip| node.needs_address(*ip, &compiler.key));
    Compiled { frontends, cluster_ips, skipped_ips, health_check, ..compiler.compiled }
}

fn revision(service: &Service, slices: &[&EndpointSlice]) -> u32 {
    let mut hasher = DefaultHasher::new();
    service.metadata.resource_version.hash(&mut hasher);
    slices.iter().for_each(|slice| slice.metadata.resource_version.hash(&mut hasher));
    u32::try_from(hasher.finish() >> u32::BITS).unwrap_or_default()
}

/// What this node does with connections to one port of a Service's VIPs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VipTranslation {
    /// The node that has the VIP answers, as it does without a proxy.
    None,
    /// They go to this node's pod with `hostNetwork`, unless that listens at the VIP itself.
    ToOwnPod,
    /// The same as at every other external address.
    ByPolicy,
}

struct Compiler<'a> {
    service: &'a Service,
    spec: &'a ServiceSpec,
    key: Arc<ServiceKey>,
    slices: &'a [&'a EndpointSlice],
    /// Those of the previous compilation that have not passed a probe since.
    suspects: &'a Suspects,
    node: &'a NodeFacts,
    external: Vec<External>,
    /// The pods of its namespace, if an external address needs them.
    pods: Option<Arc<[IpAddr]>>,
    balancer: Option<Balancer>,
    /// The node ports that nobody has asked for.
    allocated: BTreeSet<Port>,
    compiled: Compiled,
    frontends: BTreeMap<Address, Frontend>,
    ready_here: BTreeSet<IpAddr>,
}

impl<'a> Compiler<'a> {
    /// Adds the frontends of one port in the family of `internal`, which is that port at the cluster IP.
    fn port(&mut self, port: &ServicePort, internal: Address) {
        let mut endpoints = self.endpoints(port, internal);
        endpoints.rank_suspects(internal.protocol, self.suspects, &mut self.compiled);
        self.compiled.host_pods.extend(endpoints.host_pods().map(|address| (internal.protocol, address)));
        self.compiled.detached_pods.extend(endpoints.detached_pods());
        self.compiled.has_devices |= endpoints.has_devices();
        self.compiled.own_devices.extend(endpoints.own_devices().map(|address| (internal.protocol, address)));
        self.compiled.keeps_local_clients = self.spec.external_traffic_policy.as_deref() == LOCAL;
        self.ready_here.extend(endpoints.ready_here());
        let addresses = self.addresses(port, internal);
        let balance = |endpoints: Vec<_>, local| {
            let pool = Pool { affinity: self.affinity(internal, local), endpoints };
            (!pool.endpoints.is_empty()).then(|| Action::Balance(Arc::new(pool)))
        };
        let cluster = balance(endpoints.cluster(), false).unwrap_or(Action::Reject);
        let none_here = if cluster == Action::Reject { Action::Reject } else { Action::Drop };
        let local = balance(endpoints.local(), true).unwrap_or(none_here);
        let is_udp = internal.protocol == Protocol::Udp;
        let serving: Arc<[SocketAddr]> = endpoints.serving().filter(|_| is_udp).collect();
        let at_vips = self.vip_translation(&endpoints, internal);
        let balancer_sources = sources::of_load_balancer(self.service, internal.family());
        let node_port_sources = self.node_port_sources(Port::node_port(port), internal.family());

        for (kind, address, external) in addresses {
            let (action, outside) = if kind == Kind::ClusterIp {
                let is_local = self.spec.internal_traffic_policy.as_deref() == LOCAL;
                (Some(if is_local { &local } else { &cluster }), None)
            } else if at_vips == VipTranslation::None && !address.is_of_node() {
                (None, None)
            } else if at_vips == VipTranslation::ToOwnPod && !address.is_of_node() {
                let vip = (address.protocol, SocketAddr::new(address.ip, address.port));
                ((!self.node.host_ports.vip_listeners.contains(&vip)).then_some(&local), None)
            } else {
                (Some(&cluster), (self.spec.external_traffic_policy.as_deref() == LOCAL).then_some(&local))
            };
            let bound = self.node.host_ports.bound_addresses.get(&(address.protocol, address.port));
            let except = bound
                .into_iter()
                .flatten()
                .copied()
                .filter(|ip| address.is_of_node() && Family::of(*ip) == address.family());
            let is_pending = external.is_some_and(|one| !one.is_granted)
                || (kind == Kind::LoadBalancer && self.is_pending(port));
            let (claim, clients) =
                (self.claim(kind, is_pending), external.map_or(Clients::All, |one| one.clients));
            self.frontends.entry(address).or_insert_with(|| Frontend {
                address,
                claim,
                clients,
                pods: self.pods.clone().filter(|_| clients == Clients::Namespace),
                except: except.collect(),
                sources: match kind {
                    Kind::LoadBalancer => balancer_sources.clone(),
                    Kind::NodePort => node_port_sources.clone(),
                    Kind::ClusterIp | Kind::ExternalIp => None,
                },
                action: action.cloned(),
                outside: outside.cloned(),
                preserves_clients: self.compiled.needs_tunnel && kind != Kind::ClusterIp,
                serving: serving.clone(),
                is_degraded: endpoints.is_degraded(),
            });
        }
    }

    fn vip_translation(&self, endpoints: &Endpoints<'_>, internal: Address) -> VipTranslation {
        if !has_vips(self.service) || !endpoints.are_nodes_at(internal.port) {
            VipTranslation::ByPolicy
        } else if !endpoints.are_pods() {
            // Nobody takes a dead node out of these endpoints, and its share of the connections would be lost.
            VipTranslation::None
        } else if endpoints.ready_here().next().is_none() {
            VipTranslation::ByPolicy
        } else {
            match internal.protocol {
                // A socket at the node's own address outlives a move of the VIP. One at the VIP does not.
                Protocol::Tcp => VipTranslation::ToOwnPod,
                // A server that listens on all addresses replies from the node's, and its clients would discard that.
                Protocol::Udp => VipTranslation::ToOwnPod,
                Protocol::Sctp => VipTranslation::None,
            }
        }
    }

    fn endpoints(&self, port: &ServicePort, internal: Address) -> Endpoints<'a> {
        let servers = self
            .node
            .api_servers
            .iter()
            .copied()
            .filter(|server| Family::of(server.ip()) == internal.family());
        if servers.clone().next().is_some() && *self.key == api_service() {
            return Endpoints::given(servers, self.node);
        }
        let name = port.name.as_deref().unwrap_or_default();
        let by_tunnel = self.compiled.needs_tunnel;
        Endpoints::merge(self.slices, (name, internal.protocol), internal.family(), by_tunnel, self.node)
    }

    /// The addresses of a port in the family of `internal`, in the order of [`Kind`].
    fn addresses(&mut self, port: &ServicePort, internal: Address) -> Vec<(Kind, Address, Option<External>)> {
        let (family, protocol) = (internal.family(), internal.protocol);
        let HostPorts { load_balancers, refused_node_ports, .. } = &*self.node.host_ports;
        let mut addresses = Vec::new();
        if !self.node.needs_address(internal.ip, &self.key) {
            addresses.push((Kind::ClusterIp, internal, None));
        }
        let node_port = port.node_port.and_then(port_number);
        if let Some(number) = node_port.filter(|number| !refused_node_ports.contains(&(protocol, *number))) {
            addresses.push((Kind::NodePort, Address::of_node(family, protocol, number), None));
        }
        if load_balancers.get(&(protocol, internal.port)) == Some(&*self.key) {
            addresses
                .extend(self.own_addresses(internal).into_iter().map(|one| (Kind::LoadBalancer, one, None)));
        }
        for external in self.external.iter().filter(|one| Family::of(one.ip) == family) {
            let address = Address { ip: external.ip, ..internal };
            match external.has_port(address, &self.key, self.node) {
                Ok(true) => addresses.push((external.kind, address, Some(*external))),
                Ok(false) => {}
                Err(refusal) => self.compiled.refusals.push(refusal),
            }
        }
        addresses
    }

    fn claim(&self, kind: Kind, is_pending: bool) -> Claim {
        let created = self.service.metadata.creation_timestamp.as_ref().map(|time| time.0);
        Claim { kind, is_pending, created, service: self.key.clone() }
    }

    /// See [`Claim::is_pending`].
    fn is_pending(&self, port: &ServicePort) -> bool {
        let status = self.service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        let granted = status.and_then(|status| status.ingress.as_ref()?.first()?.ports.as_ref());
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        granted.is_some_and(|all| !all.iter().any(|one| one.port == port.port && one.protocol == protocol))
    }

    fn affinity(&self, internal: Address, local: bool) -> Option<Affinity> {
        if self.spec.session_affinity.as_deref() != Some("ClientIP") {
            return None;
        }
        let config = self.spec.session_affinity_config.as_ref();
        let seconds =
            config.and_then(|config| u64::try_from(config.client_ip.as_ref()?.timeout_seconds?).ok());
        Some(Affinity {
            port: format!("{}/{}-{}", self.key, internal.protocol, internal.port),
            local,
            timeout: Duration::from_secs(seconds.filter(|seconds| *seconds > 0).unwrap_or(AFFINITY_SECONDS)),
        })
    }
}

fn parse_ips<'a>(texts: impl Iterator<Item = &'a String>) -> Vec<IpAddr> {
    texts.filter_map(|text| text.parse().ok()).filter(|ip| is_unicast(*ip)).collect()
}

/// Whether an address can be that of a Service or of an endpoint.
fn is_unicast(ip: IpAddr) -> bool {
    let link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(link_local || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
}

fn port_number(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|number| *number != 0)
}

#[cfg(test)]
mod tests;
