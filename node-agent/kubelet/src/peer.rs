//! The path from one node's agent to another's, for moves, backups, standbys and images ([`litek8s_protocol::peer`]).
//!
//! ```text
//! holder ─► mesh, or the node's address ─► the kubelet's port ─► TLS for SERVER_NAME ─► ticket ─► repository or volume
//! ```
//!
//! The ticket names the one certificate to accept, which the serving agent has made for itself. So neither end asks a
//! server, and a copy within a home goes on while its line is down. Tickets and key are never stored.
//!
//! Standbys and images need no ticket, because the nodes know each other's keys ([`mutual`]).

mod dial;
mod folder;
mod link;
mod local_client;
mod mutual;
mod remote;
mod rest;
mod serve;
mod tickets;
mod tunnel;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::Context;
use futures::FutureExt;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_client::{Change, Client};
use litek8s_daemon::pki::{Identity, der_of_pem};
use litek8s_daemon::tls::ServingCertificate;
use litek8s_protocol::peer::{Grant, Purpose, Ticket};
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, WebPkiClientVerifier};
use tokio::sync::OnceCell;
use tokio::time::Instant;

pub(crate) use dial::Endpoint;
use folder::Folder;
pub(crate) use folder::{check_folder, check_room};
pub(crate) use link::Link;
pub(crate) use mutual::{Key, is_mutual};
pub(crate) use remote::RemoteRepository;
pub(crate) use serve::{Backend, serve_requests, upgrade};
pub(crate) use tickets::Membership;
use tickets::Tickets;
pub(crate) use tunnel::connect;

/// The name in a handshake (SNI) that tells an agent from the port's other clients.
const SERVER_NAME: &str = "peer.litek8s.invalid";
/// The same for an agent that shows a [`Key`] instead of a ticket.
const MUTUAL_NAME: &str = "mutual.peer.litek8s.invalid";
/// `GET` with any ticket: succeeds unless the ticket has ended, or a request with it has failed at the disk.
const STATUS_PATH: &str = "/status";
/// On a Node, by the node: the certificate by which other nodes recognise it, for standbys and images, in PEM.
pub(crate) const CERTIFICATE: &str = "litek8s.dev/local-path-standby-certificate";
/// On a Node that is in the mesh.
const WIREGUARD_KEY: &str = "litek8s.dev/wireguard-public-key";

/// The serving end.
#[derive(Default)]
pub(crate) struct Peers {
    tickets: Tickets,
    tls: OnceCell<Tls>,
}

struct Tls {
    /// In PEM.
    certificate: String,
    config: Arc<ServerConfig>,
}

impl Peers {
    /// Issues a ticket for this `node`.
    pub(crate) async fn grant(
        &self,
        node: &Node,
        grant: Grant,
        holder: Membership,
    ) -> anyhow::Result<Ticket> {
        let mut ticket = Ticket::default();
        ticket.node = node.name_any();
        ticket.addresses = addresses(node).with_context(|| {
            format!("the kubelet's port of {} is not open: see --kubelet-port", ticket.node)
        })?;
        if let Purpose::ReadRepository { path } | Purpose::AppendRepository { path } = grant.purpose.clone() {
            tokio::task::spawn_blocking(move || Folder::open(path.as_ref()).map(|it| it.remove_old_drafts()))
                .await??;
        }
        ticket.certificate = self.tls().await?.certificate.clone();
        ticket.token = self.tickets.issue(grant, holder, Instant::now())?;
        Ok(ticket)
    }

    async fn tls(&self) -> anyhow::Result<&Tls> {
        self.tls.get_or_try_init(|| async { Tls::generate() }).await
    }
}

impl Tls {
    fn generate() -> anyhow::Result<Self> {
        let identity = self_signed(SERVER_NAME)?;
        let config = server_config(&identity, WebPkiClientVerifier::no_client_auth())?;
        Ok(Self { certificate: identity.certificate, config })
    }
}

/// Its peers know it exactly, so it is valid whatever the two clocks say.
fn self_signed(name: &str) -> anyhow::Result<Identity> {
    let mut parameters = rcgen::CertificateParams::new([name.to_owned()])?;
    parameters.not_before = rcgen::date_time_ymd(1970, 1, 1);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(Identity { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

fn server_config(
    identity: &Identity,
    clients: Arc<dyn ClientCertVerifier>,
) -> anyhow::Result<Arc<ServerConfig>> {
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(ServingCertificate::new(identity)?));
    Ok(Arc::new(config))
}

/// Whether a connection to the kubelet's port is from another agent.
pub(crate) fn is_peer(hello: &ClientHello<'_>) -> bool {
    hello.server_name() == Some(SERVER_NAME) || is_mutual(hello)
}

/// Where a node's port is, if it is open. The mesh comes first: it leads behind NAT, and passes the host's firewall.
pub(crate) fn addresses(node: &Node) -> Option<Vec<SocketAddr>> {
    let status = node.status.as_ref()?;
    let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
    let port = u16::try_from(port).ok().filter(|port| *port != 0)?;
    let spec = node.spec.iter().filter(|_| node.annotations().contains_key(WIREGUARD_KEY));
    let networks = spec.flat_map(|spec| spec.pod_cidrs.iter().flatten()).flat_map(|it| it.parse::<IpNet>());
    let in_mesh = networks.filter_map(|network| network.hosts().find(|host| *host != network.network()));
    let own = status.addresses.iter().flatten().flat_map(|one| one.address.parse::<IpAddr>());
    Some(in_mesh.chain(own).map(|address| SocketAddr::new(address, port)).collect())
}

/// Where a node answers with its [`Key`], unless it is leaving the cluster or has published none.
pub(crate) fn endpoint(node: &Node) -> Option<Endpoint> {
    let certificate =
        node.annotations().get(CERTIFICATE).filter(|_| node.metadata.deletion_timestamp.is_none())?;
    let addresses = addresses(node).unwrap_or_default();
    Some(Endpoint { node: node.name_any(), addresses, certificate: certificate.clone() })
}

pub(crate) fn is_same_certificate(pem: &str, der: &[u8]) -> bool {
    der_of_pem(pem).is_ok_and(|known| known == der)
}

/// All Nodes, unless no server has listed them yet. Other components watch the Nodes, so the list is at hand.
pub(crate) fn listed_nodes(client: &Client) -> Option<Vec<Arc<Node>>> {
    let Change::Listed(nodes) = client.nodes().next().now_or_never()? else { return None };
    Some(nodes)
}

/// Posts to one of the paths that a server has for the kubelet's port.
pub(crate) async fn ask_server<T: serde::de::DeserializeOwned>(
    client: &Client,
    operation: &str,
    body: Vec<u8>,
) -> anyhow::Result<T> {
    let request =
        http::Request::post(format!("/v1-litek8s/kubelets/{}/{operation}", client.node_name())).body(body)?;
    Ok(client.kube().request(request).await?)
}

#[cfg(test)]
mod tests;
