//! The node's side of the programs that extend it through the kubelet's root directory: CSI drivers.

use std::path::Path;

use litek8s_client::Client;

use crate::root::Root;

/// The root directory, and the volumes of its drivers.
pub(crate) struct Plugins {
    pub(crate) root: Root,
    pub(crate) csi: litek8s_csi::Manager,
}

impl Plugins {
    /// `None` if the directory cannot be used, as on a read-only `/var/lib`. Pods without CSI volumes need none. Blocks.
    pub(crate) fn open(client: &Client, state_dir: &Path, root: &Path) -> Option<Self> {
        let opened = Root::open(state_dir, root).inspect_err(|error| {
            tracing::warn!(
                root = %root.display(),
                error = format!("{error:#}"),
                "failed to prepare --kubelet-root-dir, continuing without CSI volumes"
            );
        });
        let root = opened.ok()?;
        Some(Self { csi: litek8s_csi::Manager::new(client.clone(), &root.path, state_dir), root })
    }
}
