//! Recognises the VIPs' table in the general model. What no plan could have written becomes [`Rule::Foreign`] or a set
//! without columns, and so gets replaced.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the general model grows with other tables; whatever it gains is foreign here"
)]

use std::collections::BTreeMap;

use litek8s_nft::{self as model, Datum, Nat, Reject, Statement, Test};

use super::{Base, Chain, Change, Field, Kind, Part, Rule, Selector, Set, Table, Value};

impl Table {
    /// The table that was read from the kernel as `table`.
    pub fn lift(table: &model::Table) -> Self {
        let sets = table.sets.iter().map(|(name, set)| {
            let shape = lift_type(&set.kind);
            let elements = if shape.key.is_empty() { BTreeMap::new() } else { lift_elements(&set.elements) };
            (name.clone(), Set { elements, ..shape })
        });
        let chains = table.chains.iter().map(|(name, chain)| {
            let rules = chain.rules.iter().map(lift_rule).collect();
            (name.clone(), Chain { base: chain.base.map(lift_base), rules })
        });
        Self { sets: sets.collect(), chains: chains.collect() }
    }
}

pub(super) fn lift_change(change: model::Change) -> Change {
    use model::Change as From;
    match change {
        From::AddTable => Change::AddTable,
        From::DeleteTable => Change::DeleteTable,
        From::AddSet(name, kind) => Change::AddSet(name, lift_type(&kind)),
        From::DeleteSet(name) => Change::DeleteSet(name),
        From::AddElements(name, kind, added) => {
            Change::AddElements(name, lift_type(&kind), lift_elements(&added))
        }
        From::DeleteElements(name, kind, deleted) => {
            Change::DeleteElements(name, lift_type(&kind), lift_elements(&deleted))
        }
        From::AddChain(name, base) => Change::AddChain(name, base.map(lift_base)),
        From::DeleteChain(name) => Change::DeleteChain(name),
        From::FlushChain(name) => Change::FlushChain(name),
        From::AddRule(chain, rule) => Change::AddRule(chain, lift_rule(&rule)),
    }
}

fn lift_base(base: model::Base) -> Base {
    Base { kind: base.kind.name(), hook: base.hook as u32, priority: base.priority }
}

/// An empty set of this type.
fn lift_type(declared: &model::SetType) -> Set {
    let key = declared.key.iter().map(|field| match *field {
        model::Field::Address(family) => Some(Field::Address(family)),
        model::Field::Mark => Some(Field::Mark),
        model::Field::Interface => Some(Field::Interface),
        model::Field::Hardware => Some(Field::Hardware),
        _ => None,
    });
    let kind = match &declared.data {
        model::Data::None => Some(Kind::Set),
        model::Data::Verdict => Some(Kind::VerdictMap),
        model::Data::Fields(fields) => match fields.as_slice() {
            [model::Field::Address(family)] => Some(Kind::AddressMap(*family)),
            _ => None,
        },
    };
    let known = key.collect::<Option<Vec<_>>>().zip(kind).filter(|_| declared.dynamic.is_none());
    let (key, kind) = known.unwrap_or((Vec::new(), Kind::Set));
    Set { key, kind, interval: declared.interval, elements: BTreeMap::new() }
}

fn lift_elements(elements: &model::Elements) -> BTreeMap<Vec<Part>, Value> {
    let part = |datum: &Datum| match *datum {
        Datum::Addresses(first, last) => Some(Part::Addresses(first, last)),
        Datum::Mark(mark) => Some(Part::Mark(mark)),
        Datum::Interface(name) => Some(Part::Interface(name.to_string())),
        Datum::Hardware(mac) => Some(Part::Hardware(mac)),
        _ => None,
    };
    let lifted = elements.iter().filter_map(|(key, value)| {
        let value = match value {
            model::Value::None => Value::Nothing,
            model::Value::Verdict(verdict) => Value::Verdict(verdict.clone()),
            model::Value::Data(data) => match data.as_slice() {
                [Datum::Addresses(address, _)] => Value::Address(*address),
                _ => return None,
            },
        };
        Some((key.iter().map(part).collect::<Option<Vec<_>>>()?, value))
    });
    lifted.collect()
}

fn lift_key(key: &[model::Selector]) -> Option<Vec<Selector>> {
    let each = key.iter().map(|selector| match *selector {
        model::Selector::Source(family) => Some(Selector::Source(family)),
        model::Selector::Destination(family) => Some(Selector::Destination(family)),
        model::Selector::OriginalSource(family) => Some(Selector::OriginalSource(family)),
        model::Selector::OriginalDestination(family) => Some(Selector::OriginalDestination(family)),
        model::Selector::Mark(mask) => Some(Selector::MaskedMark(mask)),
        model::Selector::OutputInterface => Some(Selector::OutputInterface),
        model::Selector::HardwareSource => Some(Selector::HardwareSource),
        _ => None,
    });
    each.collect()
}

/// The rule is one of ours only if lowering its closest kind gives exactly the same.
fn lift_rule(rule: &model::Rule) -> Rule {
    closest(rule).filter(|lifted| lifted.lower() == *rule).unwrap_or(Rule::Foreign)
}

/// The only kind of rule that `rule` can be.
fn closest(rule: &model::Rule) -> Option<Rule> {
    let verdict = match rule.statements.first()? {
        Statement::Verdict(verdict) => verdict.clone(),
        Statement::VerdictMap(key, map) => return Some(Rule::Lookup(lift_key(key)?, map.clone())),
        Statement::SetMark { mask, value } => return Some(Rule::SetMark { keep: !mask, mark: *value }),
        Statement::Snat { to: Nat::AddressMap(family, key, map), .. } => {
            return Some(Rule::Snat(*family, lift_key(key)?, map.clone()));
        }
        Statement::Reject(Reject::TcpReset) => return Some(Rule::Reset),
        Statement::Reject(_) => return Some(Rule::Prohibit),
        _ => return None,
    };
    let tests: Vec<&Test> = rule.matches.iter().map(|condition| &condition.test).collect();
    Some(match tests.as_slice() {
        [] => Rule::Always(verdict),
        [Test::LocalSource] => Rule::NotLocal(verdict),
        [Test::Is(_, Datum::Interface(_))] => Rule::Loopback(verdict),
        [Test::Is(_, Datum::Addresses(address, _))] => Rule::To(*address, verdict),
        [Test::Member(key, set)] => Rule::InSet(*lift_key(key)?.first()?, set.clone(), verdict),
        [Test::IcmpType(family, _), Test::Member(_, set)] => Rule::Redirect(*family, set.clone(), verdict),
        [Test::CtState(_), Test::Member(key, set)] => match key.as_slice() {
            [model::Selector::Source(family)] => Rule::Untracked(*family, set.clone(), verdict),
            _ => return None,
        },
        _ => return None,
    })
}
