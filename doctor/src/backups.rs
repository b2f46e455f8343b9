//! Each claim's last good backup, and the backups that fail. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `BackupFailed`, `ServerBackupFailed`, `MaintenanceFailed`: The backup of a PVC or of the cluster snapshot, or
//!   the repository's maintenance, has failed.
//! - `RepositoryDamaged`: Files of the repository are missing or corrupt.
//! - `BackupsSuspended`: Backups are suspended.
//! - `BackupOverdue`: A backup that was due has not started.

mod copy;
mod coverage;

use crate::inspect::LastBackup;
use crate::inspect::objects::{key, title};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use litek8s_crds::backup::{self, BackupConfig, BackupConfigStatus, Task};

use crate::report::backups::ClaimBackup;
use crate::{Area, Finding, Report, Severity, Snapshot};

/// How long after its time a run may begin, or a wrong clock make it seem so.
const SCHEDULE_TOLERANCE: SignedDuration = SignedDuration::from_hours(1);
/// Causes that stop all backups, and that do not go away by themselves.
const LASTING: [&str; 6] =
    ["NotFound", "Damaged", "WrongPassword", "AccessDenied", "SecretMissing", "InvalidConfig"];
/// Any other cause that stops all backups is an error after this time.
const MAX_OUTAGE: SignedDuration = SignedDuration::from_hours(24);
const RETRY: &str =
    "correct that cause; the backup is retried automatically, or run `litek8s backup run` to retry it now";
const RESTIC_SETTINGS: &str = "Give restic the repository, the password and any storage credentials from the \
     recovery file. If the repository is a directory, run restic on the node that has it";

pub(crate) fn check(cluster: &Snapshot, report: &mut Report) {
    let listed = |claim| {
        let last = cluster.last_backup(claim)?;
        Some(ClaimBackup::new(key(claim), last, cluster.not_covered(claim), cluster.backup_task(claim)))
    };
    report.backups = cluster.claims.sorted().filter_map(listed).collect();
    if let Some(config) = cluster.backup_config() {
        report.findings.extend(config.status.as_ref().and_then(|status| damage(title(config), status)));
        report.findings.extend(failures(config, cluster.now).into_iter().chain(stopped(config, cluster.now)));
        report.findings.extend(coverage::findings(config));
        copy::check(config, cluster.now, report);
    } else if report.backups.iter().any(|it| it.last == LastBackup::None) {
        report.summarize(Area::Runtime, "no backups (run `litek8s backup init` to enable them)");
    }
}

fn warning(object: String, reason: &str, message: String, fix: &str) -> Finding {
    Finding::new(Severity::Warning, Area::Runtime, object, reason, message).with_cure(fix)
}

fn damage(object: String, status: &BackupConfigStatus) -> Option<Finding> {
    let damage = status.current_damage()?;
    let fix = if !damage.examined {
        "`litek8s backup run` repairs the repository, and stores the affected files again".to_owned()
    } else if damage.snapshots.is_empty() {
        "remove that cause, then run `litek8s backup run`".to_owned()
    } else {
        format!(
            "no backup expires until the damaged snapshots are gone. Save what you still need from them with `restic \
             restore`, then run `restic forget {}` and `litek8s backup run`. {RESTIC_SETTINGS}",
            damage.snapshots.join(" ")
        )
    };
    let severity = if damage.affects_new_backups() { Severity::Error } else { Severity::Warning };
    let finding = Finding::new(severity, Area::Runtime, object, "RepositoryDamaged", damage.message.clone());
    Some(finding.with_cure(fix))
}

/// How serious a condition is that keeps a repository from getting backups.
fn severity(failed: &Condition, now: Timestamp) -> Severity {
    let is_lasting =
        LASTING.contains(&&*failed.reason) || now.duration_since(failed.last_transition_time.0) > MAX_OUTAGE;
    if is_lasting { Severity::Error } else { Severity::Warning }
}

fn failures(config: &BackupConfig, now: Timestamp) -> Vec<Finding> {
    // That has a finding of its own.
    if config.is_restore_unconfirmed() {
        return Vec::new();
    }
    // Without the repository, everything else fails too.
    if let Some(ready) = config.condition(backup::READY).filter(|it| it.status == "False") {
        let stand_in = config.condition(backup::COPIED).filter(|it| it.reason == "StandingIn");
        let message =
            stand_in.map_or_else(|| ready.message.clone(), |it| format!("{}; {}", ready.message, it.message));
        let finding =
            Finding::new(severity(ready, now), Area::Runtime, title(config), &ready.reason, message);
        return vec![finding.with_cure(RETRY)];
    }
    let Some(status) = &config.status else { return Vec::new() };
    let failed = |(object, reason, task): (String, &str, &Task)| {
        let failure = task.failure.as_ref()?;
        // That has a finding of its own.
        if status.current_damage().is_some_and(|damage| damage.message == failure.message) {
            return None;
        }
        Some(warning(object, reason, format!("{}: {}", failure.reason, failure.message), RETRY))
    };
    let claims =
        status.claims.iter().map(|(claim, task)| (format!("the backup of {claim}"), "BackupFailed", task));
    let others = [
        (title(config), "ServerBackupFailed", &status.server),
        (title(config), "MaintenanceFailed", &status.maintenance),
    ];
    claims.chain(others).filter_map(failed).collect()
}

/// A schedule that starts no run has no failure to show.
fn stopped(config: &BackupConfig, now: Timestamp) -> Option<Finding> {
    if config.spec.suspend {
        let fix = r#"run `kubectl patch backupconfig default --type=merge -p '{"spec":{"suspend":false}}'`"#;
        return Some(warning(
            title(config),
            "BackupsSuspended",
            "backups are suspended, so none is scheduled".to_owned(),
            fix,
        ));
    }
    let due = match &config.status {
        Some(status) => status.next_schedule_time.as_ref()?.0,
        None => config.metadata.creation_timestamp.as_ref()?.0,
    };
    let fix = "run `kubectl describe backupconfig` to see whether an earlier backup is still running";
    (now.duration_since(due) > SCHEDULE_TOLERANCE).then(|| {
        warning(
            title(config),
            "BackupOverdue",
            format!("the backup that was due at {due:.0} has not started"),
            fix,
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::inspect::Listed;
    use crate::inspect::request::Failure;
    use litek8s_protocol::local_path::NODE;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{all, cluster, found};

    const TIME: &str = "2026-01-01T00:00:00Z";

    fn config(spec: &Value, status: &Value) -> Listed<BackupConfig> {
        all(json!([{"metadata": {"name": "default"}, "spec": spec, "status": status}]))
    }

    #[test]
    fn each_local_claim_has_a_backup_of_its_own_volume_or_none() {
        let claim = |name, wanted| json!({"metadata": {"namespace": "n", "name": name, "annotations": {backup::ANNOTATION_BACKUP: wanted}}, "spec": {"volumeName": name}});
        let local = |name| json!({"metadata": {"name": name, "annotations": {NODE: "a"}}});
        let of = |volume| {
            config(
                &json!({}),
                &json!({"claims": {"n/db": {"volume": volume, "lastBackup": {"snapshot": "1", "time": TIME}}}}),
            )
        };
        let mut cluster = cluster(&[]);
        cluster.claims = all(json!([claim("cache", "false"), claim("csi", ""), claim("db", "")]));
        cluster.volumes = all(json!([local("cache"), {"metadata": {"name": "csi"}}, local("db")]));
        let with = |more: Value| {
            let verified = json!({"snapshot": "0", "backupTime": TIME, "time": TIME});
            let task =
                json!({"volume": "db", "lastBackup": {"snapshot": "1", "time": TIME}, "verified": verified});
            let mut status = more;
            status["claims"] = json!({"n/db": task});
            config(&json!({}), &status)
        };
        let same_disk =
            json!({"volume": "db", "lastBackup": {"snapshot": "1", "time": TIME, "onSameDisk": true}});
        let earlier = format!("n/db {TIME} {TIME} verified up to the backup of {TIME}");
        for (configs, expected) in [
            (Listed::default(), "n/db none -"),
            (of("db"), &format!("n/db {TIME} not yet")),
            (of("earlier"), "n/db none -"),
            (
                config(&json!({}), &json!({"claims": {"n/db": same_disk}})),
                &format!(
                    "n/db same disk not yet the backup of {TIME} would be lost together with the volume"
                ),
            ),
            (Listed::failed(Failure::new(Some(403), "no")), "n/db unknown -"),
            (with(json!({"damage": {"": {}}})), "n/db damaged -"),
            (with(json!({"repository": {"failure": {"reason": "NotFound"}}})), "n/db repository missing -"),
            (
                with(json!({"notCovered": {"n/csi": "CsiVolume"}})),
                &format!("n/csi not covered - it has a CSI volume {earlier}"),
            ),
        ] {
            cluster.backup_configs = configs;
            let mut report = Report::default();
            check(&cluster, &mut report);
            let words = report.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(
                words.contains(&format!("LAST BACKUP VERIFIED {expected} n/cache excluded -")),
                "{report}"
            );
        }
    }

    #[test]
    fn one_cause_is_one_finding() {
        let failed = json!({"failure": {"reason": "RepositoryFull"}});
        let not_ready = |reason, since| json!({"conditions": [{"type": "Ready", "status": "False", "reason": reason, "message": "", "lastTransitionTime": since}], "server": failed});
        let same_disk = json!({"lastBackup": {"snapshot": "1", "time": TIME, "onSameDisk": true}});
        let condition = |type_, reason, since| json!({"conditions": [{"type": type_, "status": "False", "reason": reason, "message": "", "lastTransitionTime": since}], "copy": {"location": "s3:c"}});
        let damaged = |examined| json!({"location": "/r", "repositoryID": "r", "damage": {"r": {"examined": examined, "message": "m"}}, "maintenance": {"failure": {"message": "m"}}});
        for (suspend, status, expected) in [
            (false, json!({"nextScheduleTime": TIME, "claims": {"n/db": {"pending": true}}}), ""),
            (
                false,
                json!({"nextScheduleTime": "2025-12-31T03:00:00Z"}),
                "warning BackupConfig default: BackupOverdue",
            ),
            (true, json!({}), "warning BackupConfig default: BackupsSuspended"),
            (false, json!({"claims": {"n/db": failed}}), "warning the backup of n/db: BackupFailed"),
            (false, damaged(false), "error BackupConfig default: RepositoryDamaged"),
            (false, damaged(true), "warning BackupConfig default: RepositoryDamaged"),
            (false, json!({"copy": {"claims": {"n/db": {"pending": true}}}}), ""),
            (false, json!({"copy": damaged(false)}), "error the second repository /r: RepositoryDamaged"),
            (
                false,
                condition("Copied", "Unreachable", TIME),
                "warning the second repository s3:c: CopyFailed",
            ),
            (
                false,
                condition("Copied", "Unreachable", "2025-12-24T00:00:00Z"),
                "error the second repository s3:c: CopyFailed",
            ),
            (
                false,
                condition("Applied", "AccessDenied", TIME),
                "warning BackupConfig default: SettingsNotApplied",
            ),
            (false, json!({"server": failed}), "warning BackupConfig default: ServerBackupFailed"),
            (false, not_ready("NotFound", TIME), "error BackupConfig default: NotFound"),
            (false, not_ready("Unreachable", TIME), "warning BackupConfig default: Unreachable"),
            (
                false,
                not_ready("Unreachable", "2025-12-30T00:00:00Z"),
                "error BackupConfig default: Unreachable",
            ),
            (false, json!({"notCovered": {"n/a": "Excluded", "n/b": "Unbound"}}), ""),
            (false, json!({"notCovered": {"n/a": "NfsVolume"}}), "warning BackupConfig default: NotBackedUp"),
            (
                false,
                json!({"claims": {"n/db": same_disk}}),
                "warning BackupConfig default: RepositoryOnSameDisk",
            ),
            (false, json!({"copy": {"server": same_disk}}), ""),
            (
                false,
                json!({"server": same_disk, "copy": {"server": {"lastBackup": {"snapshot": "2", "time": TIME}}}}),
                "",
            ),
            (false, json!({"server": same_disk}), "warning BackupConfig default: RepositoryOnSameDisk"),
            (
                false,
                json!({"deletionRefusedTime": TIME}),
                "warning BackupConfig default: RepositoryAppendOnly",
            ),
            (
                false,
                json!({"verification": {"bytesPerDay": 1, "repositoryBytes": 91}}),
                "warning BackupConfig default: VerificationSlow",
            ),
        ] {
            let mut cluster = cluster(&[]);
            cluster.backup_configs = config(&json!({"suspend": suspend, "keep": {"last": 1}}), &status);
            assert_eq!(found(|report| check(&cluster, report)).join("; "), expected);
        }
    }
}
