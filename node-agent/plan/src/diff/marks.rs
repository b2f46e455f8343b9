//! Interprets the packet marks of an nftables table, and finds those that have to be withdrawn before anything else
//! changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_nft::{Datum, Table, Value, Verdict};

use crate::nft::{both, mark_chain, mark_of_chain};
use crate::{Desired, Observed, Rule};

/// The interface and the VIP address that a mark stands for.
pub(super) type Binding = (String, IpAddr);

/// The binding of every mark, read from the source NAT maps.
pub(super) fn bindings(table: Option<&Table>) -> BTreeMap<u32, Binding> {
    let maps = both().into_iter().filter_map(|names| table?.sets.get(names.snat_addresses));
    maps.flat_map(|map| &map.elements)
        .filter_map(|(key, value)| match (key.as_slice(), value) {
            ([Datum::Mark(mark), Datum::Interface(name)], Value::Data(data)) => {
                let [Datum::Addresses(address, _)] = data.as_slice() else { return None };
                Some((*mark, (name.to_string(), *address)))
            }
            _ => None,
        })
        .collect()
}

/// The mark that an element of a verdict map assigns.
pub(super) fn mark_of(value: &Value) -> Option<u32> {
    match value {
        Value::Verdict(Verdict::Goto(chain) | Verdict::Jump(chain)) => mark_of_chain(chain),
        Value::Verdict(_) | Value::None | Value::Data(_) => None,
    }
}

/// The marks that the table assigns to packets.
pub(super) fn active(table: Option<&Table>) -> BTreeSet<u32> {
    let sets = table.into_iter().flat_map(|table| table.sets.values());
    sets.flat_map(|set| set.elements.values()).filter_map(mark_of).collect()
}

/// The marks in use whose binding changes, or whose route table goes to another VIP.
pub(super) fn retired(desired: &Desired, observed: &Observed, active: &BTreeSet<u32>) -> BTreeSet<u32> {
    let before = bindings(observed.nft.as_ref());
    let after = bindings(desired.nft.as_ref());
    let owners: BTreeMap<u32, u32> = desired.rules.iter().map(|rule| (rule.table, rule.mark)).collect();
    let masks = |rules: &BTreeSet<Rule>| -> BTreeSet<u32> {
        rules.iter().filter(|rule| rule.mark != 0).map(|rule| rule.mask).collect()
    };
    let (old_masks, new_masks) = (masks(&observed.rules), masks(&desired.rules));
    let mask_changed = old_masks.iter().any(|old| new_masks.iter().any(|new| new != old));
    let is_taken = |rule: &&Rule| owners.get(&rule.table).is_some_and(|owner| *owner != rule.mark);
    let without_table: BTreeSet<u32> = observed.rules.iter().filter(is_taken).map(|rule| rule.mark).collect();
    let is_rebound = |mark: &u32| after.get(mark).is_some_and(|binding| before.get(mark) != Some(binding));
    active
        .iter()
        .copied()
        .filter(|mark| mask_changed || is_rebound(mark) || without_table.contains(mark))
        .collect()
}

/// The table without the elements that assign or translate these marks.
pub(super) fn without(table: Option<&Table>, marks: &BTreeSet<u32>) -> Option<Table> {
    let mut table = table?.clone();
    if marks.is_empty() {
        return Some(table);
    }
    for set in table.sets.values_mut() {
        set.elements.retain(|key, value| {
            let given = mark_of(value).is_some_and(|mark| marks.contains(&mark));
            let translated = matches!(key.first(), Some(Datum::Mark(mark)) if marks.contains(mark));
            !given && !translated
        });
    }
    for mark in marks {
        table.chains.remove(&mark_chain(*mark));
    }
    Some(table)
}

/// Removes the gateway destinations that are not in `desired`.
pub(super) fn keep_destinations(table: Option<&mut Table>, desired: Option<&Table>) {
    let Some(table) = table else { return };
    for name in both().map(|names| names.gateway_destinations) {
        let staying = desired.and_then(|desired| desired.sets.get(name));
        if let Some(set) = table.sets.get_mut(name) {
            set.elements.retain(|key, _| staying.is_some_and(|staying| staying.elements.contains_key(key)));
        }
    }
}
