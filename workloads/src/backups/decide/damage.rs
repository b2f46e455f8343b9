//! Keeps damage in the status from the moment it is found until a repair finds none. While a repository has damage, a repair
//! takes the place of its check, so a check that reads no data can never clear it.
//!
//! # Reasons: Backups
//!
//! - `RepositoryDamaged`, `RepositoryRepaired`: Events for damage in the repository, and for its repair.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{ANNOTATION_DAMAGE_REPORT, Damage};
use litek8s_protocol::backup::{self as wire, Outcome, Reason, Snapshot, name_some};

use super::{Part, Pass};
use crate::backups::cause::Cause;

/// The most repositories whose damage is remembered. Several disks may take turns at one location.
const MAX_REPOSITORIES: usize = 8;
/// The most IDs of packs, and of snapshots, that the status has for one repository.
const MAX_IDS: usize = 200;
const ID_DIGITS: usize = 64;

impl Pass<'_> {
    /// Takes in what a command has found. The repair waits for the next run: the owner may be in the middle of a restore,
    /// and a backup at that moment would make the broken state the newest one.
    pub(super) fn take_damage_report(&mut self) {
        let Some(report) = self.annotation(ANNOTATION_DAMAGE_REPORT) else { return };
        let (word, rest) = report.split_once(' ').unwrap_or((report, ""));
        let (repository, message) = match rest.split_once(' ') {
            Some((id, message)) if id.len() == ID_DIGITS => (id.to_owned(), message),
            Some(_) | None => (self.first.unwrap_or(&self.status).repository_id.clone(), rest),
        };
        if word == self.status.damage_report || repository.is_empty() {
            return;
        }
        word.clone_into(&mut self.status.damage_report);
        let is_of_other = match self.first {
            Some(_) => repository != self.status.repository_id,
            None => self.second.is_some_and(|second| second.repository_id == repository),
        };
        if is_of_other {
            return;
        }
        // A running job may have read the data before it was damaged, and must not go on to remove backups.
        if repository == self.status.repository_id {
            self.cancel_job(&Part::Maintenance);
        }
        self.found_damage(repository, if message.is_empty() { "the repository is damaged" } else { message });
    }

    pub(super) fn found_damage(&mut self, repository: String, message: &str) {
        let message = Cause::new(Reason::Damaged, message).message;
        self.record(&Part::Repository, "Warning", "RepositoryDamaged", message.clone());
        if repository == self.status.repository_id {
            self.forget_verification();
        }
        let all = &mut self.status.damage;
        if all.len() >= MAX_REPOSITORIES && !all.contains_key(&repository) {
            let oldest = all.iter().min_by_key(|(_, it)| it.time.as_ref().map(|time| time.0));
            let oldest = oldest.map(|(id, _)| id.clone()).unwrap_or_default();
            all.remove(&oldest);
        }
        let damage = all.entry(repository).or_default();
        damage.time.get_or_insert(Time(self.now));
        (damage.message, damage.examined) = (message, false);
    }

    /// The repair of the current repository, if it has damage. The first one reads all data, and later ones only the part
    /// that a check would read.
    pub(super) fn repair_task(&mut self) -> Option<wire::Task> {
        let (damage, mut repair) = (self.status.current_damage()?.clone(), wire::Repair::default());
        repair.read_data =
            if damage.examined { self.begin_reading() } else { Some(self.begin_reading_all()) };
        (repair.packs, repair.append_only) = (damage.packs, self.is_append_only());
        Some(wire::Task::Repair(repair))
    }

    /// Returns whether the repository is intact now.
    pub(super) fn take_repair(&mut self, outcome: &Outcome) -> bool {
        let repository = self.status.repository_id.clone();
        if outcome.repository_id != repository {
            self.failed(
                &Part::Maintenance,
                Cause::new(Reason::Failed, "the repository has changed during the run"),
            );
            return false;
        }
        let before = self.status.damage.remove(&repository).unwrap_or_default();
        let Some(found) = &outcome.damage else {
            let message = "the repository is intact again".to_owned();
            self.record(&Part::Repository, "Normal", "RepositoryRepaired", message);
            self.finish_reading(&[]);
            self.replace_damaged_backups(&outcome.snapshots.iter().collect::<Vec<_>>());
            return true;
        };
        let (incomplete, intact): (Vec<&Snapshot>, Vec<&Snapshot>) =
            outcome.snapshots.iter().partition(|it| found.snapshots.contains(&it.id));
        let cause = Cause::new(Reason::Damaged, self.describe(found, &incomplete));
        let mut damage = Damage::default();
        (damage.time, damage.message, damage.examined) = (before.time.clone(), cause.message.clone(), true);
        damage.packs = found.packs.iter().take(MAX_IDS).map(|id| format!("{id:.ID_DIGITS$}")).collect();
        damage.snapshots = incomplete.iter().take(MAX_IDS).map(|it| format!("{:.8}", it.id)).collect();
        self.status.damage.insert(repository, damage);

        if found.packs.is_empty() {
            self.finish_reading(&found.snapshots);
        }
        let are_backups_due = found.packs.is_empty() && self.replace_damaged_backups(&intact);
        // The new backups may complete the older ones, so the repository is checked again. That happens only once without
        // a backoff, since storage that damages every backup would keep the nodes busy for ever.
        if are_backups_due && before.affects_new_backups() {
            self.status.maintenance.pending = true;
        } else {
            self.failed(&Part::Maintenance, cause);
        }
        false
    }

    /// Starts the backups whose last one is not `intact`, or has failed because of damage. Returns whether there are any.
    fn replace_damaged_backups(&mut self, intact: &[&Snapshot]) -> bool {
        let mut are_due = false;
        for part in self.parts().into_iter().filter(|part| matches!(part, Part::Claim(_) | Part::Server)) {
            let task = self.task(&part);
            let last = task.last_backup.as_ref().map(|last| last.snapshot.clone());
            let lost = last.filter(|last| !intact.iter().any(|it| it.id.starts_with(last)));
            if let Some(last) = &mut task.last_backup {
                last.damaged = lost.is_some();
            }
            if lost.is_some() || task.failure.as_ref().is_some_and(|it| Cause::of(it).is(Reason::Damaged)) {
                (task.pending, are_due) = (true, true);
            }
            if let Some(id) = lost {
                let message = format!("the last backup, {id:.8}, is damaged, so a new one is being taken");
                self.set_failure(&part, Cause::new(Reason::Damaged, message), None);
            }
        }
        are_due
    }

    fn describe(&self, found: &wire::Damage, incomplete: &[&Snapshot]) -> String {
        let wire::Damage { message, packs, .. } = found;
        if !packs.is_empty() {
            return format!(
                "the repository is damaged, and {} failed to repair it: {message}",
                self.status.node
            );
        }
        let owner =
            |it: &&Snapshot| if it.tags.server { "the server".to_owned() } else { it.tags.claim.clone() };
        let owners: BTreeSet<String> = incomplete.iter().map(owner).collect();
        if owners.is_empty() {
            return format!(
                "{message}; all listed backups are complete, and `restic check` names the damaged files"
            );
        }
        let ids = incomplete.iter().map(|it| format!("{:.8}", it.id)).collect();
        format!(
            "the repository is damaged: some backups of {} have lost data, and cannot be restored in full ({})",
            name_some(&owners),
            name_some(&ids)
        )
    }
}
