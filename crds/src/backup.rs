//! BackupConfig: the one object that turns backups on. Only litek8s' own server defines it and acts on it.

mod coverage;
mod place;
mod recovery;
mod status;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, ResourceExt};
use serde::{Deserialize, Serialize};

pub use coverage::{NotCovered, State, Verification, Verified};
pub use place::{CopySpec, Place};
pub use recovery::{ANNOTATION_RECOVERY_FILE, UNCONFIRMED, recovery_file_stamp};
pub use status::{Backup, BackupConfigStatus, Damage, Failure, Job, Task};

/// The name of the definition.
pub const DEFINITION: &str = "backupconfigs.litek8s.dev";
/// The name of the one object.
pub const NAME: &str = "default";
/// The namespace of its Secret.
pub const SECRET_NAMESPACE: &str = "kube-system";
/// The Secret's key with the repository's password.
pub const PASSWORD_KEY: &str = "RESTIC_PASSWORD";
/// The Secret's optional key with the passphrase of the server's snapshot, which is otherwise the repository's password.
/// It must never be sent to a node.
pub const SNAPSHOT_PASSPHRASE_KEY: &str = "SNAPSHOT_PASSPHRASE";

/// Annotation of a PVC, by the user: `false` excludes it from backups.
pub const ANNOTATION_BACKUP: &str = "litek8s.dev/backup";
/// Annotation of a PVC, by the user: the paths that its backups leave out, separated by commas or line ends.
pub const ANNOTATION_EXCLUDE: &str = "litek8s.dev/backup-exclude";
/// Annotation of the BackupConfig, by the user: a new value starts a run. It is any word, and then optionally the
/// only claims to back up, as `NAMESPACE/NAME`, all separated by spaces.
pub const ANNOTATION_REQUEST: &str = "litek8s.dev/backup-request";
/// On the BackupConfig: reports that the repository is damaged. It is a new word, then optionally the repository's ID, and
/// then a message, all separated by spaces.
pub const ANNOTATION_DAMAGE_REPORT: &str = "litek8s.dev/backup-damage-report";
/// On the BackupConfig: reports that all data of some backups was read and is intact. It is a new word, and then the IDs of
/// their snapshots as the status has them, all separated by spaces.
pub const ANNOTATION_CHECK_REPORT: &str = "litek8s.dev/backup-check-report";

/// Condition of the BackupConfig: it is valid, and the repository could be opened at the last attempt.
pub const READY: &str = "Ready";
/// Condition of the BackupConfig: the last attempt succeeded for the server's snapshot and for every claim.
pub const BACKED_UP: &str = "BackedUp";
/// Condition of the BackupConfig: the repository passed its last check, and expired backups were removed.
pub const MAINTAINED: &str = "Maintained";
/// Condition of the BackupConfig: the repositories, nodes and Secrets that the spec names are in force.
pub const APPLIED: &str = "Applied";
/// Condition of the BackupConfig: the second repository has the last backup of the cluster state and of every claim.
pub const COPIED: &str = "Copied";

/// Where backups go, when, and how many are kept.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, CustomResource)]
#[kube(
    group = "litek8s.dev",
    version = "v1",
    kind = "BackupConfig",
    status = "BackupConfigStatus",
    derive = "PartialEq",
    schema = "disabled",
    doc = "Backs up a cluster snapshot and all local volumes to a restic repository."
)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupConfigSpec {
    /// As restic names it: an absolute path, or `sftp:`, `rest:` or `s3:` and a location.
    pub repository: String,
    /// The node that has the folder. For other repositories, optionally, the node that reaches and maintains them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The Secret in [`SECRET_NAMESPACE`].
    pub secret_name: String,
    /// As that of a CronJob.
    pub schedule: String,
    /// The zone of the schedule and of the periods of `keep`; UTC by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Nothing starts but what is requested.
    pub suspend: bool,
    /// What is kept of each claim, and of the server.
    pub keep: Keep,
    /// A backup fails rather than freeze a pod for longer.
    pub freeze_timeout_seconds: u32,
    /// The highest rate of each upload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload_bytes_per_second: Option<Quantity>,
    /// How much of the repository is read back on an average day. Zero turns that off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify_bytes_per_day: Option<Quantity>,
    /// Whether the storage refuses to delete files. It is detected if this is not set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub append_only: Option<bool>,
    /// The second repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopySpec>,
}

// A `Quantity` is a string, although it does not implement `Eq`.
impl Eq for BackupConfigSpec {}

/// As the `--keep-` flags of `restic forget`. The newest backup is always kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Keep {
    /// So many of the newest.
    pub last: u32,
    /// The newest of each of so many hours that have a backup.
    pub hourly: u32,
    /// Likewise for days.
    pub daily: u32,
    /// Likewise for weeks.
    pub weekly: u32,
    /// Likewise for months.
    pub monthly: u32,
    /// Likewise for years.
    pub yearly: u32,
}

impl BackupConfig {
    /// The condition of a type.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        self.status.as_ref()?.conditions.iter().find(|condition| condition.type_ == type_)
    }

    /// The first repository that is in force. The spec names another one while a change is being tried, or has failed.
    pub fn place(&self) -> Place {
        self.status.as_ref().and_then(|status| status.in_force.clone()).unwrap_or_else(|| self.spec.place())
    }

    /// The second repository that is in force.
    pub fn copy_place(&self) -> Option<Place> {
        let wanted = &self.spec.copy.as_ref()?.place;
        Some(self.copy_status().and_then(|status| status.in_force.as_ref()).unwrap_or(wanted).clone())
    }

    /// The status of the second repository.
    pub fn copy_status(&self) -> Option<&BackupConfigStatus> {
        self.status.as_ref()?.copy.as_deref()
    }

    /// The state of the claim `NAMESPACE/NAME`, in the repository that protects it [best](BackupConfigStatus::best).
    pub fn claim(&self, claim: &str) -> Option<&Task> {
        self.status.as_ref()?.best(Some(claim)).map(|(_, task)| task)
    }

    /// Whether the server has seen the spec and the request, and every task has succeeded or failed since.
    pub fn is_settled(&self) -> bool {
        self.current_status().is_some_and(|status| !status.all_tasks().any(Task::is_active))
    }

    /// As [`Self::is_settled`], but it does not wait for the uploads of other claims than these, which may take days.
    pub fn is_settled_for(&self, claims: &[String]) -> bool {
        let is_done = |status: &BackupConfigStatus| {
            !status.repository.is_active()
                && !claims.iter().filter_map(|claim| status.claims.get(claim)).any(Task::is_active)
        };
        let is_uploading = |status: &BackupConfigStatus| {
            status.claims.values().chain([&status.copying]).any(|task| task.job.is_some())
        };
        self.is_settled()
            || self.current_status().is_some_and(|it| it.each().all(is_done) && it.each().any(is_uploading))
    }

    /// The status, if the server has seen the spec and the request.
    pub fn current_status(&self) -> Option<&BackupConfigStatus> {
        let request = self.annotations().get(ANNOTATION_REQUEST);
        self.status.as_ref().filter(|status| {
            status.observed_generation == self.metadata.generation
                && request.is_none_or(|request| *request == status.request)
        })
    }
}

/// Whether a claim with these annotations is excluded from backups.
pub fn has_opted_out(annotations: &std::collections::BTreeMap<String, String>) -> bool {
    annotations.get(ANNOTATION_BACKUP).is_some_and(|value| value == "false")
}
