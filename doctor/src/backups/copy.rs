//! The second repository, and settings that have failed their trial. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `CopyFailed`: The second repository does not get the backups.
//! - `SettingsNotApplied`: A changed repository, node or Secret does not work, so the earlier settings are still in force.

use jiff::Timestamp;
use litek8s_crds::backup::{APPLIED, BackupConfig, COPIED};

use super::{RETRY, damage, severity, warning};
use crate::inspect::objects::title;
use crate::{Area, Finding, Report};

pub(super) fn check(config: &BackupConfig, now: Timestamp, report: &mut Report) {
    // An unconfirmed restore has a finding of its own.
    if config.is_restore_unconfirmed() {
        return;
    }
    let failed = |type_| config.condition(type_).filter(|it| it.status == "False");
    if let Some(applied) = failed(APPLIED) {
        let fix =
            "correct that cause, or name the repository that you want with `litek8s backup init REPOSITORY`";
        report.findings.push(warning(title(config), "SettingsNotApplied", applied.message.clone(), fix));
    }
    let Some(copy) = config.copy_status() else { return };
    let object = format!("the second repository {}", copy.location);
    if let Some(damage) = damage(object.clone(), copy) {
        report.findings.push(damage);
    } else if let Some(copied) = failed(COPIED) {
        let last =
            copy.last_copy_time.as_ref().map(|time| format!(". The last copy was made at {:.0}", time.0));
        let cause = copied.message.strip_prefix(&format!("{}: ", copy.location)).unwrap_or(&copied.message);
        let message = format!("{}: {cause}{}", copied.reason, last.unwrap_or_default());
        let finding = Finding::new(severity(copied, now), Area::Runtime, object, "CopyFailed", message);
        report.findings.push(finding.with_cure(RETRY));
    } else if let Some(failure) = &copy.maintenance.failure {
        let message = format!("{}: {}", failure.reason, failure.message);
        report.findings.push(warning(object, "MaintenanceFailed", message, RETRY));
    } else if config.condition(COPIED).is_some_and(|it| it.reason == "Copied") {
        report.summarize(Area::Runtime, format!("backups are copied to {}", copy.location));
    }
}
