//! The agent's end of the relay over TLS: one connection to the API port of a server that UDP does not reach.
//!
//! It is a connection of its own, so a transfer between pods never delays the node's heartbeats. It takes the same way as
//! the agent's requests, through an HTTP proxy if there is one.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use http::header::{CONNECTION, UPGRADE};
use http::{Request, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use litek8s_client::Session;
use litek8s_daemon::backoff::Retry;
use litek8s_daemon::streams;
use litek8s_daemon::streams::wireguard::{LoopbackPeer, NODE_HEADER, PROTOCOL};
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep, timeout};

/// The time limit for opening one connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The first and the longest pause between attempts. A connection that has lasted longer starts them over.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// The server's node of the open connection, and the endpoint that leads to its WireGuard device.
pub(crate) type Link = Option<(String, SocketAddr)>;

/// What the mesh needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// The nodes of the servers. A connection to any one of them will do.
    pub(super) servers: BTreeSet<String>,
    /// The networks inside the mesh. A connection to an address there would have to carry itself.
    pub(super) inner: BTreeSet<IpNet>,
}

pub(super) struct TlsRelay {
    pub(super) node: String,
    pub(super) wireguard_port: u16,
    pub(super) wanted: watch::Receiver<Wanted>,
    pub(super) link: watch::Sender<Link>,
    /// It outlasts connections, so that WireGuard's endpoint stays valid.
    pub(super) socket: OnceCell<LoopbackPeer>,
}

/// Reports the end of a connection, also if its session ends.
struct Open<'a>(&'a watch::Sender<Link>);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

impl TlsRelay {
    /// Keeps a connection open while one is wanted.
    pub(super) async fn keep(&self, session: &Session) {
        let (mut changes, mut retry, mut is_failing) =
            (self.wanted.clone(), Retry::new(MIN_PAUSE, MAX_PAUSE), false);
        while let Ok(wanted) =
            changes.wait_for(|wanted| !wanted.servers.is_empty()).await.map(|wanted| wanted.clone())
        {
            let begun = Instant::now();
            let result = self.serve(session, &wanted).await;
            if result.is_ok() || begun.elapsed() > MAX_PAUSE + CONNECT_TIMEOUT {
                retry.reset();
                is_failing = false;
            }
            if let Err(error) = result
                && !std::mem::replace(&mut is_failing, true)
            {
                let error = format!("{error:#}");
                tracing::warn!(error, retry = true, "failed to relay WireGuard over TLS, retrying");
            }
            sleep(MIN_PAUSE).await;
            tokio::select! {
                () = sleep(retry.next_delay()) => {}
                _ = changes.wait_for(|now| now.servers != wanted.servers) => {}
            }
        }
    }

    /// Carries datagrams until the connection fails, or is no longer wanted.
    async fn serve(&self, session: &Session, wanted: &Wanted) -> anyhow::Result<()> {
        let socket = self.socket.get_or_try_init(|| LoopbackPeer::open(self.wireguard_port)).await?;
        let (server, connection) = self.connect_to_any(session, wanted).await?;
        tracing::info!(server, "connected to relay WireGuard over TLS, because UDP does not get through");
        self.link.send_replace(Some((server.clone(), socket.endpoint()?)));
        let (_open, mut changes) = (Open(&self.link), self.wanted.clone());
        tokio::select! {
            error = socket.carry(TokioIo::new(connection)) => Err(error).context(format!("the connection to {server}")),
            _ = changes.wait_for(|wanted| !wanted.servers.contains(&server)) => {
                tracing::info!(server, "the relay over TLS is no longer needed");
                Ok(())
            }
        }
    }

    async fn connect_to_any(&self, session: &Session, wanted: &Wanted) -> anyhow::Result<(String, Upgraded)> {
        let mut failure = anyhow::anyhow!("no address of {:?} is known", wanted.servers);
        for (url, client) in session.all_servers() {
            if url
                .host()
                .parse()
                .is_ok_and(|ip: IpAddr| wanted.inner.iter().any(|network| network.contains(&ip)))
            {
                continue;
            }
            match timeout(CONNECT_TIMEOUT, self.connect(&client)).await.context("no answer in time").flatten()
            {
                Ok((server, connection)) if wanted.servers.contains(&server) => {
                    return Ok((server, connection));
                }
                Ok(_) => {}
                Err(error) => failure = error.context(url.to_string()),
            }
        }
        Err(failure)
    }

    async fn connect(&self, client: &kube::Client) -> anyhow::Result<(String, Upgraded)> {
        let request = Request::get(streams::path(&self.node))
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, PROTOCOL)
            .body(kube::client::Body::empty())?;
        let response = client.send(request).await?;
        let code = response.status();
        ensure!(code == StatusCode::SWITCHING_PROTOCOLS, "the API server answered {code}");
        let server = response.headers().get(NODE_HEADER).context("the API server did not name its node")?;
        Ok((server.to_str()?.to_owned(), hyper::upgrade::on(response).await?))
    }
}
