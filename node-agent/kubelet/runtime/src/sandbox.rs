//! The agent's handle on one pod's sandbox. Every operation can be repeated, and one that changes the sandbox runs to its
//! end even if its future is dropped.

mod bundle;
mod containers;
mod counters;
mod freeze;
mod inspect;
mod lease;
mod lifecycle;
mod rootfs;
mod streams;
mod sysctls;
mod user_namespace;
mod watch;

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

pub use freeze::Freeze;
pub use inspect::StartedWith;
pub use lease::Lease;
pub(crate) use lifecycle::remove_sandbox;
pub use streams::{Io, TerminalSize};

use crate::cgroup::Cgroup;
use crate::channel::Call;
use crate::error::{Context, Result, RuntimeError};
use crate::id_range::IdRange;
use crate::layout::{SandboxDir, write_json};
use crate::protocol::{Reply, Request};
use crate::runtime::Node;
use crate::{ContainerId, Qos, Resources, SandboxSpec, SandboxStats, SandboxStatus};

/// A pod's namespaces, cgroup and containers. Dropping it stops nothing.
#[derive(Debug, Clone)]
pub struct Sandbox(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    node: Arc<Node>,
    dir: SandboxDir,
    record: SandboxRecord,
    cgroup: Cgroup,
    state: Arc<watch::State>,
    /// Held while containers are added or removed, and while the sandbox is destroyed.
    changing: tokio::sync::Mutex<()>,
    /// From then on, the directory and the cgroup may be those of the pod's next sandbox.
    destroyed: AtomicBool,
    /// Whether it is part of a [`Freeze`].
    frozen: tokio::sync::watch::Sender<bool>,
    /// Read while the OCI runtime starts a command, which it refuses in a frozen container.
    exec_starts: tokio::sync::RwLock<()>,
    /// The task that keeps `state` current.
    _watcher: JoinSet<()>,
}

/// `sandbox.json`. It is written before anything that it helps to find.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct SandboxRecord {
    boot_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id_range: Option<IdRange>,
    /// Set if the OCI runtime is not the node's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    handler: Option<String>,
    cgroup: String,
    spec: SandboxSpec,
}

impl Sandbox {
    /// The pod's UID.
    pub fn uid(&self) -> &str {
        &self.0.dir.uid
    }

    /// What it was created with.
    pub fn spec(&self) -> &SandboxSpec {
        &self.0.record.spec
    }

    /// The path of its network namespace, while it is alive; `None` on the host's network.
    pub fn netns(&self) -> Option<PathBuf> {
        (!self.spec().host_network).then(|| self.0.dir.netns())
    }

    /// Opens its network namespace; `None` on the host's network. The path of [`netns`](Self::netns) names the supervisor's
    /// process id, so after the supervisor's end it may lead to the namespace of any other process. This never does.
    ///
    /// # Errors
    /// When the supervisor is gone.
    pub fn open_netns(&self) -> Result<Option<OwnedFd>> {
        let Some(link) = self.netns() else { return Ok(None) };
        let opened = std::fs::File::open(&link);
        // A supervisor that listens now has had its id all along, unless it is that of the pod's next sandbox.
        if !self.is_alive() || !watch::is_supervised(&self.0.dir)? {
            return Err(RuntimeError::SandboxDead);
        }
        Ok(Some(opened.at("open", &link)?.into()))
    }

    /// Its state, now and after every change.
    pub fn status(&self) -> tokio::sync::watch::Receiver<SandboxStatus> {
        self.0.state.subscribe()
    }

    /// Changes the requests and limits of the pod. Raise them before those of its containers, and lower them after.
    ///
    /// # Errors
    /// When the memory limit is below what is in use, or the kernel refuses a value.
    pub async fn update_pod(&self, resources: Resources) -> Result<()> {
        let _changing = self.0.changing.lock().await;
        self.ensure_alive()?;
        for (id, _) in self.0.state.snapshot().containers.iter().filter(|(_, record)| record.exit.is_some()) {
            // On cgroup v1, the CPU limit of an ended container would keep the pod's from falling below it.
            let _ = self.0.cgroup.child(id.as_str()).set(Resources::default());
        }
        self.0.cgroup.resize(resources)?;
        self.note_cpu_request(resources);
        let mut record = self.0.record.clone();
        record.spec.resources = resources;
        write_json(&self.0.dir.record(), &record)
    }

    /// The use of resources of the pod and of its running containers.
    ///
    /// # Errors
    /// When the pod's cgroup is gone.
    pub fn stats(&self) -> Result<SandboxStats> {
        let running =
            self.0.state.snapshot().containers.into_iter().filter(|(_, record)| record.exit.is_none());
        let containers = running
            .filter_map(|(id, _)| self.0.cgroup.child(id.as_str()).usage().ok().map(|usage| (id, usage)));
        Ok(SandboxStats { pod: self.0.cgroup.usage()?, containers: containers.collect() })
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.status().borrow().alive
    }

    pub(crate) fn is_destroyed(&self) -> bool {
        self.0.destroyed.load(Ordering::Acquire)
    }

    fn ensure_alive(&self) -> Result<()> {
        if self.is_alive() { Ok(()) } else { Err(RuntimeError::SandboxDead) }
    }

    fn ensure_running(&self, id: &ContainerId) -> Result<i32> {
        let record = self.0.state.snapshot().containers.remove(id).filter(|record| record.exit.is_none());
        record.map(|record| record.pid).ok_or_else(|| RuntimeError::NotRunning(id.clone()))
    }

    fn note_cpu_request(&self, resources: Resources) {
        if self.spec().qos == Qos::Burstable {
            self.0.node.set_burstable(self.uid(), Some(resources.cpu_request_millis.unwrap_or(0)));
        }
    }

    /// Sends a request to the supervisor, and returns the connection and the first answer unless that is a failure.
    async fn call(&self, request: &Request) -> Result<(Call, Reply, Vec<OwnedFd>)> {
        let is_exec = matches!(request, Request::Exec { .. });
        let _no_freeze = if is_exec { Some(self.admit_exec().await) } else { None };
        self.ensure_alive()?;
        let socket = self.0.dir.socket();
        let call =
            Call::send(&socket, request).at("connect to", &socket)?.ok_or(RuntimeError::SandboxDead)?;
        let (reply, fds) = call.next().await.at("read from", &socket)?.ok_or(RuntimeError::SandboxDead)?;
        match (reply, request) {
            (Reply::Failed { message }, _) => Err(RuntimeError::Failed(message)),
            (Reply::NotRunning, Request::Exec { id, .. } | Request::Attach { id, .. }) => {
                Err(RuntimeError::NotRunning(id.clone()))
            }
            (reply, _) => Ok((call, reply, fds)),
        }
    }

    /// Sends a request that is answered with the new state, and publishes that.
    async fn change(&self, request: &Request) -> Result<()> {
        let (_, reply, _) = self.call(request).await?;
        let Reply::Status(snapshot) = reply else { return Err(unexpected(&reply)) };
        self.0.state.publish(snapshot, true);
        Ok(())
    }
}

/// Waits for the answer `Done` from `socket`. A refusal is [`RuntimeError::Failed`].
async fn expect_done(call: Option<&Call>, socket: &Path, timeout: Duration) -> Result<()> {
    let call = call.ok_or(io::ErrorKind::ConnectionRefused).at("connect to", socket)?;
    let answer = tokio::time::timeout(timeout, call.next()).await.at("read from", socket)?;
    match answer.at("read from", socket)?.ok_or(io::ErrorKind::UnexpectedEof).at("read from", socket)? {
        (Reply::Done, _) => Ok(()),
        (Reply::Failed { message }, _) => Err(RuntimeError::Failed(message)),
        (other, _) => Err(unexpected(&other)),
    }
}

fn unexpected(reply: &Reply) -> RuntimeError {
    RuntimeError::Failed(format!("the pod's supervisor answered {reply:?}"))
}
