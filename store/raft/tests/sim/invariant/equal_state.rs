//! Servers that have applied the same log entries have the same objects and the same history.

use std::collections::BTreeMap;

use crate::history::Fact;

pub(super) fn check(facts: &[Fact]) -> Result<(), String> {
    let (mut states, mut changes) = (BTreeMap::new(), BTreeMap::new());
    for fact in facts {
        match fact {
            Fact::State { server, index, revision, objects, .. } => {
                let (first, other) = states.entry(index).or_insert((server, (revision, objects)));
                if *other != (revision, objects) {
                    return Err(format!(
                        "at index {index:?} server {first} has {other:?}, server {server} {:?}",
                        (revision, objects)
                    ));
                }
            }
            Fact::Applied { server, revision, change, .. } => {
                let (first, other) = changes.entry(revision).or_insert((server, change));
                if *other != change {
                    return Err(format!(
                        "revision {revision} is {other:?} on server {first}, {change:?} on server {server}"
                    ));
                }
            }
            _ => {}
        }
    }
    Ok(())
}
