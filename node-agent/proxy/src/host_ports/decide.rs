//! Who gets each port of the node: a pod's `hostPort`, then a program of the machine, then the Service that has it
//! already, then a NodePort, then the oldest LoadBalancer Service. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use litek8s_crds::load_balancer::{Balancer, LABEL_PROXY_NAME};
use litek8s_crds::{Port, PortProtocol, PortReport, PortReports, PortState};
use litek8s_podspec::{HostPort, host_ports, is_terminal};

use crate::inputs::{HostPorts, PortOwners, Protocol, ServiceKey, has_vips};

/// How long a port stays the machine's after its socket is gone, so that a program keeps it through a restart.
pub(super) const GRACE: Duration = Duration::from_secs(10);

/// The first claim to a port.
#[derive(Debug)]
pub(super) struct Claim<'a> {
    pub(super) service: &'a Service,
    port: &'a ServicePort,
    is_node_port: bool,
    /// Whether any Service wants it as a LoadBalancer port.
    for_load_balancer: bool,
    /// Whether another Service wants it as its NodePort.
    displaces_node_port: bool,
}

/// What the proxy is to do, and what is to be reported when it has.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Decision {
    pub(super) ports: Arc<HostPorts>,
    /// The number of LoadBalancer ports that stay closed because the report is full.
    pub(super) surplus: usize,
}

impl Decision {
    pub(super) fn reports(&self) -> &PortReports {
        &self.ports.owners.reports
    }
}

/// Whose socket is on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// Root's or a system account's, or one that took a privilege to bind.
    System,
    /// Any other. It keeps a port that it had first, and takes none from a Service.
    User,
}

/// Where a program of the machine waits for clients.
#[derive(Debug, Clone, Copy)]
pub(super) struct Socket {
    pub(super) address: IpAddr,
    pub(super) port: Port,
    pub(super) owner: Owner,
}

/// The ports that the machine's programs use.
#[derive(Debug)]
pub(super) struct MachinePorts {
    /// Each with the time when it was last seen.
    used: BTreeMap<Port, Instant>,
    /// The same for ports that the system uses at single addresses.
    bound: BTreeMap<(Port, IpAddr), Instant>,
    /// The same for anybody's sockets at single addresses, on the ports of VIPs.
    vip_listeners: BTreeMap<(Port, IpAddr), Instant>,
    /// The addresses by which a Service's status lists this node.
    pub(super) node_addresses: Vec<IpAddr>,
    /// The claimed ports that were not the machine's at the last look.
    served: BTreeSet<Port>,
}

impl MachinePorts {
    pub(super) fn new(used: impl IntoIterator<Item = Port>, now: Instant) -> Self {
        Self {
            used: used.into_iter().map(|port| (port, now)).collect(),
            bound: BTreeMap::new(),
            vip_listeners: BTreeMap::new(),
            node_addresses: Vec::new(),
            served: BTreeSet::new(),
        }
    }

    /// Continues from the report of the agent's previous run, which lists a NodePort only if it is not open. After a
    /// boot, the machine's programs may not have started yet.
    pub(super) fn resume(reports: &PortReports, claims: &BTreeMap<Port, Claim<'_>>, now: Instant) -> Self {
        let used = reports.0.iter().filter(|(_, report)| report.state == PortState::UsedByMachine);
        let served = claims.iter().filter(|(port, claim)| {
            reports.0.get(*port).map_or(claim.is_node_port, |report| report.state == PortState::Open)
        });
        Self {
            served: served.map(|(port, _)| *port).collect(),
            ..Self::new(used.map(|(port, _)| *port), now)
        }
    }

    pub(super) fn observe(&mut self, claims: &BTreeMap<Port, Claim<'_>>, sockets: &[Socket], now: Instant) {
        self.observe_ports(&claims.keys().copied().collect(), sockets, now);
    }

    pub(super) fn observe_ports(&mut self, ports: &BTreeSet<Port>, sockets: &[Socket], now: Instant) {
        for &Socket { address, port, owner } in sockets.iter().filter(|socket| ports.contains(&socket.port)) {
            // A user has a port whole or not at all, because only that is known to the agent's next run.
            if owner == Owner::System && !address.is_unspecified() {
                self.bound.insert((port, address), now);
            } else if owner == Owner::System || !self.served.contains(&port) {
                self.used.insert(port, now);
            }
        }
        self.bound.retain(|_, seen| now.duration_since(*seen) < GRACE);
        self.used.retain(|_, seen| now.duration_since(*seen) < GRACE);
        self.served = ports.iter().copied().filter(|port| !self.used.contains_key(port)).collect();
    }

    /// Whether a program has the port at all addresses.
    pub(super) fn is_used(&self, port: Port) -> bool {
        self.used.contains_key(&port)
    }

    pub(super) fn bound_addresses(&self, port: Port) -> Vec<IpAddr> {
        self.bound.keys().filter(|(used, _)| *used == port).map(|(_, address)| *address).collect()
    }

    pub(super) fn observe_vips(&mut self, ports: &BTreeSet<Port>, sockets: &[Socket], now: Instant) {
        let bound = sockets.iter().filter(|it| ports.contains(&it.port) && !it.address.is_unspecified());
        self.vip_listeners.extend(bound.map(|it| ((it.port, it.address), now)));
        self.vip_listeners.retain(|_, seen| now.duration_since(*seen) < GRACE);
    }
}

/// The TCP and UDP ports of the Services with VIPs.
pub(super) fn vip_ports<'a>(services: impl Iterator<Item = &'a Arc<Service>>) -> BTreeSet<Port> {
    let specs = services.filter(|service| has_vips(service)).filter_map(|service| service.spec.as_ref());
    let ports = specs.flat_map(|spec| spec.ports.iter().flatten()).filter_map(Port::load_balancer);
    ports.filter(|port| port.protocol != PortProtocol::Sctp).collect()
}

pub(super) fn has_host_network(pod: &Pod) -> bool {
    !is_terminal(pod) && pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
}

pub(super) fn has_host_ports(pod: &Pod) -> bool {
    !is_terminal(pod) && pod.spec.as_ref().is_some_and(|spec| !host_ports(spec).is_empty())
}

pub(super) fn asks_for_ports(service: &Service) -> bool {
    let type_ = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
    matches!(type_, Some("NodePort" | "LoadBalancer")) && !service.labels().contains_key(LABEL_PROXY_NAME)
}

/// Whether this node is to open a Service's LoadBalancer ports. The API server decides which Services are the nodes',
/// and marks them with its condition. A node that has not read its Node yet goes by its last report.
fn is_for_node(service: &Service, own: &[IpAddr], held: Option<&PortReports>) -> bool {
    let Some(Balancer::Nodes(requested)) = Balancer::current(service) else { return false };
    let is_held = || {
        let key = ServiceKey::of(&service.metadata).to_string();
        held.is_some_and(|held| held.0.values().any(|report| report.service == key))
    };
    requested.is_empty() || requested.iter().any(|ip| own.contains(ip)) || (own.is_empty() && is_held())
}

/// Whether a Service asks for the addresses of certain nodes.
pub(super) fn selects_nodes(service: &Service) -> bool {
    matches!(Balancer::current(service), Some(Balancer::Nodes(requested)) if !requested.is_empty())
}

/// Whether a Service's status says that some node serves this LoadBalancer port for it.
fn is_served_by_nodes(service: &Service, port: Port) -> bool {
    let balancer = service.status.iter().filter_map(|status| status.load_balancer.as_ref());
    let entries = balancer.flat_map(|balancer| balancer.ingress.iter().flatten());
    let of_nodes = entries.filter(|entry| entry.ip_mode.as_deref() == Some("Proxy"));
    of_nodes.flat_map(|entry| entry.ports.iter().flatten()).any(|it| {
        it.error.is_none() && it.port == i32::from(port.number) && it.protocol == port.protocol.as_str()
    })
}

/// The claims of `services`, which are ordered by namespace and name. `held` is this node's last report. Age alone would
/// not do, since an old Service can add a port. `load_balancers` has the Node's addresses if it opens such ports.
pub(super) fn claims<'a>(
    services: impl Iterator<Item = &'a Service> + Clone,
    load_balancers: Option<&[IpAddr]>,
    held: Option<&PortReports>,
) -> BTreeMap<Port, Claim<'a>> {
    let ports = services.filter(|service| asks_for_ports(service)).flat_map(|service| {
        service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()).map(move |port| (service, port))
    });
    let mut claims = BTreeMap::new();
    for (service, port) in ports.clone() {
        let claim =
            Claim { service, port, is_node_port: true, for_load_balancer: false, displaces_node_port: false };
        claims.extend(Port::node_port(port).map(|number| (number, claim)));
    }
    for (service, port) in
        ports.filter(|(service, _)| load_balancers.is_some_and(|own| is_for_node(service, own, held)))
    {
        let Some(number) = Port::load_balancer(port) else { continue };
        let mut claim =
            Claim { service, port, is_node_port: false, for_load_balancer: true, displaces_node_port: false };
        let Some(first) = claims.get_mut(&number) else {
            claims.insert(number, claim);
            continue;
        };
        if first.service.metadata != service.metadata && claim.rank(number, held) < first.rank(number, held) {
            claim.displaces_node_port = first.is_node_port || first.displaces_node_port;
            *first = claim;
        }
        first.for_load_balancer = true;
    }
    claims
}

pub(super) fn decide(claims: &BTreeMap<Port, Claim<'_>>, pods: &[&Pod], machine: &MachinePorts) -> Decision {
    let of_pods: BTreeMap<Port, (&Pod, HostPort)> = pods
        .iter()
        .flat_map(|&pod| pod.spec.iter().flat_map(host_ports).map(move |port| (pod, port)))
        .filter(|(_, port)| !port.ip.is_some_and(|ip| ip.is_loopback()))
        .filter_map(|(pod, port)| {
            Some((Port { number: port.port, protocol: PortProtocol::parse(&port.protocol)? }, (pod, port)))
        })
        .collect();
    let of_pods = of_pods.into_iter().filter_map(|(port, (pod, host_port))| {
        let is_own = claims.get(&port)?.is_served_by(pod, &host_port);
        Some((port, if is_own { PortState::Open } else { PortState::UsedByPod }))
    });
    assign(claims, of_pods.collect(), machine)
}

/// [`decide`], where it is known which of the claimed ports pods have.
pub(super) fn assign(
    claims: &BTreeMap<Port, Claim<'_>>,
    of_pods: BTreeMap<Port, PortState>,
    machine: &MachinePorts,
) -> Decision {
    let (mut ports, mut reports, mut surplus) = (HostPorts::default(), PortReports::default(), 0);
    let listeners = machine.vip_listeners.keys();
    ports.vip_listeners.extend(listeners.map(|&(port, ip)| (key(port).0, SocketAddr::new(ip, port.number))));
    for (&port, claim) in claims {
        let bound = machine.bound_addresses(port);
        let (state, translate) = match of_pods.get(&port) {
            Some(state) => (*state, false),
            None if machine.is_used(port) => (PortState::UsedByMachine, false),
            None if bound.iter().any(|address| machine.node_addresses.contains(address)) => {
                (PortState::UsedByMachine, true)
            }
            None => (PortState::Open, true),
        };
        if translate && !bound.is_empty() {
            ports.bound_addresses.insert(key(port), bound);
        }
        if claim.displaces_node_port || (claim.is_node_port && !translate) {
            ports.refused_node_ports.insert(key(port));
        }
        if state == PortState::Open && !claim.for_load_balancer {
            continue;
        }
        if reports.0.len() == PortReports::MAX {
            surplus += usize::from(!claim.is_node_port);
            continue;
        }
        let (namespace, name) = (claim.service.namespace().unwrap_or_default(), claim.service.name_any());
        reports.0.insert(port, PortReport { service: format!("{namespace}/{name}"), state });
        if translate && !claim.is_node_port {
            ports.load_balancers.insert(key(port), ServiceKey { namespace, name });
        }
    }
    ports.owners = PortOwners { reports, pods: of_pods, ..PortOwners::default() };
    Decision { ports: Arc::new(ports), surplus }
}

impl Claim<'_> {
    /// The lowest gets the port.
    fn rank(&self, port: Port, held: Option<&PortReports>) -> (bool, bool, bool, Option<i64>) {
        let key = format!("{}/{}", self.service.namespace().unwrap_or_default(), self.service.name_any());
        let is_held = held.and_then(|held| held.0.get(&port)).is_some_and(|report| report.service == key);
        let created = self.service.creation_timestamp().map(|time| time.0.as_second());
        // Nodes that disagree both appear in the statuses. Then all of them go by what follows.
        let is_served = is_served_by_nodes(self.service, port);
        (!is_served, !(is_served || is_held), !self.is_node_port, created)
    }

    /// Whether the pod that has the port is one of the Service's own, as an ingress controller on the host's network is.
    fn is_served_by(&self, pod: &Pod, host_port: &HostPort) -> bool {
        let selector = self.service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let selects = selector.is_some_and(|selector| {
            !selector.is_empty() && selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
        });
        let target = match &self.port.target_port {
            Some(IntOrString::Int(number)) => Some(*number),
            Some(IntOrString::String(name)) => {
                let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
                let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
                ports.find(|port| port.name.as_ref() == Some(name)).map(|port| port.container_port)
            }
            None => Some(self.port.port),
        };
        selects
            && pod.metadata.namespace == self.service.metadata.namespace
            && host_port.ip.is_none()
            && target == Some(host_port.container_port.into())
    }
}

pub(super) fn key(port: Port) -> (Protocol, u16) {
    let protocol = match port.protocol {
        PortProtocol::Tcp => Protocol::Tcp,
        PortProtocol::Udp => Protocol::Udp,
        PortProtocol::Sctp => Protocol::Sctp,
    };
    (protocol, port.number)
}
