//! What a BackupConfig says about the owner's recovery file, and about a restore that waits for confirmation.

use kube::ResourceExt;

use super::{BackupConfig, READY};

/// On the BackupConfig, by `litek8s backup init`: the settings that the recovery file was written for.
///
/// [`recovery_file_stamp`] gives the value.
pub const ANNOTATION_RECOVERY_FILE: &str = "litek8s.dev/recovery-file";
/// The reason of [`READY`] while a restored cluster waits for `litek8s restore confirm`.
pub const UNCONFIRMED: &str = "RestoreUnconfirmed";

/// Identifies the content of a recovery file without revealing any of it. It takes the `resourceVersion` of the Secret and
/// the location of each repository.
pub fn recovery_file_stamp<'a>(repositories: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    Vec::from_iter(repositories.into_iter().flat_map(<[&str; 2]>::from)).join(" ")
}

impl BackupConfig {
    /// Whether the cluster was restored, and takes no backups until its owner confirms the restore.
    pub fn is_restore_unconfirmed(&self) -> bool {
        self.condition(READY).is_some_and(|ready| ready.reason == UNCONFIRMED)
    }

    /// Whether a Secret or a repository has changed since a recovery file was written. False if none was written.
    pub fn is_recovery_file_outdated(&self) -> bool {
        let stamp = self.annotations().get(ANNOTATION_RECOVERY_FILE);
        stamp.zip(self.status.as_ref()).is_some_and(|(stamp, status)| {
            let places = Vec::from_iter([self.place()].into_iter().chain(self.copy_place()));
            let versions = status.each().map(|it| it.observed_secret_version.as_str());
            *stamp != recovery_file_stamp(versions.zip(places.iter().map(|it| it.repository.as_str())))
        })
    }
}
