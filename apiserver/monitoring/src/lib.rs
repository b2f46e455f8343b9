//! Collects the cluster's metrics, and answers the query API of Prometheus.
//!
//! ```text
//! agents ── their own connections ──► each server ◄── one request a round ──► the other servers
//!                                         │ store
//! `litek8s query`, the page, Grafana ──► /prometheus/api/v1/…
//! ```
//! It knows nothing of the API server: the program hands in a [`Cluster`], and passes on the requests that RBAC allows.
//! Nothing is written to a disk.

mod api;
mod cluster;
mod collector;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use litek8s_promql::Store;
use tokio_util::sync::CancellationToken;

pub use cluster::{Cluster, FetchError, Reach};
pub use collector::INTERVAL;

/// The path of the query API on a server.
pub const API_PATH: &str = "/prometheus/api/v1/";

/// The flags of a server.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "monitoring_options")]
pub struct Options {
    /// Collect the metrics of all servers, nodes and pods, for `litek8s query`
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub monitoring: bool,
    /// The memory limit for collected metrics. If it is reached, less than two hours of history are
    /// kept
    #[arg(long, value_name = "MIB", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=4000))]
    pub monitoring_memory: u16,
}

/// The metrics that one server has collected.
pub struct Monitor {
    collector: collector::Collector,
    api: api::QueryApi,
}

impl Monitor {
    /// An empty one; `None` if the options switch it off.
    pub fn new(options: &Options, cluster: Arc<dyn Cluster>) -> Option<Self> {
        options.monitoring.then(|| {
            let store = Arc::new(Store::new(usize::from(options.monitoring_memory) << 20));
            Self {
                collector: collector::Collector::new(cluster, store.clone()),
                api: api::QueryApi::new(store),
            }
        })
    }

    /// Collects until `shutdown`.
    pub fn run(self: Arc<Self>, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            shutdown.run_until_cancelled(self.collector.run()).await;
        })
    }

    /// Answers a request below `/prometheus`. Dropping the future ends its evaluation.
    pub fn query(&self, request: http::Request<Bytes>) -> BoxFuture<'_, http::Response<Bytes>> {
        Box::pin(self.api.answer(request, now(), self.collector.warnings()))
    }

    /// What another server's [`Cluster::scrapes_of_server_since`] gets from this one.
    pub fn scrapes_since(&self, base: u64) -> BoxFuture<'_, std::io::Result<Bytes>> {
        Box::pin(self.collector.scrapes_since(base))
    }
}

/// Milliseconds since the Unix epoch.
fn now() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
