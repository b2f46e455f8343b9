//! Tables and chains. Every table is of family `inet`, and every base chain has the policy accept.

use std::collections::BTreeMap;

use crate::{Datum, Field, Rule, Set};

/// A table with its contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    /// Its name in family `inet`.
    pub name: String,
    /// Sets and maps by name.
    pub sets: BTreeMap<String, Set>,
    /// Chains by name.
    pub chains: BTreeMap<String, Chain>,
}

impl Table {
    /// The set whose only element is that of [`Self::with_revision`]. No rule reads it.
    pub const REVISION: &str = "revision";

    /// An empty table.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), sets: BTreeMap::new(), chains: BTreeMap::new() }
    }

    /// Records a digest of the inputs from which the table is made. It is written with the rules, so the next agent can
    /// tell whether its checkpoint is as new as they are.
    #[must_use]
    pub fn with_revision(mut self, revision: u32) -> Self {
        let mut set = Set::new([Field::Mark]);
        set.insert([Datum::Mark(revision)]);
        self.sets.insert(Self::REVISION.to_owned(), set);
        self
    }
}

/// A chain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chain {
    /// `None` for a chain that is only reached from other chains.
    pub base: Option<Base>,
    /// Its rules.
    pub rules: Vec<Rule>,
}

impl Chain {
    /// A chain that is only reached from other chains.
    pub fn regular(rules: impl IntoIterator<Item = Rule>) -> Self {
        Self { base: None, rules: rules.into_iter().collect() }
    }

    /// A base chain of type `filter`.
    pub fn filter(hook: Hook, priority: i32, rules: impl IntoIterator<Item = Rule>) -> Self {
        Self { base: Some(Base { kind: ChainType::Filter, hook, priority }), ..Self::regular(rules) }
    }

    /// A base chain of type `nat`. It sees only the first packet of a connection.
    pub fn nat(hook: Hook, priority: i32, rules: impl IntoIterator<Item = Rule>) -> Self {
        Self { base: Some(Base { kind: ChainType::Nat, hook, priority }), ..Self::regular(rules) }
    }
}

/// The type, hook and priority of a base chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Base {
    /// Its type.
    pub kind: ChainType,
    /// Where packets enter it.
    pub hook: Hook,
    /// The lowest number runs first.
    pub priority: i32,
}

impl Base {
    /// A base chain in the kernel that the model cannot express: it has another hook or policy, or its table is
    /// dormant. It equals no desired one.
    pub const FOREIGN: Self = Self { kind: ChainType::Foreign, hook: Hook::Prerouting, priority: 0 };
}

/// The type of a base chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainType {
    /// `filter`
    Filter,
    /// `nat`
    Nat,
    /// `route`: the packet is routed again if the chain changed its mark.
    Route,
    /// See [`Base::FOREIGN`].
    Foreign,
}

impl ChainType {
    /// The type's name, for the kernel and for `nft`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Filter => "filter",
            Self::Nat => "nat",
            Self::Route => "route",
            Self::Foreign => "unknown",
        }
    }

    /// The type with this name.
    pub fn named(name: &str) -> Self {
        [Self::Filter, Self::Nat, Self::Route]
            .into_iter()
            .find(|kind| kind.name() == name)
            .unwrap_or(Self::Foreign)
    }
}

/// A netfilter hook. The discriminants are `NF_INET_…`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// Packets that arrive, before the routing decision.
    Prerouting = 0,
    /// Packets for this node.
    Input = 1,
    /// Packets that pass through.
    Forward = 2,
    /// Packets of this node's own sockets.
    Output = 3,
    /// Packets that leave, after the routing decision.
    Postrouting = 4,
}

impl Hook {
    /// The hook with this number.
    pub fn numbered(number: u32) -> Option<Self> {
        let all = [Self::Prerouting, Self::Input, Self::Forward, Self::Output, Self::Postrouting];
        all.into_iter().find(|hook| *hook as u32 == number)
    }
}
