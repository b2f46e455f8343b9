//! Lets pods start again on a volume whose `litek8s volume move` was killed or cut off while it kept them away.
//!
//! As with a Lease, the time counts from when this leader saw the last renewal, so no two clocks are compared.
//!
//! # Reasons: Volumes
//!
//! - `MoveInterrupted`: The command that moved the volume is gone, so its pods start on the old node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use litek8s_protocol::local_path::transfer::{AHEAD, RENEW_TIMEOUT, RENEWED, STARTED, TARGET};
use serde_json::json;

use crate::storage::Volume;
use crate::{Action, Event};

/// By volume: the last renewal, and its deadline until that has passed.
#[derive(Debug, Default)]
pub(crate) struct Holds(BTreeMap<Arc<str>, (String, Option<Duration>)>);

impl Holds {
    pub(crate) fn observe(&mut self, name: &Arc<str>, volume: Option<&Volume>, now: Duration) {
        match volume.and_then(renewal) {
            None => drop(self.0.remove(name)),
            Some(new) if self.0.get(name).is_some_and(|(old, _)| old == new) => {}
            Some(new) => drop(self.0.insert(name.clone(), (new.clone(), Some(now + RENEW_TIMEOUT)))),
        }
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.0.values().filter_map(|(_, deadline)| *deadline).min()
    }

    /// Returns each volume once.
    pub(crate) fn expire(&mut self, now: Duration) -> impl Iterator<Item = Arc<str>> {
        self.0
            .iter_mut()
            .filter_map(move |(name, (_, deadline))| deadline.take_if(|at| *at <= now).map(|_| name.clone()))
    }

    /// The write that ends an expired hold. It deletes no copy, and the command's commit fails after it.
    pub(super) fn release(&self, volume: &Volume) -> Option<Vec<Action>> {
        let (_, deadline) = self.0.get(volume.name())?;
        let target = volume.annotations.get(TARGET).filter(|_| deadline.is_none())?;
        let annotations = json!({AHEAD: target, TARGET: null, STARTED: null, RENEWED: null});
        let message = "`litek8s volume move` stopped responding, so pods start on the old node again. Run the command \
             again to resume the move, or add --cancel to cancel it";
        Some(vec![
            Action::patch(&volume.reference, json!({"metadata": {"annotations": annotations}})),
            Action::Record(Event::warning(&volume.reference, "MoveInterrupted", message)),
        ])
    }
}

/// A volume that a command of 0.2.0 began to move may still store the renewal of an earlier move.
fn renewal(volume: &Volume) -> Option<&String> {
    let started = volume.annotations.get(STARTED)?;
    volume.annotations.get(RENEWED).filter(|renewal| renewal.starts_with(started))
}
