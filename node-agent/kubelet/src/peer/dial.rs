//! Connects to another node's agent. Nothing is sent to anybody but the holder of the expected certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::header::{AUTHORIZATION, HOST};
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use litek8s_daemon::message::readable;
use litek8s_daemon::tls::{ServerVerifier, ServingCertificate};
use litek8s_daemon::{pki, socket};
use litek8s_protocol::peer::Ticket;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};

use super::{MUTUAL_NAME, SERVER_NAME};

pub(super) const USER: &str = "litek8s";
/// For a handshake or an answer. The mesh works at round trips of up to 3 s.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The head start of an address over the next one (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_secs(2);
/// `TCP_USER_TIMEOUT`. It also ends a connection whose reader waits that long for its disk.
const USER_TIMEOUT_MS: u32 = 120_000;
const MAX_REFUSAL: usize = 16 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    /// It may pass by itself.
    #[error("failed to reach {node}: {cause}")]
    Unreachable { node: String, cause: String },
    /// The ticket is of no more use.
    #[error("on {node}: {cause}")]
    Refused { node: String, cause: String },
    /// The repository's disk.
    #[error("on {node}: {cause}")]
    Full { node: String, cause: String },
}

/// The kubelet's port of another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    pub(crate) node: String,
    /// The preferred one first.
    pub(crate) addresses: Vec<SocketAddr>,
    /// The only certificate to accept there, in PEM.
    pub(crate) certificate: String,
}

fn unreachable(node: &str, cause: impl ToString) -> DialError {
    DialError::Unreachable { node: node.to_owned(), cause: cause.to_string() }
}

pub(super) fn tune(stream: &TcpStream) -> io::Result<()> {
    socket::tune(stream)?;
    Ok(rustix::net::sockopt::set_tcp_user_timeout(stream, USER_TIMEOUT_MS)?)
}

pub(super) async fn connect(ticket: &Ticket) -> Result<TlsStream<TcpStream>, DialError> {
    let Ticket { node, addresses, certificate, .. } = ticket.clone();
    connect_to(&Endpoint { node, addresses, certificate }, None).await
}

/// Returns the first connection whose handshake succeeds. The holder of a ticket has no `own` certificate.
pub(super) async fn connect_to(
    peer: &Endpoint,
    own: Option<Arc<ServingCertificate>>,
) -> Result<TlsStream<TcpStream>, DialError> {
    let name = if own.is_some() { MUTUAL_NAME } else { SERVER_NAME };
    let connector = &connector(peer, own).map_err(|error| unreachable(&peer.node, error))?;
    let (mut left, mut attempts, mut failures) = (peer.addresses.iter(), FuturesUnordered::new(), Vec::new());
    loop {
        if let Some(&address) = left.next() {
            attempts.push(async move {
                let result = timeout(TIMEOUT, handshake(connector, name, address)).await;
                result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| (address, error))
            });
        }
        match timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(failure))) => failures.push(failure),
            Ok(None) => return Err(explain(peer, &failures)),
            Err(_) => {}
        }
    }
}

fn connector(peer: &Endpoint, own: Option<Arc<ServingCertificate>>) -> anyhow::Result<TlsConnector> {
    let builder = ServerVerifier::trusting(vec![pki::der_of_pem(&peer.certificate)?.into()]).client()?;
    let config = match own {
        Some(own) => builder.with_client_cert_resolver(own),
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config).into())
}

async fn handshake(
    connector: &TlsConnector,
    name: &'static str,
    address: SocketAddr,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    tune(&stream)?;
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    Ok(connector.connect(name, stream).await?.into())
}

fn explain(peer: &Endpoint, failures: &[(SocketAddr, io::Error)]) -> DialError {
    // A later address may be that of a machine in this node's own home.
    let preferred = failures.iter().find(|(address, _)| peer.addresses.first() == Some(address));
    let of_tls = preferred.and_then(|(_, error)| error.get_ref()?.downcast_ref());
    if let Some(rustls::Error::InvalidCertificate(_)) = of_tls {
        let cause = "the certificate is not the expected one; the agent may have restarted".to_owned();
        return DialError::Refused { node: peer.node.clone(), cause };
    }
    let causes = Vec::from_iter(failures.iter().map(|(address, error)| format!("{address}: {error}")));
    let advice =
        "check that its agent is running and, if the mesh is off, that its firewall allows that port";
    unreachable(&peer.node, format!("{}; {advice}", causes.join(", ")))
}

/// Sends a request without a body on a new connection.
pub(super) async fn request(
    ticket: &Ticket,
    request: http::request::Builder,
) -> Result<Response<Incoming>, DialError> {
    let credentials = BASE64_STANDARD.encode(format!("{USER}:{}", ticket.token));
    let request = request.header(AUTHORIZATION, format!("Basic {credentials}"));
    send(&ticket.node, connect(ticket).await?, request).await
}

/// Sends a request without a body to `node`. A refusal is an error.
pub(super) async fn send(
    node: &str,
    stream: TlsStream<TcpStream>,
    request: http::request::Builder,
) -> Result<Response<Incoming>, DialError> {
    let (stream, request) = (TokioIo::new(stream), request.header(HOST, SERVER_NAME));
    let exchange = async {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        tokio::spawn(connection.with_upgrades());
        anyhow::Ok(sender.send_request(request.body(Empty::<Bytes>::new())?).await?)
    };
    let response = timeout(TIMEOUT, exchange).await.map_err(|_| unreachable(node, "no answer"))?;
    let response = response.map_err(|error| unreachable(node, error))?;
    let code = response.status();
    if code.is_success() || code.is_informational() {
        return Ok(response);
    }
    let cause = match timeout(TIMEOUT, Limited::new(response.into_body(), MAX_REFUSAL).collect()).await {
        Ok(Ok(body)) => readable(&String::from_utf8_lossy(&body.to_bytes())).into_owned(),
        Ok(Err(_)) | Err(_) => code.to_string(),
    };
    Err(match code {
        StatusCode::TOO_MANY_REQUESTS => unreachable(node, cause),
        StatusCode::INSUFFICIENT_STORAGE => DialError::Full { node: node.to_owned(), cause },
        _ => DialError::Refused { node: node.to_owned(), cause },
    })
}
