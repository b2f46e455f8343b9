//! The laws of the diff, against a model of what the kernel accepts.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;
use crate::{Datum, Field, Hook, Match, Selector, Statement, Value, Verdict};

/// Applies one change, and panics where the kernel would refuse it.
fn apply(slot: &mut Option<Table>, change: &Change) {
    if *change == Change::AddTable {
        return assert!(slot.replace(Table::new("t")).is_none());
    }
    let table = slot.as_mut().unwrap();
    match change.clone() {
        Change::AddTable | Change::DeleteTable => *slot = None,
        Change::AddSet(name, kind) => assert!(table.sets.insert(name, kind.into()).is_none()),
        Change::DeleteSet(name) => assert!(table.sets.remove(&name).is_some()),
        Change::AddElements(name, _, added) => {
            let set = table.sets.get_mut(&name).unwrap();
            added.into_iter().for_each(|(key, value)| assert!(set.elements.insert(key, value).is_none()));
        }
        Change::DeleteElements(name, _, deleted) => {
            let set = table.sets.get_mut(&name).unwrap();
            deleted.keys().for_each(|key| assert!(set.elements.remove(key).is_some()));
        }
        Change::AddChain(name, base) => {
            assert!(table.chains.insert(name, Chain { base, rules: Vec::new() }).is_none());
        }
        Change::DeleteChain(name) => assert!(table.chains.remove(&name).unwrap().rules.is_empty()),
        Change::FlushChain(name) => table.chains.get_mut(&name).unwrap().rules.clear(),
        Change::AddRule(name, rule) => table.chains.get_mut(&name).unwrap().rules.push(rule),
    }
    let Some(table) = slot else { return };
    for set in table.chains.values().flat_map(|chain| &chain.rules).flat_map(Rule::sets) {
        assert!(table.sets.contains_key(set), "a rule refers to no set {set} after {change:?}");
    }
    for value in table.sets.values().flat_map(|set| set.elements.values()) {
        if let Value::Verdict(Verdict::Goto(chain)) = value {
            assert!(
                table.chains.contains_key(chain),
                "an element refers to no chain {chain} after {change:?}"
            );
        }
    }
}

const PORTS: [Selector; 2] = [Selector::SourcePort, Selector::DestinationPort];

/// A verdict map whose elements lead from these ports to these chains.
fn map(interval: bool, elements: impl IntoIterator<Item = (u16, u8)>) -> Set {
    let mut set = Set::verdict_map([Field::Port, Field::Port]);
    set.kind.interval = interval;
    for (port, chain) in elements {
        set.put([Datum::port(1), Datum::port(port)], Verdict::Goto(format!("chain-{chain}")));
    }
    set
}

/// Tables in which every reference leads somewhere.
fn tables() -> impl Strategy<Value = Table> {
    let sets = btree_map(0..3_u8, (any::<bool>(), vec((0..40_u16, 0..4_u8), 0..30)), 0..3);
    (sets, btree_map(0..4_u8, vec(0..3_u8, 0..3), 0..4), 0..8_i32).prop_map(|(sets, chains, priority)| {
        let mut table = Table::new("t");
        for (number, (interval, elements)) in &sets {
            let valid = elements.iter().copied().filter(|(_, chain)| chains.contains_key(chain));
            table.sets.insert(format!("set-{number}"), map(*interval, valid));
        }
        for (number, used) in chains {
            let used = used.into_iter().filter(|set| sets.contains_key(set));
            let rules =
                used.map(|set| Rule::always(Statement::VerdictMap(PORTS.into(), format!("set-{set}"))));
            table.chains.insert(format!("chain-{number}"), Chain::regular(rules));
        }
        table.chains.insert("base".into(), Chain::filter(Hook::Input, priority / 7, []));
        table
    })
}

proptest! {
    #[test]
    fn the_changes_reach_the_desired_table_in_an_order_that_the_kernel_accepts(
        desired in proptest::option::weighted(0.9, tables()),
        mut observed in proptest::option::weighted(0.9, tables()),
    ) {
        for change in diff(desired.as_ref(), observed.as_ref()) {
            apply(&mut observed, &change);
        }
        prop_assert_eq!(&observed, &desired);
        prop_assert_eq!(diff(desired.as_ref(), observed.as_ref()), []);
    }
}

fn with(set: Set) -> Table {
    let mut table = Table::new("t");
    table.sets.insert("s".into(), set);
    let uses = Rule::new([Match::member(PORTS, "s")], [Verdict::Accept.into()]);
    table.chains.insert("user".into(), Chain::regular([uses]));
    table.chains.insert("other".into(), Chain::regular([Rule::always(Verdict::Drop)]));
    table
}

/// The first two words of each change between tables with these sets.
fn verbs(desired: Set, observed: Set) -> Vec<String> {
    let changes = diff(Some(&with(desired)), Some(&with(observed)));
    let verb =
        |change: &Change| change.display("t").to_string().split(' ').take(2).collect::<Vec<_>>().join(" ");
    changes.iter().map(verb).collect()
}

#[test]
fn only_many_removals_from_a_slow_set_swap_it() {
    let upto = |interval, end: u16| map(interval, (0..end).map(|port| (port, 0)));
    assert_eq!(verbs(upto(true, 90), upto(true, 100)), ["delete element"]);
    assert_eq!(verbs(upto(false, 1), upto(false, 100)), ["delete element"]);
    let swap = ["flush chain", "delete set", "add map", "add element", "add rule"];
    assert_eq!(verbs(upto(true, 89), upto(true, 100)), swap);
    assert_eq!(verbs(upto(true, 1), upto(false, 1)), swap, "a set of another type is swapped alone");
}

#[test]
fn the_elements_of_a_dynamic_set_are_left_alone() {
    assert!(verbs(map(false, []).dynamic(10), map(false, [(1, 1)]).dynamic(10)).is_empty());
}

#[test]
fn an_element_with_another_value_is_deleted_before_it_is_added() {
    let (new, old) = (map(false, [(1, 1), (2, 2)]), map(false, [(1, 1), (2, 3)]));
    let changes = diff_elements("s", &new.kind, &new.elements, &old.elements);
    let text: Vec<String> = changes.iter().map(|change| change.display("t").to_string()).collect();
    assert_eq!(
        text,
        ["delete element inet t s { 1 . 2 : goto chain-3 }", "add element inet t s { 1 . 2 : goto chain-2 }"]
    );
}
