//! What all controllers share. It knows none of them.
//!
//! ```text
//! API ─► watches (one per kind) ─► Cache ─► Trigger ─► control loop ─► Controller::reconcile ─► API
//!                                                                              └─► Recorder ─► Events
//! ```
//!
//! A controller subscribes to the kinds it needs, implements [`Controller`], and is passed to [`run`].

mod watches;

mod agents;
pub(crate) mod bypass;
pub(crate) mod liveness;
pub(crate) mod outage;
mod pods;

mod control;
mod trigger;

pub(crate) mod conditions;

use jiff::{SignedDuration, Timestamp};
use litek8s_client::Recorder;
use litek8s_daemon::metrics::Metrics;
use prometheus_client::metrics::counter::Counter;

pub(crate) use agents::AgentLeases;
pub use conditions::Verdict;
pub(crate) use conditions::{condition, few};
pub(crate) use control::{Controller, Outcome, run};
pub(crate) use pods::PodSummary;
pub(crate) use trigger::{Debounce, Trigger};
pub(crate) use watches::{Cache, Change, Watches, lock};

/// Starts the recorder of a controller's Events.
pub(crate) fn recorder(watches: &Watches) -> Recorder {
    Recorder::start(watches.client(), "netwrangler-controller")
}

/// The API's error message, without the rest of its Status object.
pub(crate) fn brief(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error { status.message.clone() } else { error.to_string() }
}

/// `time` plus `span`, saturating at the latest timestamp.
pub(crate) fn later(time: Timestamp, span: SignedDuration) -> Timestamp {
    time.saturating_add(span).unwrap_or(Timestamp::MAX)
}

/// Creates and registers a counter.
pub(crate) fn counter(metrics: &Metrics, name: &str, help: &str) -> Counter {
    let counter = Counter::default();
    metrics.register(|registry| registry.register(name, help, counter.clone()));
    counter
}
