//! The node's volumes, and what pods want of each. The manager writes the wishes, and a volume's worker the results. No
//! lock is held while anything waits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use litek8s_client::Client;
use tokio::sync::{Notify, watch};

use crate::csi::error::Error;
use crate::csi::names::{Root, VolumeId};
use crate::csi::node::in_use::InUse;
use crate::csi::plan::Goal;
use crate::csi::record::Record;
use crate::csi::registry::Registry;
use crate::csi::request::Request;
use crate::csi::stats::StatsCache;
use crate::csi::store::Store;

/// What the manager and all workers share.
pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) root: Root,
    pub(crate) store: Store,
    pub(crate) registry: Registry,
    pub(crate) in_use: InUse,
    pub(crate) table: Table,
}

/// Each entry has exactly one worker. Targets are added, and entries removed, only under the lock.
#[derive(Default)]
pub(crate) struct Table(Mutex<BTreeMap<VolumeId, Arc<Entry>>>);

impl Table {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<VolumeId, Arc<Entry>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn targets_of(&self, pod_uid: &str) -> Vec<(Arc<Entry>, PathBuf, Target)> {
        let mut found = Vec::new();
        for entry in self.lock().values() {
            for (path, target) in
                entry.targets.borrow().iter().filter(|(_, target)| target.pod_uid == pod_uid)
            {
                found.push((entry.clone(), path.clone(), target.clone()));
            }
        }
        found
    }
}

#[derive(Default)]
pub(crate) struct Entry {
    /// By path. One that is unpublished as wanted is removed.
    pub(crate) targets: watch::Sender<BTreeMap<PathBuf, Target>>,
    /// The worker's record after its last step.
    pub(crate) record: watch::Sender<Record>,
    /// Wakes the worker.
    pub(crate) goal_changed: Notify,
}

#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) pod_uid: String,
    pub(crate) goal: Goal,
    /// Only while the goal is `Published`.
    pub(crate) request: Option<Arc<Request>>,
    /// Of the last attempt to reach the goal.
    pub(crate) result: Option<Result<(), Error>>,
    /// Of a caller that was given an error.
    pub(crate) recovered: Option<watch::Sender<()>>,
    pub(crate) stats: StatsCache,
}

impl Target {
    pub(crate) fn new(pod_uid: &str, goal: Goal, request: Option<Arc<Request>>) -> Self {
        Self {
            pod_uid: pod_uid.to_owned(),
            goal,
            request,
            result: None,
            recovered: None,
            stats: StatsCache::default(),
        }
    }
}

impl Entry {
    /// Sets a goal. If it is the same as before, its result and backoff stay.
    pub(crate) fn want(&self, path: &Path, wanted: Target) {
        let is_new = self.targets.send_if_modified(|targets| match targets.get_mut(path) {
            Some(target) if target.goal == wanted.goal => {
                // A user may have corrected the mount options.
                target.request = wanted.request;
                false
            }
            None if wanted.goal == Goal::Unpublished => false,
            Some(_) | None => {
                targets.insert(path.to_owned(), wanted);
                true
            }
        });
        if is_new {
            self.goal_changed.notify_one();
        }
    }

    /// Sets the result of an attempt to reach `goal`, unless that is not wanted any more.
    pub(crate) fn report(&self, path: &Path, goal: Goal, result: Option<Result<(), Error>>) {
        self.targets.send_if_modified(|targets| {
            let Some(target) =
                targets.get_mut(path).filter(|target| target.goal == goal && target.result != result)
            else {
                return false;
            };
            target.result = result;
            if target.result == Some(Ok(())) {
                if let Some(recovered) = target.recovered.take() {
                    recovered.send_replace(());
                }
                if goal == Goal::Unpublished {
                    targets.remove(path);
                }
            }
            true
        });
    }

    /// Whether `error` is new to a pod that is backing off. The next attempt may succeed before the pod asks again.
    pub(crate) fn may_miss(&self, path: &Path, error: &Error) -> bool {
        let is_new = |target: &Target| !matches!(&target.result, Some(Err(last)) if last == error);
        self.targets.borrow().get(path).is_some_and(|target| target.recovered.is_some() && is_new(target))
    }

    /// Waits until `path` is to be unpublished.
    pub(crate) async fn unwanted(&self, path: &Path) {
        let mut targets = self.targets.subscribe();
        drop(
            targets
                .wait_for(|targets| targets.get(path).is_none_or(|target| target.goal == Goal::Unpublished))
                .await,
        );
    }

    /// Waits until `path` has a result or is gone.
    pub(crate) async fn attempted(&self, path: &Path) {
        let mut targets = self.targets.subscribe();
        drop(
            targets.wait_for(|targets| targets.get(path).is_none_or(|target| target.result.is_some())).await,
        );
    }

    /// The result for `path`. Unless it is a success, `recovered` is signalled when it becomes one.
    pub(crate) fn result(&self, path: &Path, recovered: &watch::Sender<()>) -> Option<Result<(), Error>> {
        let mut result = None;
        self.targets.send_if_modified(|targets| {
            if let Some(target) = targets.get_mut(path) {
                result.clone_from(&target.result);
                target.recovered = (result != Some(Ok(()))).then(|| recovered.clone());
            }
            false
        });
        result
    }
}
