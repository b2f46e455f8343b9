//! Turns the arguments of `litek8s policy explain` into connections between addresses. Pure.

use std::net::IpAddr;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};
use litek8s_crds::policy::{Port, Protocol};
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::{named_ports, node_addresses, pod_addresses};

use crate::inspect::objects::{is_endpoint_ready, key, service_of};
use crate::inspect::snapshot::Snapshot;

/// The argument PORT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WantedPort {
    Icmp,
    Number(Port),
    Name(String, Option<Protocol>),
}

impl FromStr for WantedPort {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        if text.eq_ignore_ascii_case("icmp") {
            return Ok(Self::Icmp);
        }
        let named = |name: &str| Protocol::from_name(&name.to_ascii_uppercase());
        let (port, protocol) = match text.split_once('/') {
            None => (text, None),
            Some((port, protocol)) if named(protocol).is_some() => (port, named(protocol)),
            Some((protocol, port)) if named(protocol).is_some() => (port, named(protocol)),
            Some(_) => bail!("{text:?} names no protocol: write it like 80/tcp, 53/udp or 9000/sctp"),
        };
        if port.contains(|c: char| c.is_ascii_alphabetic()) {
            return Ok(Self::Name(port.to_owned(), protocol));
        }
        let number = port.parse::<u16>().ok().filter(|&number| number != 0);
        let number = number.with_context(|| format!("{port:?} is not a port: give 1 to 65535, or a name"))?;
        Ok(Self::Number(Port { protocol: protocol.unwrap_or(Protocol::Tcp), number }))
    }
}

impl WantedPort {
    fn is(&self, name: Option<&str>, port: Port) -> bool {
        match self {
            Self::Icmp => false,
            Self::Number(wanted) => *wanted == port,
            Self::Name(wanted, protocol) => {
                name == Some(wanted.as_str()) && protocol.is_none_or(|only| only == port.protocol)
            }
        }
    }
}

/// A connection as policies see it.
#[derive(Debug)]
pub(super) struct Flow {
    pub(super) connection: Connection,
    /// The Service that leads there, as `NAMESPACE/NAME`.
    pub(super) service: Option<String>,
}

enum Target<'a> {
    Addresses(Vec<IpAddr>),
    Pod(&'a Pod, Vec<IpAddr>),
    Service(&'a Service),
}

/// The connections that the arguments stand for: one for each address family and backend.
pub(super) fn flows(
    snapshot: &Snapshot,
    model: &Model<'_>,
    namespace: &str,
    [from, to]: [&str; 2],
    port: &WantedPort,
) -> Result<Vec<Flow>> {
    let (Target::Addresses(sources) | Target::Pod(_, sources)) = target(snapshot, namespace, from)? else {
        bail!("a Service opens no connections: give one of its pods as the client")
    };
    let (service, destinations) = match target(snapshot, namespace, to)? {
        Target::Service(service) => {
            let found = ports(service).find(|(entry, number)| port.is(entry.name.as_deref(), *number));
            let offered = || ports(service).map(|(_, port)| port.to_string()).collect::<Vec<_>>().join(", ");
            let (entry, _) = found
                .with_context(|| format!("Service {} has no such port, only: {}", key(service), offered()))?;
            (Some(service), backends(snapshot, service, entry)?)
        }
        Target::Pod(pod, addresses) => (None, with_port(&addresses, port_of(Some(pod), port)?)),
        Target::Addresses(addresses) => match frontend(snapshot, &addresses, port) {
            Some((service, entry)) => (Some(service), backends(snapshot, service, entry)?),
            None => {
                let pod = addresses.first().and_then(|&address| model.pod_at(address));
                (None, with_port(&addresses, port_of(pod, port)?))
            }
        },
    };
    let flows: Vec<Flow> = (destinations.into_iter())
        .filter_map(|(destination, port)| {
            let source = *sources.iter().find(|source| source.is_ipv4() == destination.is_ipv4())?;
            Some(Flow { connection: Connection { source, destination, port }, service: service.map(key) })
        })
        .collect();
    ensure!(!flows.is_empty(), "{from} and {to} have no addresses of the same family");
    Ok(flows)
}

fn target<'a>(snapshot: &'a Snapshot, default_namespace: &str, text: &str) -> Result<Target<'a>> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(Target::Addresses(vec![address.to_canonical()]));
    }
    let (kind, rest) = match text.split_once('/') {
        Some((kind @ ("pod" | "svc" | "service" | "node"), rest)) => (kind, rest),
        _ => ("pod", text),
    };
    if kind == "node" {
        let node = snapshot.nodes.named("", rest);
        return Ok(Target::Addresses(node_addresses(
            node.with_context(|| format!("there is no Node {rest:?}"))?,
        )));
    }
    let (namespace, short) = rest.split_once('/').unwrap_or((default_namespace, rest));
    let exists = snapshot.namespaces.named("", namespace).is_some();
    ensure!(exists, "there is no namespace {namespace:?}, so no {text:?}");
    let full = format!("{namespace}/{short}");
    let service = snapshot.services.named(namespace, short);
    if kind != "pod" {
        return service.map(Target::Service).with_context(|| format!("there is no Service {full}"));
    }
    let Some(pod) = snapshot.pods.named(namespace, short) else {
        let hint =
            if service.is_some() { format!("; for the Service write svc/{full}") } else { String::new() };
        bail!("there is no pod {full}{hint}")
    };
    ensure!(!litek8s_podspec::is_terminal(pod), "pod {full} has finished, and has no address any more");
    let addresses = pod_addresses(pod);
    ensure!(!addresses.is_empty(), "pod {full} has no address yet");
    Ok(Target::Pod(pod, addresses))
}

fn port_of(pod: Option<&Pod>, wanted: &WantedPort) -> Result<Option<Port>> {
    match wanted {
        WantedPort::Icmp => Ok(None),
        WantedPort::Number(port) => Ok(Some(*port)),
        WantedPort::Name(text, _) => {
            let pod =
                pod.with_context(|| format!("only pods and Services name ports: give {text:?} as a number"))?;
            let found = named_ports(pod).into_iter().find(|(name, port)| wanted.is(Some(name), *port));
            Ok(Some(found.with_context(|| format!("pod {} has no port named {text:?}", key(pod)))?.1))
        }
    }
}

fn with_port(addresses: &[IpAddr], port: Option<Port>) -> Vec<(IpAddr, Option<Port>)> {
    addresses.iter().map(|&address| (address, port)).collect()
}

fn ports(service: &Service) -> impl Iterator<Item = (&ServicePort, Port)> {
    let entries = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    entries.filter_map(|entry| Some((entry, port(entry.protocol.as_deref(), entry.port)?)))
}

fn port(protocol: Option<&str>, number: i32) -> Option<Port> {
    Some(Port { protocol: Protocol::from_name(protocol.unwrap_or("TCP"))?, number: number.try_into().ok()? })
}

/// The Service that answers on one of these addresses: by a cluster, external or load balancer address, or a node port.
fn frontend<'a>(
    snapshot: &'a Snapshot,
    addresses: &[IpAddr],
    wanted: &WantedPort,
) -> Option<(&'a Service, &'a ServicePort)> {
    let is_node = snapshot.nodes.iter().flat_map(node_addresses).any(|own| addresses.contains(&own));
    snapshot.services.iter().find_map(|service| {
        let spec = service.spec.as_ref()?;
        let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        let balanced = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
        let is_its = (spec.cluster_ips.iter().chain(&spec.external_ips).flatten())
            .chain(balanced.filter_map(|ingress| ingress.ip.as_ref()))
            .any(|own| own.parse::<IpAddr>().is_ok_and(|own| addresses.contains(&own)));
        let (entry, _) = ports(service).find(|(entry, number)| {
            let node_port = entry.node_port.and_then(|number| port(entry.protocol.as_deref(), number));
            (is_its && wanted.is(entry.name.as_deref(), *number))
                || (is_node && node_port.is_some_and(|number| wanted.is(None, number)))
        })?;
        Some((service, entry))
    })
}

/// Where a port of a Service leads.
fn backends(
    snapshot: &Snapshot,
    service: &Service,
    entry: &ServicePort,
) -> Result<Vec<(IpAddr, Option<Port>)>> {
    let dns = snapshot.dns_addresses();
    if !dns.is_empty() && key(service) == "kube-system/kube-dns" {
        return Ok(with_port(&dns, port(entry.protocol.as_deref(), entry.port)));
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
