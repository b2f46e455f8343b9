//! Checks whether this machine can run a cluster, before anything is created.

use anyhow::{Result, ensure};

pub(crate) fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Fails with a single clear line when the user is not root, or with the first missing kernel feature.
pub(crate) async fn check() -> Result<()> {
    ensure!(is_root(), "a dev cluster needs root to create network namespaces: run this as root");
    Ok(litek8s_kernel::probe().await?)
}
