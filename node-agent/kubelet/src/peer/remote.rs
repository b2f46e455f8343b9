//! A repository in another node's folder, for a restic on this one. restic connects to a port on loopback, and the agent
//! carries each connection on. The port adds no credential, so it opens nothing to the machine's other users.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::Request;
use litek8s_protocol::backup::{Failure, Reason};
use litek8s_protocol::peer::Ticket;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::STATUS_PATH;
use super::dial::{self, DialError, USER};

/// restic opens five, and one for its lock.
const MAX_CONNECTIONS: usize = 12;
const BUFFER: usize = 64 << 10;
/// How often the other node is asked for a failure. That also keeps the ticket valid.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a silent line is waited for.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(300);
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// Dropping it closes the port and its connections.
pub(crate) struct RemoteRepository {
    ticket: Ticket,
    address: SocketAddr,
    failure: watch::Receiver<Option<Failure>>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl RemoteRepository {
    /// Fails unless the other node answers, and takes the ticket.
    pub(crate) async fn open(ticket: &Ticket) -> anyhow::Result<Self> {
        status(ticket).await?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, (sender, failure)) = (listener.local_addr()?, watch::channel(None));
        let tasks =
            [tokio::spawn(accept(listener, ticket.clone())), tokio::spawn(monitor(ticket.clone(), sender))];
        Ok(Self { ticket: ticket.clone(), address, failure, _tasks: tasks.map(AbortOnDropHandle::new) })
    }

    /// For `RESTIC_REPOSITORY`. It has the token, and so belongs in no command line.
    pub(crate) fn url(&self) -> String {
        format!("rest:http://{USER}:{}@{}/", self.ticket.token, self.address)
    }

    /// Why restic has failed, if the other node or the way there is the cause.
    pub(crate) async fn failure(&self) -> Option<Failure> {
        status(&self.ticket).await.err().map(classify)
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

async fn accept(listener: TcpListener, ticket: Ticket) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => drop(connections.spawn(forward(stream, ticket.clone()))),
                Err(_) => sleep(ACCEPT_DELAY).await,
            },
            Some(ended) = connections.join_next() => if let Ok(Err(error)) = ended {
                tracing::debug!(%error, "failed to carry a connection of restic, closing it");
            },
        }
    }
}

async fn forward(mut local: TcpStream, ticket: Ticket) -> anyhow::Result<()> {
    local.set_nodelay(true)?;
    let mut remote = dial::connect(&ticket).await?;
    tokio::io::copy_bidirectional_with_sizes(&mut local, &mut remote, BUFFER, BUFFER).await?;
    Ok(())
}
