//! Limits repeated Events as client-go's `EventCorrelator` does: equal Events are counted, many similar ones are
//! combined into one, and the rate of Events per object is limited.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

/// How many similar Events with different messages are recorded before they are combined.
const SIMILAR: usize = 10;
/// Similar Events are no longer combined once none has occurred for this long.
const INTERVAL: SignedDuration = SignedDuration::from_mins(10);
/// The size of the token bucket per object: how many Events may be recorded in a burst.
const BURST: f64 = 25.0;
/// Seconds until the bucket gets another token.
const REFILL: f64 = 300.0;
/// How many objects and how many groups of Events are remembered.
const REMEMBERED: usize = 4096;

/// Something that happened to an object.
#[derive(Debug, Clone, Copy)]
pub(super) struct Happening<'a> {
    /// The reporting controller.
    pub(super) account: &'a str,
    /// The uid of the object.
    pub(super) uid: &'a str,
    /// `Normal` or `Warning`.
    pub(super) ty: &'a str,
    pub(super) reason: &'a str,
    /// The text.
    pub(super) message: &'a str,
}

/// The Event to record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Told {
    /// An ID that is equal for Events that are counted as one.
    pub(super) id: u64,
    /// The text.
    pub(super) message: String,
}

/// The Events that were recorded recently.
#[derive(Default)]
pub(super) struct Recorder {
    similar: BTreeMap<u64, Similar>,
    rooms: BTreeMap<u64, Room>,
}

/// A group of Events that differ only in their messages.
struct Similar {
    messages: BTreeSet<u64>,
    last: Timestamp,
}

/// The token bucket of one object.
struct Room {
    left: f64,
    last: Timestamp,
}

impl Recorder {
    /// The Event to record; `None` if the object's rate limit is exceeded.
    pub(super) fn correlate(&mut self, what: &Happening<'_>, now: Timestamp) -> Option<Told> {
        let sort = hash(&[what.account, what.uid, what.ty, what.reason]);
        let told = if self.are_many(sort, hash(&[what.message]), now) {
            Told { id: sort, message: format!("(combined from similar events): {}", what.message) }
        } else {
            let id = hash(&[what.account, what.uid, what.ty, what.reason, what.message]);
            Told { id, message: what.message.to_owned() }
        };
        self.has_room(hash(&[what.account, what.uid]), now).then_some(told)
    }

    fn are_many(&mut self, sort: u64, message: u64, now: Timestamp) -> bool {
        forget(&mut self.similar, |similar| similar.last);
        let similar =
            self.similar.entry(sort).or_insert_with(|| Similar { messages: BTreeSet::new(), last: now });
        if now.duration_since(similar.last) > INTERVAL {
            similar.messages.clear();
        }
        similar.last = now;
        if similar.messages.len() < SIMILAR {
            similar.messages.insert(message);
        }
        similar.messages.len() >= SIMILAR
    }

    fn has_room(&mut self, object: u64, now: Timestamp) -> bool {
        forget(&mut self.rooms, |room| room.last);
        let room = self.rooms.entry(object).or_insert(Room { left: BURST, last: now });
        let since = now.duration_since(room.last).as_secs_f64().max(0.0);
        room.left = (room.left + since / REFILL).min(BURST);
        room.last = now;
        let has_room = room.left >= 1.0;
        if has_room {
            room.left -= 1.0;
        }
        has_room
    }
}

/// Removes the least recently used quarter of a full map, so that few calls have to search it.
fn forget<T>(entries: &mut BTreeMap<u64, T>, last: impl Fn(&T) -> Timestamp) {
    if entries.len() < REMEMBERED {
        return;
    }
    let mut by_age: Vec<(Timestamp, u64)> = entries.iter().map(|(key, entry)| (last(entry), *key)).collect();
    for (_, key) in by_age.select_nth_unstable(REMEMBERED / 4).0 {
        entries.remove(key);
    }
}

/// FNV-1a with 64 bits. Each part ends with a zero byte, so that the boundaries matter.
fn hash(parts: &[&str]) -> u64 {
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn happening<'a>(uid: &'a str, reason: &'a str, message: &'a str) -> Happening<'a> {
        Happening { account: "replicaset-controller", uid, ty: "Normal", reason, message }
    }

    #[test]
    fn the_same_has_one_id_and_similar_ones_become_one() {
        let now = Timestamp::UNIX_EPOCH;
        let mut recorder = Recorder::default();
        let mut tell =
            |message: &str, now| recorder.correlate(&happening("u", "Made", message), now).unwrap();
        let first = tell("Created pod: a", now);
        assert_eq!(tell("Created pod: a", now), first);
        let mut ids = BTreeSet::from([first.id]);
        for pod in ["b", "c", "d", "e", "f", "g", "h", "i"] {
            assert!(ids.insert(tell(&format!("Created pod: {pod}"), now).id));
        }
        let tenth = tell("Created pod: j", now);
        assert_eq!(tenth.message, "(combined from similar events): Created pod: j");
        let next = tell("Created pod: k", now + SignedDuration::from_mins(9));
        assert_eq!((next.id, ids.contains(&next.id)), (tenth.id, false));
        let later = now + SignedDuration::from_mins(20);
        assert_eq!(tell("Created pod: a", later), first);
    }

    #[test]
    fn an_object_that_is_always_told_about_waits_for_room() {
        let mut recorder = Recorder::default();
        let mut now = Timestamp::UNIX_EPOCH;
        let told = |recorder: &mut Recorder, uid: &str, now| {
            recorder.correlate(&happening(uid, "Failed", "no"), now).is_some()
        };
        assert_eq!((0..100).filter(|_| told(&mut recorder, "u", now)).count(), 25);
        assert!(told(&mut recorder, "other", now));
        now += SignedDuration::from_secs(301);
        assert_eq!((0..100).filter(|_| told(&mut recorder, "u", now)).count(), 1);
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut recorder = Recorder::default();
        for number in 0..REMEMBERED + 100 {
            let now = Timestamp::from_millisecond(i64::try_from(number).unwrap()).unwrap();
            recorder.correlate(&happening(&number.to_string(), "r", "m"), now);
        }
        let left = REMEMBERED - REMEMBERED / 4 + 100;
        assert_eq!((recorder.similar.len(), recorder.rooms.len()), (left, left));
    }
}
