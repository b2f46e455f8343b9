//! Gives jobs to pending tasks, in the order of a run.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{Job, Task};
use litek8s_protocol::backup::{self as wire, Source, Tags};

use super::{Part, Pass, Start};
use crate::backups::{facts, settings};

impl Pass<'_> {
    pub(super) fn start_jobs(&mut self) {
        let (status, node) = (&self.status, self.status.node.clone());
        // Maintenance holds restic's exclusive lock.
        if status.maintenance.job.is_some() || status.repository.job.is_some() {
            return;
        }
        if status.repository.pending {
            let init = status.repository_id.is_empty();
            // A new second repository takes its chunker parameters from the first, which may be new too.
            if init && self.first.is_some_and(|first| first.repository.is_active()) {
                return;
            }
            return self.start(&[Part::Repository], &node, "Opening", wire::Task::Open { init });
        }
        self.start_claims();
        let (server, are_claims_done) =
            (&self.status.server, !self.status.claims.values().any(Task::is_active));
        let is_server_due = server.pending && server.job.is_none() && !self.waits_for_first(&Part::Server);
        let is_maintenance_due = self.status.maintenance.pending && are_claims_done && !server.is_active();
        // Copies that follow each other without a pause must not keep maintenance from running.
        let has_copied = self.status.last_copy_time > self.status.last_run_time;
        let is_copy_due = self.status.copying.job.is_some() || (self.status.copying.pending && !has_copied);
        if is_server_due && self.may_start_server() {
            self.status
                .claims
                .values_mut()
                .filter_map(|it| it.job.as_mut())
                .for_each(|job| job.overtaken = true);
            self.start(
                &[Part::Server],
                &node,
                "Starting",
                wire::Task::StoreServer { tags: self.tags(), bytes: 0, data_dir: None },
            );
        } else if is_maintenance_due && !is_copy_due {
            self.start_maintenance(&node);
        } else if self.may_start_copying() {
            self.start_copying(&node);
        }
    }

    /// The claim with the oldest backup goes first.
    fn start_claims(&mut self) {
        let (tasks, mut uploads) = (&self.status.claims, self.uploads());
        let pending = self.claims.iter().filter_map(|(name, claim)| {
            let task = tasks.get(name).filter(|task| task.pending)?;
            Some((
                task.failure.is_some(),
                task.last_backup.as_ref().map(|it| it.time.0),
                name,
                &claim.copy.node,
            ))
        });
        for (_, last, name, node) in pending.collect::<BTreeSet<_>>() {
            if self.is_idle(name) && self.has_room(&uploads, node, last.is_none()) {
                self.start_group(name, node);
                uploads = self.uploads();
            }
        }
    }

    fn is_idle(&self, claim: &str) -> bool {
        self.status.claims.get(claim).is_some_and(|task| task.job.is_none())
            && !self.waits_for_first(&Part::Claim(claim.to_owned()))
    }

    fn start_group(&mut self, name: &str, node: &str) {
        let group = facts::group_of(self.view, name, |other| {
            self.is_idle(other)
                && self.claims.get(other).is_some_and(|claim| claim.copy.node == node)
                && self.claim_obstacle(other).is_none()
        });
        let mut backup = wire::Backup::default();
        (backup.tags, backup.freeze_timeout_seconds) = (self.tags(), self.spec.freeze_timeout_seconds);
        for (name, claim) in group.iter().filter_map(|name| self.claims.get_key_value(name)) {
            let mut entry = wire::Claim::default();
            (entry.claim, entry.volume) = (name.clone(), claim.volume.clone());
            (entry.path, entry.generation) = (claim.copy.path.clone(), claim.copy.number);
            entry.excluded = claim.exclusions.iter().flat_map(|it| it.patterns()).cloned().collect();
            backup.claims.push(entry);
        }
        let parts: Vec<Part> = group.into_iter().map(Part::Claim).collect();
        self.start(&parts, node, "Starting", wire::Task::Backup(backup));
    }

    fn tags(&self) -> Tags {
        let mut tags = Tags::default();
        let began = self.status.last_run_time.as_ref().map_or(self.now, |time| time.0);
        (tags.cluster, tags.run) = (self.cluster.to_owned(), began.strftime("%Y%m%dT%H%M%SZ").to_string());
        tags.timeline = self.timeline;
        tags
    }

    /// Whether opening the known repository must list its snapshots. That only finds the last backups which the status
    /// lacks, so a run whose tasks all have theirs does not wait for it.
    fn needs_listing(&self) -> bool {
        let tasks = self.status.claims.values().chain([&self.status.server]);
        let mut due = tasks.filter(|task| task.pending).peekable();
        due.peek().is_none() || due.any(|task| task.last_backup.is_none())
    }

    /// The other repository, if it can be opened, for a job that copies from it or may create this one.
    fn source(&self, task: &wire::Task) -> Option<Box<Source>> {
        let other =
            self.first.or(self.second).filter(|it| !it.repository_id.is_empty() && it.why_closed().is_none());
        let is_needed =
            matches!(task, wire::Task::Open { init: true } | wire::Task::Try | wire::Task::Copy { .. });
        let other = other.filter(|_| is_needed)?;
        let repository = settings::repository(self.view, other.in_force.as_ref()?).ok()?;
        Some(Box::new(Source { repository: repository.with_keeper(Some(&other.node)), ticket: None }))
    }

    /// With invalid settings the tasks are left pending, and then fail for that obstacle.
    pub(super) fn start(&mut self, parts: &[Part], node: &str, phase: &str, task: wire::Task) {
        let job = self.settings.as_ref().ok().map(|settings| {
            let owner = if self.first.is_some() { "copy" } else { "leader" };
            let job = Job {
                // Storing a decision raises the revision. The time tells restores of one snapshot apart.
                id: format!(
                    "{owner}-{}-{}-{}",
                    self.now.as_second(),
                    self.view.revision(),
                    self.starts.len()
                ),
                node: node.to_owned(),
                phase: phase.to_owned(),
                start_time: Some(Time(self.now)),
                ..Job::default()
            };
            let keeper = if parts == [Part::Change] { node } else { &self.status.node };
            let is_listing = matches!(task, wire::Task::Open { .. } | wire::Task::Try)
                && (parts != [Part::Repository] || self.needs_listing());
            let request = wire::Job {
                upload_limit: settings.upload_limit,
                known_id: Some(self.status.repository_id.clone()).filter(|id| !id.is_empty() && !is_listing),
                source: self.source(&task),
                ..wire::Job::new(settings.repository.clone().with_keeper(Some(keeper)), task)
            };
            self.starts.insert(
                job.id.clone(),
                Start { job: request, passphrase: settings.passphrase.clone().unwrap_or_default() },
            );
            job
        });
        for part in parts {
            let task = self.task(part);
            (task.pending, task.job) = (job.is_none(), job.clone());
        }
    }
}
