//! An acknowledged write is never lost: its mutation has the acknowledged revision, and in the end every member has it.

use super::{Ledger, operations};
use crate::history::{Answer, Ask, Fact};

pub(super) fn check(facts: &[Fact]) -> Result<(), String> {
    let ledger = Ledger::new(facts);
    let mut newest = 0;
    for operation in operations(facts) {
        let (Ask::Write { kind, key, .. }, Some((_, Answer::Written { revision, uid }))) =
            (operation.ask, operation.answer)
        else {
            continue;
        };
        newest = newest.max(*revision);
        let found = ledger.0.get(revision);
        let same = found.is_some_and(|found| (found.kind, &found.key, &found.uid) == (*kind, key, uid));
        if !same {
            let number = operation.number;
            return Err(format!(
                "operation {number} wrote {key} at revision {revision}, where there is {found:?}"
            ));
        }
    }
    let behind = facts.iter().find_map(|fact| match fact {
        Fact::Settled { server, revision } if *revision < newest => Some((server, revision)),
        _ => None,
    });
    behind.map_or(Ok(()), |(server, revision)| {
        Err(format!("server {server} ends at revision {revision}, and {newest} was acknowledged"))
    })
}
