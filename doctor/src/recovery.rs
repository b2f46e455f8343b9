//! A restore that was never confirmed, and a recovery file that is out of date. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `RestoreUnconfirmed`: The restored cluster takes no backups until you confirm that it is the live one.
//! - `RecoveryFileOutdated`: The Secret or the repository has changed since the recovery file was written.

use crate::inspect::objects::title;

use crate::{Area, Finding, Report, Severity, Snapshot};

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let Some(config) = cluster.backup_config() else { return };
    let mut warn = |reason: &str, message: &str, fix: &str| {
        let finding =
            Finding::new(Severity::Warning, Area::Runtime, title(config), reason, message.to_owned());
        report.findings.push(finding.with_cure(fix));
    };
    if config.is_restore_unconfirmed() {
        warn(
            "RestoreUnconfirmed",
            "this cluster was restored, and takes no backups until you confirm that it is the live one",
            "check that your applications have their data, then run `litek8s restore confirm`. Do not \
             confirm a rehearsal",
        );
    } else if config.is_recovery_file_outdated() {
        warn(
            "RecoveryFileOutdated",
            "the backup Secret or the repository has changed since the recovery file was written, so that \
             file may not open new backups",
            "run `litek8s backup init --recovery-file FILE` to update the file, and replace your copies of it",
        );
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::backup::{ANNOTATION_RECOVERY_FILE, UNCONFIRMED};
    use serde_json::json;

    use crate::fixture::{all, cluster, found};

    #[test]
    fn the_owner_is_reminded_once_of_a_restore_and_of_an_outdated_file() {
        for (reason, stamp, expected) in [
            ("Opened", None, ""),
            ("Opened", Some("7 /backups"), ""),
            ("Opened", Some("6 /backups"), "warning BackupConfig default: RecoveryFileOutdated"),
            ("Opened", Some("7 /elsewhere"), "warning BackupConfig default: RecoveryFileOutdated"),
            (UNCONFIRMED, Some("6 /backups"), "warning BackupConfig default: RestoreUnconfirmed"),
        ] {
            let status = if reason == UNCONFIRMED { "False" } else { "True" };
            let ready = json!({"type": "Ready", "status": status, "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let annotations = stamp.map(|stamp| json!({ANNOTATION_RECOVERY_FILE: stamp}));
            let mut cluster = cluster(&[]);
            cluster.backup_configs = all(json!([{
                "metadata": {"name": "default", "annotations": annotations},
                "spec": {"repository": "/backups"},
                "status": {"observedSecretVersion": "7", "conditions": [ready]},
            }]));
            let findings = found(|report| {
                crate::backups::check(&cluster, report);
                super::check(&cluster, report);
            });
            assert_eq!(findings.join("; "), expected);
        }
    }
}
