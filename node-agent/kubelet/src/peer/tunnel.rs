//! Carries a TCP connection to the server of a remote repository, through a node that reaches it. The ticket fixes the server.
//! The node only copies bytes, so TLS and SSH stay between restic and the server.
//!
//! The holder upgrades `GET /HOST/PORT` to [`PROTOCOL`]. The serving node connects, and writes the result as a line of JSON.
//! That may take longer than a response is waited for, because the server may be asleep.

use std::time::Duration;

use http::header::{CONNECTION, UPGRADE};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use litek8s_daemon::message::readable;
use litek8s_protocol::backup::{Endpoint, Failure, Reason};
use litek8s_protocol::peer::Ticket;
use litek8s_restic::{ConnectError, Connection, WAKE_TIMEOUT};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::dial;
use crate::streams::Refusal;

pub(super) const PROTOCOL: &str = "litek8s-repository/1";
const MAX_RESULT: u64 = 4 << 10;
/// The serving node's patience, with room for its last attempt and for the way back.
const RESULT_TIMEOUT: Duration = WAKE_TIMEOUT.saturating_add(Duration::from_secs(60));
const BUFFER: usize = 64 << 10;

/// The holder's end.
pub(super) type Tunnel = BufReader<TokioIo<Upgraded>>;

/// Returns once the ticket's node has connected to `host` and `port`.
pub(super) async fn open(ticket: &Ticket, host: &str, port: u16) -> Result<Tunnel, Failure> {
    let failed = |message: String| Failure::new(Reason::Unreachable, message);
    let request =
        Request::get(format!("/{host}/{port}")).header(CONNECTION, "upgrade").header(UPGRADE, PROTOCOL);
    let response = dial::request(ticket, request).await.map_err(|error| failed(error.to_string()))?;
    let exchange = async {
        let (mut tunnel, mut line) =
            (BufReader::new(TokioIo::new(hyper::upgrade::on(response).await?)), Vec::new());
        timeout(RESULT_TIMEOUT, (&mut tunnel).take(MAX_RESULT).read_until(b'\n', &mut line)).await??;
        anyhow::ensure!(!line.is_empty(), "the connection was closed");
        anyhow::Ok(serde_json::from_slice::<Result<(), String>>(&line)?.map(|()| tunnel))
    };
    let result =
        exchange.await.map_err(|error| failed(format!("failed to reach {}: {error}", ticket.node)))?;
    result.map_err(|cause| failed(format!("on {}: {}", ticket.node, readable(&cause))))
}

/// Accepts a request with a ticket for `location`. The tunnel begins with the response, and keeps `guard` until it ends.
pub(super) fn accept(
    location: &str,
    request: Request<Incoming>,
    guard: impl Send + 'static,
) -> Result<(), Refusal> {
    let asked = request.uri().path().trim_start_matches('/').split_once('/');
    let endpoint = Endpoint::of(location).zip(asked).and_then(|(granted, (host, port))| {
        granted.with_host(host).filter(|endpoint| port.parse() == Ok(endpoint.port))
    });
    let endpoint = endpoint.filter(|_| request.headers().get(UPGRADE).is_some_and(|it| it == PROTOCOL));
    let endpoint = endpoint.ok_or_else(|| {
        Refusal::new(StatusCode::FORBIDDEN, "the ticket leads only to the repository's own server")
    })?;
    let upgrade = hyper::upgrade::on(request);
    tokio::spawn(async move {
        if let Err(error) = serve(upgrade, endpoint).await {
            tracing::debug!(%error, "failed to carry a connection to the repository, closing it");
        }
        drop(guard);
    });
    Ok(())
}

async fn serve(upgrade: OnUpgrade, endpoint: Endpoint) -> anyhow::Result<()> {
    let mut holder = TokioIo::new(upgrade.await?);
    let connected = connect(endpoint).await?.map_err(|error| error.to_string());
    let line = serde_json::to_string(&connected.as_ref().map(drop))? + "\n";
    holder.write_all(line.as_bytes()).await?;
    holder.flush().await?;
    let Connection { stream, .. } = connected.map_err(anyhow::Error::msg)?;
    stream.set_nonblocking(true)?;
    let server = TcpStream::from_std(stream)?;
    dial::tune(&server)?;
    Ok(join(holder, server).await?)
}

/// Connects from this node, and waits for a server that is asleep. Dropping the future ends the waiting.
pub(crate) async fn connect(
    endpoint: Endpoint,
) -> Result<Result<Connection, ConnectError>, tokio::task::JoinError> {
    let cancel = CancellationToken::new();
    let _guard = cancel.clone().drop_guard();
    tokio::task::spawn_blocking(move || litek8s_restic::connect(&endpoint, WAKE_TIMEOUT, &cancel)).await
}

/// Copies in both directions until both have ended.
pub(super) async fn join(
    mut one: impl AsyncRead + AsyncWrite + Unpin,
    mut other: impl AsyncRead + AsyncWrite + Unpin,
) -> std::io::Result<()> {
    tokio::io::copy_bidirectional_with_sizes(&mut one, &mut other, BUFFER, BUFFER).await.map(drop)
}
