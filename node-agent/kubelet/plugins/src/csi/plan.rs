//! Compares what pods want of one volume with its record, and lists the steps that may be taken now. Pure.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::csi::record::Record;

/// What is wanted of a target path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// It is known only from the record. Its pod may be running, so it stays as it is.
    Unknown,
    /// `exclusive` is ReadWriteOncePod.
    Published {
        exclusive: bool,
    },
    Unpublished,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Unpublish a target, or unstage.
    Undo(PathBuf),
    /// Stage unless that is done, and publish at this target.
    Publish(PathBuf),
    Expand,
}

/// The steps, most urgent first. None depends on another, so one that fails holds up no other.
pub(crate) fn steps(record: &Record, goals: &BTreeMap<PathBuf, Goal>) -> Vec<Step> {
    let (mut undo, mut publish) = (Vec::new(), Vec::new());
    for (path, &goal) in goals {
        match goal {
            Goal::Unpublished if record.mounts.contains_key(path) => undo.push(Step::Undo(path.clone())),
            Goal::Published { .. } if !record.is_ready(path) && !is_excluded(record, path, goal) => {
                publish.push(Step::Publish(path.clone()));
            }
            Goal::Unknown | Goal::Published { .. } | Goal::Unpublished => {}
        }
    }
    if record.targets().next().is_none() && publish.is_empty() {
        undo.extend(record.staging().map(|path| Step::Undo(path.to_owned())));
    }
    undo.extend(publish);
    undo
}

/// Whether `target` must wait until another pod has given up the volume.
pub(crate) fn is_excluded(record: &Record, target: &Path, goal: Goal) -> bool {
    goal == Goal::Published { exclusive: true }
        && !record.mounts.contains_key(target)
        && record.targets().next().is_some()
}
