//! The changes of the VIPs' table, as `litek8s-nft` computes and prints them.

use std::collections::BTreeMap;
use std::fmt;

use super::lift::lift_change;
use super::{Base, Part, Rule, Set, TABLE, Table, Value};

/// One change within a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates the table.
    AddTable,
    /// Deletes the table with its contents.
    DeleteTable,
    /// Creates an empty set or map of this shape.
    AddSet(String, Set),
    /// Deletes a set that no rule refers to any more.
    DeleteSet(String),
    /// Adds elements.
    AddElements(String, Set, BTreeMap<Vec<Part>, Value>),
    /// Deletes elements.
    DeleteElements(String, Set, BTreeMap<Vec<Part>, Value>),
    /// Creates an empty chain.
    AddChain(String, Option<Base>),
    /// Deletes an empty chain that nothing refers to any more.
    DeleteChain(String),
    /// Deletes all rules of a chain.
    FlushChain(String),
    /// Adds a rule at the end of a chain.
    AddRule(String, Rule),
}

/// The changes that turn `observed` into `desired`; empty when they are equal.
pub fn changes(desired: Option<&Table>, observed: Option<&Table>) -> Vec<Change> {
    if desired == observed {
        return Vec::new();
    }
    let (desired, observed) = (desired.map(Table::lower), observed.map(Table::lower));
    litek8s_nft::diff(desired.as_ref(), observed.as_ref()).into_iter().map(lift_change).collect()
}

/// The change in the syntax of `nft -f`.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.lower().display(TABLE))
    }
}
