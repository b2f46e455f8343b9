//! Freezes all pods that use some claims, so that their volumes can be copied as of one moment. Meanwhile no container
//! starts on those claims. A claim is named `NAMESPACE/NAME`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use litek8s_runtime::{Freeze, RuntimeError, Sandbox};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::freeze_lock::claims_of;
use crate::host::Host;
use crate::table::PodView;

/// How long a freeze waits for containers and commands that are being started, and for another freeze.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_DURATION: Duration = Duration::from_secs(600);

/// Why there is no consistent moment. Nothing is frozen any more.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FreezeError {
    #[error(
        "timed out after {WAIT_TIMEOUT:?} waiting for a container or a command to start, or for another freeze to finish"
    )]
    Busy,
    #[error("failed to freeze the pods: {0}")]
    Failed(#[from] RuntimeError),
    #[error("the pods were thawed at the time limit of {0:?}, before the copy was complete")]
    Expired(Duration),
    #[error("a pod was stopped or thawed before the copy was complete")]
    Interrupted,
}

/// Frozen pods. They are thawed at the deadline, and when this is dropped.
pub(crate) struct Frozen {
    deadline: Instant,
    thaw: oneshot::Sender<()>,
    outcome: JoinHandle<Result<Duration, FreezeError>>,
}

/// Returns when no process that has one of `claims` runs. They stand still for at most `timeout`.
pub(crate) async fn freeze(
    host: &Host,
    claims: &BTreeSet<String>,
    timeout: Duration,
) -> Result<Frozen, FreezeError> {
    let exclusive = tokio::time::timeout(WAIT_TIMEOUT, host.freezes.begin_freeze(claims)).await;
    let exclusive = exclusive.map_err(|_| FreezeError::Busy)?;
    let pods = users(host, claims);
    let no_execs = join_all(Vec::from_iter(sandboxes(&pods).map(Sandbox::hold_execs)));
    let no_execs = tokio::time::timeout(WAIT_TIMEOUT, no_execs).await.map_err(|_| FreezeError::Busy)?;
    let (timeout, start) = (timeout.min(MAX_DURATION), Instant::now());
    let freeze = Freeze::start(sandboxes(&pods).cloned().collect(), timeout).await?;
    drop(no_execs);
    let (deadline, (thaw, is_done)) = (start + timeout, oneshot::channel());
    // A task, so that probes and starts go on at the deadline even if the caller hangs in a disk.
    let outcome = tokio::spawn(async move {
        let _exclusive = exclusive;
        let is_complete = tokio::select! {
            biased;
            _ = is_done => true,
            () = freeze.ended() => false,
            () = tokio::time::sleep_until(deadline.into()) => false,
        };
        let pause = start.elapsed();
        match freeze.thaw().await && is_complete {
            true => Ok(pause),
            false if pause >= timeout => Err(FreezeError::Expired(timeout)),
            false => Err(FreezeError::Interrupted),
        }
    });
    Ok(Frozen { deadline, thaw, outcome })
}

impl Frozen {
    /// When the pods are thawed at the latest.
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Thaws the pods. If the freeze has held throughout, returns how long it was.
    pub(crate) async fn thaw(self) -> Result<Duration, FreezeError> {
        drop(self.thaw);
        self.outcome.await.unwrap_or(Err(FreezeError::Interrupted))
    }
}

fn users(host: &Host, claims: &BTreeSet<String>) -> Vec<Arc<PodView>> {
    let mut pods = host.table.all();
    pods.retain(|view| view.sandbox.is_some() && !claims_of(&view.pod).is_disjoint(claims));
    pods
}

fn sandboxes(pods: &[Arc<PodView>]) -> impl Iterator<Item = &Sandbox> {
    pods.iter().filter_map(|view| view.sandbox.as_ref())
}
