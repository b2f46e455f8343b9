//! The servers, VIPs, gateways and peers, each with its state in words, for `tree` and the web UI. Pure.

mod bgp;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use litek8s_command::output::printable;
use litek8s_crds::{MeshPeer, VipAddress, VipGateway, VipNetwork, VipNetworkSpec, client_address};
use serde::Serialize;

use super::doctor::{Reported, VipDiagnosis};
use super::finding::{Finding, Severity};
use super::members::{ApiVip, Members, Server};
use super::objects::{is_client, key, pod_state, title, users};
use super::snapshot::{Snapshot, describe_gaps};
pub(crate) use bgp::{Session, entry_nodes, sessions};

/// The most clients that are listed for one gateway.
const MAX_CLIENTS: usize = 20;

/// One object, with what belongs to it.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Item {
    kind: String,
    pub(crate) name: String,
    /// In words.
    status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    severity: Option<Severity>,
    /// The worst that is known of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) owns: Vec<Item>,
}

impl Item {
    pub(crate) fn new(kind: &str, name: impl Into<String>, status: impl Into<String>) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.into(),
            status: status.into(),
            severity: None,
            problem: None,
            owns: Vec::new(),
        }
    }

    pub(crate) fn owning(self, owns: impl IntoIterator<Item = Self>) -> Self {
        Self { owns: owns.into_iter().collect(), ..self }
    }

    /// By kind and name, pods last.
    pub(crate) fn order(&self) -> (bool, &str, &str) {
        (self.kind == "Pod", &self.kind, &self.name)
    }

    pub(crate) fn line(&self) -> String {
        let problem = self.problem.as_ref().map(|problem| format!("; {problem}")).unwrap_or_default();
        format!("{} {} {}{problem}", self.kind, self.name, self.status)
    }

    fn failing(self, severity: Severity, problem: Option<String>) -> Self {
        if problem.is_some() { Self { severity: Some(severity), problem, ..self } } else { self }
    }

    fn judged(self, findings: impl IntoIterator<Item = Finding>) -> Self {
        self.with_worst(findings.into_iter().map(|finding| finding.brief()))
    }

    fn with_worst(self, problems: impl IntoIterator<Item = (Severity, String)>) -> Self {
        match problems.into_iter().min_by_key(|(severity, _)| *severity) {
            Some((severity, problem)) => self.failing(severity, Some(problem)),
            None => self,
        }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "{}", printable(&self.line()))
    }
}

/// How clients reach a cluster, and how its pods reach out.
#[derive(Debug, Serialize)]
pub struct Network {
    pub(crate) servers: Vec<Item>,
    pub(crate) network: Vec<Item>,
    /// Why some objects may be missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unread: Vec<String>,
}

impl Network {
    /// Describes a snapshot that has the pods.
    pub fn of(snapshot: &Snapshot) -> Self {
        let members = snapshot
            .members
            .iter()
            .flatten()
            .flat_map(|members| members.servers.iter().map(move |one| server(one, members)));
        let found = VipDiagnosis::new(snapshot).unwrap_or_default().findings;
        let mut network =
            Vec::from_iter(snapshot.networks.iter().map(|one| vip_network(snapshot, one, &found)));
        network.extend(bgp::peers(snapshot));
        network.extend(snapshot.gateways.iter().map(|one| gateway(snapshot, one)));
        network.extend(snapshot.mesh_peers.iter().map(|one| mesh_peer(snapshot, one)));
        network.extend(snapshot.services.iter().filter_map(preserving));
        let unread = describe_gaps([
            snapshot.networks.gap(),
            snapshot.addresses.gap(),
            snapshot.bgp_peers.gap(),
            snapshot.gateways.gap(),
            snapshot.mesh_peers.gap(),
            snapshot.services.gap(),
            snapshot.pods.gap(),
        ]);
        Self { servers: members.chain(api_vips(snapshot)).collect(), network, unread }
    }
}

fn server(server: &Server, members: &Members) -> Item {
    let mut parts = vec![server.role.clone()];
    parts.extend((server.critical == Some(true)).then(|| "needed for the quorum".to_owned()));
    let indirect = server.paths.iter().flatten().filter(|(_, path)| *path != "direct");
    parts.extend(indirect.map(|(peer, path)| format!("to {peer}: {path}")));
    Item::new("Server", &server.name, parts.join(", ")).judged(server.finding(members))
}

pub(crate) fn api_vips(snapshot: &Snapshot) -> Vec<Item> {
    let item = |vip: &ApiVip| Item::new("VIP", &vip.address, format!("of the API, {}", vip.place()));
    snapshot.api_vips().map(|vip| item(vip).judged(vip.findings())).collect()
}

fn vip_network(snapshot: &Snapshot, network: &VipNetwork, found: &[Finding]) -> Item {
    let (name, spec) = (network.name_any(), &network.spec);
    let mut parts = vec![if spec.needs_detection() {
        detected_link(&network.completed())
    } else {
        format!("{} on {}", spec.network_cidr, spec.interface)
    }];
    parts.extend(spec.bgp.as_ref().map(|_| "by BGP".to_owned()));
    parts.extend(
        network.status.as_ref().and_then(|status| status.free_addresses).map(|free| format!("{free} free")),
    );
    let vip = |address: &VipAddress| {
        let services = users(address);
        let verb = if services.len() > 1 { "shared by" } else { "of" };
        let status = format!(
            "on {}, {verb} {}",
            entry_nodes(address, Some(network)).join(" and "),
            services.join(" and ")
        );
        Item::new("VIP", address.spec.virtual_cidr.split('/').next().unwrap_or_default(), status)
            .with_worst(snapshot.states.vip_problems(address))
    };
    let own =
        snapshot.addresses.iter().filter(|address| address.spec.network == name && !address.is_withdrawn());
    // Its status also serves a user who may not list all that the check needs.
    let found =
        found.iter().filter(|found| found.object == title(network)).cloned().chain(network.findings());
    Item::new("VipNetwork", &name, parts.join(", ")).judged(found).owning(own.map(vip))
}

fn detected_link(spec: &VipNetworkSpec) -> String {
    let interfaces = BTreeSet::from_iter(spec.node_interfaces.iter().map(|own| own.interface.as_str()));
    if interfaces.is_empty() {
        return "not found on any node".to_owned();
    }
    format!("{} on {}", spec.network_cidr, Vec::from_iter(interfaces).join(" and "))
}

fn gateway(snapshot: &Snapshot, gateway: &VipGateway) -> Item {
    let item = |role: &str, pod: &Pod| {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or("no node");
        Item::new("Pod", key(pod), format!("{role}, {}, on {node}", pod_state(pod)))
            .failing(Severity::Warning, snapshot.states.failed_host(pod).map(ToString::to_string))
    };
    let clients = Vec::from_iter(snapshot.pods.iter().filter(|pod| is_client(gateway, pod)));
    let served = match (&gateway.spec.clients, clients.len()) {
        (None, _) => "all pods and nodes".to_owned(),
        (Some(chosen), 1) => format!("1 client in {}", chosen.namespaces.join(", ")),
        (Some(chosen), count) => format!("{count} clients in {}", chosen.namespaces.join(", ")),
    };
    let pods = snapshot.gateway_pods(gateway).into_iter().map(|pod| item("gateway", pod));
    Item::new("VipGateway", gateway.name_any(), format!("to {} for {served}", gateway.spec.destination_cidr))
        .judged(gateway.findings())
        .owning(pods.chain(clients.into_iter().take(MAX_CLIENTS).map(|pod| item("client", pod))))
}

fn mesh_peer(snapshot: &Snapshot, peer: &MeshPeer) -> Item {
    let status = peer.status.clone().unwrap_or_default();
    let mut parts = status.addresses;
    parts.extend((!status.relay.is_empty()).then(|| format!("through {}", status.relay)));
    let is_connected = peer.condition(MeshPeer::CONNECTED).is_some_and(|found| found.status == "True");
    parts.push(if is_connected { "connected" } else { "not connected" }.to_owned());
    Item::new("MeshPeer", peer.name_any(), parts.join(", "))
        .failing(Severity::Warning, snapshot.states.failed(&status.relay).map(ToString::to_string))
        .judged(peer.findings())
}

fn preserving(service: &Service) -> Option<Item> {
    let findings = service.findings();
    let verb = if findings.is_empty() { "keeps" } else { "asks for" };
    (client_address::is_requested(service) || !findings.is_empty()).then(|| {
        Item::new("Service", key(service), format!("{verb} the client's source IP")).judged(findings)
    })
}
