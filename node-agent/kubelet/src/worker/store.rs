//! When a pod's checkpoint reaches the disk. Each step is appended, and survives the agent. A sync at each step would be
//! most of a pod's start, so a worker waits for one only where a power cut would run something that must not run again,
//! or give two runs the same restart count, and with it the same ID and log file.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use litek8s_pod_worker::Action;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::actions::Done;
use super::{Worker, status_patch};
use crate::checkpoint::{self, Checkpoint};
use crate::pod::{pod_spec, uid};

/// The least time between two syncs that nothing waits for.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a checkpoint that could not be written is written again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// What the disk has of a pod.
#[derive(Default)]
pub(super) struct Stored {
    /// The last version of its checkpoint.
    encoded: Vec<u8>,
    /// Whether the pod's termination was synced.
    is_terminating: bool,
    /// Whether the last write has failed.
    is_outdated: bool,
    sync_due: Arc<Notify>,
}

impl Stored {
    /// When the worker has to store its state although nothing has changed.
    pub(super) fn retry_in(&self) -> Option<Duration> {
        self.is_outdated.then_some(RETRY_INTERVAL)
    }
}

impl Worker {
    /// Stores the state that leads to `actions`. A failure stops nothing: on a full disk pods must still be able to end.
    pub(super) async fn store(&mut self, status: &PodStatus, actions: &[Action]) {
        self.volumes.objects().set_pod(self.desired.pod.clone(), self.preassigned);
        let mut pod = Pod::clone(&self.desired.pod);
        pod.status = Some(status_patch::merge(pod.status.as_ref(), status));
        let saved = Box::new(Checkpoint::new(pod, self.state.clone(), self.preassigned));
        let Ok(encoded) = serde_json::to_vec(&saved) else { return };
        if encoded == self.stored.encoded && !self.stored.is_outdated {
            return;
        }
        let ends = self.state.is_terminating() && !self.stored.is_terminating;
        let runs_once = pod_spec(&self.desired.pod).restart_policy.as_deref() == Some("Never");
        let must_be_counted = |action: &Action| matches!(action, Action::Start { restart_count, .. } if runs_once || *restart_count > 0);
        let needs_sync = ends || self.stored.is_outdated || actions.iter().any(must_be_counted);
        let directory = self.host.pod_dir(uid(&self.desired.pod));
        let write = move || {
            saved.append(&directory)?;
            if needs_sync { checkpoint::sync(&directory) } else { Ok(()) }
        };
        match spawn_blocking(write).await {
            Ok(Ok(())) => {
                (self.stored.encoded, self.stored.is_terminating) = (encoded, self.state.is_terminating());
                self.stored.is_outdated = false;
            }
            Ok(Err(error)) => {
                if !std::mem::replace(&mut self.stored.is_outdated, true) {
                    tracing::warn!(
                        pod = self.name(),
                        %error,
                        retry = true,
                        "failed to write pod checkpoint, retrying"
                    );
                }
            }
            Err(_shutting_down) => {}
        }
        let is_starting = self.state.starting().next().is_some() || self.state.instances().next().is_none();
        if !is_starting && !self.state.is_terminating() {
            self.stored.sync_due.notify_one();
        }
    }

    /// The task that syncs the files of a pod whose containers have started.
    pub(super) fn sync_in_background(&self) -> impl Future<Output = Done> + use<> {
        let (due, objects) = (self.stored.sync_due.clone(), self.volumes.objects().clone());
        let (pod, directory) = (self.name(), self.host.pod_dir(uid(&self.desired.pod)));
        let following = objects.clone();
        let syncing = async move {
            loop {
                due.notified().await;
                let directory = directory.clone();
                let own = spawn_blocking(move || checkpoint::sync(&directory));
                let synced = objects.sync().await.and(own.await.unwrap_or(Ok(())));
                if let Err(error) = crate::disk::absent(synced) {
                    tracing::warn!(pod, %error, "failed to sync pod checkpoint; after a power failure, the pod may have to wait for a server");
                }
                tokio::time::sleep(SYNC_INTERVAL).await;
            }
        };
        async move {
            tokio::select! {
                done = syncing => done,
                never = following.follow_key() => match never {},
            }
        }
    }
}
