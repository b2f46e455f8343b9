//! The node's side of the programs that extend it through the kubelet's root directory: CSI drivers and device plugins.

use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use litek8s_client::Client;
use litek8s_daemon::backoff::retry;
use litek8s_plugins::{Handler, Plugin, RegisterError};

use crate::root::Root;

/// The root directory, and the volumes of its drivers.
pub(crate) struct Plugins {
    pub(crate) root: Root,
    pub(crate) csi: litek8s_plugins::csi::Manager,
}

impl Plugins {
    /// `None` if the directory cannot be used, as on a read-only `/var/lib`. Most pods need none. Blocks.
    pub(crate) fn open(client: &Client, state_dir: &Path, root: &Path) -> Option<Self> {
        let opened = Root::open(state_dir, root).inspect_err(|error| {
            tracing::warn!(
                root = %root.display(),
                error = format!("{error:#}"),
                "failed to prepare --kubelet-root-dir, continuing without CSI volumes and device plugins"
            );
        });
        let root = opened.ok()?;
        // On a full disk, volumes must still be mounted and released. `run` reports the failure and retries.
        let _ = root.save(state_dir);
        Some(Self { csi: litek8s_plugins::csi::Manager::new(client.clone(), &root.path, state_dir), root })
    }

    /// Never returns. `active` lists the pods that have not finished.
    pub(crate) async fn run(
        &self,
        state_dir: &Path,
        devices: &litek8s_plugins::devices::Manager,
        active: impl Fn() -> Vec<Arc<Pod>> + Send + Sync + 'static,
    ) {
        let (root, handler) = (&self.root.path, ByKind { csi: self.csi.clone(), devices: devices.clone() });
        tokio::join!(
            retry("record the kubelet's root directory", || self.root.save(state_dir)),
            litek8s_plugins::run(root.join("plugins_registry"), handler),
            self.csi.report(),
            devices.serve(root),
            devices.serve_pod_resources(root, Box::new(active))
        );
    }
}

#[derive(Clone)]
struct ByKind {
    csi: litek8s_plugins::csi::Manager,
    devices: litek8s_plugins::devices::Manager,
}

impl Handler for ByKind {
    type Registration = Option<Box<dyn Send>>;

    async fn register(&self, plugin: Plugin) -> Result<Self::Registration, RegisterError> {
        if plugin.kind == "DevicePlugin" {
            self.devices.register(plugin).await?;
            Ok(None)
        } else {
            self.csi.register(plugin).await.map(Some)
        }
    }
}
