//! The half of the table that belongs to one family. Its sets and chains have that family at the end of their names.

use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_nft::{Datum, Family, Field, Match, Rule, Selector, Set, Statement, Table, Verdict};
use litek8s_plan::merged;

use crate::gateway_clients::plan::Plan;

/// Writes the sets and chains of one family.
pub(super) struct Part<'a> {
    pub(super) plan: &'a Plan<'a>,
    pub(super) family: Family,
    pub(super) table: &'a mut Table,
}

impl Part<'_> {
    /// `None` for a destination of the other family.
    pub(super) fn towards(&self, destination: IpNet, sender: Match) -> Option<Vec<Match>> {
        let narrow = (destination.prefix_len() > 0).then(|| Match::destination(destination));
        (Family::of(destination.addr()) == self.family).then(|| [sender].into_iter().chain(narrow).collect())
    }

    pub(super) fn source(&self, set: &str) -> Match {
        self.member(Selector::Source(self.family), set)
    }

    pub(super) fn destination(&self, set: &str) -> Match {
        self.member(Selector::Destination(self.family), set)
    }

    pub(super) fn member(&self, selector: Selector, set: &str) -> Match {
        Match::member([selector], named(set, self.family))
    }

    pub(super) fn goto(&self, chain: &str) -> Statement {
        Verdict::Goto(named(chain, self.family)).into()
    }

    pub(super) fn add(
        &mut self,
        chain: &str,
        matches: impl IntoIterator<Item = Match>,
        then: impl IntoIterator<Item = Statement>,
    ) {
        self.table.chains.entry(named(chain, self.family)).or_default().rules.push(Rule::new(matches, then));
    }

    pub(super) fn addresses(&mut self, name: &str, all: impl IntoIterator<Item = IpAddr>) {
        let mut set = Set::new([Field::Address(self.family)]);
        all.into_iter()
            .filter(|one| Family::of(*one) == self.family)
            .for_each(|one| set.insert([Datum::from(one)]));
        self.table.sets.insert(named(name, self.family), set);
    }

    pub(super) fn networks(&mut self, name: &str, all: impl Iterator<Item = IpNet>) {
        let mut set = Set::new([Field::Address(self.family)]).interval();
        merged(all.filter(|one| Family::of(one.addr()) == self.family))
            .into_iter()
            .for_each(|one| set.insert([Datum::from(one)]));
        self.table.sets.insert(named(name, self.family), set);
    }
}

pub(super) fn named(name: &str, family: Family) -> String {
    format!("{name}-{}", if family == Family::V4 { "ipv4" } else { "ipv6" })
}
