//! The in-memory index of the log: the position of every entry in its segment, and a cache of the newest payloads.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use super::record::{self, Kind, Position, Record};

/// The place of a payload: the segment's sequence number and the offset in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) sequence: u64,
    pub(crate) offset: usize,
}

#[derive(Debug)]
struct Slot {
    term: u64,
    kind: Kind,
    length: usize,
    /// Known once the entry is durable.
    place: Option<Place>,
    /// Always present while `place` is unknown; later the cache may evict it.
    payload: Option<Bytes>,
}

/// An entry, or where to read it.
#[derive(Debug)]
pub(crate) enum Located {
    Here(Record),
    OnDisk { kind: Kind, position: Position, place: Place, length: usize },
}

/// The entries after the purged ones, without a gap.
#[derive(Debug, Default)]
pub(crate) struct Index {
    purged: Option<Position>,
    first: u64,
    slots: VecDeque<Slot>,
    /// Payload bytes in memory. More than `cache_limit` only while entries are not durable yet.
    cached: usize,
    cache_limit: usize,
    /// All slots before this one have had their payloads evicted.
    evicted: usize,
}

impl Index {
    pub(crate) fn new(cache_limit: usize) -> Self {
        Self { cache_limit, ..Self::default() }
    }

    pub(crate) fn purged(&self) -> Option<Position> {
        self.purged
    }

    /// The position of the last entry, or the purged position if there is no entry after it.
    pub(crate) fn last(&self) -> Option<Position> {
        let Some(slot) = self.slots.back() else {
            return self.purged;
        };
        Some(Position { term: slot.term, index: self.first + self.slots.len() as u64 - 1 })
    }

    /// The index of the first entry held.
    pub(crate) fn first(&self) -> Option<u64> {
        (!self.slots.is_empty()).then_some(self.first)
    }

    /// Appends an entry. Returns false if the entry does not follow the last one.
    pub(crate) fn push(&mut self, entry: &Record, place: Option<Place>) -> bool {
        self.push_cached_as(entry, place, entry.payload.clone())
    }

    /// Like [`Index::push`], with another form of the payload in memory: one that need not be decrypted again for the
    /// state machine and for each follower.
    pub(crate) fn push_cached_as(&mut self, entry: &Record, place: Option<Place>, payload: Bytes) -> bool {
        match self.last() {
            Some(last) if last.index + 1 != entry.position.index || last.term > entry.position.term => {
                return false;
            }
            Some(_) => {}
            None => self.first = entry.position.index,
        }
        if self.slots.is_empty() {
            self.first = entry.position.index;
            self.evicted = 0;
        }
        self.cached += payload.len();
        self.slots.push_back(Slot {
            term: entry.position.term,
            kind: entry.kind,
            length: entry.payload.len(),
            place,
            payload: Some(payload),
        });
        self.evict();
        true
    }

    /// Records where an entry is durable, unless it was truncated or purged meanwhile.
    pub(crate) fn place(&mut self, position: Position, place: Place) {
        if let Some(slot) = self.slot(position.index).and_then(|at| self.slots.get_mut(at))
            && slot.term == position.term
        {
            slot.place = Some(place);
        }
        self.evict();
    }

    /// Removes the entries after `last`, or all.
    pub(crate) fn truncate_after(&mut self, last: Option<u64>) {
        let keep = match last {
            None => 0,
            Some(last) => last.saturating_add(1).saturating_sub(self.first),
        };
        while self.slots.len() as u64 > keep {
            let slot = self.slots.pop_back();
            self.forget(slot);
        }
        self.evicted = self.evicted.min(self.slots.len());
    }

    /// Removes the entries up to and including `upto`. The next entry follows `upto`.
    pub(crate) fn purge(&mut self, upto: Position) {
        self.forget_through(upto.index);
        self.purged = self.purged.max(Some(upto));
    }

    /// Removes the entries up to and including `last`. If none is left, the next entry may have any index.
    pub(crate) fn forget_through(&mut self, last: u64) {
        while self.first().is_some_and(|first| first <= last) {
            let slot = self.slots.pop_front();
            self.forget(slot);
            self.first += 1;
            self.evicted = self.evicted.saturating_sub(1);
        }
    }

    /// The size of the entries on the disk, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.slots.iter().map(|slot| record::footprint(slot.length) as u64).sum()
    }

    /// The index up to which the log has to be purged so that at most `most` bytes of entries remain; `None` when it
    /// has no more than that.
    pub(crate) fn beyond(&self, most: u64) -> Option<u64> {
        let mut bytes = 0;
        let newer = self.slots.iter().rev().take_while(|slot| {
            bytes += record::footprint(slot.length) as u64;
            bytes <= most
        });
        let older = self.slots.len() - newer.count();
        older.checked_sub(1).map(|last| self.first + last as u64)
    }

    /// Payload bytes beyond the cache limit, which are in memory because they are not durable yet.
    pub(crate) fn unwritten(&self) -> usize {
        self.cached.saturating_sub(self.cache_limit)
    }

    /// The entries of `range` that are held, in order.
    pub(crate) fn locate(&self, range: Range<u64>) -> Vec<Located> {
        let start = range.start.max(self.first);
        (start..range.end)
            .map_while(|index| {
                let slot = self.slots.get(self.slot(index)?)?;
                let position = Position { term: slot.term, index };
                Some(match (&slot.payload, slot.place) {
                    (Some(payload), _) => {
                        Located::Here(Record { kind: slot.kind, position, payload: payload.clone() })
                    }
                    (None, place) => {
                        Located::OnDisk { kind: slot.kind, position, place: place?, length: slot.length }
                    }
                })
            })
            .collect()
    }

    fn slot(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.first)?).ok()
    }

    fn forget(&mut self, slot: Option<Slot>) {
        if let Some(payload) = slot.and_then(|slot| slot.payload) {
            self.cached -= payload.len();
        }
    }

    fn evict(&mut self) {
        while self.cached > self.cache_limit {
            let Some(slot) = self.slots.get_mut(self.evicted).filter(|s| s.place.is_some()) else {
                break;
            };
            if let Some(payload) = slot.payload.take() {
                self.cached -= payload.len();
            }
            self.evicted += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> Record {
        Record { kind: Kind::Command, position: Position { term: 1, index }, payload: vec![0; 10].into() }
    }

    fn place(index: u64) -> Place {
        Place { sequence: 1, offset: usize::try_from(index).unwrap() * 100 }
    }

    #[test]
    fn old_entries_leave_memory_once_they_are_durable() {
        let mut index = Index::new(25);
        for i in 1..=5 {
            assert!(index.push(&entry(i), None));
        }
        assert!(index.locate(0..9).iter().all(|e| matches!(e, Located::Here(_))));
        assert_eq!(index.unwritten(), 25);
        for i in 1..=5 {
            index.place(entry(i).position, place(i));
        }
        let here = index.locate(0..9).iter().filter(|e| matches!(e, Located::Here(_))).count();
        assert_eq!((here, index.locate(0..9).len(), index.unwritten()), (2, 5, 0));
    }

    #[test]
    fn what_is_beyond_a_size_is_found() {
        let mut index = Index::new(100);
        assert_eq!(index.beyond(0), None);
        for i in 1..=5 {
            index.push(&entry(i), None);
        }
        let each = record::footprint(10) as u64;
        let beyond = [0, each, 2 * each + 1, 5 * each, 9 * each].map(|most| index.beyond(most));
        assert_eq!(beyond, [Some(5), Some(4), Some(3), None, None]);
    }

    #[test]
    fn a_gap_is_refused() {
        let mut index = Index::new(100);
        assert!(index.push(&entry(4), None));
        assert!(!index.push(&entry(6), None));
        assert!(!index.push(&entry(4), None));
    }

    #[test]
    fn a_purge_beyond_the_end_moves_the_log_there() {
        let mut index = Index::new(100);
        index.push(&entry(1), None);
        index.purge(Position { term: 1, index: 9 });
        assert_eq!(index.last(), Some(Position { term: 1, index: 9 }));
        assert!(index.push(&entry(10), None));
        assert_eq!(index.locate(0..20).len(), 1);
    }
}
