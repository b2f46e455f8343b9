//! What the metrics say about backups, also in a cluster that has no BackupConfig.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use litek8s_crds::backup::{BackupConfigStatus, State, Task};
use litek8s_store::View;

use crate::backups::{facts, settings};

/// A task in the repository that protects it best.
type Best<'a> = (&'a BackupConfigStatus, &'a Task);

/// The state of backups at one revision.
#[derive(Debug)]
pub struct Summary {
    /// By `NAMESPACE/NAME`: the last backup of each claim that should have one, unless it is on the volume's own disk.
    pub claims: BTreeMap<String, Option<Timestamp>>,
    /// By `NAMESPACE/NAME`: when a backup of each of those claims was last read back.
    pub verified: BTreeMap<String, Option<Timestamp>>,
    /// By `NAMESPACE/NAME`: the state of each of those claims, and the reason why each other claim is not covered.
    pub states: BTreeMap<String, String>,
    /// The last backup of the server, unless it is on the disk of the only server.
    pub server: Option<Timestamp>,
    /// The scheduled time before the latest. A backup that is older has missed a whole period.
    pub overdue_before: Option<Timestamp>,
    /// Those of the BackupConfig.
    pub conditions: Vec<Condition>,
}

impl Summary {
    /// Reads it from the store.
    pub fn of(view: &View, now: Timestamp) -> Self {
        let config = facts::read_config(view);
        let overdue_before = config.as_ref().and_then(|config| {
            let (schedule, _) = settings::schedule(&config.spec, now).ok()?;
            let created = config.metadata.creation_timestamp.as_ref()?.0;
            let (latest, _) = schedule.latest(created, now)?;
            let earlier = schedule.latest(created, latest.checked_sub(SignedDuration::from_secs(1)).ok()?);
            earlier.map(|(time, _)| time)
        });
        let status = config.and_then(|config| config.status).unwrap_or_default();
        let protecting = |(holder, task): Best<'_>| {
            task.last_backup
                .as_ref()
                .filter(|_| holder.state_of(task) != State::SameDisk)
                .map(|last| last.time.0)
        };
        let (claims, not_covered) = facts::claims(view);
        let tasks = claims.iter().map(|(name, claim)| {
            (name.clone(), status.best(Some(name)).filter(|(_, task)| task.volume == claim.volume))
        });
        let verified = |(_, task): Best<'_>| task.verified.as_ref().map(|verified| verified.time.0);
        let state =
            |best: Option<Best<'_>>| best.map_or(State::NoBackup, |(holder, task)| holder.state_of(task));
        let states = tasks.clone().map(|(name, task)| (name, format!("{:?}", state(task))));
        Self {
            states: states
                .chain(not_covered.into_iter().map(|(name, why)| (name, format!("{why:?}"))))
                .collect(),
            verified: tasks.clone().map(|(name, task)| (name, task.and_then(verified))).collect(),
            claims: tasks.map(|(name, task)| (name, task.and_then(protecting))).collect(),
            server: status.best(None).and_then(protecting),
            overdue_before,
            conditions: status.conditions.clone(),
        }
    }
}
