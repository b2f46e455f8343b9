//! Mutual TLS on the Raft port. Only servers and witnesses are accepted, by certificates of the cluster's CA that no
//! other client can obtain.

use std::sync::Arc;
use std::time::Duration;

use litek8s_daemon::pki::{Leaf, Usage, inspect_der};
use litek8s_daemon::tls::{Roots, ServingCertificate, TlsError};
use rustls::client::Resumption;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The organisation in a server's certificate. The cluster's certificate signers never issue it to others.
pub const SERVERS: &str = "litek8s:servers";
/// The organisation in a witness's certificate. It gives access to the Raft ports, but not to the API.
pub const WITNESSES: &str = "litek8s:witnesses";
/// The host name in these certificates. It is the same for all servers: peers are verified by the organisation and the
/// CA.
pub(crate) const HOST: &str = "servers.litek8s.internal";
const LIFE: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The contents of a server's certificate for connections to other servers.
pub fn leaf(name: &str) -> Leaf {
    Leaf {
        common_name: name.to_owned(),
        organizations: vec![SERVERS.to_owned()],
        hostnames: vec![HOST.to_owned()],
        addresses: Vec::new(),
        usage: Usage::Peer,
        life: LIFE,
    }
}

/// The contents of a witness's certificate.
pub fn witness_leaf(name: &str) -> Leaf {
    Leaf { organizations: vec![WITNESSES.to_owned()], ..leaf(name) }
}

/// Whether a certificate, already verified against the CA, belongs to a server or a witness.
pub(crate) fn is_server(der: &[u8]) -> bool {
    let theirs = |found: &[String]| found == [SERVERS] || found == [WITNESSES];
    inspect_der(der).is_ok_and(|info| theirs(&info.organizations) && info.hostnames == [HOST])
}

/// The TLS settings for connections between servers: TLS 1.3 with certificates on both sides.
#[derive(Clone)]
pub struct PeerTls {
    pub(crate) acceptor: TlsAcceptor,
    pub(crate) connector: TlsConnector,
    pub(crate) verifier: Arc<dyn ClientCertVerifier>,
    /// For requests to the API of other servers, over HTTP/2.
    pub api: TlsConnector,
}

impl PeerTls {
    /// Uses the cluster's CA and this server's certificate, which may be renewed at any time.
    pub fn new(roots: Arc<Roots>, own: Arc<ServingCertificate>) -> Result<Self, TlsError> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let clients = roots.clone().clients(true);
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(clients.clone())
            .with_cert_resolver(own.clone());
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(roots)
            .with_client_cert_resolver(own);
        // A resumed session would keep a certificate of a CA that has been retired since.
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        client.resumption = Resumption::disabled();
        let mut api = client.clone();
        api.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            verifier: clients,
            api: TlsConnector::from(Arc::new(api)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
            connector: TlsConnector::from(Arc::new(client)),
        })
    }
}
