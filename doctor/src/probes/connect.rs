//! Connects from this machine to the TCP ports of the VIPs, and sends no data. Only this takes a client's whole way:
//! routers, switches, the node's firewall, and back.
//!
//! # Reasons: doctor: mesh and VIPs
//!
//! - `VipUnreachable`: Your machine cannot connect to a VIP.
//!
//! # Reasons: doctor: not checked
//!
//! - `TooManyPorts`: Only some of the VIPs' ports were tried.

use std::net::SocketAddr;
use std::time::Duration;

use crate::inspect::Listed;
use crate::inspect::objects::ports;
use futures::StreamExt;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use litek8s_crds::{ProbeFailure, VipAddress, VipService};
use tokio::net::TcpStream;

use crate::{Area, Finding, Report, Severity, Snapshot};

const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENCY: usize = 128;
/// The most ports that are tried, which bounds the time when none answers.
const MAX_TARGETS: usize = 1024;

/// One port of a VIP.
struct Target {
    address: SocketAddr,
    /// `namespace/name`
    service: String,
    node: String,
    network: String,
}

pub(super) async fn run(cluster: &Snapshot, report: &mut Report) {
    let what = "connections to VIPs";
    let Some(addresses) = report.need(&cluster.addresses, Area::Vips, what) else { return };
    let Some(services) = report.need(&cluster.services, Area::Vips, what) else { return };
    let mut all: Vec<Target> = Vec::new();
    for address in addresses.iter().filter(|address| !address.is_withdrawn()) {
        all.extend(address.services().iter().flat_map(|user| targets(address, user, services)));
    }
    if all.len() > MAX_TARGETS {
        let message = format!("only {MAX_TARGETS} of {} ports were tried", all.len());
        report.add(Finding::new(Severity::Unchecked, Area::Vips, what, "TooManyPorts", message));
        all.truncate(MAX_TARGETS);
    }
    let count = all.len();
    let attempts: Vec<_> = all.into_iter().map(|target| attempt(target, cluster)).collect();
    let results: Vec<Option<Finding>> = futures::stream::iter(attempts).buffered(CONCURRENCY).collect().await;
    let answered = results.iter().filter(|result| result.is_none()).count();
    report.summarize(Area::Vips, format!("{answered} of {count} TCP ports are reachable from this machine"));
    report.findings.extend(results.into_iter().flatten());
}

fn targets(address: &VipAddress, user: &VipService, services: &Listed<Service>) -> Vec<Target> {
    let spec = &address.spec;
    let name = format!("{}/{}", user.namespace, user.name);
    let vip = spec.virtual_cidr.parse::<IpNet>().ok();
    let all = services.named(&user.namespace, &user.name).into_iter().flat_map(ports);
    let tcp = all.filter(|port| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP"));
    let target = |port: i32| {
        let address = SocketAddr::new(vip?.addr(), u16::try_from(port).ok()?);
        Some(Target {
            address,
            service: name.clone(),
            node: spec.node.clone(),
            network: spec.network.clone(),
        })
    };
    tcp.filter_map(|port| target(port.port)).collect()
}

async fn attempt(Target { address, service, node, network }: Target, cluster: &Snapshot) -> Option<Finding> {
    let failure = match tokio::time::timeout(TIMEOUT, TcpStream::connect(address)).await {
        Ok(connected) => ProbeFailure::from(connected.err()?),
        Err(_) => ProbeFailure::Timeout,
    };
    let cure = match failure == ProbeFailure::Refused {
        true => format!(
            "check that the pods listen on the targetPort, and that the firewall of {node} does not \
             reject the connection"
        ),
        false => format!(
            "make sure that this machine has a route to the VIP, and an address in the networkCIDR or \
             sourceCIDRs of VipNetwork {network}; then check the firewall of {node} (INPUT and FORWARD), \
             and whether its switch or cloud provider filters addresses"
        ),
    };
    let message = format!("{address} on Node {node}, tried from this machine: {failure}");
    let finding =
        Finding::new(Severity::Error, Area::Vips, format!("Service {service}"), "VipUnreachable", message);
    let is_lost = cluster.states.failed(&node).is_some_and(|node| node.state.is_lost());
    Some(if is_lost { finding.caused_by(&node) } else { finding.with_cure(cure) })
}
