//! Computes the changes that turn one table into another, ordered for a single transaction.

use std::collections::BTreeSet;

use crate::{Base, Chain, Elements, Rule, Set, SetType, Table};

/// How many elements may be deleted one by one from an interval set with several columns. The cost of each deletion
/// grows with the set (about 4 ms at 10,000 elements, during which every nftables user of the namespace waits).
/// Swapping in a new set costs a fraction of that.
const SWAP_ABOVE: usize = 10;

/// One change of a table. Within a transaction, whatever a change refers to must have been added before it, and
/// whatever it deletes must no longer be referred to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Creates the table.
    AddTable,
    /// Deletes the table with its contents.
    DeleteTable,
    /// Creates an empty set or map.
    AddSet(String, SetType),
    /// Deletes a set with its elements.
    DeleteSet(String),
    /// Adds elements. To change the value of one, delete it first.
    AddElements(String, SetType, Elements),
    /// Deletes elements, which must exist.
    DeleteElements(String, SetType, Elements),
    /// Creates an empty chain.
    AddChain(String, Option<Base>),
    /// Deletes an empty chain.
    DeleteChain(String),
    /// Deletes all rules of a chain.
    FlushChain(String),
    /// Adds a rule at the end of a chain.
    AddRule(String, Rule),
}

/// The changes that turn `observed` into `desired`, where `None` is no table; empty when they are equal.
///
/// Sets change by elements and chains by their rules, so that a packet meets either the old table or the new one. Only
/// a chain with another hook, type or priority has the table replaced.
pub fn diff(desired: Option<&Table>, observed: Option<&Table>) -> Vec<Change> {
    let Some(desired) = desired else {
        return observed.map(|_| Change::DeleteTable).into_iter().collect();
    };
    let mut changes = match observed {
        Some(observed) if same_hooks(desired, observed) => return update(desired, observed),
        Some(_) => vec![Change::DeleteTable, Change::AddTable],
        None => vec![Change::AddTable],
    };
    changes.extend(update(desired, &Table::new("")));
    changes
}

/// The deletion and then the addition that turn the elements `observed` of one set into `desired`. Both may be just the
/// part of the set that one object accounts for, so the cost does not depend on the size of the set.
pub fn diff_elements(name: &str, kind: &SetType, desired: &Elements, observed: &Elements) -> Vec<Change> {
    let deleted = elements(Change::DeleteElements, name, kind, missing(observed, desired));
    let added = elements(Change::AddElements, name, kind, missing(desired, observed));
    deleted.into_iter().chain(added).collect()
}

fn same_hooks(desired: &Table, observed: &Table) -> bool {
    let same =
        |(name, chain): (_, &Chain)| observed.chains.get(name).is_none_or(|old| old.base == chain.base);
    desired.chains.iter().all(same)
}

fn update(desired: &Table, observed: &Table) -> Vec<Change> {
    let swapped: BTreeSet<&str> = desired
        .sets
        .iter()
        .filter(|(name, set)| observed.sets.get(*name).is_some_and(|old| needs_swap(set, old)))
        .map(|(name, _)| name.as_str())
        .collect();
    // Before a set can be deleted, the rules that refer to it have to go.
    let stays = |name: &str| match (desired.chains.get(name), observed.chains.get(name)) {
        (Some(chain), Some(old)) => {
            chain.rules == old.rules
                && !chain.rules.iter().flat_map(Rule::sets).any(|set| swapped.contains(set))
        }
        _ => false,
    };

    let mut changes = Vec::new();
    for (name, chain) in &desired.chains {
        if !observed.chains.contains_key(name) {
            changes.push(Change::AddChain(name.clone(), chain.base));
        }
    }
    for (name, old) in &observed.chains {
        if !stays(name) && !old.rules.is_empty() {
            changes.push(Change::FlushChain(name.clone()));
        }
    }
    update_sets(desired, observed, &swapped, &mut changes);
    for (name, chain) in &desired.chains {
        if !stays(name) {
            changes.extend(chain.rules.iter().map(|rule| Change::AddRule(name.clone(), rule.clone())));
        }
    }
    for name in observed.chains.keys() {
        if !desired.chains.contains_key(name) {
            changes.push(Change::DeleteChain(name.clone()));
        }
    }
    changes
}

fn update_sets(desired: &Table, observed: &Table, swapped: &BTreeSet<&str>, changes: &mut Vec<Change>) {
    for (name, old) in &observed.sets {
        match desired.sets.get(name).filter(|_| !swapped.contains(name.as_str())) {
            None => changes.push(Change::DeleteSet(name.clone())),
            Some(set) if set.kind.dynamic.is_some() => {}
            Some(set) => {
                let gone = missing(&old.elements, &set.elements);
                changes.extend(elements(Change::DeleteElements, name, &set.kind, gone));
            }
        }
    }
    for (name, set) in &desired.sets {
        let new = match observed.sets.get(name).filter(|_| !swapped.contains(name.as_str())) {
            Some(old) => missing(&set.elements, &old.elements),
            None => {
                changes.push(Change::AddSet(name.clone(), set.kind.clone()));
                set.elements.clone()
            }
        };
        if set.kind.dynamic.is_none() {
            changes.extend(elements(Change::AddElements, name, &set.kind, new));
        }
    }
}

/// Whether a set has to be deleted and made again, or is changed faster that way.
fn needs_swap(desired: &Set, observed: &Set) -> bool {
    let slow = desired.kind.interval && desired.kind.key.len() > 1;
    desired.kind != observed.kind || slow && missing(&observed.elements, &desired.elements).len() > SWAP_ABOVE
}

/// The elements of `from` that `other` lacks or has with another value. Both are sorted, so one pass finds them.
fn missing(from: &Elements, other: &Elements) -> Elements {
    let mut other = other.iter().peekable();
    from.iter()
        .filter(|element| {
            while other.next_if(|(key, _)| *key < element.0).is_some() {}
            other.peek() != Some(element)
        })
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// The change for these elements, if there are any.
fn elements(
    change: fn(String, SetType, Elements) -> Change,
    name: &str,
    kind: &SetType,
    elements: Elements,
) -> Option<Change> {
    (!elements.is_empty()).then(|| change(name.to_owned(), kind.clone(), elements))
}

#[cfg(test)]
mod tests;
