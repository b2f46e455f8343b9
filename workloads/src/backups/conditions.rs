//! The conditions of a BackupConfig, from the tasks in its status.
//!
//! # Reasons: Backups
//!
//! - `Opened`: The repository was opened at the last attempt.
//! - `Pending`, `Running`: The first opening, backup or check is still to come, or the first backup is running.
//! - `PartlyCovered`: The backups succeeded, but leave out PVCs that may have lasting data.
//! - `Checked`, `AppendOnly`: The repository passed its last check, and with `AppendOnly` no backup is removed.

mod both;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use litek8s_crds::backup::{BACKED_UP, BackupConfigStatus, MAINTAINED, READY, State, Verification};
use litek8s_protocol::backup::{Reason, name_some};
use litek8s_reconcile::condition::{status_of, transition_time};

use crate::backups::cause::Cause;
pub(crate) use both::join;

/// Whether a condition holds, if that is known, and why.
type Verdict = (Option<bool>, Cause);

/// What the conditions depend on, apart from the status.
pub(crate) struct Inputs<'a> {
    /// Why the repository cannot be opened.
    pub(crate) obstacle: Option<Cause>,
    /// The claims that can be backed up, including those that do not fit into the status.
    pub(crate) claims: usize,
    /// The claims whose type of volume cannot be backed up.
    pub(crate) unsupported: usize,
    pub(crate) is_append_only: bool,
    /// The status of the second repository, if this is the first.
    pub(crate) second: Option<&'a BackupConfigStatus>,
}

/// Also sets the state of each task, and the count of claims.
pub(crate) fn update(status: &mut BackupConfigStatus, inputs: &Inputs<'_>, now: Timestamp) {
    let closed = inputs.obstacle.clone().or_else(|| status.repository.failure.as_ref().map(Cause::of));
    let closed = closed.map(|cause| (Some(false), cause));
    let verdicts = [
        (READY, closed.clone().unwrap_or_else(|| ready(status))),
        (BACKED_UP, closed.unwrap_or_else(|| backed_up(status, inputs))),
        (MAINTAINED, maintained(status, inputs.is_append_only)),
    ];
    let before = std::mem::take(&mut status.conditions);
    let own = verdicts.map(|it| condition(it, &before, status.observed_generation, now));
    // `join` replaces the other conditions, and needs their times.
    let others = before.into_iter().filter(|it| own.iter().all(|own| own.type_ != it.type_));
    status.conditions = own.iter().cloned().chain(others).collect();
    let states: Vec<State> = status.claims.values().map(|task| status.state_of(task)).collect();
    let saved = states.iter().filter(|state| **state == State::BackedUp).count();
    status.claims_backed_up = format!("{saved}/{}", inputs.claims + inputs.unsupported);
    status.claims.values_mut().zip(states).for_each(|(task, state)| task.state = Some(state));
    status.server.state = Some(status.state_of(&status.server));
}

fn condition(
    verdict: (&str, Verdict),
    before: &[Condition],
    generation: Option<i64>,
    now: Timestamp,
) -> Condition {
    let (type_, (holds, Cause { reason, message })) = verdict;
    let holds = holds.map_or("Unknown", status_of);
    let before = before.iter().find(|it| it.type_ == type_);
    let before = before.map(|it| (it.status.as_str(), it.last_transition_time.0));
    Condition {
        type_: type_.to_owned(),
        status: holds.to_owned(),
        last_transition_time: Time(transition_time(before, holds, now)),
        observed_generation: generation,
        reason,
        message,
    }
}

fn ready(status: &BackupConfigStatus) -> Verdict {
    if status.repository_id.is_empty() {
        return (None, Cause::new("Pending", "the repository has not been opened yet"));
    }
    (Some(true), Cause::new("Opened", "the repository was opened at the last attempt"))
}

fn backed_up(status: &BackupConfigStatus, inputs: &Inputs<'_>) -> Verdict {
    let claims = inputs.claims;
    if let Some(damage) = status.current_damage().filter(|damage| damage.affects_new_backups()) {
        let message = format!("backups may not restore, new ones included: {}", damage.message);
        return (Some(false), Cause::new(Reason::Damaged, message));
    }
    let tasks = || {
        let claims = status.claims.iter().map(|(name, task)| (name.as_str(), task));
        claims.chain([("the server", &status.server)])
    };
    let mut failed = tasks().filter_map(|(name, task)| Some((name, task.failure.as_ref()?)));
    if let Some((name, failure)) = failed.next() {
        let others = match failed.count() {
            0 => String::new(),
            others => format!(" (and {others} more)"),
        };
        return (Some(false), Cause::new(&failure.reason, format!("{name}{others}: {}", failure.message)));
    }
    if claims > status.claims.len() {
        let message = format!(
            "only {} of {claims} PVCs are backed up, because there are too many: exclude some PVCs from \
                 backups",
            status.claims.len()
        );
        return (Some(false), Cause::new("TooManyClaims", message));
    }
    match tasks().find(|(_, task)| task.last_backup.is_none()) {
        Some((name, task)) if task.is_active() => {
            (None, Cause::new("Running", format!("{name} has no backup yet")))
        }
        Some((name, _)) => (
            None,
            Cause::new(
                "Pending",
                format!(
                    "{name} has no backup until the next scheduled run. To start one now, run `litek8s backup \
                     run`"
                ),
            ),
        ),
        None => (Some(true), coverage(status, inputs)),
    }
}

/// Every claim that can be backed up has a backup. That may not be all claims, and it may not protect them. The condition
/// holds nevertheless, because scripts wait for it to know that a run has succeeded, and alerts take `False` for a failure.
fn coverage(status: &BackupConfigStatus, inputs: &Inputs<'_>) -> Cause {
    let Inputs { claims, unsupported, .. } = inputs;
    let is_copied_elsewhere = |name: &str| {
        let claim = Some(name).filter(|name| *name != BackupConfigStatus::CLUSTER_STATE);
        inputs
            .second
            .is_some_and(|it| it.task_of(claim).is_some_and(|task| it.state_of(task) == State::BackedUp))
    };
    let exposed = status.all_on_same_disk().filter(|name| !is_copied_elsewhere(name));
    let exposed = name_some(&exposed.map(str::to_owned).collect());
    if !exposed.is_empty() {
        let message = format!(
            "the backups have succeeded, but do not protect {exposed} from a disk failure, because the repository \
             is on the same disk"
        );
        return Cause::new("SameDisk", message);
    }
    if status.not_covered.is_empty() {
        return Cause::new("BackedUp", "the server and all PVCs have a backup");
    }
    let at_risk = status.not_covered.iter().filter(|(_, reason)| *unsupported == 0 || reason.is_at_risk());
    let names = name_some(&at_risk.map(|(name, _)| name.clone()).collect());
    if *unsupported == 0 {
        let message = format!("the server and all PVCs have a backup, except those that need none: {names}");
        return Cause::new("BackedUp", message);
    }
    let message = format!(
        "the server and {claims} of {} PVCs have a backup. Only local-path volumes are backed up, which leaves out {names}",
        claims + unsupported
    );
    Cause::new("PartlyCovered", message)
}

fn maintained(status: &BackupConfigStatus, is_append_only: bool) -> Verdict {
    if let Some(damage) = status.current_damage() {
        return (Some(false), Cause::new(Reason::Damaged, &damage.message));
    }
    match (&status.maintenance.failure, &status.last_check_time) {
        (Some(failure), _) => (Some(false), Cause::of(failure)),
        (None, None) => (None, Cause::new("Pending", "the repository has not been checked yet")),
        (None, Some(_)) => {
            let message =
                format!("the repository passed its last check; {}", read_back(&status.verification));
            let cause = if is_append_only {
                Cause::new("AppendOnly", format!("{message}. It is append-only, so no backup is removed"))
            } else {
                Cause::new("Checked", message)
            };
            (Some(true), cause)
        }
    }
}

fn read_back(verification: &Verification) -> String {
    match (verification.days_per_pass(), &verification.last_pass_time) {
        (None, _) if verification.bytes_per_day == 0 => "verification of its data is turned off".to_owned(),
        (None, _) => "its data is not verified, because its size could not be measured".to_owned(),
        (Some(_), Some(time)) if verification.portions_read == 0 => {
            format!("a pass over all of its data ended at {:.0}", time.0)
        }
        (Some(days), _) => format!(
            "the current pass over its data is {}% done, and takes about {} days in all",
            u32::from(verification.portions_read) * 100 / u32::from(Verification::PORTIONS),
            days.max(2)
        ),
    }
}
