//! Checks one server: connects, requests `/readyz`, and reads the list of servers.

use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use litek8s_daemon::servers::{self, CA_PATH, LONGEST_ANSWER, READY_PATH, SERVERS_PATH, ServerUrl, Told};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::choose::Health;
use crate::path::Path;
use crate::trust::{Believer, Trust};

/// The beginning of the line in `/readyz` by which a server reports its shutdown, as kube-apiserver does.
const STOPS: &str = "[-]shutdown";

/// The result of a check.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) health: Health,
    /// Why the server is not ready; empty if it is.
    pub(crate) why: String,
    /// What the server says of its cluster, if it is ready.
    pub(crate) told: Option<Told>,
    /// The CA certificate, if only its hash was known until now.
    pub(crate) learned: Option<Arc<Believer>>,
}

/// Checks one server.
pub(crate) async fn check(server: ServerUrl, believer: Arc<Believer>, path: &Path) -> Found {
    let measured = path.clone();
    match path.unless_silent(async move { attempt(&server, &believer, &measured).await }).await {
        Some(result) => result.unwrap_or_else(|error| gone(&format!("{error:#}"))),
        None => Found { health: Health::Silent, ..gone(&format!("no answer within {:.1?}", path.timeout())) },
    }
}

/// The result for a server that does not answer.
pub(crate) fn gone(why: &str) -> Found {
    Found { health: Health::Gone, why: why.to_owned(), told: None, learned: None }
}

async fn attempt(server: &ServerUrl, believer: &Believer, path: &Path) -> anyhow::Result<Found> {
    let mut found = Found { health: Health::Ready, why: String::new(), told: None, learned: None };
    if believer.trust == Trust::Tcp {
        path.round_trip(TcpStream::connect((server.host(), server.port()))).await.context("connect")?;
        return Ok(found);
    }
    if let Trust::Hash(_) = believer.trust {
        let (_, pem) =
            path.round_trip(ask(&mut connect(server, believer, path).await?, server, CA_PATH)).await?;
        let ca = believer.trust.recognise(&pem).context("its CA")?;
        found.learned = Some(Arc::new(Believer::new(ca)?));
    }
    let believer = found.learned.as_deref().unwrap_or(believer);
    let mut connection = connect(server, believer, path).await?;
    let (mut status, mut text) = path.round_trip(ask(&mut connection, server, "/readyz")).await?;
    // The server runs with `--anonymous-auth=false`.
    if status == StatusCode::UNAUTHORIZED {
        (status, text) = path.round_trip(ask(&mut connection, server, READY_PATH)).await?;
    }
    if status != StatusCode::OK {
        let stops = text.lines().any(|line| line.starts_with(STOPS));
        found.health = if stops { Health::Stopping } else { Health::Unready };
        found.why = format!("/readyz: {status}: {}", text.trim());
        return Ok(found);
    }
    // Another kind of API server has no such list. Only the given servers are used then.
    if let (StatusCode::OK, text) = path.round_trip(ask(&mut connection, server, SERVERS_PATH)).await? {
        found.told = Some(servers::parse(text.as_bytes())?);
    }
    Ok(found)
}

async fn connect(
    server: &ServerUrl,
    believer: &Believer,
    path: &Path,
) -> anyhow::Result<SendRequest<Empty<Bytes>>> {
    let stream =
        path.round_trip(TcpStream::connect((server.host(), server.port()))).await.context("connect")?;
    let name = ServerName::try_from(server.host().to_owned())?;
    let stream = path
        .round_trip(TlsConnector::from(believer.tls.clone()).connect(name, stream))
        .await
        .context("TLS")?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // This task ends when its sender is dropped.
    tokio::spawn(connection);
    Ok(sender)
}

async fn ask(
    connection: &mut SendRequest<Empty<Bytes>>,
    server: &ServerUrl,
    path: &str,
) -> anyhow::Result<(StatusCode, String)> {
    let host = server.to_string();
    let request = http::Request::get(path)
        .header(http::header::HOST, host.trim_start_matches("https://"))
        .header(http::header::USER_AGENT, "litek8s-lb")
        .body(Empty::new())?;
    connection.ready().await?;
    let answer = connection.send_request(request).await.with_context(|| format!("GET {path}"))?;
    let status = answer.status();
    let body = Limited::new(answer.into_body(), LONGEST_ANSWER).collect().await;
    ensure!(body.is_ok(), "GET {path}: the response is truncated or too long");
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}
