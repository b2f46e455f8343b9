//! The one writer of the Node's `status.volumesInUse`, which is the node's half of a lock.
//!
//! The attach controller takes a volume out of `volumesAttached` before it detaches it, and only in a version of the Node
//! that does not have it in use. So a volume is safe to mount once one version has it in both lists. That version is the
//! response to our own write, never a cached one. Volumes that ask at the same time share a write.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::Patch;
use litek8s_client::{Backoff, Client};
use serde_json::json;
use tokio::sync::watch;

use crate::csi::api::{self, patch_params, send};
use crate::csi::names::sha256;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

#[derive(Clone, Default)]
struct Wanted {
    names: BTreeSet<String>,
    /// The SHA-256 of the names whose record is damaged. They may be mounted, so they stay as the Node has them.
    damaged: BTreeSet<String>,
    /// Counts the changes.
    generation: u64,
}

#[derive(Default)]
struct Written {
    generation: u64,
    attached: BTreeSet<String>,
}

/// All names are unique names.
pub(crate) struct InUse {
    wanted: watch::Sender<Wanted>,
    written: watch::Sender<Written>,
}

impl InUse {
    pub(crate) fn new(names: BTreeSet<String>, damaged: BTreeSet<String>) -> Self {
        Self {
            wanted: watch::Sender::new(Wanted { names, damaged, generation: 0 }),
            written: watch::Sender::default(),
        }
    }

    /// Reports a volume as in use, and fails unless it was attached at that moment. It stays reported in either case.
    pub(crate) async fn acquire(&self, name: &str) -> Result<(), String> {
        let mut generation = 0;
        self.wanted.send_modify(|wanted| {
            wanted.names.insert(name.to_owned());
            wanted.generation += 1;
            generation = wanted.generation;
        });
        let mut written = self.written.subscribe();
        match tokio::time::timeout(api::TIMEOUT, written.wait_for(|written| written.generation >= generation))
            .await
        {
            Ok(Ok(written)) if written.attached.contains(name) => Ok(()),
            Ok(Ok(_)) => Err("the volume is being detached from this node".to_owned()),
            Ok(Err(_)) | Err(_) => {
                Err("failed to add the volume to the Node's volumesInUse in time".to_owned())
            }
        }
    }

    /// For a volume of which nothing is mounted.
    pub(crate) fn release(&self, name: &str) {
        self.wanted.send_if_modified(|wanted| {
            let was_used = wanted.names.remove(name);
            if was_used {
                wanted.damaged.remove(&sha256(name));
                wanted.generation += 1;
            }
            was_used
        });
    }

    /// Waits until all changes so far are written.
    pub(crate) async fn flushed(&self) {
        let (generation, mut written) = (self.wanted.borrow().generation, self.written.subscribe());
        drop(written.wait_for(|written| written.generation >= generation).await);
    }

    /// Never returns. It also restores the list in a Node that was replaced.
    pub(crate) async fn run(&self, client: &Client) {
        let (mut nodes, mut changes, mut backoff) = (client.node(), self.wanted.subscribe(), BACKOFF);
        let mut failing = false;
        loop {
            let node = nodes.borrow_and_update().clone();
            let wanted = changes.borrow_and_update().clone();
            if let Some(node) = node
                && let Err(error) = Box::pin(self.sync(client, &node, wanted)).await
            {
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(%error, retry = true, "failed to report the volumes in use, retrying");
                }
                tokio::time::sleep(backoff.next_delay()).await;
                continue;
            }
            failing = false;
            backoff.reset();
            tokio::select! {
                _ = nodes.changed() => {}
                _ = changes.changed() => {}
            }
        }
    }

    async fn sync(&self, client: &Client, node: &Node, wanted: Wanted) -> Result<(), String> {
        let Wanted { mut names, damaged, generation } = wanted;
        let listed =
            node.status.as_ref().and_then(|status| status.volumes_in_use.as_deref()).unwrap_or_default();
        names.extend(
            listed.iter().filter(|name| !damaged.is_empty() && damaged.contains(&sha256(name))).cloned(),
        );
        if generation == self.written.borrow().generation && names.iter().eq(listed) {
            return Ok(());
        }
        let names = (!names.is_empty()).then_some(names);
        let (nodes, patch) =
            (Api::<Node>::all(client.kube()), Patch::Merge(json!({"status": {"volumesInUse": names}})));
        let node =
            send("patch the Node", nodes.patch_status(client.node_name(), &patch_params(), &patch)).await?;
        self.written
            .send_replace(Written { generation, attached: attached(&node).map(str::to_owned).collect() });
        Ok(())
    }
}

/// The names in `status.volumesAttached`.
pub(crate) fn attached(node: &Node) -> impl Iterator<Item = &str> {
    node.status
        .iter()
        .flat_map(|status| status.volumes_attached.iter().flatten())
        .map(|volume| volume.name.as_str())
}
