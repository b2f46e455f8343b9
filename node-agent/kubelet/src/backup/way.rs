//! Finds this node's way to a repository, and tells `litek8s backup init` whether the node reaches one.
//!
//! With a ticket for a remote repository, the node tries both ways at once, and prefers its own. A connection is no proof of
//! that way, because another home may use the same private address. The repository has to open there.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use litek8s_protocol::backup::{Endpoint, Failure, Probe, Reason, Repository};
use litek8s_protocol::peer::Ticket;
use litek8s_restic::{Obstacle, Restic, Route, is_proxied};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::files;
use crate::host::Host;
use crate::peer::{self, RemoteRepository};

/// How long the first answer of a repository may take. A NAS may have to start its disks.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
/// After the other node's result, this node's own attempt gets as long again, within these bounds. If the server has just woken
/// up, that attempt may be several seconds behind.
const MIN_GRACE: Duration = Duration::from_millis(500);
const MAX_GRACE: Duration = Duration::from_secs(6);

/// restic for one repository, with the connection that it needs.
pub(super) struct Way {
    pub(super) restic: Restic,
    remote: Option<RemoteRepository>,
}

/// What a job knows about its repository.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) repository: &'a Repository,
    pub(super) ticket: Option<&'a Ticket>,
    pub(super) known_id: Option<&'a str>,
}

impl Way {
    /// `cancel` ends the search, and later restic.
    pub(super) async fn find(
        host: &Host,
        target: Target<'_>,
        cancel: &CancellationToken,
    ) -> Result<Self, Failure> {
        let found = cancel.run_until_cancelled(Self::choose(target, host.client.node_name())).await;
        let Self { restic, remote } =
            found.unwrap_or_else(|| Err(Failure::new(Reason::Cancelled, "the job was cancelled")))?;
        Ok(Self {
            restic: restic.with_cancel(cancel.clone()).with_cache(files::cache(&host.state_dir)),
            remote,
        })
    }

    async fn choose(target: Target<'_>, own_node: &str) -> Result<Self, Failure> {
        let Target { repository, ticket, .. } = target;
        let keeper = repository.keeper().filter(|node| *node != own_node);
        let endpoint = Endpoint::of(&repository.location);
        let is_only_there = repository.is_folder() || endpoint.as_ref().is_some_and(Endpoint::is_loopback);
        let remote = match (keeper, ticket, endpoint) {
            (Some(node), None, _) if is_only_there => {
                let message = format!("the repository is on {node}, whose agent has not passed it on");
                return Err(Failure::new(Reason::Unreachable, message));
            }
            (Some(_), Some(ticket), endpoint) if is_only_there => {
                RemoteRepository::open(ticket, endpoint).await?
            }
            (Some(_), Some(ticket), Some(endpoint)) => return Self::race(target, ticket, endpoint).await,
            _ => return Ok(Self { restic: Restic::new(repository.clone())?, remote: None }),
        };
        Self::through(repository, remote)
    }

    async fn race(target: Target<'_>, ticket: &Ticket, endpoint: Endpoint) -> Result<Self, Failure> {
        let (restic, cancel) =
            (Restic::through(target.repository, &Route::Direct)?, CancellationToken::new());
        let (trial, _guard) =
            (restic.clone().with_cancel(cancel.clone()).with_idle_timeout(OPEN_TIMEOUT), cancel.drop_guard());
        let (began, mut remote) = (Instant::now(), None);
        let mut passed_on = pin!(RemoteRepository::open(ticket, Some(endpoint)));
        let is_connected = tokio::select! {
            result = blocking(trial.clone(), Restic::await_server) => result.is_ok(),
            () = async {
                remote = Some((&mut passed_on).await);
                sleep(began.elapsed().clamp(MIN_GRACE, MAX_GRACE)).await;
            } => false,
        };
        let id = if is_connected { Some(blocking(trial, Restic::id).await) } else { None };
        if matches!(&id, Some(Ok(id)) if target.known_id.is_none_or(|known| known == id)) {
            return Ok(Self { restic, remote: None });
        }
        let remote = match remote {
            Some(result) => result,
            None => passed_on.await,
        };
        match (remote, id) {
            (Ok(remote), _) => Self::through(target.repository, remote),
            (Err(_), Some(Err(own))) => Err(own),
            (Err(failure), _) => Err(failure),
        }
    }

    fn through(repository: &Repository, remote: RemoteRepository) -> Result<Self, Failure> {
        Ok(Self { restic: Restic::through(repository, &remote.route())?, remote: Some(remote) })
    }

    /// Returns the cause once the other node is gone for good. A direct way never fails like that.
    pub(super) async fn failed(&self) -> Failure {
        match &self.remote {
            Some(remote) => remote.failed().await,
            None => pending().await,
        }
    }

    /// Replaces restic's `failure` if the other node or the way there is the cause.
    pub(super) async fn explain(&self, failure: Failure) -> Failure {
        match &self.remote {
            Some(remote) => remote.explain(failure).await,
            None => failure,
        }
    }
}

async fn blocking<T: Send + 'static>(
    restic: Restic,
    work: fn(&Restic) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let result = tokio::task::spawn_blocking(move || work(&restic)).await;
    result.unwrap_or_else(|error| Err(Failure::new(Reason::Failed, error.to_string())))
}

/// Connects to the server at `location`, and sends nothing.
pub(crate) async fn probe(location: String) -> Probe {
    let Some(endpoint) = Endpoint::of(&location).filter(|endpoint| !is_proxied(endpoint)) else {
        return Probe::Untested;
    };
    match peer::connect(endpoint).await {
        Ok(Ok(connection)) => {
            Probe::Connected(connection.round_trip.as_millis().try_into().unwrap_or(u64::MAX))
        }
        Ok(Err(error)) if error.obstacle == Obstacle::Refusal => Probe::Refused(error.to_string()),
        Ok(Err(error)) => Probe::Unreached(error.to_string()),
        Err(error) => Probe::Unreached(error.to_string()),
    }
}
