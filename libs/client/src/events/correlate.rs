//! Decides what an occurrence becomes: a new event, a higher count of an earlier one, or nothing. The limits are those
//! of client-go's event correlator. Pure.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::{EventType, Occurrence};

/// The token bucket of a series: its size, and the time in which it gains a token.
const BURST: i32 = 25;
const REFILL: SignedDuration = SignedDuration::from_mins(5);
/// The different messages of a series that get an event each. All further ones share one.
const MAX_MESSAGES: usize = 10;
/// The series that are remembered; the one that was quiet longest is forgotten.
const MAX_SERIES: usize = 1024;
/// How much of the object's name begins the event's name, which has at most 253 bytes.
const NAME_PREFIX: usize = 200;

/// The event that has to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Counted {
    pub(super) name: String,
    pub(super) message: String,
    pub(super) count: i32,
    pub(super) first: Timestamp,
}

/// The events of one object, type and reason.
struct Series {
    events: Vec<Counted>,
    /// When the token bucket is full again.
    full_at: Timestamp,
    last: Timestamp,
}

/// Kind, namespace, name, UID and field path of the object; type; reason.
type Key = ([Option<String>; 5], EventType, String);

#[derive(Default)]
pub(super) struct Correlator {
    series: BTreeMap<Key, Series>,
    /// The suffix of the last name: a time in nanoseconds, raised where the clock does not tell two events apart.
    suffix: i128,
}

impl Correlator {
    /// Removes the series of the object with this UID.
    pub(super) fn forget(&mut self, uid: &str) {
        self.series.retain(|([_, _, _, of, _], ..), _| of.as_deref() != Some(uid));
    }

    /// Counts an occurrence. Returns `None` when its series is over the rate limit; the next write includes it.
    pub(super) fn count(&mut self, occurrence: &Occurrence) -> Option<Counted> {
        let Occurrence { object, type_, reason, message, time } = occurrence;
        let identity = [&object.kind, &object.namespace, &object.name, &object.uid, &object.field_path];
        let key = (identity.map(Clone::clone), *type_, reason.clone());
        if self.series.len() >= MAX_SERIES && !self.series.contains_key(&key) {
            let oldest = self.series.iter().min_by_key(|(_, series)| series.last)?.0.clone();
            self.series.remove(&oldest);
        }
        let series =
            self.series.entry(key).or_insert(Series { events: Vec::new(), full_at: *time, last: *time });
        series.last = *time;
        let index = series.events.iter().position(|event| event.message == *message);
        let index = index.unwrap_or(series.events.len().min(MAX_MESSAGES));
        if index == series.events.len() {
            self.suffix = time.as_nanosecond().max(self.suffix + 1);
            let prefix: String = object.name.iter().flat_map(|name| name.chars()).take(NAME_PREFIX).collect();
            let name = format!("{}.{:x}", prefix.trim_end_matches(['.', '-']), self.suffix);
            series.events.push(Counted { name, message: message.clone(), count: 0, first: *time });
        }
        let event = &mut series.events[index];
        event.count = event.count.saturating_add(1);
        if index == MAX_MESSAGES {
            event.message = format!("(combined from similar events): {message}");
        }
        let full_at = series.full_at.max(*time).checked_add(REFILL).ok()?;
        (full_at.duration_since(*time) <= REFILL * BURST).then(|| {
            series.full_at = full_at;
            event.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ObjectReference;

    use super::*;

    fn occurrence(name: &str, message: &str, second: i64) -> Occurrence {
        Occurrence {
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
    fn messages_and_series_are_bounded() {
        let mut correlator = Correlator::default();
        let written: Vec<_> = (0..13)
            .map(|number| correlator.count(&occurrence("a", &number.to_string(), 0)).unwrap())
            .collect();
        assert_ne!(written[0].name, written[1].name);
        assert_eq!((&written[12].name, written[12].count), (&written[10].name, 3));
        assert_eq!(written[12].message, "(combined from similar events): 12");
        for number in 0..MAX_SERIES {
            correlator.count(&occurrence(&number.to_string(), "down", 1));
        }
        assert_eq!(correlator.series.len(), MAX_SERIES);
        assert_eq!(correlator.count(&occurrence("a", "0", 2)).unwrap().count, 1);
    }
}
