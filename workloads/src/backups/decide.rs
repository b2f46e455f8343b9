//! The decision on one repository: takes in what has changed and what jobs have reported, finds what is due, and starts what may start.

mod change;
mod copying;
mod damage;
mod due;
mod maintenance;
mod obstacles;
mod reports;
mod stand_in;
mod start;
mod turns;
mod verification;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use litek8s_crds::backup::{BackupConfig, BackupConfigSpec, BackupConfigStatus, NotCovered, Task};
use litek8s_protocol::backup::{Job, Outcome, Progress};
use litek8s_store::{ObjectKey, View};

use crate::backups::cause::Cause;
use crate::backups::facts::{self, Claim, Facts, Node};
use crate::backups::settings::Settings;
use crate::backups::{conditions, config_key};

/// The most claims in the status. More would make the object too large when all of them fail.
pub(crate) const MAX_CLAIMS: usize = 1000;
/// The most claims that the status lists as not covered.
const MAX_NOT_COVERED: usize = 500;
/// With two repositories, the most claims whose failures have a whole message in each.
const MAX_EXPLAINED: usize = 100;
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

/// The status of the other repository, if there are two.
#[derive(Clone, Copy)]
pub(crate) enum Other<'a> {
    None,
    /// As this decision has left it.
    First(&'a BackupConfigStatus),
    /// As the previous decision has left it.
    Second(&'a BackupConfigStatus),
}

/// Decides on the repository that `spec` names, and that `status` describes.
pub(crate) fn decide_one(
    facts: &Facts<'_>,
    spec: &BackupConfigSpec,
    status: BackupConfigStatus,
    other: Other<'_>,
    reports: &BTreeMap<String, Report>,
) -> Decision {
    let (first, second) = match other {
        Other::None => (None, None),
        Other::First(first) => (Some(first), None),
        Other::Second(second) => (None, Some(second)),
    };
    let read = |spec: &BackupConfigSpec| {
        let first = first.and_then(|first| first.in_force.clone()).unwrap_or_else(|| spec.place());
        let unconfirmed = facts.unconfirmed_restore.clone();
        unconfirmed.map_or_else(|| Settings::read(facts.view, spec, &first, facts.now), Err)
    };
    let wanted = read(spec);
    let mut pass = Pass {
        view: facts.view,
        config: &facts.config,
        spec,
        settings: &wanted,
        first,
        second,
        cluster: &facts.cluster,
        timeline: facts.timeline,
        claims: &facts.claims,
        nodes: &facts.nodes,
        now: facts.now,
        status,
        starts: BTreeMap::new(),
        events: Vec::new(),
    };
    pass.follow_change(reports);

    let place = pass.status.in_force.clone().unwrap_or_else(|| spec.place());
    let secret_version = facts::secret(facts.view, &place).map(|it| it.revision.to_string());
    let spec = spec.at(place);
    let settings = read(&spec);
    let mut pass = Pass { spec: &spec, settings: &settings, ..pass };
    pass.follow_claims();
    if first.is_none() {
        pass.list_not_covered(&facts.not_covered);
    }
    pass.follow_settings(secret_version.unwrap_or_default());
    pass.follow_verification();
    pass.take_damage_report();
    pass.take_reports(reports);
    pass.choose_node();
    pass.begin_requested_run();
    pass.begin_scheduled_run();
    pass.begin_retries();
    pass.leave_to_first();
    pass.begin_copying();
    pass.apply_obstacles();
    pass.start_jobs();
    pass.finish(facts.unsupported())
}

/// The name of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Repository,
    Claim(String),
    Server,
    Copying,
    Maintenance,
    /// The trial of new settings, which belongs to no run.
    Change,
}

impl Part {
    fn of<'s>(&self, status: &'s BackupConfigStatus) -> Option<&'s Task> {
        match self {
            Self::Repository => Some(&status.repository),
            Self::Claim(claim) => status.claims.get(claim),
            Self::Server => Some(&status.server),
            Self::Copying => Some(&status.copying),
            Self::Maintenance => Some(&status.maintenance),
            Self::Change => Some(&status.change),
        }
    }
}

/// The facts of a decision, and its result so far.
struct Pass<'a> {
    view: &'a View,
    /// Only its metadata is read.
    config: &'a BackupConfig,
    /// The settings of this repository.
    spec: &'a BackupConfigSpec,
    settings: &'a Result<Settings, Cause>,
    /// The status of the first repository, if this is the second.
    first: Option<&'a BackupConfigStatus>,
    /// The status of the second repository, if this is the first.
    second: Option<&'a BackupConfigStatus>,
    cluster: &'a str,
    timeline: u64,
    claims: &'a BTreeMap<String, Claim>,
    nodes: &'a BTreeMap<String, Node>,
    now: Timestamp,
    status: BackupConfigStatus,
    starts: BTreeMap<String, Start>,
    events: Vec<Event>,
}

impl<'a> Pass<'a> {
    /// In the order of a run.
    fn parts(&self) -> Vec<Part> {
        let claims = self.status.claims.keys().cloned().map(Part::Claim);
        let copying = self.first.map(|_| Part::Copying);
        let last = [Part::Server].into_iter().chain(copying).chain([Part::Maintenance]);
        [Part::Repository].into_iter().chain(claims).chain(last).collect()
    }

    fn annotation(&self, key: &str) -> Option<&'a String> {
        self.config.metadata.annotations.as_ref()?.get(key)
    }

    fn task(&mut self, part: &Part) -> &mut Task {
        match part {
            Part::Repository => &mut self.status.repository,
            Part::Claim(claim) => self.status.claims.entry(claim.clone()).or_default(),
            Part::Server => &mut self.status.server,
            Part::Copying => &mut self.status.copying,
            Part::Maintenance => &mut self.status.maintenance,
            Part::Change => &mut self.status.change,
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
            Part::Repository | Part::Server | Part::Copying | Part::Maintenance | Part::Change => {
                config_key()
            }
        };
        let message = if self.first.is_some() { format!("second repository: {message}") } else { message };
        self.events.push(Event { about, type_, reason, message });
    }

    /// With two repositories, the failures of all claims would make the object too large.
    fn shorten_messages(&mut self) {
        if self.first.or(self.second).is_some() {
            let failures = self.status.claims.values_mut().filter_map(|task| task.failure.as_mut());
            failures.skip(MAX_EXPLAINED).for_each(|failure| failure.message.clone_from(&failure.reason));
        }
    }

    /// `unsupported` counts the claims whose type of volume cannot be backed up.
    fn finish(mut self, unsupported: usize) -> Decision {
        self.shorten_messages();
        let obstacle = self.obstacle(&Part::Repository);
        let inputs = conditions::Inputs {
            obstacle,
            claims: self.claims.len(),
            unsupported,
            is_append_only: self.is_append_only(),
            second: self.second,
        };
        conditions::update(&mut self.status, &inputs, self.now);
        let retries = self.status.all_tasks().filter_map(|task| task.failure.as_ref()?.retry_time.as_ref());
        let timers =
            retries.chain(&self.status.next_schedule_time).map(|time| time.0).chain(self.slow_times());
        let requeue_at = timers.filter(|time| *time > self.now).fold(self.now + RESYNC, Timestamp::min);
        Decision { status: self.status, starts: self.starts, events: self.events, requeue_at }
    }
}
