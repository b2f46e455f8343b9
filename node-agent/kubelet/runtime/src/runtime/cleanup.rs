//! Finds the sandboxes that an agent has left running, and removes everything that the runtime has made on a node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::{Config, Node};
use crate::cgroup::Cgroup;
use crate::channel::{Channel, is_readable};
use crate::error::{Context, Result, RuntimeError};
use crate::layout::{StateDir, names, remove_tree};
use crate::protocol::ParentRequest;
use crate::sandbox::{Sandbox, remove_sandbox};

const QUIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The sandboxes whose supervisors run, so that their containers can be stopped gracefully before [`cleanup`]. Unlike
/// [`Runtime::open`](super::Runtime::open) it runs no test container, so it works on a full disk.
///
/// # Errors
/// When the state directory cannot be read, or the supervisors' parent cannot be reached.
pub async fn running_sandboxes(state_dir: &Path) -> Result<Vec<Sandbox>> {
    let Ok(state) = state_dir.canonicalize().map(StateDir) else { return Ok(Vec::new()) };
    let mut uids = if state.sandboxes().is_dir() { names(&state.sandboxes())? } else { Vec::new() };
    uids.retain(|uid| Channel::connect(&state.sandbox(uid).socket()).is_ok_and(|channel| channel.is_some()));
    if uids.is_empty() {
        return Ok(Vec::new());
    }
    let node = Arc::new(Node::open(Config::new(state_dir)).await?);
    let adoptions = Vec::from_iter(uids.iter().map(|uid| Sandbox::adopt(&node, uid)));
    let mut sandboxes = Vec::new();
    for (adopted, uid) in futures::future::join_all(adoptions).await.into_iter().zip(&uids) {
        match adopted {
            Ok(sandbox) => sandboxes.extend(sandbox),
            Err(error) => tracing::warn!(uid, %error, "failed to reach a pod, so it gets no grace period"),
        }
    }
    Ok(sandboxes)
}

/// Kills all containers and supervisors of a state directory without a grace period, and removes their mounts, cgroups and
/// files. Logs stay. Blocks. Call it in the agent's mount and cgroup namespaces, when no agent runs.
///
/// # Errors
/// Names every part that could not be removed.
pub fn cleanup(state_dir: &Path) -> Result<()> {
    let Ok(state) = state_dir.canonicalize().map(StateDir) else { return Ok(()) };
    if !state.runtime().exists() && !state.sandboxes().exists() {
        return Ok(());
    }
    let cgroups = Cgroup::namespace_root()?;
    let mut results: Vec<Result<()>> =
        names(&state.sandboxes())?.iter().map(|uid| remove_sandbox(&state.sandbox(uid), &cgroups)).collect();
    wait_for_watchdog(&state.watchdog_socket())?;
    results.push(stop_parent(&state.parent_socket()));
    results.push(cgroups.at(&state.default_cgroup()).destroy());
    results.push(crate::apparmor::unload_default());
    let failures: Vec<String> =
        results.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
    if !failures.is_empty() {
        return Err(RuntimeError::Failed(failures.join("; ")));
    }
    // A mount that stays is reported by the removal.
    let _ = rustix::mount::unmount(state.oci(), rustix::mount::UnmountFlags::DETACH);
    remove_tree(&state.sandboxes()).and_then(|()| remove_tree(&state.runtime()))
}

/// The process that holds the watchdog device ends with the last fenced pod. Killing it would reset the machine.
fn wait_for_watchdog(socket: &Path) -> Result<()> {
    let Some(channel) = Channel::connect(socket).at("connect to", socket)? else { return Ok(()) };
    let has_ended = is_readable(&channel, QUIT_TIMEOUT).at("read from", socket)?;
    let message = "a fenced pod has not stopped, so the watchdog may reset the machine: try again afterwards";
    if has_ended { Ok(()) } else { Err(RuntimeError::Failed(message.to_owned())) }
}

/// A parent that systemd runs ends successfully, and systemd removes its cgroups.
fn stop_parent(socket: &Path) -> Result<()> {
    let Some(channel) = Channel::connect(socket).at("connect to", socket)? else { return Ok(()) };
    // It may be ending by itself, now that it has no pods.
    if channel.send(&ParentRequest::Quit, &[]).is_ok() {
        is_readable(&channel, QUIT_TIMEOUT).at("read from", socket)?;
    }
    Ok(())
}
