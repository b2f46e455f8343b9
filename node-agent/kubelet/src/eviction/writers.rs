//! Freezes, evicts and if necessary kills the pods that fill a disk. Critical pods are left alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use litek8s_runtime::Freeze;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::forecast::{Outlook, step};
use super::{EVICTION_TIMEOUT, claims, request_eviction};
use crate::disk_source::Source;
use crate::host::Host;
use crate::pod::{is_critical, name, uid};
use crate::table::PodView;

/// The seconds in which a writer can close its files.
const GRACE_PERIOD: i64 = 10;
/// During that time, the disk may lose the threshold divided by this.
const GRACE_DIVISOR: u64 = 4;
/// After this time a pod is thawed in any case.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(30);

/// The freeze of one pod.
struct Pause {
    since: Instant,
    thaw: CancellationToken,
    task: AbortOnDropHandle<()>,
}

/// A pod that was evicted, and has not ended yet.
struct Ending {
    since: Instant,
    /// What the disk had left then.
    available: u64,
    is_killed: bool,
}

/// The pods of one disk that are being stopped, by UID.
pub(super) struct Writers {
    host: Arc<Host>,
    frozen: BTreeMap<String, Pause>,
    ending: BTreeMap<String, Ending>,
}

impl Writers {
    pub(super) fn new(host: Arc<Host>) -> Self {
        Self { host, frozen: BTreeMap::new(), ending: BTreeMap::new() }
    }

    /// The pods that can write to a source, and were not evicted yet.
    pub(super) fn of(&self, source: &Source) -> Vec<Arc<PodView>> {
        let mut pods = self.host.table.all();
        pods.retain(|view| {
            let writes = match source {
                Source::Claim(_) | Source::HostPath(_) => {
                    claims::written(&view.pod).any(|(_, it)| it == *source)
                }
                Source::Pod(own) => uid(&view.pod) == own && !is_critical(&view.pod),
            };
            writes
                && view.sandbox.is_some()
                && !view.progress.finished
                && !self.ending.contains_key(uid(&view.pod))
        });
        pods
    }

    /// Freezes the pods of these sources, and thaws all others.
    pub(super) fn freeze_only(&mut self, sources: &BTreeSet<Source>) {
        let pods = sources.iter().flat_map(|source| self.of(source)).filter(|view| !view.progress.stopped);
        let wanted: BTreeMap<_, _> = pods.map(|view| (uid(&view.pod).to_owned(), view)).collect();
        // A pod is not frozen again before its last thaw is complete, which would otherwise end the new freeze.
        self.frozen.retain(|pod, pause| {
            if !wanted.contains_key(pod) {
                pause.thaw.cancel();
            }
            !(pause.thaw.is_cancelled() && pause.task.is_finished())
        });
        for (pod, view) in wanted {
            self.frozen.entry(pod).or_insert_with(|| {
                let thaw = CancellationToken::new();
                let task =
                    AbortOnDropHandle::new(tokio::spawn(freeze(self.host.clone(), view, thaw.clone())));
                Pause { since: Instant::now(), thaw, task }
            });
        }
    }

    /// Evicts a pod. It gets its stop signal only if the disk has room for what it may write until it reacts.
    pub(super) fn evict(&mut self, view: &PodView, message: String, outlook: Outlook) {
        let pause = self.frozen.get(uid(&view.pod));
        let is_killed = !outlook.has_room_to_stop(pause.map_or(Duration::ZERO, |it| it.since.elapsed()));
        request_eviction(view, message, true, if is_killed { 0 } else { GRACE_PERIOD });
        if is_killed {
            kill(view);
        }
        let ending = Ending { since: Instant::now(), available: outlook.available, is_killed };
        self.ending.insert(uid(&view.pod).to_owned(), ending);
    }

    /// Ends the grace period of the evicted pods if the disk goes on filling.
    pub(super) fn enforce(&mut self, outlook: Outlook) {
        for view in self.host.table.all() {
            let Some(ending) = self.ending.get_mut(uid(&view.pod)).filter(|it| !it.is_killed) else {
                continue;
            };
            let loss = ending.available.saturating_sub(outlook.available);
            ending.is_killed = loss > outlook.threshold / GRACE_DIVISOR
                || (loss > step(outlook.threshold) && !outlook.has_room_to_stop(Duration::ZERO));
            if ending.is_killed {
                kill(&view);
            }
        }
    }

    /// Forgets the evicted pods whose files are gone, and those that cannot be killed.
    pub(super) fn forget_ended(&mut self) {
        let table = self.host.table.subscribe();
        self.ending.retain(|pod, ending| {
            ending.since.elapsed() < EVICTION_TIMEOUT
                && table.borrow().get(pod).is_some_and(|view| !view.progress.finished)
        });
    }

    pub(super) fn are_ending(&self) -> bool {
        !self.ending.is_empty()
    }

    /// Whether an evicted pod is in its grace period.
    pub(super) fn may_write(&self) -> bool {
        self.ending.values().any(|ending| !ending.is_killed)
    }
}

/// The worker would first thaw the pod for its stop signal, and then wait for two seconds.
fn kill(view: &PodView) {
    let Some(sandbox) = view.sandbox.as_ref().filter(|_| !view.progress.stopped) else { return };
    sandbox.kill();
    tracing::warn!(
        pod = name(&view.pod),
        "killed an evicted pod, because its disk has no room for a grace period"
    );
}

async fn freeze(host: Arc<Host>, view: Arc<PodView>, thaw: CancellationToken) {
    // A backup's freeze must not overlap with this one. If it has begun, the pod stands still anyway.
    let Some(_no_backup) = host.freezes.begin_start(&view.pod).now_or_never() else { return };
    tracing::info!(
        pod = name(&view.pod),
        "freezing pod until its files are measured, because a disk is filling"
    );
    match Freeze::start(view.sandbox.iter().cloned().collect(), FREEZE_TIMEOUT).await {
        Ok(freeze) => {
            thaw.run_until_cancelled(freeze.ended()).await;
            freeze.thaw().await;
        }
        Err(error) => {
            tracing::warn!(pod = name(&view.pod), %error, "failed to freeze pod, so it keeps writing")
        }
    }
}
