//! Decides on each repository of the BackupConfig in turn, and joins the results. The second one has a status of the same
//! form as the first, so it has its own retention, check and repair.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use litek8s_crds::backup::{BackupConfigStatus, Place};
use litek8s_store::View;

use crate::backups::conditions;
use crate::backups::decide::{Decision, Other, Report, decide_one};
use crate::backups::facts::{self, Facts};

/// The most former repositories that are remembered.
const MAX_FORMER: usize = 8;

/// Decides on the BackupConfig of `view`, if it has one. `reports` are by the ID of their job.
pub fn decide(view: &View, reports: &BTreeMap<String, Report>, now: Timestamp) -> Option<Decision> {
    let mut facts = Facts::read(view, now)?;
    let mut status = facts.config.status.take().unwrap_or_default();
    let (spec, of_copy) = (&facts.config.spec, facts.config.spec.of_copy());
    let mut copy = status.copy.take().map(|copy| *copy);
    if let Some(removed) = copy.take_if(|_| of_copy.is_none()).filter(|it| !it.repository_id.is_empty()) {
        status.former.splice(..0, removed.in_force);
    }
    let other = copy.as_ref().map_or(Other::None, Other::Second);
    let mut decision = decide_one(&facts, spec, status, other, reports);
    if let Some(spec) = of_copy {
        let first = Other::First(&decision.status);
        let mut second = decide_one(&facts, &spec, copy.unwrap_or_default(), first, reports);
        decision.status.former.splice(..0, second.status.former.drain(..));
        decision.status.copy = Some(Box::new(second.status));
        decision.starts.append(&mut second.starts);
        decision.events.append(&mut second.events);
        decision.requeue_at = decision.requeue_at.min(second.requeue_at);
    }
    conditions::join(&mut decision.status, &facts);
    trim_former(&mut decision.status, view);
    Some(decision)
}

/// Leaves each former repository once, unless it is in force again or its Secret is gone.
fn trim_former(status: &mut BackupConfigStatus, view: &View) {
    let mut seen = BTreeSet::from_iter(status.each().map(|it| it.location.clone()));
    status
        .former
        .retain(|place: &Place| facts::secret(view, place).is_some() && seen.insert(place.location()));
    status.former.truncate(MAX_FORMER);
}
