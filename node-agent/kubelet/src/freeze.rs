//! Freezes all pods that use some claims, so that their volumes can be copied as of one moment. Meanwhile no container
//! starts on those claims. A claim is named `NAMESPACE/NAME`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use litek8s_podspec::claim_name;
use litek8s_runtime::{Freeze, RuntimeError, Sandbox};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::host::Host;
use crate::pod::{name, namespace, pod_spec};
use crate::table::PodView;

/// How long a freeze waits for containers that are being started, and for another freeze.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_DURATION: Duration = Duration::from_secs(600);

/// Why there is no consistent moment. Nothing is frozen any more.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FreezeError {
    #[error("a container's start or another freeze has kept the pods busy for {WAIT_TIMEOUT:?}")]
    Busy,
    #[error("failed to freeze the pods: {0}")]
    Failed(#[from] RuntimeError),
    #[error("the pods were thawed at the limit of {0:?}, before the copy was complete")]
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
    let (pods, timeout, start) = (users(host, claims), timeout.min(MAX_DURATION), Instant::now());
    let freeze = Freeze::start(sandboxes(&pods).cloned().collect(), timeout).await?;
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

fn claims_of(pod: &Pod) -> BTreeSet<String> {
    let claims = pod_spec(pod).volumes.iter().flatten().filter_map(|volume| claim_name(name(pod), volume));
    claims.map(|claim| format!("{}/{claim}", namespace(pod))).collect()
}

/// Keeps a freeze apart from the starts on its claims, and from other freezes, with which it could share a pod.
#[derive(Default)]
pub(crate) struct FreezeLock(watch::Sender<Vec<Holder>>);

#[derive(Clone, PartialEq)]
struct Holder {
    is_freeze: bool,
    claims: BTreeSet<String>,
}

/// A hold on the [`FreezeLock`].
pub(crate) struct Guard {
    holders: watch::Sender<Vec<Holder>>,
    own: Holder,
}

impl FreezeLock {
    /// Waits until no claim of `pod` is frozen, and keeps it so.
    pub(crate) async fn begin_start(&self, pod: &Pod) -> Guard {
        let claims = claims_of(pod);
        let own = Holder { is_freeze: false, claims: claims.clone() };
        self.acquire(own, |other| other.is_freeze && !other.claims.is_disjoint(&claims)).await
    }

    /// Holds back new starts at once, so that a container that keeps crashing cannot keep the freeze waiting.
    async fn begin_freeze(&self, claims: &BTreeSet<String>) -> Guard {
        let guard =
            self.acquire(Holder { is_freeze: true, claims: claims.clone() }, |other| other.is_freeze).await;
        let is_quiet =
            |all: &Vec<Holder>| all.iter().all(|other| other.is_freeze || other.claims.is_disjoint(claims));
        drop(self.0.subscribe().wait_for(is_quiet).await);
        guard
    }

    async fn acquire(&self, own: Holder, excludes: impl Fn(&Holder) -> bool) -> Guard {
        let mut changes = self.0.subscribe();
        let add = |holders: &mut Vec<Holder>| {
            let is_free = !holders.iter().any(&excludes);
            holders.extend(is_free.then(|| own.clone()));
            is_free
        };
        while !self.0.send_if_modified(add) {
            // The sender is borrowed, so the channel cannot close.
            let _ = changes.changed().await;
        }
        Guard { holders: self.0.clone(), own }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.holders.send_modify(|holders| {
            if let Some(at) = holders.iter().position(|holder| *holder == self.own) {
                holders.swap_remove(at);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::pod;

    #[test]
    fn a_freeze_waits_for_starts_on_its_claims_and_holds_back_only_those() {
        let user = |claim| {
            pod(
                json!({"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]}),
            )
        };
        let (lock, database, other) = (FreezeLock::default(), user("data"), user("photos"));
        let (claims, starting) = (claims_of(&database), lock.begin_start(&database).now_or_never().unwrap());
        let mut freeze = Box::pin(lock.begin_freeze(&claims));
        assert!((&mut freeze).now_or_never().is_none());
        let mut next = Box::pin(lock.begin_start(&database));
        assert!((&mut next).now_or_never().is_none());
        drop(starting);
        let frozen = freeze.now_or_never().unwrap();
        assert!((&mut next).now_or_never().is_none() && lock.begin_start(&other).now_or_never().is_some());
        assert!(lock.begin_freeze(&claims_of(&other)).now_or_never().is_none());
        drop(frozen);
        assert!(next.now_or_never().is_some());
    }
}
