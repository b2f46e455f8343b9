//! Creates, adopts and destroys a sandbox. An agent may die at any step: what it leaves is adopted or removed by the next.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustix::process::{PidfdFlags, Signal};
use tokio::task::JoinSet;

use super::watch::{self, State};
use super::{Inner, Sandbox, SandboxRecord, bundle, unexpected, user_namespace};
use crate::cgroup::Cgroup;
use crate::channel::{Call, Channel, is_readable};
use crate::error::{Context, Result, RuntimeError, blocking, uninterrupted};
use crate::layout::{
    SandboxDir, create_private_dir, names, read_json, remove_mount_point, remove_tree, write_json,
};
use crate::protocol::{ParentRequest, Reply, Request, Setup};
use crate::runtime::Node;
use crate::{ContainerId, SandboxConfig, in_memory};

/// How long adoption waits for a supervisor's answer, and so for a container that the last agent was starting.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a supervisor to answer, or to end after `SIGKILL`.
const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Sandbox {
    pub(crate) async fn create(node: &Arc<Node>, config: SandboxConfig, oci_runtime: &Path) -> Result<Self> {
        let spec = config.spec;
        node.ensure_parent().await?;
        let dir = node.state.sandbox(&spec.uid);
        let cgroup = node.root().class(spec.qos).child(&format!("pod{}", spec.uid));
        let mut record = SandboxRecord {
            boot_id: node.boot_id.clone(),
            id_range: None,
            handler: config.handler,
            cgroup: cgroup.path().to_owned(),
            spec,
        };
        if config.user_namespace {
            let dir = dir.clone();
            record = blocking(move || user_namespace::allocate(&dir, record)).await?;
        }
        let setup = Setup {
            dir: dir.clone(),
            spec: record.spec.clone(),
            cgroup: record.cgroup.clone(),
            oci_runtime: oci_runtime.to_owned(),
            separate_start: record.handler.is_some(),
            program: node.program.clone(),
            rotation: node.rotation,
            id_range: record.id_range,
        };
        let created = async {
            let (dir, record, pids) = (dir.clone(), record.clone(), node.pod_pids_limit);
            blocking(move || {
                create_private_dir(&dir.containers())?;
                write_json(&dir.record(), &record)?;
                cgroup.create_inner()?;
                cgroup.set_max_pids(pids)?;
                cgroup.limit_huge_pages(&config.huge_pages)?;
                cgroup.set_first(record.spec.resources)
            })
            .await?;
            spawn_supervisor(node, setup).await
        };
        if let Err(error) = created.await {
            if let Err(error) = remove(node, &dir).await {
                tracing::warn!(uid = dir.uid, %error, "failed to remove an unfinished sandbox, continuing");
            }
            return Err(error);
        }
        let sandbox = Self::new(node, dir, record, Arc::new(State::new()));
        // The first snapshot has the pause process, which the first container needs.
        if sandbox.spec().share_pid {
            sandbox.change(&Request::Settle).await?;
        }
        Ok(sandbox)
    }

    /// The sandbox that is on disk for `uid`. One of another boot, or without a record, is removed.
    pub(crate) async fn adopt(node: &Arc<Node>, uid: &str) -> Result<Option<Self>> {
        let dir = node.state.sandbox(uid);
        if !dir.path().exists() {
            return Ok(None);
        }
        let Some(record) =
            read_json::<SandboxRecord>(&dir.record())?.filter(|record| record.boot_id == node.boot_id)
        else {
            if let Err(error) = remove(node, &dir).await {
                tracing::warn!(uid, %error, "failed to remove a sandbox of another boot, continuing");
            }
            return Ok(None);
        };
        let state = Arc::new(State::new());
        if !watch::is_supervised(&dir)? {
            watch::settle_dead(&dir, &node.cgroups.at(&record.cgroup), &state).await?;
        }
        let sandbox = Self::new(node, dir, record, state);
        sandbox.thaw();
        if !matches!(tokio::time::timeout(SETTLE_TIMEOUT, sandbox.change(&Request::Settle)).await, Ok(Ok(())))
        {
            // One pod must not keep the others from being adopted. The watcher goes on waiting for an answer.
            if sandbox.0.state.snapshot().generation == 0 {
                tracing::warn!(uid, "failed to reach a pod's supervisor, using its files until it answers");
                watch::publish_written(&sandbox.0.dir, &sandbox.0.state).await?;
            }
        } else if let Err(error) = sandbox.remove_unstarted().await {
            tracing::warn!(uid, %error, "failed to remove an unfinished container, continuing");
        }
        for id in names(&sandbox.0.dir.containers()).unwrap_or_default() {
            in_memory::move_config(&sandbox.0.dir, &ContainerId(id));
        }
        Ok(Some(sandbox))
    }

    /// Empties the OCI runtime's directory, unless a sandbox of this boot uses it. What 0.4.0 has kept on the disk was
    /// never synced: the runtime would refuse the names of former containers, and load empty seccomp filters.
    pub(crate) fn remove_stale_oci_state(node: &Node) -> Result<()> {
        for uid in names(&node.state.sandboxes())? {
            let record = read_json::<SandboxRecord>(&node.state.sandbox(&uid).record())?;
            if record.is_some_and(|record| record.boot_id == node.boot_id) {
                return Ok(());
            }
        }
        let oci = node.state.oci();
        names(&oci)?.iter().try_for_each(|name| remove_tree(&oci.join(name)))
    }

    fn new(node: &Arc<Node>, dir: SandboxDir, record: SandboxRecord, state: Arc<State>) -> Self {
        let (sender, receiver) = tokio::sync::oneshot::channel::<Weak<Inner>>();
        let mut watcher = JoinSet::new();
        let watched = (dir.clone(), Arc::clone(&state));
        watcher.spawn(async move {
            let Ok(inner) = receiver.await else { return };
            watch::follow(&watched.0, &watched.1).await;
            while let Some(inner) = inner.upgrade() {
                let Err(error) = Self(inner).supervisor_ended().await else { return };
                tracing::warn!(
                    uid = watched.0.uid,
                    %error,
                    retry = true,
                    "failed to stop a pod whose supervisor is gone, retrying"
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });
        let sandbox = Self(Arc::new(Inner {
            node: Arc::clone(node),
            dir,
            cgroup: node.cgroups.at(&record.cgroup),
            record,
            state,
            changing: tokio::sync::Mutex::default(),
            destroyed: AtomicBool::new(false),
            frozen: tokio::sync::watch::Sender::default(),
            exec_starts: tokio::sync::RwLock::default(),
            _watcher: watcher,
        }));
        // The watcher cannot have ended: it waits for this.
        let _ = sender.send(Arc::downgrade(&sandbox.0));
        sandbox.note_cpu_request(sandbox.spec().resources);
        sandbox
    }

    async fn supervisor_ended(&self) -> Result<()> {
        let _changing = self.0.changing.lock().await;
        if self.is_alive() {
            watch::settle_dead(&self.0.dir, &self.0.cgroup, &self.0.state).await
        } else {
            Ok(())
        }
    }

    /// Removes the bundles that an agent made or kept without the supervisor knowing of a container.
    async fn remove_unstarted(&self) -> Result<()> {
        let known = self.0.state.snapshot().containers;
        for id in
            names(&self.0.dir.containers())?.into_iter().map(ContainerId).filter(|id| !known.contains_key(id))
        {
            self.remove_bundle(&id).await?;
        }
        Ok(())
    }

    /// Kills all its processes without a grace period, and removes its mounts, cgroups and files. Logs stay.
    ///
    /// # Errors
    /// When a process does not end or a part cannot be removed. Call it again then.
    pub async fn destroy(&self) -> Result<()> {
        let this = self.clone();
        uninterrupted(async move {
            let _changing = this.0.changing.lock().await;
            if !this.is_destroyed() {
                remove(&this.0.node, &this.0.dir).await?;
                this.0.node.set_burstable(this.uid(), None);
                this.0.state.publish_dead(this.0.state.snapshot());
                this.0.destroyed.store(true, Ordering::Release);
            }
            Ok(())
        })
        .await
    }
}

async fn spawn_supervisor(node: &Node, setup: Setup) -> Result<()> {
    let socket = node.state.parent_socket();
    let ended = || RuntimeError::Failed("the pod-supervisor exited while creating the sandbox".to_owned());
    let call = Call::send(&socket, &ParentRequest::Spawn(Box::new(setup)))
        .at("connect to", &socket)?
        .ok_or_else(ended)?;
    let answer = tokio::time::timeout(SUPERVISOR_TIMEOUT, call.next()).await.at("read from", &socket)?;
    match answer.at("read from", &socket)?.ok_or_else(ended)? {
        (Reply::Done, _) => Ok(()),
        (Reply::Failed { message }, _) => Err(RuntimeError::Failed(message)),
        (other, _) => Err(unexpected(&other)),
    }
}

async fn remove(node: &Node, dir: &SandboxDir) -> Result<()> {
    let (dir, cgroups) = (dir.clone(), node.cgroups.clone());
    blocking(move || remove_sandbox(&dir, &cgroups)).await
}

/// Removes a sandbox in whatever state. The record goes last, so that a failed attempt can be repeated. Blocks.
pub(crate) fn remove_sandbox(dir: &SandboxDir, cgroups: &Cgroup) -> Result<()> {
    if !dir.path().is_dir() {
        return remove_mount_point(&dir.path());
    }
    kill_supervisor(&dir.socket())?;
    if let Some(record) = read_json::<SandboxRecord>(&dir.record())? {
        cgroups.at(&record.cgroup).destroy()?;
        if record.id_range.is_some() {
            remove_tree(&dir.staging())?;
        }
    }
    for id in names(&dir.containers())? {
        bundle::remove(dir, &ContainerId(id))?;
    }
    for mount in [dir.netns(), dir.shm(), dir.pause()] {
        remove_mount_point(&mount)?;
    }
    remove_tree(&dir.path())
}

/// Kills the process that listens at `socket`, and waits for its end. No stored process id is trusted.
fn kill_supervisor(socket: &Path) -> Result<()> {
    let Some(channel) = Channel::connect(socket).at("connect to", socket)? else { return Ok(()) };
    let pid = rustix::net::sockopt::socket_peercred(&channel).at("identify the process at", socket)?.pid;
    let Ok(process) = rustix::process::pidfd_open(pid, PidfdFlags::empty()) else { return Ok(()) };
    // While the connection stands, the id is still the supervisor's. Its group has the OCI runtime too.
    if !is_readable(&channel, Duration::ZERO).at("read from", socket)? {
        let _ = rustix::process::kill_process_group(pid, Signal::KILL);
    }
    if is_readable(&process, SUPERVISOR_TIMEOUT).context("wait for the supervisor")? {
        Ok(())
    } else {
        Err(RuntimeError::Failed(format!("the pod's supervisor, process {pid}, did not exit")))
    }
}
