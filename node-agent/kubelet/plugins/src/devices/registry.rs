//! Takes registrations, and keeps the inventory as the plugins list it. The last plugin to register has the resource.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::RegisterError;
use crate::{CallError, Endpoint};
use futures::FutureExt;
use futures::future::OptionFuture;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::devices::inventory::Inventory;
use crate::devices::messages::RegisterRequest;
use crate::devices::plugin::Plugin;
use crate::devices::socket;

/// Each is in the Node's status, which must stay writable. smarter-device-manager has one for each device file.
const MAX_RESOURCES: usize = 1024;

/// Clones share one registry.
#[derive(Clone)]
pub(crate) struct Registry {
    pub(crate) inventory: watch::Sender<Inventory>,
    /// The task that follows the plugin of each resource.
    tasks: Arc<Mutex<BTreeMap<String, AbortHandle>>>,
}

impl Registry {
    pub(crate) fn new(inventory: Inventory) -> Self {
        Self { inventory: watch::Sender::new(inventory), tasks: Arc::default() }
    }

    /// Serves `v1beta1.Registration`. Returns only if another kubelet does.
    pub(crate) async fn serve(&self, root: &Path) {
        let Some(listener) = socket::listen(&root.join(socket::DIRECTORY)).await else { return };
        let (this, root) = (self.clone(), root.to_owned());
        let method = move |request: RegisterRequest| this.clone().handle(root.clone(), request).boxed();
        crate::serve(listener, method).await;
    }

    async fn handle(self, root: PathBuf, request: RegisterRequest) -> Result<(), String> {
        let endpoint = socket::endpoint(&root, &request.endpoint)?;
        let result = self.register(request.resource_name, &[request.version], endpoint).await;
        result
            .map_err(|error| error.to_string())
            .inspect_err(|error| tracing::warn!(%error, "failed to register a device plugin, refusing it"))
    }

    /// The registration lasts as long as the plugin's `ListAndWatch`.
    pub(crate) async fn register(
        &self,
        resource: String,
        versions: &[String],
        endpoint: Endpoint,
    ) -> Result<(), RegisterError> {
        let plugin = Plugin::connect(resource, versions, endpoint).await?;
        let (resource, mut tasks) = (plugin.resource.clone(), self.tasks());
        let known = self.inventory.borrow().capacity();
        if known.len() >= MAX_RESOURCES && !known.contains_key(&resource) {
            return Err(RegisterError::TooManyResources(MAX_RESOURCES));
        }
        let now = Instant::now();
        self.inventory.send_if_modified(|all| all.add(&resource, 0, now) || all.disconnect(&resource, now));
        tracing::info!(resource, "registered a device plugin");
        tasks.retain(|_, task| !task.is_finished());
        let task = tokio::spawn(self.clone().follow(Arc::new(plugin)));
        if let Some(former) = tasks.insert(resource, task.abort_handle()) {
            former.abort();
        }
        Ok(())
    }

    async fn follow(self, plugin: Arc<Plugin>) {
        let error = self.receive_lists(&plugin).await.err();
        let error = error.map_or_else(|| "the stream has ended".to_owned(), |error| error.to_string());
        let resource = plugin.resource.as_str();
        tracing::warn!(
            resource,
            error,
            "failed to watch a plugin's devices, waiting for it to register again"
        );
        self.publish(resource, |all| all.disconnect(resource, Instant::now()));
    }

    async fn receive_lists(&self, plugin: &Arc<Plugin>) -> Result<(), CallError> {
        let mut lists = plugin.list_and_watch().await?;
        while let Some(list) = lists.message().await? {
            self.publish(&plugin.resource, |all| all.update(plugin, list.devices));
            // Some plugins send without a pause.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Changes the inventory unless the calling task was replaced: an aborted one runs on to its next `await`.
    fn publish(&self, resource: &str, change: impl FnOnce(&mut Inventory) -> bool) {
        let tasks = self.tasks();
        if tasks.get(resource).is_some_and(|task| task.id() == tokio::task::id()) {
            self.inventory.send_if_modified(change);
        }
    }

    /// Ends the grace periods of lost plugins; never returns.
    pub(crate) async fn expire(&self) {
        let mut inventory = self.inventory.subscribe();
        loop {
            let next = inventory.borrow_and_update().next_expiry();
            tokio::select! {
                Some(()) = OptionFuture::from(next.map(sleep_until)) => {
                    self.inventory.send_modify(|all| all.expire(Instant::now()));
                }
                _ = inventory.changed() => {}
            }
        }
    }

    fn tasks(&self) -> MutexGuard<'_, BTreeMap<String, AbortHandle>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
