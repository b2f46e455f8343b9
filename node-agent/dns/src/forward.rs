//! Asks other name servers for the names that are not ours.
//!
//! Equal questions share one exchange. That also ends a loop: a query that a forwarder sends back to us waits for
//! itself until the timeout, and does not multiply.

mod cache;
mod exchange;
mod host;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RecordType};
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

use crate::limiter::{Limiter, lock};
use crate::message::{Answer, Request};
use crate::metrics::{Metrics, gauge};
use crate::name;
use crate::settings::Servers;
use crate::view::View;
use cache::{Cache, Entry};
use exchange::{ExchangeError, exchange};
use host::HostResolvers;
pub use host::search_domains;

/// The time for all servers together. It is below the 5 s after which glibc and musl give up.
const TIMEOUT: Duration = Duration::from_secs(4);
/// How long a server has before the next one is asked as well.
const STAGGER: Duration = Duration::from_secs(1);
/// For how long a server that has failed is asked last.
const DEMOTION: Duration = Duration::from_secs(10);
/// The most open questions, in all and to one list of servers.
pub(crate) const MAX_QUESTIONS: (usize, usize) = (512, 256);
/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// All that an answer depends on. With the servers in it, a change of configuration outdates the cache.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Question {
    query: Query,
    dnssec_ok: bool,
    checking_disabled: bool,
    servers: Servers,
    /// The address to send from, which selects a gateway.
    source: Option<IpAddr>,
}

impl Question {
    /// The question for `name`, which is that of the request or the end of its aliases.
    pub(crate) fn new(request: &Request, name: Name, servers: Servers, source: Option<IpAddr>) -> Self {
        Self {
            query: Query::query(name, request.query.query_type),
            dnssec_ok: request.envelope.dnssec_ok(),
            checking_disabled: request.envelope.checking_disabled(),
            servers,
            source,
        }
    }

    /// Asks only whether the name is an alias. A server does not follow it then (RFC 1034, section 3.6.2).
    pub(crate) fn for_alias(mut self) -> Self {
        self.query.query_type = RecordType::CNAME;
        self
    }
}

#[derive(Debug, thiserror::Error)]
enum ForwardError {
    #[error("there is no upstream name server: add one to the node's resolv.conf")]
    NoServers,
    #[error("no upstream name server answered in time; is one of them forwarding to the cluster's DNS?")]
    Timeout,
    #[error(transparent)]
    Exchange(#[from] ExchangeError),
}

#[derive(Debug)]
pub(crate) struct Forwarder {
    host: Mutex<HostResolvers>,
    cache: Mutex<Cache>,
    open: Mutex<HashMap<Question, Arc<OnceCell<Entry>>>>,
    limiter: Limiter<Servers>,
    /// Keeps a client that asks for ever new names from taking all questions to a list of servers.
    shares: Limiter<(Servers, IpAddr)>,
    /// Servers that have failed, and until when they are asked last.
    demoted: Mutex<HashMap<SocketAddr, Instant>>,
    warned: Mutex<Option<Instant>>,
    metrics: Metrics,
}

impl Forwarder {
    pub(crate) fn new(resolv_conf: PathBuf, metrics: Metrics) -> Self {
        Self {
            host: Mutex::new(HostResolvers::new(resolv_conf)),
            cache: Mutex::default(),
            open: Mutex::default(),
            limiter: Limiter::new(MAX_QUESTIONS.0, MAX_QUESTIONS.1),
            shares: Limiter::new(MAX_QUESTIONS.0, MAX_QUESTIONS.1),
            demoted: Mutex::default(),
            warned: Mutex::default(),
            metrics,
        }
    }

    /// The question for the servers that are configured for `name`.
    pub(crate) fn question(&self, view: &View, request: &Request, name: Name) -> Question {
        let servers = match view.settings.forwarders_of(&name::text(&name), &view.custom) {
            Some(servers) => servers.clone(),
            None => lock(&self.host).servers(view.own_addresses(), Instant::now()),
        };
        Question::new(request, name, servers, None)
    }

    /// The host's search domains, which pods inherit.
    pub(crate) fn search_domains(&self, view: &View) -> Arc<[String]> {
        let mut host = lock(&self.host);
        host.servers(view.own_addresses(), Instant::now());
        host.search.clone()
    }

    pub(crate) fn cached(&self, question: &Question) -> Option<Answer> {
        let now = Instant::now();
        Some(lock(&self.cache).get(question, now)?.answer(&question.query.name, now))
    }

    /// Asks the servers on behalf of `client`. `None` if too many questions are open.
    pub(crate) async fn ask(&self, client: IpAddr, question: &Question) -> Option<Answer> {
        let (shared, _permits) = {
            let mut open = lock(&self.open);
            match open.get(question) {
                Some(shared) => (shared.clone(), None),
                None => {
                    let free = self.limiter.free(&question.servers);
                    let share = self.shares.acquire_share((question.servers.clone(), client), free)?;
                    let permit = self.limiter.acquire(question.servers.clone())?;
                    (open.entry(question.clone()).or_default().clone(), Some((permit, share)))
                }
            }
        };
        let entry = shared.get_or_init(|| self.fetch(question)).await;
        Some(entry.answer(&question.query.name, Instant::now()))
    }

    async fn fetch(&self, question: &Question) -> Entry {
        let started = Instant::now();
        let result = timeout(TIMEOUT, self.ask_in_turn(question)).await.unwrap_or(Err(ForwardError::Timeout));
        self.metrics.forward_duration.observe(started.elapsed().as_secs_f64());
        let entry = result.unwrap_or_else(|error| {
            self.report(question, &error);
            Entry::failure(Instant::now())
        });
        let mut cache = lock(&self.cache);
        cache.insert(question.clone(), entry.clone());
        self.metrics.cache_bytes.set(gauge(cache.bytes()));
        lock(&self.open).remove(question);
        entry
    }

    /// Asks the next server when one fails or is slow, and takes the first answer.
    async fn ask_in_turn(&self, question: &Question) -> Result<Entry, ForwardError> {
        let mut servers = question.servers.to_vec();
        servers.sort_by_cached_key(|server| {
            lock(&self.demoted).get(server).is_some_and(|until| Instant::now() < *until)
        });
        let (mut next, mut running) = (servers.into_iter(), FuturesUnordered::new());
        let (mut last, mut error) = (None, ForwardError::NoServers);
        loop {
            if let Some(server) = next.next() {
                running.push(async move { (server, exchange(server, question).await) });
                last = Some(server);
            }
            tokio::select! {
                ended = running.next() => match ended {
                    Some((server, Ok(entry))) => {
                        lock(&self.demoted).remove(&server);
                        return Ok(entry);
                    }
                    Some((server, Err(failed))) => {
                        // A server that says that it cannot resolve one name is still there for others.
                        if !matches!(failed, ExchangeError::Code(_)) {
                            self.demote(server);
                        }
                        error = failed.into();
                    }
                    None => return Err(error),
                },
                () = sleep(STAGGER) => last.into_iter().for_each(|server| self.demote(server)),
            }
        }
    }

    fn demote(&self, server: SocketAddr) {
        let (mut demoted, now) = (lock(&self.demoted), Instant::now());
        demoted.retain(|_, until| now < *until);
        demoted.insert(server, now + DEMOTION);
    }

    /// The name is not logged: it is the pod's business.
    fn report(&self, question: &Question, error: &ForwardError) {
        self.metrics.forward_failed(match error {
            ForwardError::NoServers => "no_servers",
            ForwardError::Timeout => "timeout",
            ForwardError::Exchange(ExchangeError::Io(_)) => "unreachable",
            ForwardError::Exchange(ExchangeError::Code(_)) => "rcode",
            ForwardError::Exchange(ExchangeError::Malformed) => "malformed",
        });
        let mut warned = lock(&self.warned);
        if warned.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            tracing::warn!(servers = ?question.servers, %error, "failed to forward a DNS query, answering SERVFAIL");
        }
    }
}
