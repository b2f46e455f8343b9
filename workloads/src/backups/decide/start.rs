//! Gives jobs to pending tasks, in the order of a run.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{Job, Task};
use litek8s_protocol::backup::{self as wire, Tags};

use super::{Part, Pass, Start};
use crate::backups::facts;

impl Pass<'_> {
    pub(super) fn start_jobs(&mut self) {
        let (status, node) = (&self.status, self.status.node.clone());
        // Maintenance holds restic's exclusive lock.
        if status.maintenance.job.is_some() || status.repository.job.is_some() {
            return;
        }
        if status.repository.pending {
            let init = status.repository_id.is_empty();
            return self.start(&[Part::Repository], &node, "Opening", wire::Task::Open { init });
        }
        self.start_claims();
        let (server, are_claims_done) =
            (&self.status.server, !self.status.claims.values().any(Task::is_active));
        if server.pending && server.job.is_none() && self.may_start_server() {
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
        } else if self.status.maintenance.pending && are_claims_done && !server.is_active() {
            self.start_maintenance(&node);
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
    }

    fn start_group(&mut self, name: &str, node: &str) {
        let group = facts::group_of(self.view, name, |other| {
            self.is_idle(other)
                && self.claims.get(other).is_some_and(|claim| claim.copy.node == node)
                && self.claim_obstacle(other).is_none()
        });
        let mut backup = wire::Backup::default();
        (backup.tags, backup.freeze_timeout_seconds) = (self.tags(), self.config.spec.freeze_timeout_seconds);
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

    /// With invalid settings the tasks are left pending, and then fail for that obstacle.
    pub(super) fn start(&mut self, parts: &[Part], node: &str, phase: &str, task: wire::Task) {
        let job = self.settings.as_ref().ok().map(|settings| {
            let job = Job {
                // Storing a decision raises the revision. The time tells restores of one snapshot apart.
                id: format!("leader-{}-{}-{}", self.now.as_second(), self.view.revision(), self.starts.len()),
                node: node.to_owned(),
                phase: phase.to_owned(),
                start_time: Some(Time(self.now)),
                ..Job::default()
            };
            let mut request = wire::Job::new(settings.repository.clone(), task);
            request.upload_limit = settings.upload_limit;
            if parts == [Part::Repository] && !self.needs_listing() {
                request.known_id = Some(self.status.repository_id.clone());
            }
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
