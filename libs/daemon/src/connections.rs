//! Limits the connections of a listener, so that clients without credentials cannot shut out those that have some.
//!
//! A connection is unauthenticated until its owner calls [`Slot::authenticate`]. At a limit, a new connection replaces
//! the oldest unauthenticated one of the source that has most. An authenticated connection is never evicted. This
//! module reads nothing from connections, and leaves timeouts to their owners.

mod metrics;
mod refusals;
mod table;

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use metrics::Reason;
pub(crate) use metrics::register;
pub use table::source_of;

use metrics::ListenerMetrics;
use refusals::Refusals;
use table::{Id, Room, Table};

/// How many evicted connections may still be closing before the listener waits for them.
const CLOSING: usize = 8;

/// The most connections of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// All connections.
    pub total: usize,
    /// Unauthenticated connections.
    pub unauthenticated: usize,
    /// Unauthenticated connections from one IPv4 address or IPv6 /64.
    pub per_source: usize,
    /// Authenticated connections of one client.
    pub per_client: usize,
}

impl Limits {
    /// The usual proportions for `total` connections.
    pub fn of(total: usize) -> Self {
        let unauthenticated = (total / 2).clamp(1, 2048);
        let (per_source, per_client) = (unauthenticated.div_ceil(2), (total / 4).clamp(1, 512));
        Self { total, unauthenticated, per_source, per_client }
    }
}

/// Admits the connections of one or more listeners. Clones share the limits.
#[derive(Debug, Clone)]
pub struct Limiter(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    table: Mutex<Table<CancellationToken>>,
    /// One permit for each socket, including those of evicted connections that are not closed yet.
    sockets: Arc<Semaphore>,
    /// Notified when a connection leaves the unauthenticated ones.
    vacancy: Notify,
    refusals: Mutex<Refusals>,
    metrics: ListenerMetrics,
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, Table<CancellationToken>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, table: &Table<CancellationToken>) {
        self.metrics.set_open(table.authenticated(), table.unauthenticated());
        self.vacancy.notify_waiters();
    }
}

impl Limiter {
    /// A limiter whose metrics have the label `listener`.
    pub fn new(listener: &'static str, limits: Limits) -> Self {
        Self(Arc::new(Shared {
            table: Mutex::new(Table::new(limits)),
            sockets: Arc::new(Semaphore::new(limits.total + CLOSING)),
            vacancy: Notify::new(),
            refusals: Mutex::default(),
            metrics: ListenerMetrics::new(listener, limits.total),
        }))
    }

    /// How many more sockets may be open.
    pub(crate) fn vacancies(&self) -> usize {
        self.0.sockets.available_permits()
    }

    /// Makes room for a new connection, which may take a second. `None` if all connections are authenticated and at the
    /// limit.
    pub async fn admit(&self, from: IpAddr) -> Option<Slot> {
        let shared = &self.0;
        let permit = shared.sockets.clone().acquire_owned().await.ok()?;
        let closed = CancellationToken::new();
        let id = loop {
            let mut vacancy = pin!(shared.vacancy.notified());
            let until = {
                let (mut table, now) = (shared.table(), Instant::now());
                match table.make_room(from, now) {
                    Room::Free(evicted) => {
                        if let Some(evicted) = evicted {
                            evicted.cancel();
                            shared.metrics.count(Reason::Evicted);
                        }
                        let id = table.insert(from, now, closed.clone());
                        shared.publish(&table);
                        break id;
                    }
                    Room::Full => {
                        shared.metrics.count(Reason::Full);
                        return None;
                    }
                    Room::Later(until) => until,
                }
            };
            // Either way the table is asked again.
            let _ = tokio::time::timeout_at(until, vacancy.as_mut()).await;
        };
        let (from, authenticated) = (from.to_canonical(), AtomicBool::new(false));
        Some(Slot { shared: shared.clone(), id, from, authenticated, closed, _permit: permit })
    }
}

/// Counts a connection against the limits until it is dropped. Its owner must close the connection when
/// [`Slot::closed`] returns.
#[derive(Debug)]
pub struct Slot {
    shared: Arc<Shared>,
    id: Id,
    from: IpAddr,
    authenticated: AtomicBool,
    closed: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl Slot {
    /// Protects the connection from eviction, and counts it for `client`; without one, no client's limit applies. Returns
    /// false, and changes nothing, if the client is at its limit or the connection was evicted.
    pub fn authenticate(&self, client: Option<&str>) -> bool {
        if self.is_authenticated() {
            return true;
        }
        let mut table = self.shared.table();
        let accepted = table.authenticate(self.id, client);
        self.authenticated.store(accepted, Ordering::Relaxed);
        self.shared.publish(&table);
        accepted
    }

    /// Whether [`Slot::authenticate`] has succeeded.
    pub fn is_authenticated(&self) -> bool {
        self.authenticated.load(Ordering::Relaxed)
    }

    /// The client's address.
    pub fn address(&self) -> IpAddr {
        self.from
    }

    /// Counts a refused credential, and logs it at a bounded rate. `reason` must not contain the credential.
    pub fn report_refusal(&self, reason: &str) {
        let Shared { refusals, metrics, .. } = &*self.shared;
        metrics.count_refusal();
        let line = refusals.lock().unwrap_or_else(PoisonError::into_inner).admit(self.from, Instant::now());
        if let Some(suppressed) = line {
            // Filters of fail2ban depend on the message, and on the source being the first field.
            let (listener, reason) = (metrics.listener, refusals::truncated(reason));
            tracing::warn!(source = %self.from, listener, suppressed, reason, "failed to authenticate a client");
        }
    }

    /// Reports the error of a TLS handshake as a refusal, if the client's certificate caused it.
    pub fn report_handshake(&self, error: &io::Error) {
        if refusals::is_invalid_certificate(error) {
            self.report_refusal(&error.to_string());
        }
    }

    /// Makes [`Slot::closed`] return, and counts the reason.
    pub fn close(&self, reason: Reason) {
        if !self.closed.is_cancelled() {
            self.closed.cancel();
            self.shared.metrics.count(reason);
        }
    }

    /// Returns when the connection was evicted, or [`Slot::close`] was called.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut table = self.shared.table();
        table.remove(self.id);
        self.shared.publish(&table);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_waits_gets_the_first_vacancy() {
        let limits = Limits { total: 9, unauthenticated: 9, per_source: 1, per_client: 9 };
        let (limiter, from) = (Limiter::new("test", limits), IpAddr::from([192, 0, 2, 1]));
        let first = limiter.admit(from).await.unwrap();
        assert!(first.authenticate(None));
        let (second, began) = (limiter.admit(from).await.unwrap(), Instant::now());
        let (third, accepted) =
            tokio::join!(biased; limiter.admit(from), async { second.authenticate(None) });
        assert!(accepted && began.elapsed().is_zero());

        let third = third.unwrap();
        let _fourth = limiter.admit(from).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), 1);
        third.closed().await;
        assert!(!third.authenticate(None));
    }
}
