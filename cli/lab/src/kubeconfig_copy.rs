//! The copy of a cluster's kubeconfig outside of its directory, which only root can enter.

use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::ClusterName;
use crate::state::{Directory, State, write_private};

/// Where a user who called sudo gets a copy without naming a file.
pub(crate) fn for_sudo(cluster: &ClusterName) -> Option<PathBuf> {
    let has_copy =
        Directory::of(cluster).load().ok().flatten().is_some_and(|it| it.kubeconfig_copy.is_some());
    sudo_caller().filter(|_| !has_copy).map(|_| format!("/run/litek8s-dev-{cluster}.kubeconfig").into())
}

/// Writes the copy, if the cluster has one. It belongs to the user who called sudo, or else keeps its owner.
pub(crate) fn write(directory: &Directory, state: &State) -> Result<()> {
    let Some(copy) = &state.kubeconfig_copy else { return Ok(()) };
    let path = directory.kubeconfig();
    let text = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    // Anybody may have put another file there, for example in /tmp.
    let previous =
        copy.symlink_metadata().ok().filter(|it| it.is_file() && fs::read(copy).is_ok_and(|old| old == text));
    let owner = sudo_caller().or(previous.map(|it| (it.uid(), it.gid())));
    write_private(copy, &text)?;
    let Some((user, group)) = owner else { return Ok(()) };
    lchown(copy, Some(user), Some(group)).with_context(|| format!("change the owner of {}", copy.display()))
}

/// Removes the copy, unless the file was replaced by something else.
pub(crate) fn remove(directory: &Directory, state: &State) -> Result<()> {
    let Some(copy) = &state.kubeconfig_copy else { return Ok(()) };
    let ours = fs::read(directory.kubeconfig()).ok();
    if ours.is_some() && fs::read(copy).ok() == ours {
        fs::remove_file(copy)?;
    }
    Ok(())
}

/// The user and group that called sudo, unless that was root.
fn sudo_caller() -> Option<(u32, u32)> {
    let id = |name| std::env::var(name).ok()?.parse::<u32>().ok();
    Some((id("SUDO_UID").filter(|user| *user != 0)?, id("SUDO_GID")?))
}
