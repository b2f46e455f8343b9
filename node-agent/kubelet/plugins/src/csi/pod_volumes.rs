//! What the kubelet calls. A call states a wish and waits for a result; the work is done by the volume's worker, so a
//! caller that is cancelled never cuts a driver's operation short.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Volume};
use litek8s_client::Client;
use litek8s_volume::mount::is_mount_point;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::csi::error::{Error, Operation};
use crate::csi::messages::Capability;
use crate::csi::names::Root;
use crate::csi::node::in_use::InUse;
use crate::csi::plan::Goal;
use crate::csi::record::{Record, State};
use crate::csi::registry::Registry;
use crate::csi::request::{Request, is_read_only};
use crate::csi::stats::VolumeStats;
use crate::csi::store::Store;
use crate::csi::table::{Entry, Shared, Table, Target};
use crate::csi::{node, volume_data, worker};

/// After how long a caller is told that the work is still going on.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A volume that is ready for a pod's containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mounted {
    /// A directory, or a device node.
    pub path: PathBuf,
    /// Whether containers may only read it.
    pub read_only: bool,
    /// Whether its `volumeMode` is `Block`.
    pub block: bool,
}

/// The CSI drivers and volumes of a node. Clones share everything.
#[derive(Clone)]
pub struct Manager(Arc<Shared>);

impl Manager {
    /// Takes over the volumes that are recorded in `state_dir`. What is published stays so until
    /// [`unmount_pod`](Self::unmount_pod). `root` is the kubelet's root directory, on a shared mount. Needs a Tokio runtime.
    pub fn new(client: Client, root: &Path, state_dir: &Path) -> Self {
        let (root, store) = (Root(root.to_owned()), Store::new(state_dir));
        let (mut records, damaged) = store.load();
        records.extend(volume_data::reconstruct(&root, &damaged));
        let in_use = records.iter().filter(|record| record.attached).map(|record| record.id.unique_name());
        let shared = Arc::new(Shared {
            registry: Registry::new(client.clone()),
            client,
            root,
            store,
            in_use: InUse::new(in_use.collect(), damaged),
            table: Table::default(),
        });
        shared
            .table
            .lock()
            .extend(records.into_iter().map(|record| (record.id.clone(), worker::spawn(&shared, record))));
        Self(shared)
    }

    /// Registers drivers, and keeps the CSINode and the Node up to date; never returns. Without it nothing is mounted or
    /// unmounted.
    pub async fn run(&self) {
        let sockets = self.0.root.0.join("plugins_registry");
        tokio::join!(crate::run(sockets, self.0.registry.clone()), self.report());
    }

    /// [`run`](Self::run) without the registration, for a caller that has other kinds of plugins too.
    pub async fn report(&self) {
        let Shared { client, registry, in_use, .. } = &*self.0;
        tokio::join!(node::drivers::run(client, registry), in_use.run(client));
    }

    /// Registers a driver until the result is dropped. The error is for the driver.
    pub async fn register(&self, plugin: crate::Plugin) -> Result<Box<dyn Send>, crate::RegisterError> {
        let registration = crate::Handler::register(&self.0.registry, plugin).await?;
        Ok(Box::new(registration))
    }

    /// Publishes `volume` for `pod`, and from then on expands and republishes it as needed. `persistent` is the
    /// PersistentVolume of its claim, or `None` for an inline volume. One that was published since the machine's boot
    /// needs neither server nor driver. Cancel-safe.
    ///
    /// # Errors
    /// That of the last attempt. Attempts go on until [`unmount_pod`](Self::unmount_pod), and a success signals `recovered`.
    pub async fn mount(
        &self,
        pod: &Pod,
        volume: &Volume,
        persistent: Option<Arc<PersistentVolume>>,
        recovered: &watch::Sender<()>,
    ) -> Result<Mounted, Error> {
        let request = Request::new(&self.0.root, pod, volume, persistent.as_deref());
        let request =
            Arc::new(request.map_err(|cause| Operation::Publish.failed(&volume.name, false, cause))?);
        let goal = Goal::Published { exclusive: request.has_access_mode("ReadWriteOncePod") };
        let entry = {
            let mut table = self.0.table.lock();
            let entry = table.entry(request.id.clone()).or_insert_with_key(|id| {
                worker::spawn(&self.0, Record { id: id.clone(), ..Record::default() })
            });
            entry.want(&request.target, Target::new(&request.pod_uid, goal, Some(request.clone())));
            entry.clone()
        };
        // An idle worker does not notice that somebody has unmounted the target.
        let state = entry.record.borrow().mounts.get(&request.target).map(|mount| mount.state);
        if state == Some(State::Mounted) && !is_mount_point(&request.target).unwrap_or(true) {
            entry.report(&request.target, goal, None);
            entry.goal_changed.notify_one();
        }
        let _ = tokio::time::timeout(TIMEOUT, entry.attempted(&request.target)).await;
        entry.result(&request.target, recovered).unwrap_or_else(|| {
            let cause = format!(
                "still waiting: the driver {} has not answered, or applying fsGroup to many files is slow",
                request.id.driver
            );
            Err(request.failed(Operation::Publish, cause))
        })?;
        Ok(Mounted { path: request.target.clone(), read_only: is_read_only(volume), block: request.block })
    }

    /// Unpublishes the volumes of a pod whose containers have ended. Those that no other pod uses are unstaged and given
    /// free for detaching afterwards. Cancel-safe.
    ///
    /// # Errors
    /// While any may still be published. Attempts go on.
    pub async fn unmount_pod(&self, pod_uid: &str) -> Result<(), Error> {
        self.unmount(pod_uid, |_| true).await
    }

    /// Like [`unmount_pod`](Self::unmount_pod), but only for the volumes that are [`attached`](Self::attached). It needs
    /// no server. A later [`mount`](Self::mount) publishes them again.
    ///
    /// # Errors
    /// While any may still be published. Attempts go on.
    pub async fn unmount_attached(&self, pod_uid: &str) -> Result<(), Error> {
        self.unmount(pod_uid, |entry| entry.record.borrow().attached).await
    }

    async fn unmount(&self, pod_uid: &str, is_chosen: fn(&Entry) -> bool) -> Result<(), Error> {
        let chosen = || {
            let mut targets = self.0.table.targets_of(pod_uid);
            targets.retain(|(entry, ..)| is_chosen(entry));
            targets
        };
        let (targets, deadline) = (chosen(), Instant::now() + TIMEOUT);
        for (entry, path, _) in &targets {
            entry.want(path, Target::new(pod_uid, Goal::Unpublished, None));
        }
        for (entry, path, _) in &targets {
            let _ = tokio::time::timeout_at(deadline, entry.attempted(path)).await;
        }
        let Some((_, path, target)) = chosen().pop() else { return Ok(()) };
        target.result.unwrap_or_else(|| {
            // The parent of a target has the volume's name.
            let name = path.iter().nth_back(1).unwrap_or_default().to_string_lossy();
            Err(Operation::Unpublish.failed(&name, false, "still waiting: the driver has not answered"))
        })
    }

    /// Waits until the volumes that no pod wants are unstaged, and the Node's status says so. It has no time limit.
    pub async fn unstaged(&self) {
        let entries: Vec<_> = self.0.table.lock().values().cloned().collect();
        for entry in entries {
            let mut targets = entry.targets.subscribe();
            // The channel closes when the worker has ended.
            drop(entry);
            drop(
                targets
                    .wait_for(|targets| targets.values().any(|target| target.goal != Goal::Unpublished))
                    .await,
            );
        }
        self.0.in_use.flushed().await;
    }

    /// The UIDs of the pods for which [`unmount_pod`](Self::unmount_pod) has anything to do.
    pub fn pods(&self) -> BTreeSet<String> {
        let mut pods = BTreeSet::new();
        for entry in self.0.table.lock().values() {
            pods.extend(entry.targets.borrow().values().map(|target| target.pod_uid.clone()));
        }
        pods
    }

    /// The paths of those of a pod's volumes that were attached to this node, and so can be taken from it.
    pub fn attached(&self, pod_uid: &str) -> Vec<PathBuf> {
        let targets = self.0.table.targets_of(pod_uid).into_iter();
        targets.filter(|(entry, ..)| entry.record.borrow().attached).map(|(_, path, _)| path).collect()
    }

    /// The statistics of those of a pod's volumes whose drivers give any. It waits for at most two seconds.
    pub async fn stats(&self, pod_uid: &str) -> Vec<VolumeStats> {
        let mut calls = Vec::new();
        for (entry, _, target) in self.0.table.targets_of(pod_uid) {
            if let (Some(request), Some(Ok(()))) = (target.request, target.result)
                && let Some(driver) = self.0.registry.get(&request.id.driver)
                && driver.capabilities.has(Capability::GetVolumeStats)
            {
                let staging = entry.record.borrow().staging().map(PathBuf::from);
                calls.push(target.stats.get(self.0.client.clone(), driver, request, staging));
            }
        }
        join_all(calls).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails to compile, here and not in the kubelet, if a lock is held across an `await`.
    #[expect(dead_code, reason = "the compiler is the test")]
    fn futures_are_send(manager: &Manager, pod: &Pod, volume: &Volume, recovered: &watch::Sender<()>) {
        fn send(_: impl Send) {}
        send((
            manager.run(),
            manager.unstaged(),
            manager.mount(pod, volume, None, recovered),
            manager.unmount_pod(""),
            manager.stats(""),
        ));
    }
}
