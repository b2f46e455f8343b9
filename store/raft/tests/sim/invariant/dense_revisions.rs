//! Each server applies consecutive revisions in order, and together the servers show every revision.

use std::collections::BTreeMap;

use super::Ledger;
use crate::history::Fact;

pub(super) fn check(facts: &[Fact]) -> Result<(), String> {
    let mut last = BTreeMap::new();
    for fact in facts {
        match fact {
            Fact::Applied { start, server, revision, .. } => {
                if let Some(before) = last.insert(start, *revision)
                    && before + 1 != *revision
                {
                    return Err(format!("server {server} showed revision {revision} behind {before}"));
                }
            }
            Fact::State { start, server, revision, .. }
                if last.get(start).is_some_and(|last| last != revision) =>
            {
                return Err(format!("server {server} is at {revision}, its last mutation is {last:?}"));
            }
            _ => {}
        }
    }
    let revisions: Vec<u64> = Ledger::new(facts).0.into_keys().collect();
    let missing = (1..).zip(&revisions).find(|(expected, found)| expected != *found);
    missing.map_or(Ok(()), |(expected, _)| Err(format!("nobody showed revision {expected}")))
}
