//! Fills the second repository with `restic copy`: first with the last backups, and then with the earlier ones that its own
//! retention would keep.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{Backup, BackupConfigStatus, Job, State, Task};
use litek8s_protocol::backup::{self as wire, Outcome, Reason, Snapshot};

use super::reports::{CONFIRMED_DIGITS, backup_of};
use super::{Part, Pass};
use crate::backups::cause::Cause;
use crate::backups::retention::Retention;

const COPYING: &str = "Copying";
const CATCHING_UP: &str = "CatchingUp";
/// Earlier backups are copied in batches, so that a new one does not wait for all of them.
const MIN_BATCH: usize = 10;

impl<'a> Pass<'a> {
    /// The last backups that the first repository can provide, and that this one lacks.
    pub(super) fn lacking(&self) -> Vec<(Part, &'a Backup)> {
        let Some(first) = self.first else { return Vec::new() };
        let lacks = |(part, theirs): (Part, &'a Task)| {
            let last = theirs.last_backup.as_ref()?;
            let is_intact = matches!(first.state_of(theirs), State::BackedUp | State::SameDisk);
            (is_intact && !part.of(&self.status)?.covers(last)).then_some((part, last))
        };
        backup_tasks(first).filter_map(lacks).collect()
    }

    pub(super) fn begin_copying(&mut self) {
        let Some(first) = self.first else { return };
        let lacks_any = !self.lacking().is_empty();
        let BackupConfigStatus { copying, repository, repository_id, .. } = &mut self.status;
        if copying.job.is_some() {
            return;
        }
        if !lacks_any && first.why_closed().is_some() {
            *copying = Task::default();
        }
        copying.pending |= lacks_any && copying.failure.is_none();
        let is_unopened =
            repository_id.is_empty() && repository.failure.is_none() && repository.job.is_none();
        repository.pending |= copying.pending && is_unopened;
    }

    /// The copy waits until the first repository's run has ended, so that one job takes all of its backups.
    pub(super) fn may_start_copying(&self) -> bool {
        let Some(first) = self.first else { return false };
        let has_run_ended = !first.server.is_active() || self.lacking().iter().any(|it| it.0 == Part::Server);
        self.status.copying.pending
            && self.status.copying.job.is_none()
            && has_run_ended
            && !first.repository.is_active()
            && first.maintenance.job.is_none()
    }

    pub(super) fn start_copying(&mut self, node: &str) {
        let ids = self.lacking().into_iter().map(|(_, last)| last.snapshot.clone()).collect();
        self.start_copy(node, COPYING, ids);
    }

    fn start_copy(&mut self, node: &str, phase: &str, ids: Vec<String>) {
        self.start(&[Part::Copying], node, phase, wire::Task::Copy { ids: ids.clone() });
        if let Some(job) = &mut self.status.copying.job {
            job.snapshots = ids;
        }
    }

    pub(super) fn copied(&mut self, ended: &Job, outcome: &Outcome) {
        let Some(first) = self.first else { return };
        self.opened(outcome);
        let mut missing = None;
        // A source that is no longer listed has expired meanwhile.
        for (id, source) in
            ended.snapshots.iter().filter_map(|id| Some((id, only_one(&outcome.source_snapshots, id)?)))
        {
            match find_copy(outcome, source) {
                Some(copy) => self.take_copy(id, source, copy, ended.phase == COPYING, outcome),
                None => missing = Some(id),
            }
        }
        let mut lacking = self.lacking().into_iter().map(|(_, last)| &last.snapshot);
        if let Some(id) = missing.or_else(|| lacking.find(|id| ended.snapshots.contains(id))) {
            let message = format!("restic did not copy the backup {id:.8} from {}", first.location);
            return self.copying_failed(Cause::new(Reason::Failed, message));
        }
        (self.status.copying.failure, self.status.last_copy_time) = (None, Some(Time(self.now)));
        let backlog = self.backlog(first, outcome);
        if !backlog.is_empty() && self.lacking().is_empty() {
            self.start_copy(&ended.node, CATCHING_UP, backlog);
        }
    }

    /// A copy is confirmed if its source is.
    fn take_copy(&mut self, id: &str, source: &Snapshot, copy: &Snapshot, is_last: bool, listing: &Outcome) {
        let part =
            if source.tags.claim.is_empty() { Part::Server } else { Part::Claim(source.tags.claim.clone()) };
        let Some(theirs) = self.first.and_then(|first| part.of(first)) else { return };
        if part.of(&self.status).is_none_or(|own| own.volume != source.tags.volume) {
            return;
        }
        let (on_same_disk, share) = (self.may_share_a_disk(&part), self.confirmed_share());
        let task = self.task(&part);
        let is_in = |task: &Task, it: &Snapshot| task.confirmed.iter().any(|id| it.id.starts_with(id));
        if is_in(theirs, source) && !is_in(task, copy) {
            let is_later =
                |id: &String| only_one(&listing.snapshots, id).is_some_and(|it| it.time > copy.time);
            let later = task.confirmed.iter().position(is_later).filter(|_| !is_last);
            let at = later.unwrap_or(task.confirmed.len());
            task.confirmed.insert(at, format!("{:.CONFIRMED_DIGITS$}", copy.id));
            task.confirmed.drain(..task.confirmed.len().saturating_sub(share));
        }
        if is_last && task.last_backup.as_ref().is_none_or(|last| last.covers.as_deref() != Some(id)) {
            task.last_backup = Some(Backup { covers: Some(id.to_owned()), on_same_disk, ..backup_of(copy) });
        }
    }

    /// A copy does not examine disks, so a directory on the machine that has the data does not count as another disk.
    fn may_share_a_disk(&self, part: &Part) -> bool {
        let Some(node) = self.spec.node.as_ref().filter(|_| self.spec.repository.starts_with('/')) else {
            return false;
        };
        match part {
            Part::Claim(name) => self.claims.get(name).is_some_and(|claim| claim.copy.node == *node),
            Part::Repository | Part::Server | Part::Copying | Part::Maintenance | Part::Change => {
                self.nodes.iter().filter(|(_, it)| it.is_server).map(|(name, _)| name).eq([node])
            }
        }
    }

    /// The next batch of the first repository's confirmed backups that this one lacks, the newest first. It leaves out those
    /// that would expire at once, which every run would otherwise copy again.
    fn backlog(&self, first: &BackupConfigStatus, listing: &Outcome) -> Vec<String> {
        let Ok(settings) = self.settings else { return Vec::new() };
        let damaged = first.current_damage().map_or(&[][..], |damage| &damage.snapshots);
        let (mut status, mut wanted) = (self.status.clone(), Vec::new());
        for (part, theirs) in backup_tasks(first).filter(|(_, task)| first.state_of(task) != State::Damaged) {
            let own = match &part {
                Part::Claim(name) => status.claims.get_mut(name),
                Part::Repository | Part::Server | Part::Copying | Part::Maintenance | Part::Change => {
                    Some(&mut status.server)
                }
            };
            let Some(own) = own else { continue };
            let sources = theirs.confirmed.iter().filter_map(|id| only_one(&listing.source_snapshots, id));
            let intact = sources.filter(|it| !damaged.iter().any(|id| it.id.starts_with(id)));
            let lacking = Vec::from_iter(intact.filter(|it| find_copy(listing, it).is_none()));
            own.confirmed.splice(..0, lacking.iter().map(|it| it.id.clone()));
            wanted.extend(lacking);
        }
        let mut all = [self.own_snapshots(listing), wanted.clone()].concat();
        all.sort_by_key(|it| it.time.0);
        let retention =
            Retention { keep: self.spec.keep, zone: &settings.zone, status: &status, now: self.now };
        let expired = retention.expired(&all);
        wanted.retain(|it| !expired.contains(&it.id));
        wanted.sort_by_key(|it| it.time.0);
        let batch = wanted.iter().rev().take(MIN_BATCH.max(status.claims.len() + 1));
        batch.map(|it| format!("{:.CONFIRMED_DIGITS$}", it.id)).collect()
    }
}

/// The tasks of the claims and of the server.
pub(super) fn backup_tasks(status: &BackupConfigStatus) -> impl Iterator<Item = (Part, &Task)> {
    let claims = status.claims.iter().map(|(name, task)| (Part::Claim(name.clone()), task));
    claims.chain([(Part::Server, &status.server)])
}

/// The snapshot whose ID begins with `id`, unless there are several.
fn only_one<'s>(snapshots: &'s [Snapshot], id: &str) -> Option<&'s Snapshot> {
    let mut named = snapshots.iter().filter(|it| it.id.starts_with(id));
    named.next().filter(|_| named.next().is_none())
}

fn find_copy<'s>(listing: &'s Outcome, source: &Snapshot) -> Option<&'s Snapshot> {
    listing.snapshots.iter().find(|it| it.is_same_backup(source))
}
