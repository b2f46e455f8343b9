//! What the status of a BackupConfig says about each claim: whether it can be restored, and when that was last verified.

use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// Whether a claim, or the server, has a backup to restore from. Reference: The state of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Its last backup is intact, as far as is known.
    BackedUp,
    /// Its last backup is intact, but is on the disk of its volume or of the only server, and would be lost with it.
    SameDisk,
    /// It has no backup yet.
    NoBackup,
    /// Its last backup has lost data, or is in a damaged repository that has not been examined or repaired.
    Damaged,
    /// The repository that had its backups is gone.
    RepositoryMissing,
    /// A state of a later release.
    #[serde(other)]
    Unknown,
}

/// Why a claim is not backed up. `Display` gives the explanation. Reference: Why a PVC is not backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotCovered {
    /// It has opted out with the annotation `litek8s.dev/backup`.
    Excluded,
    /// It belongs to a pod's generic ephemeral volume.
    Ephemeral,
    /// It has no volume.
    Unbound,
    /// No container has mounted its volume.
    NeverMounted,
    /// Its volume is a `local` one that litek8s does not manage.
    LocalVolume,
    /// Its volume is a `hostPath`.
    HostPathVolume,
    /// Its volume is on an NFS server.
    NfsVolume,
    /// Its volume is that of a CSI driver.
    CsiVolume,
    /// It is beyond the number of claims that the status has room for.
    TooManyClaims,
    /// Its volume is of any other type.
    #[serde(other)]
    OtherVolume,
}

impl NotCovered {
    /// Whether the claim may have lasting data that its owner expects to be backed up.
    pub fn is_at_risk(self) -> bool {
        !matches!(self, Self::Excluded | Self::Ephemeral | Self::Unbound | Self::NeverMounted)
    }
}

impl fmt::Display for NotCovered {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Excluded => "it has the annotation litek8s.dev/backup=false",
            Self::Ephemeral => "it is an ephemeral volume",
            Self::Unbound => "it is not bound to a volume",
            Self::NeverMounted => "no pod has mounted it yet",
            Self::LocalVolume => "its local volume was not created by local-path",
            Self::HostPathVolume => "it has a hostPath volume",
            Self::NfsVolume => "it has an NFS volume",
            Self::CsiVolume => "it has a CSI volume",
            Self::TooManyClaims => "the cluster has too many PVCs",
            Self::OtherVolume => "it does not have a local-path volume",
        })
    }
}

/// A backup whose data has been read back from the repository, and was intact.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verified {
    /// The ID of restic's snapshot. It may have expired since.
    pub snapshot: String,
    /// The moment that the backup holds.
    pub backup_time: Time,
    /// When the last of its data was read.
    pub time: Time,
}

impl Verified {
    /// `backup`, whose last data was read at `time`.
    pub fn new(backup: &super::Backup, time: Time) -> Self {
        Self { snapshot: backup.snapshot.clone(), backup_time: backup.time.clone(), time }
    }
}

/// How far the repository has been read back. It is read in [`Self::PORTIONS`] portions, and reading each of them once is a
/// *pass*.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Verification {
    /// The budget that is in force.
    pub bytes_per_day: u64,
    /// The size of the repository when it was last measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository_bytes: Option<u64>,
    /// How many portions the current pass has read.
    pub portions_read: u16,
    /// How many portions the running job reads.
    pub portions_reading: u16,
    /// The portion that is read next.
    pub next_portion: u16,
    /// When the last pass ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_pass_time: Option<Time>,
    /// The budget that was left at `credit_time`.
    pub credit_bytes: u64,
    /// When the budget was last used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credit_time: Option<Time>,
    /// The cluster's timeline. What a restored cluster remembers about the repository may be outdated.
    pub timeline: u64,
    /// The first word of the last [report](super::ANNOTATION_CHECK_REPORT) that has been taken in.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub check_report: String,
}

impl Verification {
    /// The most subsets into which `restic check` divides a repository.
    pub const PORTIONS: u16 = 256;

    /// How many days a pass takes, unless the size is unknown or verification is turned off.
    pub fn days_per_pass(&self) -> Option<u64> {
        self.repository_bytes.filter(|_| self.bytes_per_day > 0).map(|size| size.div_ceil(self.bytes_per_day))
    }
}
