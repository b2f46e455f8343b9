//! The task of one volume, which alone changes its record. So a volume has one operation at a time, as CSI demands, and
//! waits for no other volume. The task ends when nothing is mounted or wanted.

mod attachment;
mod calls;
mod expand;
mod publish;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::storage::v1::CSIDriver;
use litek8s_client::{EventType, Selector};
use litek8s_daemon::backoff::Backoff;
use litek8s_volume::mount::is_mount_point;

use crate::csi::api::Watched;
use crate::csi::disk;
use crate::csi::error::{Error, Operation};
use crate::csi::names::VolumeId;
use crate::csi::plan::{self, Goal, Step};
use crate::csi::record::Record;
use crate::csi::table::{Entry, Shared, Target};
use expand::Expander;

/// With `requiresRepublish`: the period at which upstream's kubelet syncs a pod.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(60);
const EXCLUDED: &str = "volume uses the ReadWriteOncePod access mode and is already in use by another pod";

type Targets = BTreeMap<PathBuf, Target>;

/// Why a step has not succeeded.
enum Failure {
    /// It is repeated after a backoff.
    Failed(Error),
    /// It has waited in vain for the attachment, and is to go on waiting at once.
    Unattached(Error),
    /// A goal has changed before the driver was called.
    Interrupted,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

struct Worker {
    shared: Arc<Shared>,
    entry: Arc<Entry>,
    record: Record,
    csi_driver: Watched<CSIDriver>,
    /// When each ready target was last published.
    published: BTreeMap<PathBuf, Instant>,
    expander: Option<Expander>,
    backoff: Backoff,
}

/// Starts the worker of a volume. The caller holds the table's lock, and adds the entry to it.
pub(crate) fn spawn(shared: &Arc<Shared>, record: Record) -> Arc<Entry> {
    let entry = Arc::new(Entry::default());
    for (path, pod_uid) in record.targets() {
        entry.want(path, Target::new(pod_uid, Goal::Unknown, None));
    }
    let worker = Worker {
        shared: shared.clone(),
        entry: entry.clone(),
        csi_driver: Watched::new(&shared.client, Selector::named(&record.id.driver)),
        record,
        published: BTreeMap::new(),
        expander: None,
        backoff: Backoff::default(),
    };
    tokio::spawn(worker.run());
    entry
}

fn backoff_key(step: &Step) -> String {
    format!("{step:?}")
}

impl Worker {
    async fn run(mut self) {
        let mut drivers = self.shared.registry.subscribe();
        let mut driver = self.shared.registry.get(&self.record.id.driver);
        loop {
            let targets = self.entry.targets.borrow().clone();
            self.record.verify(|path| is_mount_point(path).unwrap_or(true));
            self.report(&targets);
            if self.retire() {
                return;
            }
            self.watch_claim(&targets);
            let now = Instant::now();
            let (steps, next_republish) = self.steps(&targets, now);
            let keys: BTreeSet<String> = steps.iter().map(backoff_key).collect();
            self.backoff.keep(|key| keys.contains(key));
            let due = steps.into_iter().find(|step| !self.backoff.holds(&backoff_key(step), now));
            if let Some(step) = due {
                // Boxed, so that an idle volume does not hold the memory of a call.
                let result = Box::pin(self.perform(&step, &targets)).await;
                self.conclude(&step, &targets, result);
                continue;
            }
            let delay = self.backoff.wait(now).into_iter().chain(next_republish).min();
            tokio::select! {
                () = self.entry.goal_changed.notified() => {}
                () = tokio::time::sleep(delay.unwrap_or_default()), if delay.is_some() => {}
                () = expand::claim_changed(self.expander.as_mut()) => {}
                // Either may be what a failed step lacked.
                _ = drivers.changed() => {
                    let former = std::mem::replace(&mut driver, self.shared.registry.get(&self.record.id.driver));
                    if former.as_ref().map(Arc::as_ptr) != driver.as_ref().map(Arc::as_ptr) {
                        self.backoff = Backoff::default();
                    }
                }
                () = self.csi_driver.changed() => self.backoff = Backoff::default(),
            }
        }
    }

    /// Gives the results that follow from the record.
    fn report(&mut self, targets: &Targets) {
        self.entry.record.send_replace(self.record.clone());
        self.published.retain(|path, _| self.record.is_ready(path));
        for (path, target) in targets {
            let result = match &target.request {
                Some(_) if self.record.is_ready(path) => Some(Ok(())),
                Some(request) if plan::is_excluded(&self.record, path, target.goal) => {
                    Some(Err(request.failed(Operation::Publish, EXCLUDED)))
                }
                Some(_) if target.result == Some(Ok(())) => None,
                None if target.goal == Goal::Unpublished && !self.record.mounts.contains_key(path) => {
                    disk::prune_pod(&self.shared.root, &target.pod_uid);
                    Some(Ok(()))
                }
                Some(_) | None => continue,
            };
            self.entry.report(path, target.goal, result);
        }
    }

    /// Leaves the table if there is nothing more to do.
    fn retire(&self) -> bool {
        let mut table = self.shared.table.lock();
        let is_unused = self.record.mounts.is_empty() && self.entry.targets.borrow().is_empty();
        if is_unused {
            self.shared.in_use.release(&self.record.id.unique_name());
            table.remove(&self.record.id);
        }
        is_unused
    }

    /// The steps that are needed now, and the time until another republication is.
    fn steps(&self, targets: &Targets, now: Instant) -> (Vec<Step>, Option<Duration>) {
        let goals = targets.iter().map(|(path, target)| (path.clone(), target.goal)).collect();
        let (mut steps, mut delays) = (plan::steps(&self.record, &goals), Vec::new());
        if self.expansion_request(targets).is_some() {
            steps.push(Step::Expand);
        }
        if self.csi_driver.get().is_some_and(|driver| driver.spec.requires_republish == Some(true)) {
            for (path, _) in
                targets.iter().filter(|(path, target)| target.request.is_some() && self.record.is_ready(path))
            {
                match self.published.get(path).map(|last| *last + REPUBLISH_INTERVAL) {
                    Some(due) if due > now => delays.push(due - now),
                    Some(_) | None => steps.push(Step::Publish(path.clone())),
                }
            }
        }
        (steps, delays.into_iter().min())
    }

    async fn perform(&mut self, step: &Step, targets: &Targets) -> Result<(), Failure> {
        match step {
            Step::Undo(path) => self.undo(path).await?,
            Step::Expand => self.expand(targets).await?,
            Step::Publish(path) => {
                let request = targets
                    .get(path)
                    .and_then(|target| target.request.clone())
                    .ok_or(Failure::Interrupted)?;
                let is_first = !self.record.is_ready(path);
                self.set_up(&request).await?;
                self.published.insert(path.clone(), Instant::now());
                if is_first {
                    // A pod should start with the new size, but had better start with the old one than not at all.
                    let expanded = self.expand_before_use(targets).await;
                    self.conclude(&Step::Expand, targets, expanded.map_err(Failure::Failed));
                }
            }
        }
        Ok(())
    }

    /// Sets the backoff of a step, and tells those who wait for it of a failure.
    fn conclude(&mut self, step: &Step, targets: &Targets, result: Result<(), Failure>) {
        let error = match result {
            Ok(()) => return self.backoff.note(&backoff_key(step), true, Instant::now()),
            Err(Failure::Interrupted) => return,
            Err(Failure::Unattached(error)) => {
                for (path, target) in targets
                    .iter()
                    .filter(|(path, target)| target.request.is_some() && !self.record.is_ready(path))
                {
                    self.entry.report(path, target.goal, Some(Err(error.clone())));
                }
                return;
            }
            Err(Failure::Failed(error)) => error,
        };
        self.backoff.note(&backoff_key(step), false, Instant::now());
        let VolumeId { driver, handle } = &self.record.id;
        tracing::warn!(%driver, %handle, %error, retry = true, "failed to sync a CSI volume, retrying");
        let (Step::Undo(path) | Step::Publish(path)) = step else { return };
        let Some(target) = targets.get(path) else { return };
        // A failed republication leaves the pod what it has.
        let is_republication = target.request.is_some() && self.record.is_ready(path);
        if let Some(request) = &target.request
            && (is_republication || self.entry.may_miss(path, &error))
        {
            self.shared.client.recorder().record(
                request.pod.clone(),
                EventType::Warning,
                error.reason,
                &error.message,
            );
        }
        if !is_republication {
            self.entry.report(path, target.goal, Some(Err(error)));
        }
    }
}
