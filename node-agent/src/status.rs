//! Answers `litek8s doctor` on this machine with what the components know. It does nothing between requests.
//!
//! The socket is abstract, so the command finds it without knowing the state directory, also when the agent runs in a
//! pod. Such a socket has no file mode: the client's user is checked instead. Nothing is read from a client.

use std::io;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_client::Client;
use litek8s_client::diagnostics::{AgentStatus, Entry, Kind, SOCKET};
use litek8s_daemon::backoff::retry;
use litek8s_daemon::message::readable;
use litek8s_protocol::reachability::{Peer, PeerState};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::component::{Component, Context};

/// How long the server's answer is waited for, and a client that does not read.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a failure, which may be a lack of file descriptors.
const RETRY: Duration = Duration::from_millis(100);

pub(crate) struct StatusServer {
    client: Client,
    started: Instant,
}

impl StatusServer {
    pub(crate) fn new(context: &Context<'_>) -> Self {
        let reachability = context.reachability.clone();
        let peers =
            move || reachability.borrow().peers().map(|(name, peer)| peer_entry(name, peer)).collect();
        context.client.diagnostics().register(peers);
        Self { client: context.client.clone(), started: Instant::now() }
    }

    async fn serve(&self) {
        // Any user can take the name, and must not keep the agent from running.
        let listener = retry("bind the socket for litek8s doctor", || UnixListener::bind(SOCKET)).await;
        loop {
            if let Err(error) = self.answer_next(&listener).await {
                tracing::debug!(%error, "failed to answer litek8s doctor");
                sleep(RETRY).await;
            }
        }
    }

    async fn answer_next(&self, listener: &UnixListener) -> io::Result<()> {
        let (mut stream, _) = listener.accept().await?;
        if stream.peer_cred()?.uid() != 0 {
            return Ok(());
        }
        let mut entries = vec![self.server_entry().await];
        entries.extend(self.client.diagnostics().collect());
        let json = serde_json::to_vec(&AgentStatus::new(self.client.node_name(), entries))?;
        timeout(TIMEOUT, stream.write_all(&json)).await?
    }

    async fn server_entry(&self) -> Entry {
        let session = self.client.session().now_or_never();
        let server =
            session.and_then(|session| session.server().map(ToString::to_string)).unwrap_or_default();
        let mut request = http::Request::new(Vec::new());
        *request.uri_mut() = http::Uri::from_static("/readyz");
        let failure = match timeout(TIMEOUT, self.client.kube().request_text(request)).await {
            Ok(Ok(_)) => return Entry::ok(Kind::Server, server, "ready"),
            Ok(Err(kube::Error::Api(status))) => format!("/readyz answers {}", status.code),
            Ok(Err(error)) => readable(&format!("{:#}", anyhow::Error::from(error))).into_owned(),
            Err(_) => "no answer".to_owned(),
        };
        let since = match self.client.diagnostics().server_contact() {
            Some(contact) => format!("for {}", age(contact)),
            None => format!("since the agent started {} ago", age(self.started)),
        };
        Entry::failed(Kind::Server, server, format!("{failure}; no server has been reachable {since}"))
    }
}

fn peer_entry(name: &str, peer: &Peer) -> Entry {
    let (age, place) = (age(peer.since), if peer.on_link { "on this LAN" } else { "in another network" });
    match peer.state {
        PeerState::Reachable => {
            Entry::ok(Kind::Peer, name, format!("{place}; has answered probes for {age}"))
        }
        PeerState::Unreachable => {
            Entry::failed(Kind::Peer, name, format!("{place}; probes have been lost for {age}"))
        }
        PeerState::Absent => Entry::failed(
            Kind::Peer,
            name,
            format!("absent from this LAN for {age}, while another host answers"),
        ),
        PeerState::Unknown => Entry::waiting(Kind::Peer, name, "no probe has been answered yet"),
    }
}

/// An age and not a time, because a machine without its line may not know the time.
fn age(since: Instant) -> String {
    litek8s_command::output::describe_age(since.elapsed())
}

impl Component for StatusServer {
    fn name(&self) -> &'static str {
        "status"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            shutdown.run_until_cancelled(self.serve()).await;
            shutdown.cancelled().await;
            Ok(())
        })
    }

    async fn cleanup(_: &Options) -> anyhow::Result<()> {
        Ok(())
    }
}
