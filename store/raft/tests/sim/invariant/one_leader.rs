//! Each term has at most one leader.

use std::collections::BTreeMap;

use crate::history::Fact;

pub(super) fn check(facts: &[Fact]) -> Result<(), String> {
    let mut leaders = BTreeMap::new();
    for fact in facts {
        if let Fact::Leads { server, term, .. } = fact {
            let first = leaders.entry(term).or_insert(server);
            if *first != server {
                return Err(format!("servers {first} and {server} both led term {term}"));
            }
        }
    }
    Ok(())
}
