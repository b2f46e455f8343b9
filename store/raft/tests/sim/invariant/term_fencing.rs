//! A write that is bound to a term is never applied after a later term has begun.

use super::{Ledger, operations};
use crate::history::{Answer, Ask, Fact};

pub(super) fn check(facts: &[Fact]) -> Result<(), String> {
    let ledger = Ledger::new(facts);
    let leads = facts.iter().filter_map(|fact| match fact {
        Fact::Leads { term, revision, .. } => Some((*term, *revision)),
        _ => None,
    });
    let leads: Vec<(u64, u64)> = leads.collect();
    for operation in operations(facts) {
        let Ask::Write { bound: Some(bound), .. } = operation.ask else { continue };
        let own = operation.number.to_string();
        let shown = ledger.0.iter().find(|(_, change)| change.uid == own).map(|(revision, _)| *revision);
        let revision = match operation.answer {
            Some((_, Answer::Written { revision, .. })) => Some(*revision),
            _ => shown,
        };
        // When a `Leads` fact is recorded, the leader has applied all entries of earlier terms.
        let later = leads.iter().find(|(term, begun)| term > bound && revision > Some(*begun));
        if let Some((term, begun)) = later {
            return Err(format!(
                "operation {own}, bound to term {bound}, was applied at {revision:?}; term {term} had begun at {begun}"
            ));
        }
    }
    Ok(())
}
