//! Expresses the VIPs' table in the general model, which is what gets compared, printed and written.

use std::collections::BTreeMap;
use std::fmt;

use litek8s_nft::{self as model, CtState, Datum, Match, Nat, Reject, Statement, Test, protocol};

use super::{Base, Change, Field, Kind, Part, Rule, Selector, Set, TABLE, Table, Value, Verdict};

impl Table {
    /// The table in the general model.
    pub fn lower(&self) -> model::Table {
        let sets = self.sets.iter().map(|(name, set)| {
            (name.clone(), model::Set { kind: set.lower(), elements: lower_elements(&set.elements) })
        });
        let chains = self.chains.iter().map(|(name, chain)| {
            let rules = chain.rules.iter().map(Rule::lower).collect();
            (name.clone(), model::Chain { base: chain.base.map(Base::lower), rules })
        });
        model::Table { name: TABLE.to_owned(), sets: sets.collect(), chains: chains.collect() }
    }
}

impl Change {
    /// The change in the general model.
    pub fn lower(&self) -> model::Change {
        use model::Change as To;
        match self {
            Self::AddTable => To::AddTable,
            Self::DeleteTable => To::DeleteTable,
            Self::AddSet(name, set) => To::AddSet(name.clone(), set.lower()),
            Self::DeleteSet(name) => To::DeleteSet(name.clone()),
            Self::AddElements(name, set, added) => {
                To::AddElements(name.clone(), set.lower(), lower_elements(added))
            }
            Self::DeleteElements(name, set, deleted) => {
                To::DeleteElements(name.clone(), set.lower(), lower_elements(deleted))
            }
            Self::AddChain(name, base) => To::AddChain(name.clone(), base.map(Base::lower)),
            Self::DeleteChain(name) => To::DeleteChain(name.clone()),
            Self::FlushChain(name) => To::FlushChain(name.clone()),
            Self::AddRule(chain, rule) => To::AddRule(chain.clone(), rule.lower()),
        }
    }
}

impl Set {
    fn lower(&self) -> model::SetType {
        let key = self.key.iter().map(|field| match *field {
            Field::Address(family) => model::Field::Address(family),
            Field::Mark => model::Field::Mark,
            Field::Interface => model::Field::Interface,
            Field::Hardware => model::Field::Hardware,
        });
        let data = match self.kind {
            Kind::Set => model::Data::None,
            Kind::VerdictMap => model::Data::Verdict,
            Kind::AddressMap(family) => model::Data::Fields(vec![model::Field::Address(family)]),
        };
        model::SetType { key: key.collect(), data, interval: self.interval, dynamic: None }
    }
}

fn lower_elements(elements: &BTreeMap<Vec<Part>, Value>) -> model::Elements {
    let lowered = elements.iter().map(|(key, value)| {
        let value = match value {
            Value::Nothing => model::Value::None,
            Value::Verdict(verdict) => model::Value::Verdict(verdict.clone()),
            Value::Address(address) => model::Value::Data(vec![(*address).into()]),
        };
        (key.iter().map(Part::lower).collect(), value)
    });
    lowered.collect()
}

impl Part {
    fn lower(&self) -> Datum {
        match self {
            Self::Addresses(first, last) => Datum::Addresses(*first, *last),
            Self::Mark(mark) => Datum::Mark(*mark),
            Self::Interface(name) => Datum::interface(name),
            Self::Hardware(mac) => Datum::Hardware(*mac),
        }
    }
}

impl Base {
    fn lower(self) -> model::Base {
        let kind = model::ChainType::named(self.kind);
        let base = |hook| model::Base { kind, hook, priority: self.priority };
        model::Hook::numbered(self.hook).map_or(model::Base::FOREIGN, base)
    }
}

impl Selector {
    fn lower(self) -> model::Selector {
        match self {
            Self::Source(family) => model::Selector::Source(family),
            Self::Destination(family) => model::Selector::Destination(family),
            Self::OriginalSource(family) => model::Selector::OriginalSource(family),
            Self::OriginalDestination(family) => model::Selector::OriginalDestination(family),
            Self::MaskedMark(mask) => model::Selector::Mark(mask),
            Self::OutputInterface => model::Selector::OutputInterface,
            Self::HardwareSource => model::Selector::HardwareSource,
        }
    }
}

impl Rule {
    pub(super) fn lower(&self) -> model::Rule {
        let when =
            |matches: Vec<Match>, verdict: &Verdict| model::Rule::new(matches, [verdict.clone().into()]);
        let member = |selector: Selector, set: &str| Match::member([selector.lower()], set);
        let columns = |key: &[Selector]| -> Vec<_> { key.iter().map(|selector| selector.lower()).collect() };
        match self {
            Self::InSet(selector, set, verdict) => when(vec![member(*selector, set)], verdict),
            Self::Redirect(family, set, verdict) => {
                let redirect = Test::IcmpType(*family, family.icmp_redirect());
                when(vec![redirect.into(), member(Selector::Destination(*family), set)], verdict)
            }
            Self::Lookup(key, map) => model::Rule::always(Statement::VerdictMap(columns(key), map.clone())),
            Self::Always(verdict) => model::Rule::always(verdict.clone()),
            Self::SetMark { keep, mark } => {
                model::Rule::always(Statement::SetMark { mask: !keep, value: *mark })
            }
            Self::NotLocal(verdict) => when(vec![!Match::from(Test::LocalSource)], verdict),
            Self::Loopback(verdict) => when(vec![Match::output("lo")], verdict),
            Self::To(address, verdict) => when(vec![Match::destination(*address)], verdict),
            Self::Untracked(family, set, verdict) => {
                let untracked = Test::CtState(CtState::INVALID | CtState::UNTRACKED);
                when(vec![untracked.into(), member(Selector::Source(*family), set)], verdict)
            }
            Self::Snat(family, key, map) => {
                let to = Nat::AddressMap(*family, columns(key), map.clone());
                model::Rule::always(Statement::Snat { to, fully_random: true })
            }
            Self::Reset => {
                model::Rule::new([Match::protocol(protocol::TCP)], [Statement::Reject(Reject::TcpReset)])
            }
            Self::Prohibit => model::Rule::always(Statement::Reject(Reject::AdminProhibited)),
            Self::Foreign => model::Rule::FOREIGN,
        }
    }
}

/// Prints each of these types as its counterpart in the general model.
macro_rules! display_lowered {
    ($($name:ty),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.lower(), f)
            }
        }
    )*};
}

display_lowered!(Table, Base, Rule, Selector, Part);
