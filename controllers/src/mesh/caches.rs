//! The mesh controller's cache of Nodes, filled by a watch.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::runtime::reflector::Store;
use litek8s_client::Selector;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::changes::{follow, reflect};

/// The cache. It signals that something changed, not what.
pub(crate) struct Caches {
    nodes: Store<Node>,
    changed: Arc<Notify>,
}

impl Caches {
    /// Starts the watch. The task ends with `shutdown`.
    pub(crate) fn start(client: &Client, tasks: &TaskTracker, shutdown: &CancellationToken) -> Self {
        let (nodes, stream) = reflect::<Node>(client, Selector::all(), |_| {});
        let changed = Arc::new(Notify::new());
        let (tell, shutdown) = (changed.clone(), shutdown.clone());
        tasks.spawn(follow(stream, shutdown, move |_| tell.notify_one()));
        Self { nodes, changed }
    }

    /// Returns once the cache holds the initial list; nothing may be decided before.
    pub(crate) async fn synced(&self) -> anyhow::Result<()> {
        Ok(self.nodes.wait_until_ready().await?)
    }

    /// Notified whenever something changed.
    pub(crate) fn changed(&self) -> &Notify {
        &self.changed
    }

    /// All Nodes there are now.
    pub(crate) fn nodes(&self) -> Vec<Arc<Node>> {
        self.nodes.state()
    }
}
