//! The agent's end of the relay over TLS: connections to the API port of servers that UDP does not reach.
//!
//! Each is a connection of its own, so a transfer between pods never delays the node's heartbeats. It takes the same way
//! as the agent's requests, through an HTTP proxy if there is one. It needs no quorum, and goes on when the agent changes
//! its server for the API.

mod dial;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use litek8s_client::Client;
use litek8s_daemon::backoff::Retry;
use litek8s_daemon::streams::wireguard::LoopbackPeer;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use dial::Dialer;

/// The first and the longest pause between attempts.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(15);
/// The pauses start over after this long without an attempt.
const QUIET_PERIOD: Duration = Duration::from_secs(25);

/// The server's node of each open connection, and the endpoint that leads to its WireGuard device.
pub(crate) type Links = BTreeMap<String, SocketAddr>;

/// What the mesh needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// The nodes of the servers. Their open connections stay, and one more is opened if any of them has none.
    pub(super) servers: BTreeSet<String>,
    /// The networks inside the mesh. A connection to an address there would have to carry itself.
    pub(super) inner: BTreeSet<IpNet>,
}

pub(super) struct TlsRelay {
    pub(super) wireguard_port: u16,
    pub(super) wanted: watch::Receiver<Wanted>,
    pub(super) links: watch::Sender<Links>,
}

/// A connection that has just been opened.
struct Link {
    server: String,
    connection: Upgraded,
    socket: Arc<LoopbackPeer>,
}

/// What lasts from one attempt to the next.
struct Attempts {
    dialer: Dialer,
    /// By server. A socket outlasts its connection, so that WireGuard's endpoint stays valid.
    sockets: BTreeMap<String, Arc<LoopbackPeer>>,
    retry: Retry,
    /// The servers without a connection at the last attempt, and when that ended.
    last: Option<(BTreeSet<String>, Instant)>,
    is_failing: bool,
}

impl TlsRelay {
    /// Keeps the connections that are wanted; never returns while the mesh runs.
    pub(super) async fn keep(&self, client: &Client) {
        let attempts = Attempts {
            dialer: Dialer::new(client.node_name(), client.session().await),
            sockets: BTreeMap::new(),
            retry: Retry::new(MIN_PAUSE, MAX_PAUSE),
            last: None,
            is_failing: false,
        };
        let next =
            |mut attempts: Attempts| async move { Some((self.next_link(&mut attempts).await?, attempts)) };
        stream::unfold(attempts, next).for_each_concurrent(None, |link| self.carry(link)).await;
    }

    /// Waits until another connection is wanted and open. `None` when the mesh has ended.
    async fn next_link(&self, attempts: &mut Attempts) -> Option<Link> {
        let (mut changes, mut links) = (self.wanted.clone(), self.links.subscribe());
        loop {
            let (wanted, linked) = (changes.borrow_and_update().clone(), links.borrow_and_update().clone());
            let missing =
                BTreeSet::from_iter(wanted.servers.iter().filter(|one| !linked.contains_key(*one)).cloned());
            tokio::select! {
                changed = changes.changed() => changed.ok()?,
                changed = links.changed() => changed.ok()?,
                link = self.attempt(attempts, &wanted, &missing, &linked), if !missing.is_empty() => {
                    if link.is_some() {
                        return link;
                    }
                }
            }
        }
    }

    /// Connects to one of the `missing` servers, after a pause if the last attempt was recent.
    async fn attempt(
        &self,
        attempts: &mut Attempts,
        wanted: &Wanted,
        missing: &BTreeSet<String>,
        linked: &Links,
    ) -> Option<Link> {
        match attempts.last.as_ref().filter(|(_, ended)| ended.elapsed() < QUIET_PERIOD) {
            Some((tried, _)) if tried == missing => sleep(attempts.retry.next_delay().max(MIN_PAUSE)).await,
            // The mesh has yet to hear of the last connection, which may be all that it needs.
            Some((_, ended)) => tokio::time::sleep_until(*ended + 4 * MIN_PAUSE).await,
            None => attempts.retry.reset(),
        }
        let opened = async {
            let (server, connection) = attempts.dialer.connect_to_any(missing, linked, &wanted.inner).await?;
            attempts.sockets.retain(|server, _| wanted.servers.contains(server));
            let socket = match attempts.sockets.get(&server) {
                Some(socket) => socket.clone(),
                None => Arc::new(LoopbackPeer::open(self.wireguard_port).await?),
            };
            attempts.sockets.insert(server.clone(), socket.clone());
            anyhow::Ok((socket.endpoint()?, Link { server, connection, socket }))
        };
        let opened = opened.await;
        if attempts.last.replace((missing.clone(), Instant::now())).is_none_or(|(tried, _)| tried != *missing)
        {
            attempts.retry.reset();
        }
        let was_failing = std::mem::replace(&mut attempts.is_failing, opened.is_err());
        match opened {
            Ok((endpoint, link)) => {
                let server = link.server.clone();
                tracing::info!(
                    server,
                    "connected to relay WireGuard over TLS, because UDP does not get through"
                );
                self.links.send_modify(|links| _ = links.insert(server, endpoint));
                return Some(link);
            }
            Err(_) if was_failing => {}
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(error, retry = true, "failed to relay WireGuard over TLS, retrying");
            }
        }
        None
    }

    /// Carries datagrams until the connection fails, or is no longer wanted.
    async fn carry(&self, Link { server, connection, socket }: Link) {
        let mut changes = self.wanted.clone();
        tokio::select! {
            error = socket.carry(TokioIo::new(connection)) => {
                tracing::warn!(server, %error, retry = true, "failed to relay WireGuard over TLS, retrying");
            }
            _ = changes.wait_for(|wanted| !wanted.servers.contains(&server)) => {
                tracing::info!(server, "the relay over TLS is no longer needed");
            }
        }
        self.links.send_modify(|links| _ = links.remove(&server));
    }
}
