//! Sessions. A session is the time in which one server is used with one certificate. It ends when the server is lost,
//! when the certificate was renewed, or on request.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use http::Request;
use kube::client::Body;
use litek8s_daemon::servers::ServerUrl;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tower::BoxError;

use crate::Backoff;
use crate::source::Source;

/// The delays between attempts to get credentials.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_millis(1500));
/// The interval at which the certificate and the CA are checked.
const RENEWAL_CHECK: Duration = Duration::from_secs(5);

/// One session.
#[derive(Clone)]
pub struct Session {
    kube: kube::Client,
    server: Option<ServerUrl>,
    source: Option<Source>,
    signing_ca: Option<String>,
    servers: watch::Receiver<BTreeSet<IpAddr>>,
    ended: CancellationToken,
    /// Shared with the following sessions while they use the same server and nothing calls for new connections.
    /// `ended` is its child.
    disconnected: CancellationToken,
}

impl Session {
    /// A client that stays with this session's server.
    pub fn kube(&self) -> kube::Client {
        self.kube.clone()
    }

    /// This session's server, if the agent has joined the cluster and so chooses among its servers.
    pub fn server(&self) -> Option<&ServerUrl> {
        self.server.as_ref()
    }

    /// A client for each known litek8s server, with its URL. This session's server comes first. There are none unless the
    /// agent has joined the cluster.
    pub fn all_servers(&self) -> Vec<(ServerUrl, kube::Client)> {
        let Some(Source::Joined(credentials)) = &self.source else { return Vec::new() };
        let with_client = |server: ServerUrl| credentials.prober(&server).ok().map(|client| (server, client));
        credentials.servers().circle().into_iter().filter_map(with_client).collect()
    }

    /// The SHA-256 of the cluster's newest CA, if the agent has joined the cluster. A new CA begins a new session.
    pub fn signing_ca(&self) -> Option<&str> {
        self.signing_ca.as_deref()
    }

    /// The addresses of all known API servers. They change when further servers are learned.
    pub fn server_addresses(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.servers.clone()
    }

    pub(crate) fn end(&self) {
        self.ended.cancel();
    }

    /// A token that is cancelled with the end of the session.
    pub(crate) fn ended(&self) -> CancellationToken {
        self.ended.clone()
    }

    /// Runs `future` unless the session ends first. It is not polled after that.
    pub async fn run<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.ended.cancelled() => None,
            output = future => Some(output),
        }
    }

    /// Runs `future` until the server or the certificate changes, or [`crate::Client::reconnect`] is called. Unlike
    /// [`Self::run`] it outlasts a session that ends only so that all watches are brought up to date.
    pub async fn run_while_connected<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        self.disconnected.run_until_cancelled(future).await
    }
}

/// The sequence of sessions; clones share it.
#[derive(Clone, Default)]
pub(crate) struct Sessions(watch::Sender<Option<Session>>);

impl Sessions {
    /// The current session; waits while there is none.
    pub(crate) async fn current(&self) -> Session {
        let mut sessions = self.0.subscribe();
        loop {
            let current = sessions.borrow_and_update().clone();
            if let Some(session) = current.filter(|session| !session.ended.is_cancelled()) {
                return session;
            }
            // `self` is a sender, so the channel is open.
            let _ = sessions.changed().await;
        }
    }

    pub(crate) fn end_current(&self) {
        if let Some(session) = &*self.0.borrow() {
            session.disconnected.cancel();
        }
    }

    /// A client that sends each request in the current session.
    pub(crate) fn kube(&self) -> kube::Client {
        let sessions = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let sessions = sessions.clone();
            async move {
                let session = sessions.current().await;
                match session.run(session.kube.send(request)).await {
                    Some(response) => response.map_err(BoxError::from),
                    None => Err("the connection to the API server was replaced".into()),
                }
            }
        });
        kube::Client::new(service, "default")
    }

    /// Begins one session after the other; never returns.
    pub(crate) async fn run(&self, source: Source) {
        let mut previous = None;
        loop {
            let (kube, addresses) = connect(&source).await;
            let addresses = watch::Sender::new(addresses);
            let session = self.begin(kube, Some(&source), addresses.subscribe(), previous.take());
            tokio::select! {
                () = session.ended.cancelled() => {}
                () = source.until_server_lost(&addresses) => session.disconnected.cancel(),
                () = source.until_renewed(&session.kube, RENEWAL_CHECK) => session.disconnected.cancel(),
            }
            self.0.send_replace(None);
            previous = Some(session);
        }
    }

    /// The same with a given client.
    pub(crate) async fn run_with(&self, kube: kube::Client) {
        let addresses = watch::Sender::default();
        let mut previous = None;
        loop {
            let session = self.begin(kube.clone(), None, addresses.subscribe(), previous.take());
            session.ended.cancelled().await;
            previous = Some(session);
        }
    }

    fn begin(
        &self,
        kube: kube::Client,
        source: Option<&Source>,
        servers: watch::Receiver<BTreeSet<IpAddr>>,
        previous: Option<Session>,
    ) -> Session {
        let (server, signing_ca) = (source.and_then(Source::server), source.and_then(Source::signing_ca));
        if let Some(previous) = previous.as_ref().filter(|previous| previous.server != server) {
            previous.disconnected.cancel();
        }
        let kept = previous.map(|previous| previous.disconnected).filter(|token| !token.is_cancelled());
        let disconnected = kept.unwrap_or_default();
        let session = Session {
            kube,
            server,
            source: source.cloned(),
            signing_ca,
            servers,
            ended: disconnected.child_token(),
            disconnected,
        };
        self.0.send_replace(Some(session.clone()));
        session
    }
}

async fn connect(source: &Source) -> (kube::Client, BTreeSet<IpAddr>) {
    let (mut backoff, mut reported) = (BACKOFF, String::new());
    loop {
        match source.client().await {
            Ok(connected) => return connected,
            Err(error) if format!("{error:#}") != reported => {
                reported = format!("{error:#}");
                tracing::warn!(retry = true, error = reported, "cannot join yet, retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
