//! Decides which event is written next: those of one object in their order, and several objects side by side. Pure.

use std::collections::{BTreeSet, VecDeque};

use litek8s_protocol::event::{Counted, Occurrence};

/// With one write at a time, a node that starts many pods records events faster than a busy server answers.
const MAX_IN_FLIGHT: usize = 16;
const MAX_WAITING: usize = 1024;

/// Kind, namespace and name.
type Object = [Option<String>; 3];

/// An event to write.
pub(super) struct Write {
    pub(super) occurrence: Box<Occurrence>,
    pub(super) counted: Counted,
    object: Object,
}

#[derive(Default)]
pub(super) struct Backlog {
    waiting: VecDeque<Write>,
    in_flight: BTreeSet<Object>,
}

impl Backlog {
    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= MAX_WAITING
    }

    /// A higher count of an event that still waits takes its place.
    pub(super) fn push(&mut self, occurrence: Box<Occurrence>, counted: Counted) {
        let about = &occurrence.object;
        let object = [&about.kind, &about.namespace, &about.name].map(Clone::clone);
        let write = Write { occurrence, counted, object };
        match self.waiting.iter_mut().find(|earlier| earlier.counted.name == write.counted.name) {
            Some(earlier) => *earlier = write,
            None => self.waiting.push_back(write),
        }
    }

    /// The oldest write that may begin now. It is in flight until [`finish`](Self::finish).
    pub(super) fn begin(&mut self) -> Option<Write> {
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            return None;
        }
        let position = self.waiting.iter().position(|write| !self.in_flight.contains(&write.object))?;
        let write = self.waiting.remove(position)?;
        self.in_flight.insert(write.object.clone());
        Some(write)
    }

    pub(super) fn finish(&mut self, write: &Write) {
        self.in_flight.remove(&write.object);
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ObjectReference;
    use k8s_openapi::jiff::Timestamp;
    use litek8s_protocol::event::{Correlator, EventType};

    use super::*;

    #[test]
    fn objects_are_written_side_by_side_each_in_order_and_repetitions_once() {
        let (mut backlog, mut correlator) = (Backlog::default(), Correlator::default());
        for pod in 0..=MAX_IN_FLIGHT {
            for reason in ["Started", "Unhealthy", "Unhealthy"] {
                let occurrence = Box::new(Occurrence {
                    component: String::new(),
                    object: ObjectReference { name: Some(pod.to_string()), ..ObjectReference::default() },
                    type_: EventType::Normal,
                    reason: reason.to_owned(),
                    message: String::new(),
                    time: Timestamp::UNIX_EPOCH,
                });
                let counted = correlator.count(&occurrence).unwrap();
                backlog.push(occurrence, counted);
            }
        }
        let rounds = [
            ("Started", 1, MAX_IN_FLIGHT),
            ("Unhealthy", 2, MAX_IN_FLIGHT),
            ("Started", 1, 1),
            ("Unhealthy", 2, 1),
        ];
        for (reason, count, pods) in rounds {
            let writes: Vec<_> = std::iter::from_fn(|| backlog.begin()).collect();
            let begun: Vec<_> =
                writes.iter().map(|it| (it.occurrence.reason.as_str(), it.counted.count)).collect();
            assert_eq!(begun, vec![(reason, count); pods]);
            writes.iter().for_each(|write| backlog.finish(write));
        }
        assert!(backlog.begin().is_none());
    }
}
