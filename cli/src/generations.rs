//! What the nodes have announced about the copies of their volumes ([`litek8s_protocol::local_path::inventory`]).

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use kube::{Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_client::local_volumes::Directory;
use litek8s_protocol::local_path::inventory::{self, Generation, Inventory};
use litek8s_protocol::local_path::is_restored;
use litek8s_protocol::local_path::placement::next_generation;

/// The directories of each node that has answered.
pub(crate) type Reports = BTreeMap<String, Vec<Directory>>;

/// By node, also of those that are off.
pub(crate) struct Generations(BTreeMap<String, Inventory>);

impl Generations {
    /// Asks no agent, so it does not show which copy is the newest: see [`Self::of`].
    pub(crate) async fn read(client: &Client) -> Result<Self> {
        let nodes = litek8s_client::list::<Node>(client, Selector::all())
            .await
            .context("failed to list the nodes")?;
        Ok(Self::of(&nodes, &Reports::new()))
    }

    /// After a server's restore, a Node has the snapshot's generations until its agent writes it again. The agent's report
    /// has those of its disk.
    pub(crate) fn of(nodes: &[Node], reports: &Reports) -> Self {
        let inventory_of = |node: &Node| {
            let (name, mut inventory) = (node.name_any(), Inventory::of(node.annotations()));
            let directories = reports.get(&name).into_iter().flatten();
            let recorded = directories
                .filter_map(|it| Some((it.volume.clone(), Generation::parse(it.generation.as_ref()?)?)));
            inventory.generations.extend(recorded);
            (name, inventory)
        };
        Self(nodes.iter().map(inventory_of).collect())
    }

    pub(crate) fn newest(&self, volume: &str) -> Option<&Generation> {
        inventory::newest(self.0.values(), volume)
    }

    /// The number that follows a volume's `stored` one.
    pub(crate) fn next(&self, volume: &str, stored: u64) -> u64 {
        let highest = self.newest(volume).map_or(stored, |newest| newest.number.max(stored));
        next_generation(highest, Timestamp::now())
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

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_report_overrides_the_node_unless_its_agent_is_silent_or_older() {
        let announced = json!({"generations": {"a": {"number": 1, "node": "n1", "path": "/a"}}});
        let node =
            json!({"metadata": {"name": "n1", "annotations": {inventory::INVENTORY: announced.to_string()}}});
        let nodes = [from_value(node).unwrap()];
        for (reports, newest) in [
            (json!({}), "1:n1:/a"),
            (json!({"n1": [{"volume": "a", "path": "/a"}]}), "1:n1:/a"),
            (json!({"n1": [{"volume": "a", "path": "/a", "generation": "2:n2:/b"}]}), "2:n2:/b"),
        ] {
            let generations = Generations::of(&nodes, &from_value(reports).unwrap());
            assert_eq!(generations.newest("a").unwrap().to_string(), newest);
        }
    }
}
