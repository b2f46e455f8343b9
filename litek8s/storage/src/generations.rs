//! What the nodes have announced about the copies of their volumes ([`litek8s_podspec::local_path::inventory`]).

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use kube::{Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_podspec::local_path::inventory::{self, Generation, Inventory};
use litek8s_podspec::local_path::is_restored;

/// By node, also of those that are off.
pub(crate) struct Generations(BTreeMap<String, Inventory>);

impl Generations {
    pub(crate) async fn read(client: &Client) -> Result<Self> {
        let nodes = litek8s_client::list::<Node>(client, Selector::all())
            .await
            .context("failed to list the nodes")?;
        Ok(Self::of(&nodes))
    }

    pub(crate) fn of(nodes: &[Node]) -> Self {
        Self(nodes.iter().map(|node| (node.name_any(), Inventory::of(node.annotations()))).collect())
    }

    pub(crate) fn newest(&self, volume: &str) -> Option<&Generation> {
        inventory::newest(self.0.values(), volume)
    }

    /// The number that follows a volume's `stored` one. It is at least the Unix time, to exceed also one that a restored
    /// server has forgotten and only an absent node knows.
    pub(crate) fn next(&self, volume: &str, stored: u64) -> u64 {
        let highest = self.newest(volume).map_or(stored, |newest| newest.number.max(stored));
        highest.saturating_add(1).max(u64::try_from(Timestamp::now().as_second()).unwrap_or(0))
    }

    /// Whether a node has announced an entry as an unpacked backup that is no volume's directory.
    pub(crate) fn is_idle_restore(&self, node: &str, entry: &str) -> bool {
        is_restored(entry)
            && self.0.get(node).is_some_and(|own| {
                own.entries.contains_key(entry) && own.generations.values().all(|newest| newest.path != entry)
            })
    }

    /// The directory that a path of a node leads to.
    pub(crate) fn resolve<'a>(&'a self, node: &str, path: &'a str) -> &'a str {
        self.0.get(node).map_or(path, |inventory| inventory.resolve(path))
    }
}
