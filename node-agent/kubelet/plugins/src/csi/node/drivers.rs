//! Publishes the registered drivers in the CSINode, and in the Node's labels and annotations. No label is ever removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use kube::api::{Patch, PostParams};
use kube::{Api, Resource, ResourceExt};
use litek8s_client::{Backoff, Client};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::csi::api::{patch_params, send};
use crate::csi::driver::Driver;
use crate::csi::registry::{Registry, missing_labels};

const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";
const CONTROLLER_ATTACHES: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// For how long after the agent's start the CSINode keeps drivers that have not registered again.
const GRACE_PERIOD: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));

/// All that the CSINode depends on.
#[derive(Clone, PartialEq)]
struct Desired {
    node_uid: Option<String>,
    /// `None` is a driver that must not be listed.
    drivers: BTreeMap<String, Option<Arc<Driver>>>,
    keeps_others: bool,
}

impl Desired {
    /// The entries to write in place of `stored`. The API lets only the limit of an entry change, so one that differs
    /// otherwise is left out, and comes back with the next write.
    fn entries(&self, stored: &[CSINodeDriver]) -> Vec<CSINodeDriver> {
        let ours = self.drivers.iter().filter_map(|(name, driver)| {
            let driver = driver.as_ref()?;
            let keys: Vec<String> = driver.topology.keys().cloned().collect();
            let mut entry = match stored.iter().find(|old| old.name == *name) {
                Some(old)
                    if old.node_id == driver.node_id && old.topology_keys.iter().flatten().eq(&keys) =>
                {
                    old.clone()
                }
                Some(_) => return None,
                None => CSINodeDriver {
                    name: name.clone(),
                    node_id: driver.node_id.clone(),
                    topology_keys: (!keys.is_empty()).then_some(keys),
                    allocatable: None,
                },
            };
            entry.allocatable = driver.limit.map(|count| VolumeNodeResources { count: Some(count) });
            Some(entry)
        });
        let others = stored.iter().filter(|old| self.keeps_others && !self.drivers.contains_key(&old.name));
        let mut entries: Vec<_> = ours.chain(others.cloned()).collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        entries
    }
}

/// Never returns.
pub(crate) async fn run(client: &Client, registry: &Registry) {
    let (mut nodes, mut drivers) = (client.node(), registry.subscribe());
    let mut writer = Writer { client, written: None, entries: Vec::new() };
    let (started, mut backoff) = (Instant::now(), BACKOFF);
    loop {
        let node = nodes.borrow_and_update().clone();
        let registered = drivers.borrow_and_update().all();
        if let Some(node) = node {
            // The Node's heartbeat brings a round after the grace period.
            let desired = Desired {
                node_uid: node.uid(),
                drivers: registered,
                keeps_others: started.elapsed() < GRACE_PERIOD,
            };
            if let Err(error) = Box::pin(writer.sync(&node, desired)).await {
                tracing::warn!(%error, retry = true, "failed to publish the CSI drivers, retrying");
                let _ = tokio::time::timeout(backoff.next_delay(), drivers.changed()).await;
                continue;
            }
            backoff.reset();
        }
        tokio::select! {
            _ = nodes.changed() => {}
            _ = drivers.changed() => {}
        }
    }
}

struct Writer<'a> {
    client: &'a Client,
    written: Option<Desired>,
    /// Those of the CSINode after that write.
    entries: Vec<CSINodeDriver>,
}

impl Writer<'_> {
    async fn sync(&mut self, node: &Node, mut desired: Desired) -> Result<(), String> {
        // Labels come first, because a provisioner looks up the keys that the CSINode names. A driver whose labels are
        // refused holds back no other.
        let mut labelled = Ok(());
        for (name, slot) in &mut desired.drivers {
            let Some(driver) = slot.clone() else { continue };
            if let Err(error) = self.label(node, &driver).await {
                labelled = Err(format!("{name}: {error}"));
                *slot = None;
            }
        }
        if self.written.as_ref() != Some(&desired) {
            self.written = None;
            self.entries = self.write_csi_node(node, &desired).await?;
            self.written = Some(desired);
        }
        let ids: BTreeMap<_, _> = self.entries.iter().map(|entry| (&entry.name, &entry.node_id)).collect();
        let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
        if node.annotations().get(NODE_IDS) != ids.as_ref()
            || !node.annotations().contains_key(CONTROLLER_ATTACHES)
        {
            self.patch_metadata(json!({"annotations": {NODE_IDS: ids, CONTROLLER_ATTACHES: "true"}})).await?;
        }
        labelled
    }

    async fn label(&self, node: &Node, driver: &Driver) -> Result<(), String> {
        let labels = missing_labels(&driver.topology, node.labels())?;
        if labels.is_empty() { Ok(()) } else { self.patch_metadata(json!({"labels": labels})).await }
    }

    async fn patch_metadata(&self, metadata: Value) -> Result<(), String> {
        let (nodes, patch) =
            (Api::<Node>::all(self.client.kube()), Patch::Merge(json!({"metadata": metadata})));
        send("patch the Node", nodes.patch(self.client.node_name(), &patch_params(), &patch)).await.map(drop)
    }

    async fn write_csi_node(&self, node: &Node, desired: &Desired) -> Result<Vec<CSINodeDriver>, String> {
        let (api, name, parameters) =
            (Api::<CSINode>::all(self.client.kube()), self.client.node_name(), PostParams::default());
        let mut stored = send("get the CSINode", api.get_opt(name)).await?;
        for _ in 0..2 {
            let mut next = stored.clone().unwrap_or_default();
            next.metadata.name = Some(name.to_owned());
            next.metadata.owner_references = node.owner_ref(&()).map(|owner| vec![owner]);
            next.spec.drivers = desired.entries(&next.spec.drivers);
            stored = Some(match &stored {
                Some(stored) if *stored == next => break,
                Some(_) => send("update the CSINode", api.replace(name, &parameters, &next)).await?,
                None => send("create the CSINode", api.create(&parameters, &next)).await?,
            });
        }
        Ok(stored.unwrap_or_default().spec.drivers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(node_id: &str, limit: Option<i32>) -> Desired {
        let driver = Driver {
            endpoint: crate::Endpoint::new("unused"),
            node_id: node_id.to_owned(),
            limit,
            topology: [("zone".to_owned(), "a".to_owned())].into(),
            capabilities: Default::default(),
        };
        Desired {
            node_uid: None,
            drivers: [("d".to_owned(), Some(Arc::new(driver)))].into(),
            keeps_others: true,
        }
    }

    #[test]
    fn a_limit_changes_in_place_and_another_id_needs_a_new_entry() {
        let stored = desired("one", None).entries(&[]);
        let expected =
            json!([{"name": "d", "nodeID": "one", "topologyKeys": ["zone"], "allocatable": {"count": 3}}]);
        assert_eq!(json!(desired("one", Some(3)).entries(&stored)), expected);
        assert!(desired("two", None).entries(&stored).is_empty());
    }

    #[test]
    fn an_entry_outlasts_a_restart_of_the_agent_but_not_its_driver() {
        let stored = desired("one", None).entries(&[]);
        let restarted = Desired { node_uid: None, drivers: BTreeMap::new(), keeps_others: true };
        assert_eq!(restarted.entries(&stored), stored);
        assert!(Desired { keeps_others: false, ..restarted.clone() }.entries(&stored).is_empty());
        assert!(
            Desired { drivers: [("d".to_owned(), None)].into(), ..restarted }.entries(&stored).is_empty()
        );
    }
}
