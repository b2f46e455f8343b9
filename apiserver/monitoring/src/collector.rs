//! Scrapes all targets, a round every 15 s.
//!
//! Every server keeps all series, so any of them answers a query. But an agent is scraped only once a round, by the
//! server that it is connected to; the other servers get that server's scrapes in one request. Rounds begin at multiples
//! of the interval, so servers whose clocks agree store the same samples. Agents and servers send only the [`delta`] from
//! the round before.

mod scrape;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use litek8s_daemon::metrics::delta::{self, Base, Encoder};
use litek8s_daemon::streams::OWN;
use litek8s_promql::Store;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, FetchError, Reach};
use scrape::{AGENT, APISERVER, KUBELET, Scrape};

/// The time between two rounds, in milliseconds.
pub const INTERVAL: i64 = 15_000;
/// How long local scrapes are given to other servers, before a request causes new ones: half the interval.
const MAX_AGE: Duration = Duration::from_millis(7500);
/// The time for all nodes of a server together, and for another server.
const NODE_TIMEOUT: Duration = Duration::from_secs(6);
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);
/// With this query an agent adds restarts, traffic and its disk. A kubelet ignores it.
const USAGE_PATH: &str = "/metrics/resource?extended=true";
const MAX_CONCURRENT: usize = 64;
/// The longest answer of one node, and of all that a server scrapes in a round, in bytes.
const MAX_SCRAPE: usize = 2 << 20;
const MAX_SCRAPES: usize = 32 << 20;

/// The job and the node of a scrape, with its base if the node is an agent.
type Target = (&'static str, String, Option<Base>);

pub(crate) struct Collector {
    cluster: Arc<dyn Cluster>,
    store: Arc<Store>,
    /// The latest scrapes of this server and its agents, and when they began. It is locked while they are made.
    local: Mutex<Option<(Instant, Arc<[Scrape]>)>>,
    /// The last text of each connected agent, by job and node, and that of each other server.
    agent_bases: std::sync::Mutex<BTreeMap<(String, String), Base>>,
    server_bases: std::sync::Mutex<BTreeMap<String, Base>>,
    /// What the other servers got.
    encoder: Arc<Mutex<Encoder>>,
    /// The samples that the last round dropped.
    dropped: AtomicUsize,
}

impl Collector {
    pub(crate) fn new(cluster: Arc<dyn Cluster>, store: Arc<Store>) -> Self {
        Self {
            cluster,
            store,
            local: Mutex::default(),
            agent_bases: Default::default(),
            server_bases: Default::default(),
            encoder: Arc::default(),
            dropped: AtomicUsize::new(0),
        }
    }

    /// Never returns.
    pub(crate) async fn run(&self) {
        loop {
            let now = crate::now();
            // A timer that fires just before its time must not cause a second round.
            let due = ((now + 1000) / INTERVAL + 1) * INTERVAL;
            sleep(Duration::from_millis((due - now).unsigned_abs())).await;
            // The clock may have been set, or the process stopped, meanwhile.
            let now = crate::now();
            self.round(if (now - due).abs() < 1000 { due } else { now }).await;
            self.release_local().await;
        }
    }

    /// What every answer to a query should say.
    pub(crate) fn warnings(&self) -> Vec<String> {
        match self.dropped.load(Ordering::Relaxed) {
            0 => Vec::new(),
            dropped => vec![format!(
                "the last scrape dropped {dropped} samples, so results may be incomplete: query \
                 scrape_samples_dropped, and consider raising the server's --monitoring-memory"
            )],
        }
    }

    /// The local scrapes, for another server that has those with the digest `base`.
    pub(crate) async fn scrapes_since(&self, base: u64) -> io::Result<Bytes> {
        let scrapes = self.local_scrapes().await;
        let mut encoder = self.encoder.clone().lock_owned().await;
        let delta = spawn_blocking(move || encoder.encode(base, &scrape::join(&scrapes)?)).await;
        delta?.map(Bytes::from)
    }

    async fn round(&self, time: i64) {
        let (nodes, servers) = (self.nodes().await, self.cluster.other_servers());
        let kubelets = nodes.iter().filter(|(_, reach)| *reach == Reach::Kubelet);
        let kubelets = kubelets.map(|(node, _)| (KUBELET, node.clone(), None)).collect();
        lock(&self.server_bases).retain(|server, _| servers.contains(server));
        let (local, mut others, relayed) = tokio::join!(
            self.local_scrapes(),
            self.scrape_nodes(kubelets),
            futures::future::join_all(servers.iter().map(|server| self.scrapes_of(server))),
        );
        others.extend(relayed.into_iter().flatten());
        // These count only for targets of which no server has a scrape.
        let agents = nodes.iter().filter(|(_, reach)| *reach != Reach::Kubelet);
        others.extend(agents.map(|(node, _)| Scrape::new(AGENT, node, None)));
        others.extend(servers.iter().map(|server| Scrape::new(APISERVER, server, None)));

        let store = self.store.clone();
        let stored = spawn_blocking(move || {
            // The store takes the first scrape of a target. An agent that changes its server may be in two lists.
            let mut all: Vec<&Scrape> = local.iter().chain(&others).collect();
            all.sort_by_key(|scrape| scrape.text.is_none());
            let append = |scrape: &Scrape| store.append(&scrape.target(), time, scrape.text.as_deref());
            let dropped: usize = all.into_iter().map(append).sum();
            store.finish_round(time);
            dropped
        });
        // The panic hook has logged a panic.
        let dropped = stored.await.unwrap_or_default();
        if self.dropped.swap(dropped, Ordering::Relaxed) == 0 && dropped > 0 {
            tracing::warn!(
                dropped,
                "failed to store some metrics, so they are missing from queries; query scrape_samples_dropped, \
                 and consider raising --monitoring-memory"
            );
        }
    }

    async fn nodes(&self) -> Vec<(String, Reach)> {
        let cluster = self.cluster.clone();
        spawn_blocking(move || cluster.nodes()).await.unwrap_or_default()
    }

    /// The scrapes of this server and of the agents that are connected to it. Whoever asks first in a round makes them.
    async fn local_scrapes(&self) -> Arc<[Scrape]> {
        let asked = Instant::now();
        let mut local = self.local.lock().await;
        if let Some((_, scrapes)) = local.as_ref().filter(|(begun, _)| asked < *begun + MAX_AGE) {
            return scrapes.clone();
        }
        let cluster = self.cluster.clone();
        let own = spawn_blocking(move || cluster.own_metrics());
        let agents = self.nodes().await.into_iter().filter(|(_, reach)| *reach == Reach::Agent);
        let mut bases = std::mem::take(&mut *lock(&self.agent_bases));
        let mut targets = Vec::new();
        for (job, node) in agents.flat_map(|(node, _)| [(AGENT, node.clone()), (KUBELET, node)]) {
            let base = bases.remove(&(job.to_owned(), node.clone())).unwrap_or_default();
            targets.push((job, node, Some(base)));
        }
        let mut scrapes = self.scrape_nodes(targets).await;
        // The same order in each round makes the deltas for other servers short.
        scrapes.sort_by(|one, other| (&one.instance, &one.job).cmp(&(&other.instance, &other.job)));
        let base = |scrape: &Scrape| ((scrape.job.clone(), scrape.instance.clone()), scrape.base.clone());
        *lock(&self.agent_bases) = scrapes.iter().map(base).collect();
        scrapes.insert(0, Scrape::new(APISERVER, &self.cluster.server_name(), own.await.unwrap_or_default()));
        local.insert((asked, scrapes.into())).1.clone()
    }

    /// Frees the text of the local scrapes, once no other server can want it.
    async fn release_local(&self) {
        let begun = self.local.lock().await.as_ref().map(|(begun, _)| *begun);
        let Some(begun) = begun else { return };
        tokio::time::sleep_until(begun + MAX_AGE).await;
        self.local.lock().await.take_if(|(latest, _)| *latest == begun);
    }

    /// Scrapes jobs of nodes.
    async fn scrape_nodes(&self, targets: Vec<Target>) -> Vec<Scrape> {
        let deadline = Instant::now() + NODE_TIMEOUT;
        let pending: Vec<_> = targets.into_iter().map(|target| self.scrape_node(target, deadline)).collect();
        let mut answers = futures::stream::iter(pending).buffer_unordered(MAX_CONCURRENT);
        let mut scrapes = Vec::new();
        while let Some(answer) = answers.next().await {
            scrapes.extend(answer);
            drop_largest(&mut scrapes, MAX_SCRAPES);
        }
        scrapes
    }

    /// `None` if the node does not have the job, as one that runs no containers.
    fn scrape_node(&self, (job, node, base): Target, deadline: Instant) -> BoxFuture<'_, Option<Scrape>> {
        Box::pin(async move {
            let path = match base.as_ref().map(|base| delta::query(base.digest())) {
                Some(query) if job == AGENT => format!("{OWN}/metrics?{query}"),
                Some(query) => format!("{USAGE_PATH}&{query}"),
                None => USAGE_PATH.to_owned(),
            };
            let answer =
                tokio::time::timeout_at(deadline, self.cluster.get_from_node(&node, &path, MAX_SCRAPE));
            let scrape = match answer.await.unwrap_or_else(|_| Err(timed_out())) {
                Ok(bytes) => read_node(job, &node, &bytes, &base.unwrap_or_default()),
                Err(FetchError { code: 404 | 501, .. }) if job == KUBELET => return None,
                Err(FetchError { message, .. }) => Err(io::Error::other(message)),
            };
            Some(scrape.unwrap_or_else(|error| {
                tracing::debug!(job, node, %error, "failed to scrape a node");
                Scrape::new(job, &node, None)
            }))
        })
    }

    /// The local scrapes of another server; none if it does not answer.
    fn scrapes_of<'a>(&'a self, server: &'a str) -> BoxFuture<'a, Vec<Scrape>> {
        Box::pin(async move {
            let base = lock(&self.server_bases).get(server).cloned().unwrap_or_default();
            let answer = self.cluster.scrapes_of_server_since(server, base.digest(), scrape::MAX_RELAYED);
            let read = match timeout(SERVER_TIMEOUT, answer).await.unwrap_or_else(|_| Err(timed_out())) {
                Ok(bytes) => match spawn_blocking(move || read_server(&bytes, &base)).await {
                    Ok(read) => read.map_err(|error| error.to_string()),
                    Err(error) => Err(error.to_string()),
                },
                Err(error) => Err(error.message),
            };
            match read {
                Ok((scrapes, base)) => {
                    lock(&self.server_bases).insert(server.to_owned(), base);
                    scrapes
                }
                Err(error) => {
                    tracing::debug!(server, error, "failed to get the scrapes of a server");
                    Vec::new()
                }
            }
        })
    }
}

/// A kubelet answers with the whole text.
fn read_node(job: &str, node: &str, answer: &[u8], base: &Base) -> io::Result<Scrape> {
    let scrape = |text: &[u8]| Scrape::new(job, node, Some(String::from_utf8_lossy(text).into_owned()));
    Ok(match base.decode(answer, MAX_SCRAPE)? {
        Some((text, base)) => Scrape { base, ..scrape(&text) },
        None => scrape(answer),
    })
}

/// The scrapes, and the base of the next request.
fn read_server(answer: &[u8], base: &Base) -> io::Result<(Vec<Scrape>, Base)> {
    let (joined, base) = base.decode(answer, scrape::MAX_RELAYED)?.ok_or(io::ErrorKind::InvalidData)?;
    Ok((scrape::split(&joined).ok_or(io::ErrorKind::InvalidData)?, base))
}

/// Marks the largest scrapes as failed, until the texts of the others fit into `limit` bytes.
fn drop_largest(scrapes: &mut [Scrape], limit: usize) {
    let size = |scrape: &Scrape| scrape.text.as_ref().map_or(0, String::len);
    while scrapes.iter().map(size).sum::<usize>() > limit
        && let Some(largest) = scrapes.iter_mut().max_by_key(|scrape| size(scrape))
    {
        tracing::debug!(node = largest.instance, "failed to keep a scrape: the round is too large");
        (largest.text, largest.base) = (None, Base::default());
    }
}

fn lock<T>(mutex: &std::sync::Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn timed_out() -> FetchError {
    FetchError { code: 504, message: "no answer in time".to_owned() }
}
