//! The last good backup of a claim, as `doctor` and the web UI show it. Pure.

use std::fmt;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use litek8s_crds::backup::{self, BackupConfig, NotCovered, State, Task};
use litek8s_protocol::local_path;
use serde::Serialize;

use super::Snapshot;
use super::objects::key;

/// What is known of a claim's backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "state", content = "time", rename_all = "camelCase")]
pub enum LastBackup {
    /// It has everything that was written before this time.
    Complete(Timestamp),
    /// Likewise, but it is on the disk of the volume, so it does not protect the claim.
    SameDisk(Timestamp),
    /// The cluster knows of none.
    None,
    /// The claim has opted out.
    Excluded,
    /// The BackupConfig could not be read.
    Unknown,
    /// Its last backup may not restore.
    Damaged,
    /// The repository that had its backups is gone.
    RepositoryMissing,
    /// The BackupConfig cannot back it up, and its status says why.
    NotCovered,
}

impl fmt::Display for LastBackup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Complete(time) => write!(formatter, "{time:.0}"),
            Self::SameDisk(_) => formatter.write_str("same disk"),
            Self::None => formatter.write_str("none"),
            Self::Excluded => formatter.write_str("excluded"),
            Self::Unknown => formatter.write_str("unknown"),
            Self::Damaged => formatter.write_str("damaged"),
            Self::RepositoryMissing => formatter.write_str("repository missing"),
            Self::NotCovered => formatter.write_str("not covered"),
        }
    }
}

impl Snapshot {
    /// The one that is in force.
    pub fn backup_config(&self) -> Option<&BackupConfig> {
        self.backup_configs.named("", backup::NAME)
    }

    /// The claim's entry in the status of the BackupConfig. An earlier claim of that name had another volume.
    pub fn backup_task(&self, claim: &PersistentVolumeClaim) -> Option<&Task> {
        let volume = claim.spec.as_ref()?.volume_name.as_ref()?;
        self.backup_config()?.claim(&key(claim)).filter(|task| task.volume == *volume)
    }

    /// Why the BackupConfig leaves the claim out, if it does.
    pub fn not_covered(&self, claim: &PersistentVolumeClaim) -> Option<NotCovered> {
        self.backup_config()?.status.as_ref()?.not_covered.get(&key(claim)).copied()
    }

    /// `None` unless the claim is known to be bound to a local volume of litek8s, or the BackupConfig lists it.
    pub fn last_backup(&self, claim: &PersistentVolumeClaim) -> Option<LastBackup> {
        match self.not_covered(claim) {
            Some(NotCovered::Excluded) => return Some(LastBackup::Excluded),
            Some(_) => return Some(LastBackup::NotCovered),
            None => {}
        }
        let volume = claim.spec.as_ref()?.volume_name.as_ref()?;
        self.volumes.named("", volume)?.annotations().get(local_path::NODE)?;
        let best = self.backup_config().and_then(|it| it.status.as_ref()?.best(Some(&key(claim))));
        let (task, status) = (self.backup_task(claim), best.map(|(status, _)| status));
        let state = task.zip(status).map(|(task, status)| status.state_of(task));
        Some(match task.and_then(|task| task.last_backup.as_ref()) {
            _ if backup::has_opted_out(claim.annotations()) => LastBackup::Excluded,
            _ if state == Some(State::Damaged) => LastBackup::Damaged,
            _ if state == Some(State::RepositoryMissing) => LastBackup::RepositoryMissing,
            Some(last) if state == Some(State::SameDisk) => LastBackup::SameDisk(last.time.0),
            Some(last) => LastBackup::Complete(last.time.0),
            None if self.backup_configs.complete().is_err() => LastBackup::Unknown,
            None => LastBackup::None,
        })
    }
}
