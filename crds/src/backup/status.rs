//! The status of a BackupConfig. It is all the state that the controller has, so a new leader continues from it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Not;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde::{Deserialize, Serialize};

use super::coverage::{NotCovered, State, Verification, Verified};
use super::place::Place;

/// What is backed up in one repository, what is running, and what has failed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackupConfigStatus {
    /// The `metadata.generation` that this describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The `resourceVersion` of the Secret. When it changes, what has failed is retried at once.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub observed_secret_version: String,
    /// [`READY`](super::READY), [`BACKED_UP`](super::BACKED_UP), [`MAINTAINED`](super::MAINTAINED),
    /// [`APPLIED`](super::APPLIED), and with a second repository [`COPIED`](super::COPIED).
    pub conditions: Vec<Condition>,
    /// The repository that this describes; a folder as `NODE:PATH`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub location: String,
    /// restic's ID of that repository, once it has been opened. From then on it is never initialized.
    #[serde(rename = "repositoryID", skip_serializing_if = "String::is_empty")]
    pub repository_id: String,
    /// The node that opens and maintains the repository, and stores the server's snapshot in it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The last [request](super::ANNOTATION_REQUEST) that has started a run.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request: String,
    /// When the last run began, scheduled or requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run_time: Option<Time>,
    /// When the last scheduled run began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    /// When the next one begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_schedule_time: Option<Time>,
    /// When the repository last passed `restic check`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_check_time: Option<Time>,
    /// How many claims have an intact backup on another disk, out of those that have data and have not opted out, such as `3/4`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub claims_backed_up: String,
    /// Opening the repository, with which every run begins.
    pub repository: Task,
    /// By `NAMESPACE/NAME`: the local claims that are bound and have not opted out.
    pub claims: BTreeMap<String, Task>,
    /// By `NAMESPACE/NAME`: the other claims.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub not_covered: BTreeMap<String, NotCovered>,
    /// The server's snapshot.
    pub server: Task,
    /// Checking the repository and removing expired backups, with which every run ends.
    pub maintenance: Task,
    /// By repository ID: the damage that has been found and not yet repaired.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub damage: BTreeMap<String, Damage>,
    /// The first word of the last [report](super::ANNOTATION_DAMAGE_REPORT) that has been added to `damage`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub damage_report: String,
    /// How far the repository has been read back.
    pub verification: Verification,
    /// When the storage last refused to delete expired backups, which shows that it is append-only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_refused_time: Option<Time>,
    /// The settings with which the repository is opened. A status of 0.4.0 lacks them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_force: Option<Place>,
    /// Trying the spec's settings, while they differ from `in_force`.
    #[serde(skip_serializing_if = "Task::is_unused")]
    pub change: Task,
    /// The repositories that were in force earlier, the most recent first. They are only read, for restores.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Place>,
    /// The status of the second repository. Its claims have jobs of their own only while the first cannot take backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<Box<Self>>,
    /// In the status of the second repository: copying backups from the first.
    #[serde(skip_serializing_if = "Task::is_unused")]
    pub copying: Task,
    /// In the status of the second repository: when a copy last succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_copy_time: Option<Time>,
}

impl BackupConfigStatus {
    /// What messages call the content of the server's snapshot.
    pub const CLUSTER_STATE: &str = "the cluster state";

    /// The tasks of this repository, in the order of a run.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        let last = [&self.server, &self.copying, &self.maintenance];
        [&self.repository].into_iter().chain(self.claims.values()).chain(last)
    }

    /// The status of each repository: this one, and then that of the second repository.
    pub fn each(&self) -> impl Iterator<Item = &Self> + Clone {
        [self].into_iter().chain(self.copy.as_deref())
    }

    /// The tasks of both repositories, and the trials of new settings.
    pub fn all_tasks(&self) -> impl Iterator<Item = &Task> {
        self.each().flat_map(|status| status.tasks().chain([&status.change]))
    }

    /// The condition [`READY`](super::READY), if it is false.
    pub fn why_closed(&self) -> Option<&Condition> {
        self.conditions.iter().find(|it| it.type_ == super::READY && it.status == "False")
    }

    /// The task of the claim `NAMESPACE/NAME`, or with `None` that of the server.
    pub fn task_of(&self, claim: Option<&str>) -> Option<&Task> {
        claim.map_or(Some(&self.server), |claim| self.claims.get(claim))
    }

    /// That task in the repository whose last backup protects it best, with the status of that repository. The first
    /// repository wins a tie.
    pub fn best(&self, claim: Option<&str>) -> Option<(&Self, &Task)> {
        let rank = |(status, task): &(&Self, &Task)| {
            let state = status.state_of(task);
            let time = task.last_backup.as_ref().map(|last| last.time.0.as_second());
            Reverse((state == State::BackedUp, state == State::SameDisk, time))
        };
        self.each().filter_map(|status| Some((status, status.task_of(claim)?))).min_by_key(rank)
    }

    /// The damage of the repository that was opened last.
    pub fn current_damage(&self) -> Option<&Damage> {
        self.damage.get(&self.repository_id)
    }

    /// Whether the last backup of a claim, or of the server, can be restored.
    pub fn state_of(&self, task: &Task) -> State {
        let Some(last) = &task.last_backup else { return State::NoBackup };
        let is_closed = |reason: &str| self.repository.failure.as_ref().is_some_and(|it| it.reason == reason);
        let is_hit =
            |damage: &Damage| damage.affects_new_backups() || damage.snapshots.contains(&last.snapshot);
        if is_closed("NotFound") {
            State::RepositoryMissing
        } else if is_closed("Damaged") || last.damaged || self.current_damage().is_some_and(is_hit) {
            State::Damaged
        } else if last.on_same_disk {
            State::SameDisk
        } else {
            State::BackedUp
        }
    }

    /// The claims that are in the state [`State::SameDisk`] in this repository, and that no other one protects.
    pub fn claims_on_same_disk(&self) -> impl Iterator<Item = &String> {
        self.claims.keys().filter(|claim| self.is_on_same_disk(Some(claim)))
    }

    fn is_on_same_disk(&self, claim: Option<&str>) -> bool {
        let state = |status: &Self| status.task_of(claim).map(|task| status.state_of(task));
        state(self) == Some(State::SameDisk) && self.each().all(|it| state(it) != Some(State::BackedUp))
    }

    /// Those claims, and [`Self::CLUSTER_STATE`] if the server is in that state too.
    pub fn all_on_same_disk(&self) -> impl Iterator<Item = &str> {
        let server = self.is_on_same_disk(None).then_some(Self::CLUSTER_STATE);
        self.claims_on_same_disk().map(String::as_str).chain(server)
    }
}

/// What is known about the damage of a repository.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Damage {
    /// When it was first found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// What was found, for people.
    pub message: String,
    /// Whether a repair has run since it was last reported.
    pub examined: bool,
    /// The IDs of damaged pack files that the repair could not replace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub packs: Vec<String>,
    /// The short IDs of snapshots that have lost data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<String>,
}

impl Damage {
    /// Whether restic may still reuse damaged data, so that even a new backup may not restore.
    pub fn affects_new_backups(&self) -> bool {
        !self.examined || !self.packs.is_empty()
    }
}

/// One part of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Task {
    /// A claim's PersistentVolume.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub volume: String,
    /// Of a claim or of the server: the result of [`BackupConfigStatus::state_of`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<State>,
    /// Whether it waits for its turn.
    #[serde(skip_serializing_if = "Not::not")]
    pub pending: bool,
    /// What a node is doing for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Job>,
    /// The newest complete backup of a claim or of the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<Backup>,
    /// The newest backup that has been read back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified: Option<Verified>,
    /// The backup that is verified when the current [pass](Verification) ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verifying: Option<Backup>,
    /// The beginnings of the IDs of the snapshots that its own jobs have reported, the oldest first. Any node that may add
    /// to the repository can write any tags, but it cannot choose an ID.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub confirmed: Vec<String>,
    /// Why the last attempt failed. A success removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

impl Task {
    /// Whether it is pending or running.
    pub fn is_active(&self) -> bool {
        self.pending || self.job.is_some()
    }

    /// Whether this task of the second repository has the backup `original` of the first, or a later one.
    pub fn covers(&self, original: &Backup) -> bool {
        self.last_backup.as_ref().is_some_and(|last| last.covers.as_ref() == Some(&original.snapshot))
    }

    fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// A job of a node. Claims that are backed up together have the same one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Job {
    /// Its name on the node.
    pub id: String,
    /// The node.
    pub node: String,
    /// When the leader decided on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// What it is doing.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub phase: String,
    /// How far that phase is.
    pub done_bytes: u64,
    /// An estimate; 0 if there is none.
    pub total_bytes: u64,
    /// Whether the server's snapshot was taken without waiting for this job. It is taken again when the job succeeds.
    #[serde(skip_serializing_if = "Not::not")]
    pub overtaken: bool,
    /// The IDs of the first repository's snapshots that this job copies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<String>,
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// The ID of restic's snapshot.
    pub snapshot: String,
    /// It has everything that was written before this time.
    pub time: Time,
    /// The size of its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// How long the claim's pods were frozen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frozen_milliseconds: Option<u64>,
    /// Whether it leaves out [some paths](super::ANNOTATION_EXCLUDE).
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_exclusions: bool,
    /// Whether it is on the same disk as the claim's volume, or as the data of the only server.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub on_same_disk: bool,
    /// Whether a repair has found that it lacks data.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub damaged: bool,
    /// In the second repository: the last snapshot of the first that this one is a copy of, or is newer than.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub covers: Option<String>,
}

impl Backup {
    /// One of which nothing else is known.
    pub fn new(snapshot: String, time: Time) -> Self {
        Self {
            snapshot,
            time,
            bytes: None,
            frozen_milliseconds: None,
            has_exclusions: false,
            on_same_disk: false,
            damaged: false,
            covers: None,
        }
    }
}

/// A failed attempt.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Failure {
    /// The cause, in CamelCase.
    pub reason: String,
    /// What happened, and what to do.
    pub message: String,
    /// How many attempts in a row have failed.
    pub attempts: u32,
    /// When the next attempt is made. Without it, that is as soon as the cause is gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_time: Option<Time>,
}
