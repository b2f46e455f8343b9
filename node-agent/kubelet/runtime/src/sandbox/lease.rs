//! The agent's side of a fence: gives a sandbox a lease, and extends it. The lease outlives the agent.

use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::{Sandbox, expect_done, unexpected};
use crate::BootTime;
use crate::channel::{Call, UNKNOWN_MESSAGE};
use crate::error::{Context, Result, RuntimeError};
use crate::lease_timer::LeaseTimer;
use crate::protocol::{ParentRequest, Request, WatchdogRequest};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The right of a sandbox to run. At its end all its processes are killed, and the sandbox is dead. Dropping this
/// changes nothing.
#[derive(Debug)]
pub struct Lease {
    sandbox: Sandbox,
    timer: LeaseTimer,
    /// A pidfd of the fence's process.
    fence: OwnedFd,
}

impl Sandbox {
    /// Gives it a lease, or extends the one that it has. The `volumes` of the first call are flushed when it expires.
    /// `None` if the supervisor is of a version without leases.
    ///
    /// # Errors
    /// When the supervisor fails or does not answer. The sandbox may have the lease all the same.
    pub async fn lease(&self, until: BootTime, volumes: Vec<PathBuf>) -> Result<Option<Lease>> {
        let request = Request::Lease { until, volumes };
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, self.call(&request)).await;
        let (_, reply, fds) = match answer.context("reach the pod's supervisor")? {
            Err(RuntimeError::Failed(message)) if message.contains(UNKNOWN_MESSAGE) => return Ok(None),
            answer => answer?,
        };
        let [timer, fence] = fds.try_into().map_err(|_| unexpected(&reply))?;
        let lease = Lease { sandbox: self.clone(), timer: LeaseTimer(timer), fence };
        lease.set_end(until)?;
        Ok(Some(lease))
    }

    /// Whether its supervisor has reported a lease, such as one from an earlier agent.
    pub fn has_lease(&self) -> bool {
        self.is_alive() && self.0.state.snapshot().has_lease
    }

    /// Whether `other` is this sandbox, and not an earlier or later one of its pod.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Lease {
    /// Whose it is.
    pub fn sandbox(&self) -> &Sandbox {
        &self.sandbox
    }

    /// Whether its end has come.
    pub fn has_expired(&self) -> bool {
        self.timer.has_expired()
    }

    /// Moves its end, unless that has come.
    ///
    /// # Errors
    /// When the kernel refuses the time.
    pub fn set_end(&self, until: BootTime) -> Result<()> {
        if self.has_expired() { Ok(()) } else { self.timer.set(until).context("set the lease's timer") }
    }

    /// Has `device` reset the machine, unless the sandbox has ended within `timeout` after the end of its lease.
    ///
    /// # Errors
    /// [`RuntimeError::Failed`] says why the device cannot be used. After any other error, try again.
    pub async fn add_watchdog(&self, device: &Path, timeout: Duration) -> Result<()> {
        let node = &self.sandbox.0.node;
        let _one_at_a_time = node.watchdog.lock().await;
        let cgroup = self.sandbox.0.cgroup.path().to_owned();
        let request = WatchdogRequest { device: device.to_owned(), timeout, cgroup };
        let (fds, mut socket) = ([self.timer.as_fd(), self.fence.as_fd()], node.state.watchdog_socket());
        let mut call = Call::send_with(&socket, &request, &fds).at("connect to", &socket)?;
        if call.is_none() {
            node.ensure_parent().await?;
            socket = node.state.parent_socket();
            call = Call::send_with(&socket, &ParentRequest::Watchdog(request), &fds)
                .at("connect to", &socket)?;
        }
        expect_done(call.as_ref(), &socket, ANSWER_TIMEOUT).await
    }

    /// Lets the sandbox run without a lease.
    ///
    /// # Errors
    /// When the supervisor does not answer.
    pub async fn remove(&self) -> Result<()> {
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, self.sandbox.change(&Request::RemoveLease)).await;
        answer.context("reach the pod's supervisor")?
    }
}
