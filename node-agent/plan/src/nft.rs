//! The names in the VIPs' nftables table, and the forms of sets and rules that recur in it.

mod names;

use litek8s_nft::{CtState, Datum, Field, Match, Rule, Selector, Set, Test, Verdict};

pub(crate) use names::{GATEWAY_HARDWARE, Names, VIP_MARKS, both, names};

use crate::Family;

/// The table's name, in family `inet`.
pub const TABLE: &str = "netwrangler";

/// The name of the chain that sets `mark`.
pub(crate) fn mark_chain(mark: u32) -> String {
    format!("mark-{mark:08x}")
}

/// The mark that a chain sets, derived from the chain's name.
pub(crate) fn mark_of_chain(chain: &str) -> Option<u32> {
    u32::from_str_radix(chain.strip_prefix("mark-")?, 16).ok()
}

/// A set with one column.
pub(crate) fn set_of(field: Field, members: impl IntoIterator<Item: Into<Datum>>) -> Set {
    let mut set = Set::new([field]);
    members.into_iter().for_each(|member| set.insert([member.into()]));
    set
}

/// `ip daddr @set return`
pub(crate) fn in_set(selector: Selector, set: &str, verdict: Verdict) -> Rule {
    Rule::new([Match::member([selector], set)], [verdict.into()])
}

/// `ct state invalid,untracked ip saddr @set drop`: for packets that belong to no connection.
pub(crate) fn untracked(family: Family, set: &str, verdict: Verdict) -> Rule {
    let state = Test::CtState(CtState::INVALID | CtState::UNTRACKED);
    Rule::new([state.into(), Match::member([Selector::Source(family)], set)], [verdict.into()])
}
