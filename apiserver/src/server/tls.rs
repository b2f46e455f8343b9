//! The TLS configuration of the API's port.

use std::sync::Arc;

use litek8s_daemon::tls::{Roots, ServingCertificate, TlsError};
use rustls::ServerConfig;

/// TLS 1.2 and 1.3, with HTTP/2 and HTTP/1.1. Client certificates are optional, but must be signed by one of `roots`.
pub(crate) fn server_config(
    roots: Arc<Roots>,
    serving: Arc<ServingCertificate>,
) -> Result<ServerConfig, TlsError> {
    let (provider, clients) = (Arc::new(rustls::crypto::aws_lc_rs::default_provider()), roots.clients(false));
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(serving);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}
