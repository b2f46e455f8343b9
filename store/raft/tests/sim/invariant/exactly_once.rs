//! A proposal is applied at most once, however often it is sent, and never if its client was told that it was not
//! applied.

use std::collections::BTreeMap;

use litek8s_store::EventKind;

use super::{Ledger, Operation, operations};
use crate::history::{Answer, Ask, Fact};

pub(super) fn check(facts: &[Fact]) -> Result<(), String> {
    let ledger = Ledger::new(facts);
    let mut applied: BTreeMap<&str, u64> = BTreeMap::new();
    for (revision, change) in &ledger.0 {
        // A deletion shows the UID of the deleted object, which an earlier operation wrote.
        if change.kind != EventKind::Deleted
            && let Some(before) = applied.insert(&change.uid, *revision)
        {
            return Err(format!("operation {} was applied at {before} and at {revision}", change.uid));
        }
    }
    for operation in operations(facts) {
        let refused = matches!(operation.answer, Some((_, Answer::NotApplied | Answer::Rejected(_))));
        let revision = applied.get(operation.number.to_string().as_str());
        if let (true, Ask::Write { .. }, Some(revision)) = (refused, operation.ask, revision) {
            let Operation { number, answer, .. } = operation;
            return Err(format!("operation {number} was answered {answer:?} and applied at {revision}"));
        }
    }
    Ok(())
}
