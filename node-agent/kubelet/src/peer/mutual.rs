//! Connections on which both agents show a key of their own. The handshake proves only that the other end has the key of
//! its certificate: the caller compares that with the one that the node has published. Neither end asks a server.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use http::Response;
use hyper::body::Incoming;
use litek8s_daemon::files;
use litek8s_daemon::pki::Identity;
use litek8s_daemon::tls::ServingCertificate;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ClientHello;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::{StartHandshake, TlsStream};

use super::dial::{self, DialError, Endpoint};
use super::{MUTUAL_NAME, self_signed, server_config};

const KEY_START: &str = "-----BEGIN PRIVATE KEY-----";

/// This node's key, which outlasts a reboot.
pub(crate) struct Key {
    /// In PEM.
    pub(crate) certificate: String,
    client: Arc<ServingCertificate>,
    server: Arc<ServerConfig>,
}

/// Whether a client wants [`Key::accept`].
pub(crate) fn is_mutual(hello: &ClientHello<'_>) -> bool {
    hello.server_name() == Some(MUTUAL_NAME)
}

impl Key {
    /// Reads a key, or stores a new one if the file is missing or damaged. Blocks.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            let text = std::fs::read_to_string(path).ok()?;
            let (certificate, key) = text.split_at(text.find(KEY_START)?);
            Self::new(Identity { certificate: certificate.to_owned(), key: key.to_owned() }).ok()
        };
        if let Some(key) = read() {
            return Ok(key);
        }
        let identity = self_signed(MUTUAL_NAME)?;
        let text = format!("{}{}", identity.certificate, identity.key);
        path.parent()
            .map_or(Ok(()), files::private_directory)
            .and_then(|()| files::write_private(path, text.as_bytes()))
            .with_context(|| format!("failed to write {}", path.display()))?;
        Self::new(identity)
    }

    fn new(identity: Identity) -> anyhow::Result<Self> {
        let clients = AnyClient(crypto::aws_lc_rs::default_provider().signature_verification_algorithms);
        Ok(Self {
            client: Arc::new(ServingCertificate::new(&identity)?),
            server: server_config(&identity, Arc::new(clients))?,
            certificate: identity.certificate,
        })
    }

    /// Sends a request without a body on a new connection.
    pub(crate) async fn request(
        &self,
        peer: &Endpoint,
        request: http::request::Builder,
    ) -> Result<Response<Incoming>, DialError> {
        dial::send(&peer.node, dial::connect_to(peer, Some(self.client.clone())).await?, request).await
    }

    /// Finishes a handshake. Returns the client's certificate in DER, which anybody can have made.
    pub(crate) async fn accept(
        &self,
        handshake: StartHandshake<TcpStream>,
    ) -> anyhow::Result<(TlsStream<TcpStream>, Vec<u8>)> {
        let stream = TlsStream::from(handshake.into_stream(self.server.clone()).await?);
        let (socket, tls) = stream.get_ref();
        dial::tune(socket)?;
        let certificate = tls.peer_certificates().and_then(<[_]>::first);
        let certificate = certificate.context("the client has no certificate")?.to_vec();
        Ok((stream, certificate))
    }
}

/// Accepts any certificate whose key the client has.
#[derive(Debug)]
struct AnyClient(WebPkiSupportedAlgorithms);

impl ClientCertVerifier for AnyClient {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use http::Request;
    use litek8s_daemon::pki::der_of_pem;
    use tokio::net::TcpListener;
    use tokio_rustls::LazyConfigAcceptor;

    use super::*;
    use crate::peer::serve_requests;

    #[tokio::test]
    async fn each_end_sees_the_key_that_the_other_has_stored() {
        let state = tempfile::tempdir().unwrap();
        let open = |name: &str| Key::open(&state.path().join(name)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = |name: &str| Endpoint {
            node: name.to_owned(),
            addresses: vec![listener.local_addr().unwrap()],
            certificate: open(name).certificate,
        };
        let connect = async |expected: &str| {
            let serve = async {
                let (stream, _) = listener.accept().await?;
                let handshake = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
                assert!(is_mutual(&handshake.client_hello()));
                let (stream, client) = open("source").accept(handshake).await?;
                serve_requests(stream, |_| async { Ok(Response::default()) }).await.ok();
                anyhow::Ok(client)
            };
            let ask = async { open("target").request(&endpoint(expected), Request::get("/")).await.is_ok() };
            let (client, is_answered) = tokio::join!(serve, ask);
            (client.ok(), is_answered)
        };
        assert_eq!(connect("source").await, (der_of_pem(&open("target").certificate).ok(), true));
        assert_eq!(connect("stranger").await, (None, false));
    }
}
