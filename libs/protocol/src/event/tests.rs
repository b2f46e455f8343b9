//! Counting, combining and the limits of the correlator.

use std::collections::BTreeSet;

use super::*;

fn occurrence(name: &str, message: &str, second: i64) -> Occurrence {
    Occurrence {
        component: "kubelet".to_owned(),
        object: ObjectReference { name: Some(name.to_owned()), ..ObjectReference::default() },
        type_: EventType::Warning,
        reason: "Unhealthy".to_owned(),
        message: message.to_owned(),
        time: Timestamp::from_second(second).unwrap(),
    }
}

#[test]
fn repetitions_are_counted_also_while_they_are_rate_limited() {
    let mut correlator = Correlator::default();
    let written: Vec<_> = (0..40).filter_map(|_| correlator.count(&occurrence("a", "down", 0))).collect();
    assert_eq!(written.iter().map(|event| event.count).collect::<Vec<_>>(), Vec::from_iter(1..=25));
    assert!(written.iter().all(|event| event.name == written[0].name));
    assert_eq!(correlator.count(&occurrence("b", "down", 0)).unwrap().count, 1);
    assert_eq!(correlator.count(&occurrence("a", "down", 299)), None);
    assert_eq!(correlator.count(&occurrence("a", "down", 300)).unwrap().count, 42);
}

#[test]
fn only_the_series_of_the_deleted_object_are_forgotten() {
    let mut correlator = Correlator::default();
    let [gone, kept] = ["1", "2"].map(|uid| {
        let mut occurrence = occurrence("a", "down", 0);
        occurrence.object.uid = Some(uid.to_owned());
        correlator.count(&occurrence);
        occurrence
    });
    correlator.forget("1");
    assert_eq!([gone, kept].map(|again| correlator.count(&again).unwrap().count), [1, 2]);
}

#[test]
fn similar_occurrences_become_one_event_until_the_series_is_quiet() {
    for naming in [Naming::ByContent, Naming::ByTime] {
        let mut correlator = Correlator::new(naming);
        let mut count = |message: &str, second| correlator.count(&occurrence("a", message, second)).unwrap();
        let written = Vec::from_iter((0..12).map(|number| count(&number.to_string(), 0)));
        assert_eq!(BTreeSet::from_iter(written.iter().map(|event| &event.name)).len(), 10);
        assert_eq!(written[8].message, "8");
        assert_eq!(written[9].message, "(combined from similar events): 9");
        let next = count("12", 540);
        assert_eq!((&next.name, next.count), (&written[9].name, 4));
        assert_eq!(next.message, "(combined from similar events): 12");
        assert_eq!(count("0", 540), Counted { count: 2, ..written[0].clone() });
        assert_eq!(count("13", 1200).message, "13");
    }
}

#[test]
fn a_name_by_content_is_the_same_in_the_next_process() {
    let name = |naming, message, second| {
        Correlator::new(naming).count(&occurrence("a", message, second)).unwrap().name
    };
    assert_eq!(name(Naming::ByContent, "up", 1), name(Naming::ByContent, "up", 2));
    assert_ne!(name(Naming::ByContent, "up", 1), name(Naming::ByContent, "down", 1));
    assert_ne!(name(Naming::ByTime, "up", 1), name(Naming::ByTime, "up", 2));
}

#[test]
fn the_series_that_were_quiet_longest_are_forgotten() {
    let mut correlator = Correlator::default();
    for (second, number) in (0..).zip(0..MAX_SERIES + 100) {
        correlator.count(&occurrence(&number.to_string(), "down", second));
    }
    assert_eq!(correlator.series.len(), MAX_SERIES - MAX_SERIES / 4 + 100);
    let counts = ["0", "4000"].map(|name| correlator.count(&occurrence(name, "down", 5000)).unwrap().count);
    assert_eq!(counts, [1, 2]);
}
