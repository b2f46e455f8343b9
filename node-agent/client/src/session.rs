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
    servers: watch::Receiver<BTreeSet<IpAddr>>,
    ended: CancellationToken,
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
    pub(crate) async fn run<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.ended.cancelled() => None,
            output = future => Some(output),
        }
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
            session.end();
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
        loop {
            let (kube, addresses) = connect(&source).await;
            let addresses = watch::Sender::new(addresses);
            let session = self.begin(kube, source.server(), addresses.subscribe());
            tokio::select! {
                () = session.ended.cancelled() => {}
                () = source.until_server_lost(&addresses) => {}
                () = source.until_renewed(&session.kube, RENEWAL_CHECK) => {}
            }
            session.end();
            self.0.send_replace(None);
        }
    }

    /// The same with a given client.
    pub(crate) async fn run_with(&self, kube: kube::Client) {
        let addresses = watch::Sender::default();
        loop {
            self.begin(kube.clone(), None, addresses.subscribe()).ended.cancelled().await;
        }
    }

    fn begin(
        &self,
        kube: kube::Client,
        server: Option<ServerUrl>,
        servers: watch::Receiver<BTreeSet<IpAddr>>,
    ) -> Session {
        let session = Session { kube, server, servers, ended: CancellationToken::new() };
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
                tracing::warn!(error = reported, "cannot join yet, retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
