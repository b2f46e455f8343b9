//! Gives containers their devices. An allocation is on the disk before its container starts.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, Pod, PodStatus, ResourceHealth, ResourceStatus,
};
use litek8s_daemon::checkpoint::Checkpoint;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::devices::allocations::{Allocation, Allocations, Key};
use crate::devices::checkpoint::{self, Saved};
use crate::devices::error::Error;
use crate::devices::inventory::Inventory;
use crate::devices::messages::ContainerEdits;
use crate::devices::plugin::{Plugin, is_extended_resource};
use crate::devices::registry::Registry;

/// The devices of a node. Clones share them.
#[derive(Clone)]
pub struct Manager(Arc<Shared>);

struct Shared {
    registry: Registry,
    /// Never locked while the inventory is borrowed.
    allocations: Mutex<Allocations>,
    released: Notify,
    /// Locked from the reading of the state to the end of its write.
    file: Mutex<Checkpoint>,
    boot_id: String,
}

impl Manager {
    /// Reads what an earlier agent has saved. Blocks.
    pub fn open(state_dir: &Path, boot_id: String) -> Self {
        let file = checkpoint::file(state_dir);
        let saved = Saved::load(&file, &boot_id).unwrap_or_else(|error| {
            tracing::warn!(
                error,
                "failed to read the allocations of devices, taking them from the pods' status"
            );
            Saved::default()
        });
        let mut inventory = Inventory::default();
        for (name, capacity) in &saved.capacity {
            inventory.add(name, *capacity, Instant::now());
        }
        Self(Arc::new(Shared {
            registry: Registry::new(inventory),
            allocations: Mutex::new(saved.allocations),
            released: Notify::new(),
            file: Mutex::new(file),
            boot_id,
        }))
    }

    /// Registers the plugins that call the socket below the kubelet's `root`. Returns only if another kubelet listens there.
    pub async fn serve(&self, root: &Path) {
        self.0.registry.serve(root).await;
    }

    /// Registers a plugin that was found in `plugins_registry`. The error is for the plugin.
    pub async fn register(&self, plugin: crate::Plugin) -> Result<(), crate::RegisterError> {
        self.0.registry.register(plugin.name, &plugin.versions, plugin.endpoint).await
    }

    /// Expires the resources of lost plugins, and saves the changes that no container waits for; never returns.
    pub async fn run(&self) {
        let mut inventory = self.inventory();
        let save = async {
            loop {
                tokio::select! {
                    _ = inventory.changed() => {}
                    () = self.0.released.notified() => {}
                }
                if let Err(error) = self.save().await {
                    tracing::warn!(
                        error,
                        retry = true,
                        "failed to save the node's devices, retrying at the next change"
                    );
                }
            }
        };
        tokio::join!(self.0.registry.expire(), save);
    }

    /// Wakes when a plugin comes or goes, or lists other devices.
    pub fn inventory(&self) -> watch::Receiver<Inventory> {
        self.0.registry.inventory.subscribe()
    }

    /// What the plugins add to a container. To be called before each of its starts. Cancel-safe.
    pub async fn prepare(&self, pod: &Pod, container: &Container) -> Result<Vec<ContainerEdits>, Error> {
        let mut edits = Vec::new();
        for (key, count) in self.requests(pod, container) {
            let answered = self.allocations().get(&key).filter(|one| one.edits.is_some()).cloned();
            let allocation = match answered {
                Some(allocation) => allocation,
                None => self.allocate(pod, &key, count).await?,
            };
            self.save().await.map_err(Error::Checkpoint)?;
            if allocation.pre_start_required {
                let (plugin, _) = self.listed(&key)?;
                plugin.pre_start(allocation.ids).await?;
            }
            edits.extend(allocation.edits);
        }
        Ok(edits)
    }

    fn requests(&self, pod: &Pod, container: &Container) -> Vec<(Key, usize)> {
        let (limits, inventory) =
            (litek8s_podspec::container_limits(container), self.0.registry.inventory.borrow());
        let of_plugins = limits.iter().filter(|(name, count)| *count > 0 && inventory.contains(name));
        of_plugins
            .map(|(name, count)| {
                (Key::new(pod, &container.name, name), count.try_into().unwrap_or(usize::MAX))
            })
            .collect()
    }

    async fn allocate(&self, pod: &Pod, key: &Key, count: usize) -> Result<Allocation, Error> {
        let (plugin, _) = self.listed(key)?;
        let _one_at_a_time = plugin.lock().await?;
        let candidates = self.allocations().candidates(pod, key, count, &self.listed(key)?.1)?;
        let preferred = plugin.preferred(candidates).await?;
        let mut allocation = self.reserve(pod, key, count, &preferred)?;
        allocation.edits = Some(plugin.allocate(allocation.ids.clone()).await?);
        allocation.pre_start_required = plugin.options.pre_start_required;
        self.allocations().set(allocation.clone());
        Ok(allocation)
    }

    /// Chooses among the present candidates: they may have changed while the plugin was asked.
    fn reserve(&self, pod: &Pod, key: &Key, count: usize, preferred: &[String]) -> Result<Allocation, Error> {
        let mut allocations = self.allocations();
        let ids = allocations.candidates(pod, key, count, &self.listed(key)?.1)?.choose(preferred);
        let allocation = Allocation::reserved(key.clone(), ids);
        allocations.set(allocation.clone());
        Ok(allocation)
    }

    /// Sets the containers' `allocatedResourcesStatus` (KEP-4680). After its release, a pod keeps the `previous` ones.
    pub fn report(&self, uid: &str, previous: Option<&PodStatus>, status: &mut PodStatus) {
        let (allocations, inventory) = (self.allocations(), self.0.registry.inventory.borrow());
        let describe = |Allocation { key, ids, .. }: &Allocation| {
            let devices = ids.iter().map(|id| ResourceHealth {
                resource_id: id.clone(),
                health: Some(inventory.health(&key.resource, id).to_owned()),
                message: None,
            });
            ResourceStatus { name: key.resource.clone(), resources: Some(devices.collect()) }
        };
        for container in
            status.init_container_statuses.iter_mut().chain(&mut status.container_statuses).flatten()
        {
            let own =
                allocations.0.iter().filter(|one| one.key.pod == uid && one.key.container == container.name);
            let resources: Vec<ResourceStatus> = own.map(describe).collect();
            container.allocated_resources_status =
                (!resources.is_empty()).then_some(resources).or_else(|| {
                    containers(previous?)
                        .find(|one| one.name == container.name)?
                        .allocated_resources_status
                        .clone()
                });
        }
    }

    /// Reserves the devices that a pod's status names and the checkpoint lacks, as when that was damaged.
    pub fn adopt(&self, pod: &Pod) {
        let Some(status) = pod.status.as_ref().filter(|_| !litek8s_podspec::is_terminal(pod)) else { return };
        let mut allocations = self.allocations();
        for container in containers(status) {
            for ResourceStatus { name, resources } in container.allocated_resources_status.iter().flatten() {
                let key = Key::new(pod, &container.name, name);
                if is_extended_resource(name) && allocations.get(&key).is_none() {
                    let ids = resources.iter().flatten().map(|device| device.resource_id.clone());
                    allocations.set(Allocation::reserved(key, ids.collect()));
                    self.0.registry.inventory.send_if_modified(|all| all.add(name, 0, Instant::now()));
                }
            }
        }
    }

    /// The UIDs of the pods that have devices.
    pub fn pods(&self) -> BTreeSet<String> {
        self.allocations().0.iter().map(|one| one.key.pod.clone()).collect()
    }

    /// Frees the devices of a pod in which nothing will run any more.
    pub fn release(&self, uid: &str) {
        if self.allocations().0.extract_if(.., |one| one.key.pod == uid).count() > 0 {
            self.0.released.notify_one();
        }
    }

    /// Forgets the resources whose plugins have been away for the grace period, except those that `is_used`.
    pub fn remove_expired(&self, is_used: impl Fn(&str) -> bool) {
        self.0.registry.inventory.send_if_modified(|all| all.remove_expired(is_used));
    }

    /// An equal state is not written again.
    async fn save(&self) -> Result<(), String> {
        let this = self.clone();
        let write = spawn_blocking(move || {
            let file = this.0.file.lock().unwrap_or_else(PoisonError::into_inner);
            let allocations = this.allocations().clone();
            let capacity = this.0.registry.inventory.borrow().capacity();
            let saved = Saved::new(this.0.boot_id.clone(), capacity, allocations);
            file.save(&saved).map_err(|error| format!("{}: {error}", file.path().display()))
        });
        write.await.map_err(|error| error.to_string())?
    }

    fn listed(&self, key: &Key) -> Result<(Arc<Plugin>, Arc<BTreeSet<String>>), Error> {
        self.0.registry.inventory.borrow().listed(&key.resource)
    }

    pub(crate) fn allocations(&self) -> MutexGuard<'_, Allocations> {
        self.0.allocations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn containers(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    status.init_container_statuses.iter().chain(&status.container_statuses).flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_pods_status_stands_in_for_a_damaged_checkpoint() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(checkpoint::file(state.path()).path(), [0_u8; 64]).unwrap();
        let manager = Manager::open(state.path(), "boot".to_owned());
        let devices = json!([{"name": "a.io/x", "resources": [{"resourceID": "b", "health": "Unknown"}]}]);
        let status = json!({"containerStatuses": [{"name": "app", "allocatedResourcesStatus": devices}]});
        let pod: Pod = serde_json::from_value(json!({"metadata": {"uid": "p"}, "status": status})).unwrap();
        manager.adopt(&pod);
        let mut reported = pod.status.clone().unwrap();
        manager.report("p", None, &mut reported);
        assert_eq!(Some(reported), pod.status);

        let asking = |name: &str| -> Container {
            serde_json::from_value(json!({"name": "app", "resources": {"limits": {name: "1"}}})).unwrap()
        };
        assert_eq!(
            manager.prepare(&pod, &asking("a.io/x")).await,
            Err(Error::NotRegistered("a.io/x".to_owned()))
        );
        assert_eq!(manager.prepare(&pod, &asking("a.io/without-plugin")).await, Ok(Vec::new()));
    }
}
