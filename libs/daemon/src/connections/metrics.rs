//! The metrics of all listeners of the process. Every registry has them, like those of the process itself.
//!
//! # Metrics: Every process
//!
//! - `litek8s_listener_max_connections` (gauge): The maximum number of connections.
//! - `litek8s_listener_connections` (gauge): Open connections, by `state`: `authenticated` or `unauthenticated`.
//! - `litek8s_listener_dropped_connections_total` (counter): Connections that were refused or closed, by `reason`:
//!   `full`, `evicted`, `timeout` or `unread`.
//! - `litek8s_listener_refused_credentials_total` (counter): Tokens, tickets and client certificates that were
//!   refused.

use std::sync::LazyLock;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Why a connection was closed against the will of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The listener was at its limit with authenticated connections.
    Full,
    /// It was not authenticated, and gave way to a newer one.
    Evicted,
    /// It was not authenticated in time.
    Timeout,
    /// Its client left too many responses unread.
    Unread,
}

impl Reason {
    fn label(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Evicted => "evicted",
            Self::Timeout => "timeout",
            Self::Unread => "unread",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ListenerLabels {
    listener: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    listener: &'static str,
    state: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    listener: &'static str,
    reason: &'static str,
}

static LIMIT: LazyLock<Family<ListenerLabels, Gauge>> = LazyLock::new(Family::default);
static OPEN: LazyLock<Family<StateLabels, Gauge>> = LazyLock::new(Family::default);
static DROPPED: LazyLock<Family<ReasonLabels, Counter>> = LazyLock::new(Family::default);
static REFUSED: LazyLock<Family<ListenerLabels, Counter>> = LazyLock::new(Family::default);

/// Adds the metrics to a registry.
pub(crate) fn register(registry: &mut Registry) {
    registry.register("litek8s_listener_max_connections", "The most connections", LIMIT.clone());
    registry.register("litek8s_listener_connections", "Open connections", OPEN.clone());
    let help = "Connections that were refused or closed because of a limit";
    registry.register("litek8s_listener_dropped_connections", help, DROPPED.clone());
    registry.register("litek8s_listener_refused_credentials", "Refused credentials", REFUSED.clone());
}

/// The series of one listener.
#[derive(Debug)]
pub(super) struct ListenerMetrics {
    pub(super) listener: &'static str,
    limit: usize,
    authenticated: Gauge,
    unauthenticated: Gauge,
}

impl ListenerMetrics {
    pub(super) fn new(listener: &'static str, limit: usize) -> Self {
        LIMIT.get_or_create(&ListenerLabels { listener }).set(value(limit));
        let [authenticated, unauthenticated] = ["authenticated", "unauthenticated"]
            .map(|state| OPEN.get_or_create_owned(&StateLabels { listener, state }));
        Self { listener, limit, authenticated, unauthenticated }
    }

    pub(super) fn set_open(&self, authenticated: usize, unauthenticated: usize) {
        self.authenticated.set(value(authenticated));
        self.unauthenticated.set(value(unauthenticated));
    }

    pub(super) fn count_refusal(&self) {
        REFUSED.get_or_create(&ListenerLabels { listener: self.listener }).inc();
    }

    pub(super) fn count(&self, reason: Reason) {
        let Self { listener, limit, .. } = *self;
        let refused = DROPPED.get_or_create(&ReasonLabels { listener, reason: reason.label() }).inc() + 1;
        // Ever more rarely, so that a flood cannot fill the log.
        if reason == Reason::Full && refused.is_power_of_two() {
            tracing::warn!(
                listener,
                limit,
                refused,
                "failed to admit a connection: the listener is at its limit"
            );
        }
    }
}

fn value(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
