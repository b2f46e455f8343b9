//! One decision: takes in what has changed and what jobs have reported, finds what is due, and starts what may start.

mod damage;
mod due;
mod maintenance;
mod obstacles;
mod reports;
mod start;
mod turns;
mod verification;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use litek8s_crds::backup::{BackupConfig, BackupConfigStatus, NotCovered, SECRET_NAMESPACE, Task};
use litek8s_protocol::backup::{Job, Outcome, Progress};
use litek8s_store::{ObjectKey, View};

use crate::backups::cause::Cause;
use crate::backups::facts::{self, Claim, Node};
use crate::backups::settings::{self, Settings};
use crate::backups::{conditions, config_key};

/// The most claims in the status. More would make the object too large when all of them fail.
pub(crate) const MAX_CLAIMS: usize = 1000;
/// The most claims that the status lists as not covered.
const MAX_NOT_COVERED: usize = 500;
/// The longest time between two decisions. Timers of the wall clock go wrong when it is set.
const RESYNC: SignedDuration = SignedDuration::from_mins(1);

/// The last that is known of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    /// It has not ended.
    Running(Progress),
    /// It has ended, or was given up.
    Ended(Result<Outcome, Cause>),
}

/// What the caller is to do, in the order of the fields.
pub struct Decision {
    /// Replaces the status, if the object has not changed. If it has, the whole decision is void.
    pub status: BackupConfigStatus,
    /// By ID: the jobs that are new in the status.
    pub starts: BTreeMap<String, Start>,
    /// To record.
    pub events: Vec<Event>,
    /// When to decide again, even if nothing changes.
    pub requeue_at: Timestamp,
}

/// A job to send to its node.
pub struct Start {
    /// The caller adds the ticket for another node's folder, and the server's snapshot.
    pub job: Job,
    /// What encrypts that snapshot. Without one it is empty, and no job stores a snapshot.
    pub passphrase: Vec<u8>,
}

/// An Event about the BackupConfig or a claim.
#[derive(Debug)]
pub struct Event {
    /// The object.
    pub about: ObjectKey,
    /// `Normal` or `Warning`.
    pub type_: &'static str,
    /// In CamelCase.
    pub reason: &'static str,
    /// For people.
    pub message: String,
}

/// Decides on the BackupConfig of `view`, if it has one. `reports` are by the ID of their job.
pub fn decide(view: &View, reports: &BTreeMap<String, Report>, now: Timestamp) -> Option<Decision> {
    let mut config = facts::read_config(view)?;
    let (claims, not_covered) = facts::claims(view);
    // The status stores whole seconds.
    let now = Timestamp::from_second(now.as_second()).ok()?;
    let secret = view.get(&facts::core_key("secrets", SECRET_NAMESPACE, &config.spec.secret_name));
    let settings = facts::unconfirmed_restore(view, &config)
        .map_or_else(|| Settings::read(&config.spec, secret.map(|it| &**it), now), Err);
    let mut pass = Pass {
        status: config.status.take().unwrap_or_default(),
        view,
        config: &config,
        settings: &settings,
        cluster: &facts::cluster_id(view)?,
        timeline: facts::timeline(view),
        claims: &claims,
        nodes: &facts::nodes(view),
        now,
        starts: BTreeMap::new(),
        events: Vec::new(),
    };
    pass.follow_location();
    pass.follow_claims();
    pass.list_not_covered(&not_covered);
    pass.follow_settings(secret.map(|it| it.revision.to_string()).unwrap_or_default());
    pass.follow_verification();
    pass.take_damage_report();
    pass.take_reports(reports);
    pass.choose_node();
    pass.begin_requested_run();
    pass.begin_scheduled_run();
    pass.begin_retries();
    pass.apply_obstacles();
    pass.start_jobs();
    Some(pass.finish(not_covered.values().filter(|it| it.is_at_risk()).count()))
}

/// The name of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Repository,
    Claim(String),
    Server,
    Maintenance,
}

/// The facts of a decision, and its result so far.
struct Pass<'a> {
    view: &'a View,
    config: &'a BackupConfig,
    settings: &'a Result<Settings, Cause>,
    cluster: &'a str,
    timeline: u64,
    claims: &'a BTreeMap<String, Claim>,
    nodes: &'a BTreeMap<String, Node>,
    now: Timestamp,
    status: BackupConfigStatus,
    starts: BTreeMap<String, Start>,
    events: Vec<Event>,
}

impl Pass<'_> {
    /// In the order of a run.
    fn parts(&self) -> Vec<Part> {
        let claims = self.status.claims.keys().cloned().map(Part::Claim);
        [Part::Repository].into_iter().chain(claims).chain([Part::Server, Part::Maintenance]).collect()
    }

    fn task(&mut self, part: &Part) -> &mut Task {
        match part {
            Part::Repository => &mut self.status.repository,
            Part::Claim(claim) => self.status.claims.entry(claim.clone()).or_default(),
            Part::Server => &mut self.status.server,
            Part::Maintenance => &mut self.status.maintenance,
        }
    }

    /// Nothing that is known of one repository holds for another. Damage is kept by ID, so it follows a repository that moves.
    fn follow_location(&mut self) {
        let location = settings::location(&self.config.spec);
        if self.status.location != location {
            let before = std::mem::take(&mut self.status);
            (self.status.location, self.status.request) = (location, before.request);
            (self.status.damage, self.status.damage_report) = (before.damage, before.damage_report);
            self.status.verification.check_report = before.verification.check_report;
        }
    }

    /// Gives each claim a task. One that has another volume starts without a backup.
    fn follow_claims(&mut self) {
        for name in self.status.claims.keys().cloned().collect::<Vec<_>>() {
            let (claim, part) = (self.claims.get(&name), Part::Claim(name.clone()));
            let task = self.task(&part);
            match claim.filter(|claim| claim.volume == task.volume) {
                Some(claim) if task.job.as_ref().is_none_or(|job| job.node == claim.copy.node) => {}
                Some(_) => self.cancel_job(&part),
                None => {
                    self.cancel_job(&part);
                    self.status.claims.remove(&name);
                }
            }
        }
        for (name, claim) in self.claims {
            if self.status.claims.len() < MAX_CLAIMS {
                self.status.claims.entry(name.clone()).or_default().volume.clone_from(&claim.volume);
            }
        }
    }

    /// If there are too many, those that may lose data come first.
    fn list_not_covered(&mut self, not_covered: &BTreeMap<String, NotCovered>) {
        let surplus = self.claims.keys().filter(|name| !self.status.claims.contains_key(*name));
        let mut all: Vec<_> =
            surplus.map(|name| (name, &NotCovered::TooManyClaims)).chain(not_covered).collect();
        all.sort_by_key(|(_, reason)| !reason.is_at_risk());
        self.status.not_covered =
            all.into_iter().take(MAX_NOT_COVERED).map(|(name, reason)| (name.clone(), *reason)).collect();
    }

    /// Makes all tasks that share the job of `part` pending again.
    fn cancel_job(&mut self, part: &Part) {
        let Some(id) = self.task(part).job.as_ref().map(|job| job.id.clone()) else { return };
        for part in self.parts() {
            let task = self.task(&part);
            task.pending |= task.job.take_if(|job| job.id == id).is_some();
        }
    }

    fn record(&mut self, part: &Part, type_: &'static str, reason: &'static str, message: String) {
        let about = match part {
            Part::Claim(claim) => {
                let (namespace, name) = claim.split_once('/').unwrap_or_default();
                facts::core_key("persistentvolumeclaims", namespace, name)
            }
            Part::Repository | Part::Server | Part::Maintenance => config_key(),
        };
        self.events.push(Event { about, type_, reason, message });
    }

    /// `unsupported` counts the claims whose type of volume cannot be backed up.
    fn finish(mut self, unsupported: usize) -> Decision {
        let obstacle = self.obstacle(&Part::Repository);
        let inputs = conditions::Inputs {
            obstacle,
            claims: self.claims.len(),
            unsupported,
            is_append_only: self.is_append_only(),
        };
        conditions::update(&mut self.status, &inputs, self.now);
        let retries = self.status.tasks().filter_map(|task| task.failure.as_ref()?.retry_time.as_ref());
        let timers =
            retries.chain(&self.status.next_schedule_time).map(|time| time.0).chain(self.slow_times());
        let requeue_at = timers.filter(|time| *time > self.now).fold(self.now + RESYNC, Timestamp::min);
        Decision { status: self.status, starts: self.starts, events: self.events, requeue_at }
    }
}
