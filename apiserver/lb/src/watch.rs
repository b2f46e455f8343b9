//! Owns the state of all API servers. One task per server checks it periodically; after each result, this module
//! decides which servers new connections may use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use litek8s_daemon::serve::Readiness;
use litek8s_daemon::servers::{self, MOST_SERVERS, ServerUrl, ServersFile};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::choose::{self, Health, Standing};
use crate::metrics::LbMetrics;
use crate::path::Path;
use crate::probe::{self, Found};
use crate::trust::{Believer, Trust};

/// The interval between two checks of a server.
const CHECK: Duration = Duration::from_secs(1);
/// The capacity of the channel for results: one of each server.
const RESULTS: usize = MOST_SERVERS;

/// A server that connections may use. Cancelling `end` closes all connections to it.
#[derive(Debug, Clone)]
pub(crate) struct Backend {
    pub(crate) server: ServerUrl,
    pub(crate) path: Path,
    pub(crate) end: CancellationToken,
}

/// The servers to try for a new connection, in this order.
pub(crate) type Order = Arc<[Backend]>;

struct Known {
    backend: Backend,
    standing: Standing,
    task: AbortHandle,
}

/// The state of all servers, and the channels to the rest of the load balancer.
pub(crate) struct Watch {
    /// The servers from the command line. They always stay in the list.
    pub(crate) given: Vec<ServerUrl>,
    pub(crate) file: Option<ServersFile>,
    pub(crate) believer: watch::Sender<Arc<Believer>>,
    pub(crate) order: watch::Sender<Order>,
    /// Reports servers that refused a connection, so that a failure is noticed before the next check.
    pub(crate) failed: mpsc::Receiver<ServerUrl>,
    pub(crate) metrics: LbMetrics,
    pub(crate) ready: Readiness,
}

impl Watch {
    /// Checks the servers and publishes their order until `shutdown`.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let (found, mut results) = mpsc::channel(RESULTS);
        let mut tasks = JoinSet::new();
        let mut known: Vec<Known> = Vec::new();
        let mut current: Option<ServerUrl> = None;
        // A check that only connects would never bring the saved list up to date.
        let file = self.file.as_ref().filter(|_| self.believer.borrow().trust != Trust::Tcp);
        let kept = file.map(ServersFile::load).unwrap_or_default();
        let mut listed = servers::merged(self.given.iter().cloned().chain(kept));
        let mut former = file.map(ServersFile::former).unwrap_or_default();
        loop {
            self.keep_tasks(&listed, &mut known, &mut tasks, &found);
            current = self.tell(&mut known, current);
            let (server, result): (ServerUrl, Found) = tokio::select! {
                Some(result) = results.recv() => result,
                Some(server) = self.failed.recv() => (server, probe::gone("does not accept connections")),
                () = shutdown.cancelled() => break,
            };
            if let Some(believer) = result.learned {
                self.believer.send_replace(believer);
            }
            let left = result.told.as_ref().is_some_and(|told| former.contains(&told.cluster));
            if let Some(known) = known.iter_mut().find(|known| known.backend.server == server) {
                note(known, if left { Health::Former } else { result.health }, &result.why);
            }
            if let Some(told) = result.told.filter(|_| !left) {
                // A server that has just started may not list the others yet, so servers that are ready stay in the
                // list.
                let ready = known.iter().filter(|known| known.standing.health == Health::Ready);
                let ready = ready.map(|known| known.backend.server.clone());
                let all = servers::merged(self.given.iter().cloned().chain(told.servers).chain(ready));
                // Only the server in use may declare other clusters replaced. Another one could otherwise take clients
                // away from a working cluster.
                let in_use = current.as_ref().is_none_or(|current| *current == server);
                let new = in_use && !told.former.is_subset(&former);
                if new {
                    former.extend(told.former);
                }
                if all != listed || new {
                    tracing::info!(servers = ?all.iter().map(ToString::to_string).collect::<Vec<_>>(), "learned");
                    self.keep(&all, &former);
                    listed = all;
                }
            }
        }
        tasks.shutdown().await;
    }

    /// Starts a checking task for each new server of the list. A server that left the list loses its task and its
    /// connections.
    fn keep_tasks(
        &self,
        listed: &[ServerUrl],
        known: &mut Vec<Known>,
        tasks: &mut JoinSet<()>,
        found: &mpsc::Sender<(ServerUrl, Found)>,
    ) {
        let mut before: BTreeMap<ServerUrl, Known> =
            known.drain(..).map(|known| (known.backend.server.clone(), known)).collect();
        *known = listed
            .iter()
            .map(|server| {
                before.remove(server).unwrap_or_else(|| {
                    let path = Path::default();
                    Known {
                        backend: Backend {
                            server: server.clone(),
                            path: path.clone(),
                            end: CancellationToken::new(),
                        },
                        standing: Standing { health: Health::Unknown, since: Instant::now(), fresh: false },
                        task: tasks.spawn(check_for_ever(
                            server.clone(),
                            path,
                            self.believer.subscribe(),
                            found.clone(),
                        )),
                    }
                })
            })
            .collect();
        for gone in before.into_values() {
            gone.task.abort();
            gone.backend.end.cancel();
        }
        while tasks.try_join_next().is_some() {}
    }

    /// Decides on the order of servers, closes connections to servers that failed, and publishes the order. Returns the
    /// server in use.
    fn tell(&self, known: &mut [Known], current: Option<ServerUrl>) -> Option<ServerUrl> {
        let standings: Vec<Standing> = known.iter().map(|known| known.standing).collect();
        known.iter_mut().for_each(|known| known.standing.fresh = false);
        let place =
            current.as_ref().and_then(|server| known.iter().position(|k| k.backend.server == *server));
        let decision = choose::decide(place, &standings, Instant::now());
        for place in decision.drop {
            known[place].backend.end.cancel();
            known[place].backend.end = CancellationToken::new();
        }
        let order: Vec<Backend> = decision.order.iter().map(|place| known[*place].backend.clone()).collect();
        let ready = standings.iter().filter(|standing| standing.health == Health::Ready).count();
        self.metrics.servers.set(i64::try_from(known.len()).unwrap_or(i64::MAX));
        self.metrics.ready.set(i64::try_from(ready).unwrap_or(i64::MAX));
        if ready > 0 {
            self.ready.ready()
        } else {
            self.ready.unready("no API server is ready")
        }
        let first = order.first().map(|backend| backend.server.clone());
        if first.is_some() && first != current {
            tracing::info!(server = %order[0].server, "new connections go to another server");
            self.metrics.moves.inc();
        }
        self.order.send_replace(order.into());
        // While no server is available, the last one in use stays the preferred one.
        first.or(current)
    }

    fn keep(&self, servers: &[ServerUrl], former: &BTreeSet<String>) {
        if let Some(file) = &self.file
            && let Err(error) = file.save(servers, former)
        {
            tracing::warn!(%error, "failed to save the list of servers in --data-dir, continuing");
        }
    }
}

/// Stores the result of a check, and logs a change.
fn note(known: &mut Known, health: Health, why: &str) {
    known.standing.fresh = true;
    // Silence is no news of a server that is known to be unusable.
    let is_unusable = matches!(known.standing.health, Health::Gone | Health::Former);
    if known.standing.health == health || (health == Health::Silent && is_unusable) {
        return;
    }
    let server = &known.backend.server;
    match health {
        Health::Ready | Health::Unknown => tracing::info!(%server, "ready"),
        Health::Unready | Health::Stopping => {
            tracing::warn!(%server, why, "server is not ready, preferring others")
        }
        Health::Silent | Health::Gone => {
            tracing::warn!(%server, why, "server does not answer, preferring others")
        }
        Health::Former => {
            tracing::warn!(%server, "the cluster was recovered without this server, skipping it")
        }
    }
    let is_same_outage = (known.standing.health, health) == (Health::Silent, Health::Gone);
    let since = if is_same_outage { known.standing.since } else { Instant::now() };
    known.standing = Standing { health, since, fresh: true };
}

async fn check_for_ever(
    server: ServerUrl,
    path: Path,
    believer: watch::Receiver<Arc<Believer>>,
    found: mpsc::Sender<(ServerUrl, Found)>,
) {
    let mut ticks = tokio::time::interval(CHECK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let now = believer.borrow().clone();
        let result = probe::check(server.clone(), now, &path).await;
        if found.send((server.clone(), result)).await.is_err() {
            return;
        }
    }
}
