//! The agent's side of a freeze. A process of the parent thaws if the agent dies, the agent if that process dies, and
//! the next agent if both do.

use std::time::Duration;

use tokio::sync::{RwLockReadGuard, RwLockWriteGuard};

use super::{Sandbox, expect_done};
use crate::channel::Call;
use crate::error::{Context, Result};
use crate::protocol::ParentRequest;

/// How long the freezing process may take beyond its deadline.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Sandboxes whose processes stand still. Dropping it thaws them.
#[derive(Debug)]
pub struct Freeze {
    sandboxes: Vec<Sandbox>,
    /// The connection to the freezing process. Without a sandbox there is none.
    call: Option<Call>,
}

impl Freeze {
    /// Freezes sandboxes of one node for at most `timeout`, and returns when all their processes are frozen. Until its end
    /// the caller starts no container in them, and no other freeze of them.
    ///
    /// # Errors
    /// When the kernel has no freezer, or a process did not freeze in time. Nothing is frozen then.
    pub async fn start(mut sandboxes: Vec<Sandbox>, timeout: Duration) -> Result<Self> {
        sandboxes.retain(|sandbox| !sandbox.processes().is_empty());
        let mut freeze = Self { sandboxes, call: None };
        let Some(node) = freeze.sandboxes.first().map(|first| &first.0.node) else { return Ok(freeze) };
        node.ensure_parent().await?;
        freeze.sandboxes.iter().for_each(|sandbox| _ = sandbox.0.frozen.send_replace(true));
        let cgroups = freeze.sandboxes.iter().map(|sandbox| sandbox.0.cgroup.path().to_owned()).collect();
        let socket = node.state.parent_socket();
        let call =
            Call::send(&socket, &ParentRequest::Freeze { cgroups, timeout }).at("connect to", &socket)?;
        expect_done(call.as_ref(), &socket, timeout.saturating_add(ANSWER_TIMEOUT)).await?;
        freeze.call = call;
        Ok(freeze)
    }

    /// Completes at the deadline, or when the freezing process has died. Call [`Freeze::thaw`] then. Cancel-safe.
    pub async fn ended(&self) {
        match &self.call {
            Some(call) => drop(call.next().await),
            None => std::future::pending().await,
        }
    }

    /// Thaws, and returns whether all were frozen until now.
    pub async fn thaw(mut self) -> bool {
        // Nothing freezes a cgroup again, so one that is frozen has been so throughout.
        let has_held = self.sandboxes.iter().all(|sandbox| sandbox.0.cgroup.is_frozen());
        let call = self.call.take();
        drop(self);
        if let Some(call) = call {
            // Its own thaw must not fall into the next freeze.
            call.shut_down();
            drop(tokio::time::timeout(ANSWER_TIMEOUT, call.next()).await);
        }
        has_held
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        self.sandboxes.iter().for_each(Sandbox::thaw);
    }
}

impl Sandbox {
    /// The IDs of the processes of all its containers.
    pub fn processes(&self) -> Vec<u32> {
        let all = if self.is_destroyed() { Vec::new() } else { self.0.cgroup.processes() };
        all.into_iter().map(|pid| pid.as_raw_pid().unsigned_abs()).collect()
    }

    /// Sends `SIGKILL` to all its processes, so that frozen ones never run again. No container can start in it afterwards.
    pub fn kill(&self) {
        if !self.is_destroyed() {
            self.0.cgroup.kill();
        }
    }

    /// Waits for the end of a [`Freeze`], if there is one.
    pub async fn thawed(&self) {
        drop(self.0.frozen.subscribe().wait_for(|frozen| !frozen).await);
    }

    /// Waits for the commands that are being started, which a [`Freeze`] would make fail. No other starts until the guard
    /// is dropped.
    pub async fn hold_execs(&self) -> RwLockWriteGuard<'_, ()> {
        self.0.exec_starts.write().await
    }

    /// Waits until it is neither frozen nor about to be. [`Self::hold_execs`] then waits for the guard.
    pub(super) async fn admit_exec(&self) -> RwLockReadGuard<'_, ()> {
        loop {
            self.thawed().await;
            let guard = self.0.exec_starts.read().await;
            if !*self.0.frozen.borrow() {
                return guard;
            }
        }
    }

    /// The result of an `attempt` that no [`Freeze`] has overlapped. One that is overlapped is dropped, and made again.
    pub async fn between_freezes<F: Future>(&self, attempt: impl Fn() -> F) -> F::Output {
        let mut frozen = self.0.frozen.subscribe();
        loop {
            drop(frozen.wait_for(|frozen| !frozen).await);
            tokio::select! {
                biased;
                _ = frozen.changed() => {}
                output = attempt() => return output,
            }
        }
    }

    /// Ends its part in a freeze, if it has one.
    pub(super) fn thaw(&self) {
        self.0.cgroup.thaw();
        self.0.frozen.send_if_modified(std::mem::take);
    }
}
