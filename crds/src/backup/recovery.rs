//! What a BackupConfig says about the owner's recovery file, and about a restore that waits for confirmation.

use kube::ResourceExt;

use super::{BackupConfig, READY};

/// On the BackupConfig, by `litek8s backup init`: the settings that the recovery file was written for.
///
/// [`recovery_file_stamp`] gives the value.
pub const ANNOTATION_RECOVERY_FILE: &str = "litek8s.dev/recovery-file";
/// The reason of [`READY`] while a restored cluster waits for `litek8s restore confirm`.
pub const UNCONFIRMED: &str = "RestoreUnconfirmed";

/// Identifies the content of a recovery file without revealing any of it. `secret_version` is the `resourceVersion` of the
/// backup Secret.
pub fn recovery_file_stamp(secret_version: &str, repository: &str) -> String {
    format!("{secret_version} {repository}")
}

impl BackupConfig {
    /// Whether the cluster was restored, and takes no backups until its owner confirms the restore.
    pub fn is_restore_unconfirmed(&self) -> bool {
        self.condition(READY).is_some_and(|ready| ready.reason == UNCONFIRMED)
    }

    /// Whether the Secret or the repository has changed since a recovery file was written. False if none was written.
    pub fn is_recovery_file_outdated(&self) -> bool {
        let stamp = self.annotations().get(ANNOTATION_RECOVERY_FILE);
        stamp.zip(self.status.as_ref()).is_some_and(|(stamp, status)| {
            *stamp != recovery_file_stamp(&status.observed_secret_version, &self.spec.repository)
        })
    }
}
