//! The conditions that depend on both repositories.
//!
//! # Reasons: Backups
//!
//! - `InForce`, `Trying`: The settings of the spec are in force, or a node is trying them.
//! - `Copied`, `Copying`: The second repository has all last backups, or some are still being copied.
//! - `StandingIn`: The first repository cannot be opened, and the second one takes the backups directly.

use litek8s_crds::backup::{
    APPLIED, BACKED_UP, BackupConfigSpec, BackupConfigStatus, COPIED, MAINTAINED, READY, State, Task,
};
use litek8s_protocol::backup::name_some;

use super::{Verdict, condition};
use crate::backups::cause::Cause;
use crate::backups::facts::Facts;

/// Adds the conditions `Applied` and `Copied`, and counts the claims that either repository protects.
pub(crate) fn join(status: &mut BackupConfigStatus, facts: &Facts<'_>) {
    let mut verdicts = vec![(APPLIED, applied(status, &facts.config.spec))];
    verdicts.extend(status.copy.as_deref().map(|copy| (COPIED, copied(status, copy))));
    let before = std::mem::take(&mut status.conditions);
    let joint = verdicts.into_iter().map(|it| condition(it, &before, status.observed_generation, facts.now));
    let own = before.iter().filter(|it| [READY, BACKED_UP, MAINTAINED].contains(&&*it.type_));
    status.conditions = own.cloned().chain(joint).collect();

    let best = status.claims.keys().filter_map(|claim| status.best(Some(claim)));
    let saved = best.filter(|(holder, task)| holder.state_of(task) == State::BackedUp).count();
    status.claims_backed_up = format!("{saved}/{}", facts.claims.len() + facts.unsupported());
}

fn applied(status: &BackupConfigStatus, spec: &BackupConfigSpec) -> Verdict {
    let wanted = [spec.place()].into_iter().chain(spec.copy.as_ref().map(|copy| copy.place.clone()));
    let Some((status, wanted)) =
        status.each().zip(wanted).find(|(it, wanted)| it.in_force.as_ref() != Some(wanted))
    else {
        return (Some(true), Cause::new("InForce", "the settings of the spec are in force"));
    };
    let (new, old) = (wanted.location(), &status.location);
    match &status.change.failure {
        Some(failure) => {
            let message = format!(
                "backups still go to {old} with the earlier settings, because those for {new} do not work: {}",
                failure.message
            );
            (Some(false), Cause::new(&failure.reason, message))
        }
        None => (
            None,
            Cause::new("Trying", format!("backups go to {old} until the settings for {new} have worked")),
        ),
    }
}

fn copied(first: &BackupConfigStatus, copy: &BackupConfigStatus) -> Verdict {
    let location = &copy.location;
    let failed = |reason: &str, why: &str| (Some(false), Cause::new(reason, format!("{location}: {why}")));
    if let Some(closed) = copy.why_closed() {
        return failed(&closed.reason, &closed.message);
    }
    if let Some(damage) = copy.current_damage().filter(|damage| damage.affects_new_backups()) {
        return failed("Damaged", &damage.message);
    }
    let mut backups = [&copy.copying, &copy.server].into_iter().chain(copy.claims.values());
    if let Some(failure) = backups.find_map(|task| task.failure.as_ref()) {
        return failed(&failure.reason, &failure.message);
    }
    let is_behind = |own: Option<&Task>, theirs: &Task| {
        own.is_none_or(|own| {
            !matches!(copy.state_of(own), State::BackedUp | State::SameDisk)
                || theirs.last_backup.as_ref().is_some_and(|last| !own.covers(last))
        })
    };
    let claims = first.claims.iter().filter(|(name, theirs)| is_behind(copy.claims.get(*name), theirs));
    let server = is_behind(Some(&copy.server), &first.server).then_some(BackupConfigStatus::CLUSTER_STATE);
    let behind = name_some(&claims.map(|(name, _)| name.as_str()).chain(server).map(str::to_owned).collect());
    if !behind.is_empty() {
        let reason = if copy.tasks().any(Task::is_active) { "Copying" } else { "Pending" };
        (None, Cause::new(reason, format!("{location} does not have the last backup of {behind} yet")))
    } else if first.why_closed().is_some() {
        let message = format!("backups go directly to {location} until {} can be opened", first.location);
        (Some(true), Cause::new("StandingIn", message))
    } else {
        (Some(true), Cause::new("Copied", format!("{location} has the last backups too")))
    }
}
