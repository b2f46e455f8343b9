//! Backups that succeed, and still protect less than their owner may think. Pure.
//!
//! # Reasons: doctor: volumes and backups
//!
//! - `NotBackedUp`: The backups do not include some PVCs.
//! - `RepositoryOnSameDisk`: The repository is on the same disk as a volume.
//! - `RepositoryAppendOnly`: The storage refuses to delete files, so no backup expires.
//! - `VerificationSlow`: At the default `verifyBytesPerDay`, reading all backups back takes too long.

use crate::inspect::objects::title;
use litek8s_crds::backup::{ANNOTATION_BACKUP, BackupConfig, BackupConfigStatus, Keep};

use super::warning;
use crate::Finding;

/// The most claims that a finding names. The table below the findings lists the others.
const MAX_NAMED: usize = 3;
/// A default budget that takes longer to verify the repository is worth a decision.
const MAX_DAYS_PER_PASS: u64 = 90;

pub(super) fn findings(config: &BackupConfig) -> Vec<Finding> {
    let Some(status) = &config.status else { return Vec::new() };
    let checks = [not_covered, same_disk, slow_verification, no_retention];
    checks.into_iter().filter_map(|check| check(config, status)).collect()
}

fn not_covered(config: &BackupConfig, status: &BackupConfigStatus) -> Option<Finding> {
    let at_risk = status.not_covered.iter().filter(|(_, reason)| reason.is_at_risk());
    let claims = name_some(at_risk.map(|(claim, reason)| format!("{claim} ({reason})")))?;
    let fix = format!(
        "move the data to a PVC of the StorageClass local-path. If it is backed up in another way or needs no backup, run \
         `kubectl annotate pvc NAME {ANNOTATION_BACKUP}=false`"
    );
    Some(warning(title(config), "NotBackedUp", format!("the backups do not include {claims}"), &fix))
}

fn same_disk(config: &BackupConfig, status: &BackupConfigStatus) -> Option<Finding> {
    let claims = name_some(status.all_on_same_disk().map(str::to_owned))?;
    let message = format!(
        "the repository at {} is on the same disk as {claims}, so a failure of that disk would destroy the data and its \
         backups together",
        status.location
    );
    let fix = "move the backups to another disk or machine with `litek8s backup init REPOSITORY`, or add a second \
               repository there with `litek8s backup init --copy REPOSITORY`";
    Some(warning(title(config), "RepositoryOnSameDisk", message, fix))
}

fn slow_verification(config: &BackupConfig, status: &BackupConfigStatus) -> Option<Finding> {
    let days = status.verification.days_per_pass().filter(|days| *days > MAX_DAYS_PER_PASS)?;
    let message = format!("at the default rate, reading back all backups to verify them takes {days} days");
    let fix = "set spec.verifyBytesPerDay, for example to 10Gi, with `kubectl edit backupconfig default`. Your storage \
               provider may charge for the downloads; to keep the default rate, set it to 1Gi";
    config
        .spec
        .verify_bytes_per_day
        .is_none()
        .then(|| warning(title(config), "VerificationSlow", message, fix))
}

fn no_retention(config: &BackupConfig, status: &BackupConfigStatus) -> Option<Finding> {
    status.deletion_refused_time.as_ref()?;
    let message =
        "the storage refuses to delete files, so no backup expires and the repository keeps growing";
    let fix = "if the repository is meant to be append-only, set spec.appendOnly to true, and remove old backups on the \
               machine that stores it. Otherwise, give the backup Secret credentials that can delete";
    (config.spec.append_only.is_none() && config.spec.keep != Keep::default())
        .then(|| warning(title(config), "RepositoryAppendOnly", message.to_owned(), fix))
}

fn name_some(mut names: impl Iterator<Item = String>) -> Option<String> {
    let first = names.by_ref().take(MAX_NAMED).reduce(|all, name| format!("{all}, {name}"))?;
    Some(match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    })
}
