//! When the second repository takes backups directly. A run makes its tasks pending as it does those of the first, but they
//! start only for what the first has failed to store or to pass on, so that no pod is paused twice without need.

use litek8s_crds::backup::{BackupConfigStatus, Failure, State, Task};
use litek8s_protocol::backup::Reason;

use super::copying::backup_tasks;
use super::{Part, Pass};
use crate::backups::cause::{COPY_FAILED, Cause};

/// The failures of a backup that another repository would have too.
const OF_THE_VOLUME: [Reason; 3] = [Reason::FreezeFailed, Reason::NodeDiskFull, Reason::VolumeUnavailable];
/// The failures of a copy that do not pass by themselves, although both repositories answer.
const LASTING: [Reason; 3] = [Reason::Damaged, Reason::InvalidConfig, Reason::Failed];

impl Pass<'_> {
    /// Ends the tasks that the first repository has done.
    pub(super) fn leave_to_first(&mut self) {
        let Some(first) = self.first else { return };
        for (part, theirs) in backup_tasks(first).filter(|(_, theirs)| !theirs.is_active()) {
            if part.of(&self.status).is_some_and(|own| own.job.is_none() && !is_needed(own, first, theirs)) {
                let own = self.task(&part);
                (own.pending, own.failure) = (false, None);
            }
        }
    }

    /// Whether the first repository has yet to end this part of the run.
    pub(super) fn waits_for_first(&self, part: &Part) -> bool {
        self.first.and_then(|first| part.of(first)).is_some_and(Task::is_active)
    }

    pub(super) fn copying_failed(&mut self, cause: Cause) {
        if LASTING.iter().any(|reason| cause.is(reason)) {
            for (part, _) in self.lacking() {
                let message = "its last backup could not be copied, so a new one is being taken".to_owned();
                let task = self.task(&part);
                task.pending |= task.job.is_none();
                task.failure =
                    Some(Failure { reason: COPY_FAILED.to_owned(), message, ..Failure::default() });
            }
        }
        self.failed(&Part::Copying, cause);
    }
}

/// restic does not copy a snapshot again, so only a new backup replaces a damaged copy.
fn is_needed(own: &Task, first: &BackupConfigStatus, theirs: &Task) -> bool {
    let cause = |task: &Task| task.failure.as_ref().map(Cause::of);
    cause(theirs).is_some_and(|cause| !OF_THE_VOLUME.iter().any(|reason| cause.is(reason)))
        || first.state_of(theirs) == State::Damaged
        || own.last_backup.as_ref().is_some_and(|last| last.damaged)
        || cause(own).is_some_and(|cause| cause.is(COPY_FAILED))
}
