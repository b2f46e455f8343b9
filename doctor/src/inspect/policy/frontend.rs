//! Follows a connection through a Service as the nodes' proxy does: traffic policies, source ranges, source NAT. Pure.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Node, Service, ServicePort, ServiceSpec};
use kube::ResourceExt;
use litek8s_controllers::cidr;
use litek8s_crds::client_address::{self, ANNOTATION_PRESERVE, TunnelReport};
use litek8s_crds::load_balancer::Balancer;
use litek8s_crds::openings::{At, Cause, openings};
use litek8s_crds::policy::Port;
use litek8s_crds::source_ranges::source_ranges;
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::node_addresses;

use super::api_service;
use super::flow::{Flow, Party, of_family};
use super::port::WantedPort;
use crate::inspect::network::entry_nodes;
use crate::inspect::objects::{self, is_endpoint_ready, key, port, service_of, users};
use crate::inspect::snapshot::Snapshot;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The cluster IP for clients in the cluster, else any way in.
    Name,
    ClusterIp,
    ExternalIp,
    LoadBalancer,
    NodePort,
}

/// A port of a Service, as a client addresses it.
pub(super) struct Frontend<'a> {
    pub(super) service: &'a Service,
    spec: &'a ServiceSpec,
    port: &'a ServicePort,
    kind: Kind,
    /// Empty for [`Kind::Name`].
    addresses: Vec<IpAddr>,
    /// The port, if these are a node's own addresses. Only that node translates them.
    on_node: Option<Port>,
}

impl<'a> Frontend<'a> {
    pub(super) fn named(service: &'a Service, wanted: &WantedPort) -> Result<Self> {
        let found = ports(service).find(|(entry, number)| wanted.is(entry.name.as_deref(), *number));
        let offered = || ports(service).map(|(_, port)| port.to_string()).collect::<Vec<_>>().join(", ");
        let ((port, _), spec) = found.zip(service.spec.as_ref()).with_context(|| {
            format!("Service {} has no such port; its ports are: {}", key(service), offered())
        })?;
        Ok(Self { service, spec, port, kind: Kind::Name, addresses: Vec::new(), on_node: None })
    }

    /// The Service that answers on one of these addresses.
    pub(super) fn at(snapshot: &'a Snapshot, addresses: &[IpAddr], wanted: &WantedPort) -> Option<Self> {
        let is_node = snapshot.nodes.iter().flat_map(node_addresses).any(|own| addresses.contains(&own));
        let is_meant = |own: &String| own.parse::<IpAddr>().is_ok_and(|own| addresses.contains(&own));
        snapshot.services.iter().find_map(|service| {
            let spec = service.spec.as_ref()?;
            let balanced =
                service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
            let on_nodes = balanced
                .into_iter()
                .flatten()
                .any(|one| one.ip_mode.as_deref() == Some("Proxy") && one.ports.is_some());
            let kinds = [
                (Kind::ClusterIp, spec.cluster_ips.iter().flatten().any(is_meant)),
                (
                    Kind::LoadBalancer,
                    balanced.into_iter().flatten().filter_map(|one| one.ip.as_ref()).any(is_meant),
                ),
                (Kind::LoadBalancer, is_node && on_nodes),
                (Kind::ExternalIp, spec.external_ips.iter().flatten().any(is_meant)),
            ];
            let by_address = kinds.into_iter().find_map(|(kind, is_it)| is_it.then_some(kind));
            ports(service).find_map(|(entry, number)| {
                let node_port = entry.node_port.and_then(|number| port(entry.protocol.as_deref(), number));
                let by_node = node_port
                    .filter(|number| is_node && wanted.is(None, *number))
                    .map(|number| (Kind::NodePort, number));
                let (kind, number) = by_address
                    .filter(|_| wanted.is(entry.name.as_deref(), number))
                    .zip(Some(number))
                    .or(by_node)?;
                Some(Self {
                    service,
                    spec,
                    port: entry,
                    kind,
                    addresses: addresses.to_vec(),
                    on_node: (is_node && kind != Kind::ExternalIp).then_some(number),
                })
            })
        })
    }

    /// One flow for each ready backend and each node at which the client may arrive.
    pub(super) fn flows(
        &self,
        snapshot: &Snapshot,
        model: &Model<'_>,
        sources: &[IpAddr],
    ) -> Result<Vec<Flow>> {
        let Some(client) = sources.first().map(|&source| Party::at(snapshot, model, source)) else {
            return Ok(Vec::new());
        };
        if matches!(self.kind, Kind::Name | Kind::ClusterIp)
            && let Some(flows) = api_service::flows(snapshot, model, self.service, sources)
        {
            return Ok(flows);
        }
        let flow = |(destination, port): (IpAddr, Option<Port>)| {
            let is_meant = self.kind == Kind::Name || of_family(&self.addresses, destination).is_some();
            let source = of_family(sources, destination).filter(|_| is_meant)?;
            let dropped = self.refusal(snapshot, client, source);
            Some(Flow {
                service: Some(key(self.service)),
                dropped,
                ..Flow::direct(Connection { source, destination, port })
            })
        };
        let all = Vec::from_iter(backends(snapshot, self.service, self.port)?.into_iter().filter_map(flow));
        let server = |flow: &Flow| Party::at(snapshot, model, flow.received.destination);
        let reachable_from = |node: Option<String>, field: &str, policy: Option<&str>| -> Vec<Flow> {
            let Some(node) = node.filter(|_| policy == Some("Local")) else { return all.clone() };
            let own = Vec::from_iter(
                all.iter().filter(|flow| server(flow).node().as_ref() == Some(&node)).cloned(),
            );
            match all.first().filter(|_| own.is_empty()) {
                Some(first) => vec![Flow {
                    dropped: Some(format!("{field} is Local, and {node} has no ready endpoint")),
                    ..first.clone()
                }],
                None => own,
            }
        };
        let entries = self.entries(snapshot, client);
        if let Party::Node(own) = client
            && entries.is_empty()
            && self.keeps_own_node()
        {
            return Ok(all
                .iter()
                .map(|flow| self.enter(snapshot, flow.clone(), own, [client, server(flow)]))
                .collect());
        }
        if entries.is_empty() {
            let node = client.node().filter(|_| matches!(self.kind, Kind::Name | Kind::ClusterIp));
            return Ok(reachable_from(
                node,
                "internalTrafficPolicy",
                self.spec.internal_traffic_policy.as_deref(),
            ));
        }
        let mut flows = Vec::new();
        for entry in entries {
            for flow in reachable_from(
                Some(entry.name_any()),
                "externalTrafficPolicy",
                self.spec.external_traffic_policy.as_deref(),
            ) {
                let ends = [client, server(&flow)];
                flows.push(self.enter(snapshot, flow, entry, ends));
            }
        }
        Ok(flows)
    }

    /// The nodes at which the client arrives from outside. A client in the cluster does so only at another node's port.
    fn entries<'s>(&self, snapshot: &'s Snapshot, client: Party<'_>) -> Vec<&'s Node> {
        let own = client.node();
        if self.kind == Kind::ClusterIp || (own.is_some() && self.on_node.is_none()) {
            return Vec::new();
        }
        let mut holders = Vec::new();
        for vip in snapshot.addresses.iter().filter(|vip| !vip.is_withdrawn()) {
            let ip = vip.spec.virtual_cidr.split('/').next().and_then(cidr::address);
            let is_its = users(vip).contains(&key(self.service));
            if ip.is_some_and(|ip| self.addresses.contains(&ip)) || (self.kind == Kind::Name && is_its) {
                holders.extend(entry_nodes(vip, snapshot.networks.named("", &vip.spec.network)));
            }
        }
        let anywhere = self.kind == Kind::Name
            && holders.is_empty()
            && matches!(self.spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"));
        let is_entry = |node: &&Node| {
            anywhere
                || holders.contains(&node.name_any())
                || node_addresses(node).iter().any(|one| self.addresses.contains(one))
        };
        snapshot.nodes.iter().filter(is_entry).filter(|node| node.metadata.name != own).collect()
    }

    /// Whether a node that connects to its own port is to keep its address.
    fn keeps_own_node(&self) -> bool {
        self.on_node.is_some() && client_address::is_requested(self.service)
    }

    /// Whether a client's connections get here. An external IP that is no VIP takes only the pods of its namespace.
    pub(super) fn takes(&self, snapshot: &Snapshot, client: Party<'_>) -> bool {
        let is_own = |vip: &str| {
            vip.split('/').next().and_then(cidr::address).is_some_and(|ip| self.addresses.contains(&ip))
        };
        let is_in_cluster = snapshot.addresses.iter().any(|vip| is_own(&vip.spec.virtual_cidr))
            || snapshot.nodes.iter().flat_map(node_addresses).any(|own| self.addresses.contains(&own));
        match client {
            _ if self.kind != Kind::ExternalIp || is_in_cluster => true,
            Party::Pod(pod) => pod.metadata.namespace == self.service.metadata.namespace,
            Party::Peer(_) => false,
            Party::Node(_) | Party::Dns | Party::Outside => true,
        }
    }

    /// Where the node port answers, if this is one that nobody has asked for.
    fn allocated_at(&self) -> Option<At> {
        let number = litek8s_crds::Port::node_port(self.port).filter(|_| self.kind == Kind::NodePort)?;
        let mut all = openings(self.service, Balancer::current(self.service).as_ref()).into_iter();
        all.find(|one| one.port == number && one.cause == Cause::AllocatedNodePort).map(|one| one.at)
    }

    fn refusal(&self, snapshot: &Snapshot, client: Party<'_>, source: IpAddr) -> Option<String> {
        let allocated_at = self.allocated_at();
        let vips = snapshot.addresses.iter().filter(|vip| users(vip).contains(&key(self.service)));
        let mut lans = vips.filter_map(|vip| vip.spec.virtual_cidr.parse::<ipnet::IpNet>().ok());
        if allocated_at == Some(At::Nearby)
            && matches!(client, Party::Outside)
            && !lans.any(|lan| lan.contains(&source))
        {
            return Some("this node port was allocated for a LoadBalancer, and answers only the cluster and the VIP's LAN".to_owned());
        }
        let applies = match (self.kind, client) {
            (_, Party::Node(_)) => false,
            _ if allocated_at.is_some() => true,
            (kind, Party::Outside) => matches!(kind, Kind::LoadBalancer | Kind::Name),
            (kind, _) => kind == Kind::LoadBalancer,
        };
        let ranges = source_ranges(self.service).filter(|_| applies)?;
        let admits = ranges
            .iter()
            .filter_map(|range| range.parse::<ipnet::IpNet>().ok())
            .any(|range| range.contains(&source));
        (!admits).then(|| format!("{source} is not in the Service's loadBalancerSourceRanges"))
    }

    fn enter(
        &self,
        snapshot: &Snapshot,
        mut flow: Flow,
        entry: &Node,
        [client, server]: [Party<'_>; 2],
    ) -> Flow {
        let name = entry.name_any();
        let node_of = |party: Party<'_>| snapshot.nodes.named("", &party.node()?);
        if let (Some(port), Some(own)) = (self.on_node, node_of(client)) {
            flow.sent.destination =
                of_family(&self.addresses, flow.sent.source).unwrap_or(flow.sent.destination);
            flow.sent.port = Some(port);
            flow.masquerade(
                own,
                Party::Outside,
                "a pod's traffic to another node's address is sent from the address of the pod's own node"
                    .to_owned(),
            );
        }
        if flow.dropped.is_none() && server.node().as_ref() != Some(&name) {
            let tunnel =
                |node: &Node| TunnelReport::effective(node).filter(|report| report.problem.is_none());
            let why = if !client_address::is_requested(self.service) {
                Some(format!(
                    "to keep the client's source IP, annotate the Service with \
                     {ANNOTATION_PRESERVE}=true or set externalTrafficPolicy: Local"
                ))
            } else {
                let is_kept = tunnel(entry)
                    .and(node_of(server).and_then(tunnel))
                    .is_some_and(|far| !far.addresses.contains(&flow.received.source));
                (!is_kept).then(|| {
                    "no tunnel is available to carry this client's source IP to the pod's node".to_owned()
                })
            };
            if let Some(why) = why {
                flow.masquerade(
                    entry,
                    server,
                    format!("{name} forwards the connection from its own address; {why}"),
                );
            }
        }
        Flow { entry: Some(name), ..flow }
    }
}

fn ports(service: &Service) -> impl Iterator<Item = (&ServicePort, Port)> {
    objects::ports(service).filter_map(|entry| Some((entry, port(entry.protocol.as_deref(), entry.port)?)))
}

/// Where a port of a Service leads.
fn backends(
    snapshot: &Snapshot,
    service: &Service,
    entry: &ServicePort,
) -> Result<Vec<(IpAddr, Option<Port>)>> {
    let dns = snapshot.dns_addresses();
    if !dns.is_empty() && key(service) == "kube-system/kube-dns" {
        return Ok(dns
            .into_iter()
            .map(|address| (address, port(entry.protocol.as_deref(), entry.port)))
            .collect());
    }
    let mut backends = Vec::new();
    for slice in snapshot.slices.iter().filter(|slice| service_of(slice) == Some(key(service))) {
        let wanted = entry.name.as_deref().unwrap_or_default();
        let found =
            slice.ports.iter().flatten().find(|port| port.name.as_deref().unwrap_or_default() == wanted);
        let Some(target) = found.and_then(|found| port(found.protocol.as_deref(), found.port?)) else {
            continue;
        };
        for endpoint in slice.endpoints.iter().flatten() {
            if is_endpoint_ready(endpoint) {
                let address = endpoint.addresses.first().and_then(|address| address.parse::<IpAddr>().ok());
                backends.extend(address.map(|address| (address, Some(target))));
            }
        }
    }
    backends.sort_unstable();
    backends.dedup();
    ensure!(
        !backends.is_empty(),
        "Service {} has no ready endpoint, so no connection reaches a policy",
        key(service)
    );
    Ok(backends)
}
