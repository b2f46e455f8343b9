//! The invariants of every simulation, one per file. Each judges the recorded history alone.
//!
//! They were tested by breaking the code on purpose. This table shows which invariant noticed, and the first of 60
//! seeds that did:
//!
//! | what was broken | noticed by |
//! |---|---|
//! | an append is acknowledged before its sync | [`equal_state`], [`durable_writes`], [`linearizable`]; seed 7 |
//! | the vote is not persisted | [`one_leader`]; seed 3 |
//! | a snapshot omits the sessions | [`exactly_once`], [`equal_state`]; seed 3 |
//! | a follower serves reads without a read barrier | [`linearizable`]; seed 1 |
//! | a read barrier accepts the answer of an earlier round | [`linearizable`]; seed 1 |
//! | the log, or a snapshot, is not synced | a server that cannot start; seed 1 |

mod dense_revisions;
mod durable_writes;
mod equal_state;
mod exactly_once;
mod linearizable;
mod one_leader;
mod term_fencing;

use std::collections::BTreeMap;

use litek8s_store::EventKind;

use crate::history::{Answer, Ask, Change, Fact};

type Check = fn(&[Fact]) -> Result<(), String>;

const ALL: [(&str, Check); 7] = [
    ("one leader a term", one_leader::check),
    ("equal state at an equal index", equal_state::check),
    ("dense revisions", dense_revisions::check),
    ("no acknowledged write lost", durable_writes::check),
    ("exactly once", exactly_once::check),
    ("writes bound to a term", term_fencing::check),
    ("linearizable", linearizable::check),
];

/// The violated invariants, each with a description.
pub(crate) fn violations(facts: &[Fact]) -> Vec<String> {
    let judged = ALL.iter().map(|(name, check)| check(facts).map_err(|what| format!("{name}: {what}")));
    judged.filter_map(Result::err).collect()
}

/// All mutations that any server has applied, by revision.
struct Ledger<'a>(BTreeMap<u64, &'a Change>);

impl<'a> Ledger<'a> {
    fn new(facts: &'a [Fact]) -> Self {
        let applied = facts.iter().filter_map(|fact| match fact {
            Fact::Applied { revision, change, .. } => Some((*revision, change)),
            _ => None,
        });
        Self(applied.collect())
    }

    /// The revision and UID of an object as of a revision; `None` if it did not exist.
    fn object(&self, key: &str, revision: u64) -> Option<(u64, &'a str)> {
        let mut changes = self.0.range(..=revision).rev();
        let (at, change) = changes.find(|(_, change)| change.key == key)?;
        (change.kind != EventKind::Deleted).then_some((*at, change.uid.as_str()))
    }
}

/// A client's operation. `asked` and the number in `answer` are positions in the history.
struct Operation<'a> {
    number: u64,
    ask: &'a Ask,
    asked: usize,
    /// `None` if the run ended before the answer.
    answer: Option<(usize, &'a Answer)>,
}

fn operations(facts: &[Fact]) -> Vec<Operation<'_>> {
    let mut operations = BTreeMap::new();
    for (at, fact) in facts.iter().enumerate() {
        match fact {
            Fact::Asked { operation, ask, .. } => {
                operations.insert(*operation, Operation { number: *operation, ask, asked: at, answer: None });
            }
            Fact::Answered { operation, answer } => {
                if let Some(operation) = operations.get_mut(operation) {
                    operation.answer = Some((at, answer));
                }
            }
            _ => {}
        }
    }
    operations.into_values().collect()
}
