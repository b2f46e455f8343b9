//! Connects to the node of a ticket. The token is sent only to the holder of the ticket's certificate.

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
use litek8s_daemon::tls::ServerVerifier;
use litek8s_daemon::{pki, socket};
use litek8s_protocol::peer::Ticket;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};

use super::SERVER_NAME;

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

fn unreachable(ticket: &Ticket, cause: impl ToString) -> DialError {
    DialError::Unreachable { node: ticket.node.clone(), cause: cause.to_string() }
}

pub(super) fn tune(stream: &TcpStream) -> io::Result<()> {
    socket::tune(stream)?;
    Ok(rustix::net::sockopt::set_tcp_user_timeout(stream, USER_TIMEOUT_MS)?)
}

/// Returns the first connection whose handshake succeeds.
pub(super) async fn connect(ticket: &Ticket) -> Result<TlsStream<TcpStream>, DialError> {
    let connector = &connector(ticket).map_err(|error| unreachable(ticket, error))?;
    let (mut left, mut attempts, mut failures) =
        (ticket.addresses.iter(), FuturesUnordered::new(), Vec::new());
    loop {
        if let Some(&address) = left.next() {
            attempts.push(async move {
                let result = timeout(TIMEOUT, handshake(connector, address)).await;
                result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| (address, error))
            });
        }
        match timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(failure))) => failures.push(failure),
            Ok(None) => return Err(explain(ticket, &failures)),
            Err(_) => {}
        }
    }
}

fn connector(ticket: &Ticket) -> anyhow::Result<TlsConnector> {
    let verifier = ServerVerifier::trusting(vec![pki::der_of_pem(&ticket.certificate)?.into()]);
    Ok(Arc::new(verifier.client()?.with_no_client_auth()).into())
}

async fn handshake(connector: &TlsConnector, address: SocketAddr) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    tune(&stream)?;
    let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
    Ok(connector.connect(name, stream).await?.into())
}

fn explain(ticket: &Ticket, failures: &[(SocketAddr, io::Error)]) -> DialError {
    // A later address may be that of a machine in this node's own home.
    let preferred = failures.iter().find(|(address, _)| ticket.addresses.first() == Some(address));
    let of_tls = preferred.and_then(|(_, error)| error.get_ref()?.downcast_ref());
    if let Some(rustls::Error::InvalidCertificate(_)) = of_tls {
        let cause =
            "the certificate does not match the transfer's ticket; the agent may have restarted".to_owned();
        return DialError::Refused { node: ticket.node.clone(), cause };
    }
    let causes = Vec::from_iter(failures.iter().map(|(address, error)| format!("{address}: {error}")));
    let advice =
        "check that its agent is running and, if the mesh is off, that its firewall allows that port";
    unreachable(ticket, format!("{}; {advice}", causes.join(", ")))
}

/// Sends a request without a body on a new connection.
pub(super) async fn request(
    ticket: &Ticket,
    request: http::request::Builder,
) -> Result<Response<Incoming>, DialError> {
    let stream = TokioIo::new(connect(ticket).await?);
    let credentials = BASE64_STANDARD.encode(format!("{USER}:{}", ticket.token));
    let request = request.header(HOST, SERVER_NAME).header(AUTHORIZATION, format!("Basic {credentials}"));
    let exchange = async {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        tokio::spawn(connection.with_upgrades());
        anyhow::Ok(sender.send_request(request.body(Empty::<Bytes>::new())?).await?)
    };
    let response = timeout(TIMEOUT, exchange).await.map_err(|_| unreachable(ticket, "no answer"))?;
    let response = response.map_err(|error| unreachable(ticket, error))?;
    let code = response.status();
    if code.is_success() || code.is_informational() {
        return Ok(response);
    }
    let cause = match timeout(TIMEOUT, Limited::new(response.into_body(), MAX_REFUSAL).collect()).await {
        Ok(Ok(body)) => readable(&String::from_utf8_lossy(&body.to_bytes())).into_owned(),
        Ok(Err(_)) | Err(_) => code.to_string(),
    };
    Err(match code {
        StatusCode::TOO_MANY_REQUESTS => unreachable(ticket, cause),
        StatusCode::INSUFFICIENT_STORAGE => DialError::Full { node: ticket.node.clone(), cause },
        _ => DialError::Refused { node: ticket.node.clone(), cause },
    })
}
