//! A repository that another node passes on, for a restic on this one. restic connects to a port on loopback, and the agent
//! carries each connection on. The port opens nothing to the machine's other users: for a folder it adds no credential, and
//! it leads to a remote repository's server only for the agent's own user.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::Request;
use litek8s_protocol::backup::{Endpoint, Failure, Reason};
use litek8s_protocol::peer::Ticket;
use litek8s_restic::Route;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::dial::{self, DialError, USER};
use super::{STATUS_PATH, local_client, tunnel};

/// restic opens five, and one for its lock.
const MAX_CONNECTIONS: usize = 12;
/// How often the other node is asked for a failure. That also keeps the ticket valid.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a silent line is waited for.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(300);
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// Dropping it closes the port and its connections.
pub(crate) struct RemoteRepository {
    carrier: Arc<Carrier>,
    address: SocketAddr,
    failure: watch::Receiver<Option<Failure>>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

/// What all connections share.
struct Carrier {
    ticket: Ticket,
    /// The server behind the other node, unless the repository is that node's folder.
    server: Option<Endpoint>,
    /// Why the latest tunnel did not open. restic sees only a closed connection.
    tunnel_failure: Mutex<Option<Failure>>,
}

impl RemoteRepository {
    /// Fails unless the other node answers, takes the ticket, and reaches the `server` if there is one.
    pub(crate) async fn open(ticket: &Ticket, server: Option<Endpoint>) -> Result<Self, Failure> {
        match &server {
            Some(server) => drop(tunnel::open(ticket, &server.host, server.port).await?),
            None => status(ticket).await.map_err(classify)?,
        }
        let not_bound =
            |error| Failure::new(Reason::Failed, format!("failed to open a port for restic: {error}"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(not_bound)?;
        let (address, (sender, failure)) = (listener.local_addr().map_err(not_bound)?, watch::channel(None));
        let carrier = Arc::new(Carrier { ticket: ticket.clone(), server, tunnel_failure: Mutex::default() });
        let tasks =
            [tokio::spawn(accept(listener, carrier.clone())), tokio::spawn(monitor(ticket.clone(), sender))];
        Ok(Self { carrier, address, failure, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    /// The route to a folder has the token, and so belongs in no command line.
    pub(crate) fn route(&self) -> Route {
        match &self.carrier.server {
            Some(server) if Route::takes_proxy(server) => Route::Proxy(self.address),
            Some(_) => Route::Port(self.address),
            None => Route::Url(format!("rest:http://{USER}:{}@{}/", self.carrier.ticket.token, self.address)),
        }
    }

    /// Replaces restic's `failure` if the other node, or the way to it or from it, is the cause.
    pub(crate) async fn explain(&self, failure: Failure) -> Failure {
        if let Err(error) = status(&self.carrier.ticket).await {
            return classify(error);
        }
        let of_tunnel = self.carrier.tunnel_failure.lock().unwrap_or_else(PoisonError::into_inner).clone();
        of_tunnel
            .filter(|_| matches!(failure.reason, Reason::Unreachable | Reason::Failed))
            .unwrap_or(failure)
    }

    /// Returns the cause once restic's retries are in vain.
    pub(crate) async fn failed(&self) -> Failure {
        let mut failure = self.failure.clone();
        failure
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|cause| cause.clone())
            .unwrap_or_else(|| Failure::new(Reason::Cancelled, "the agent is stopping"))
    }
}

fn classify(error: DialError) -> Failure {
    let reason = if matches!(error, DialError::Full { .. }) { Reason::Full } else { Reason::Unreachable };
    Failure::new(reason, error.to_string())
}

async fn status(ticket: &Ticket) -> Result<(), DialError> {
    dial::request(ticket, Request::get(STATUS_PATH)).await.map(drop)
}

async fn monitor(ticket: Ticket, failure: watch::Sender<Option<Failure>>) {
    let mut answered = Instant::now();
    let error = loop {
        sleep(STATUS_INTERVAL).await;
        match status(&ticket).await {
            Ok(()) => answered = Instant::now(),
            Err(DialError::Unreachable { .. }) if answered.elapsed() < SILENCE_TIMEOUT => {}
            Err(error) => break error,
        }
    };
    failure.send_replace(Some(classify(error)));
}

async fn accept(listener: TcpListener, carrier: Arc<Carrier>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => drop(connections.spawn(carrier.clone().forward(stream))),
                Err(_) => sleep(ACCEPT_DELAY).await,
            },
            Some(ended) = connections.join_next() => if let Ok(Err(error)) = ended {
                tracing::debug!(%error, "failed to carry a connection of restic, closing it");
            },
        }
    }
}

impl Carrier {
    async fn forward(self: Arc<Self>, mut local: TcpStream) -> anyhow::Result<()> {
        local.set_nodelay(true)?;
        let Some(server) = &self.server else {
            return Ok(tunnel::join(local, dial::connect(&self.ticket).await?).await?);
        };
        local_client::check_user(&local).await?;
        let is_proxy = Route::takes_proxy(server);
        let (host, port) = if is_proxy {
            local_client::destination(&mut local).await?
        } else {
            (server.host.clone(), server.port)
        };
        let opened = tunnel::open(&self.ticket, &host, port).await;
        *self.tunnel_failure.lock().unwrap_or_else(PoisonError::into_inner) = opened.as_ref().err().cloned();
        if is_proxy {
            local_client::reply(&mut local, opened.is_ok()).await?;
        }
        Ok(tunnel::join(local, opened?).await?)
    }
}
