//! Decides how a replica uses a disk that may fill up: how much the state may still grow, how large log segments are,
//! and when to compact. Nothing here does I/O.
//!
//! Deleting objects frees space only through a new snapshot, which is written beside the old one. So growth ends while
//! that snapshot still fits, with a margin for the log of the deletions. Small updates go on, until together they have
//! used an allowance that is a small part of the margin. After deletions near that limit, snapshots leave out the
//! history, which still has the deleted objects.

use litek8s_store::{Command, Meta, ObjectKey, View};

use crate::disk::Space;
use crate::log::PIECES;

/// By how many bytes an update may enlarge an object on a nearly full disk: enough for a `deletionTimestamp`, a
/// finalizer or a condition.
const SLACK: usize = 1 << 10;
/// The same for an object that is essential or is being deleted.
const ESSENTIAL_SLACK: usize = 8 << 10;

/// Whether the cluster needs an object to keep running, so that it may be created on a nearly full disk.
pub(crate) type Essential = fn(&ObjectKey) -> bool;

/// The bytes by which the objects have grown since the disks became nearly full, and by which they may.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Growth {
    pub(crate) so_far: u64,
    /// Half of it is kept for objects that are essential or are being deleted.
    pub(crate) allowance: u64,
}

/// Whether a command has to be refused on a nearly full disk. One that the store is going to reject need not be.
pub(crate) fn is_growth(command: &Command, view: &View, essential: Essential, growth: Growth) -> bool {
    match command {
        Command::Create { key, object, .. } => {
            view.get(key).is_none() && (!essential(key) || object.len() > ESSENTIAL_SLACK)
        }
        Command::Update { key, object, .. } if essential(key) && object.len() <= ESSENTIAL_SLACK => false,
        Command::Update { key, object, .. } => view.get(key).is_some_and(|old| {
            let (slack, allowance) = if old.meta.is_terminating() || essential(key) {
                (ESSENTIAL_SLACK, growth.allowance)
            } else {
                (SLACK, growth.allowance / 2)
            };
            let added = object.len().saturating_sub(old.json.len());
            // This happens once to an object, so it needs no allowance.
            let begins_deletion =
                || !old.meta.is_terminating() && Meta::of(object).is_some_and(|new| new.is_terminating());
            added > slack || (added > 0 && growth.so_far >= allowance && !begins_deletion())
        }),
        Command::Delete { .. } => false,
        Command::Batch(commands) => {
            commands.iter().any(|command| is_growth(command, view, essential, growth))
        }
    }
}

/// The bytes of the objects that a command writes.
pub(crate) fn written(command: &Command) -> usize {
    match command {
        Command::Create { object, .. } | Command::Update { object, .. } => object.len(),
        Command::Delete { .. } => 0,
        Command::Batch(commands) => commands.iter().map(written).sum(),
    }
}

/// What is on the disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) space: Space,
    /// The number of files of the reserve, and their size.
    pub(crate) reserve: (usize, u64),
    /// The objects, and so the least size of a new snapshot.
    pub(crate) live: u64,
    /// How far the objects are below their largest size since the start.
    pub(crate) deleted: u64,
    /// What the history would add to a snapshot.
    pub(crate) history: u64,
    /// What a compaction would free.
    pub(crate) garbage: u64,
}

/// What to do about the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The bytes that log and snapshot may still grow by; negative on a nearly full disk.
    pub(crate) headroom: i64,
    /// The bytes of new log segments.
    pub(crate) segment_size: u64,
    /// The size of a file to add to the reserve.
    pub(crate) reserve: Option<u64>,
    /// Compact the log, after releasing this many files of the reserve.
    pub(crate) compact: Option<usize>,
    /// Whether snapshots have room for the history.
    pub(crate) keep_history: bool,
}

/// The allowance of [`Growth`], for segments of up to `segment` bytes: a sixteenth of the margin. Growth takes its size
/// twice, in the old snapshot and in the new, and garbage takes up to half of the margin.
pub(crate) fn allowance(segment: u64, total: u64) -> u64 {
    margin(segment, total) / 16
}

fn margin(segment: u64, total: u64) -> u64 {
    (2 * segment).min(total / 8)
}

/// Plans for a log with segments of up to `segment` bytes. With the default of 16 MiB the reserve is 16 MiB and the
/// margin 32 MiB, but neither is more than an eighth of the disk.
pub(crate) fn plan(usage: Usage, segment: u64) -> Plan {
    let Usage {
        space: Space { available, total },
        reserve: (pieces, reserved),
        live,
        deleted,
        history,
        garbage,
    } = usage;
    let piece = (segment.min(total / 8) / PIECES as u64).max(1);
    let (margin, smallest) = (margin(segment, total), segment / 16);
    let missing = PIECES.saturating_sub(pieces) as u64 * piece;
    let has_shrunk = deleted >= margin / 8;
    // Watches resume from the history, so it is given up only for the room of deleted objects.
    let keep_history = !has_shrunk || available.saturating_sub(missing + live + margin) / 16 >= history;
    let snapshot = if keep_history { live + history } else { live };
    let headroom = available.checked_signed_diff(missing + snapshot + margin).unwrap_or(i64::MAX);
    let spare = u64::try_from(headroom).unwrap_or(0);
    // A compaction rewrites all objects, so it has to free a good part of that, but it must come within the margin.
    let worthwhile = garbage >= (live / 8).min(margin / 2).max(smallest);
    // After deletions it is cheap, and does not wait until a burst of new objects is refused.
    let is_due = spare < margin || (has_shrunk && garbage >= live / 2 && garbage > spare / 16);
    let lacking = (snapshot + smallest).saturating_sub(available);
    let release = usize::try_from(lacking.div_ceil((reserved / pieces.max(1) as u64).max(1))).ok();
    Plan {
        headroom,
        segment_size: (spare / 4).clamp(smallest, segment),
        reserve: (missing > 0 && available >= piece + snapshot + smallest).then_some(piece),
        compact: release.filter(|release| is_due && worthwhile && *release <= pieces),
        keep_history,
    }
}

#[cfg(test)]
mod tests {
    use litek8s_store::{Entry, GroupResource, Precondition, Store};

    use super::*;

    const MIB: u64 = 1 << 20;

    /// The plan for a disk of 1 GiB with a complete reserve. All sizes are in MiB.
    fn planned(available: u64, live: u64, garbage: u64) -> Plan {
        plan(usage(available, live, garbage), 16 * MIB)
    }

    fn usage(available: u64, live: u64, garbage: u64) -> Usage {
        let (space, live) = (Space { available: available * MIB, total: 1024 * MIB }, live * MIB);
        Usage { space, reserve: (PIECES, 16 * MIB), live, deleted: 0, history: 0, garbage: garbage * MIB }
    }

    #[test]
    fn growth_ends_while_a_snapshot_still_fits() {
        assert_eq!(
            planned(500, 100, 60),
            Plan {
                headroom: 368 << 20,
                segment_size: 16 * MIB,
                reserve: None,
                compact: None,
                keep_history: true
            }
        );
        assert_eq!(
            planned(131, 100, 0),
            Plan { headroom: -1 << 20, segment_size: MIB, reserve: None, compact: None, keep_history: true }
        );
    }

    #[test]
    fn a_nearly_full_disk_is_compacted_before_the_margin_is_used_up() {
        assert_eq!([15, 16].map(|garbage| planned(432 - garbage, 400, garbage).compact), [None, Some(0)]);
    }

    #[test]
    fn deleted_objects_are_compacted_away_if_their_room_matters() {
        let planned = |available, deleted: u64| {
            let usage = Usage { deleted: deleted * MIB, history: 4 * MIB, ..usage(available, 10, 40) };
            let Plan { compact, keep_history, .. } = plan(usage, 16 * MIB);
            (compact, keep_history)
        };
        assert_eq!(
            [100, 300, 1000].map(|it| planned(it, 40)),
            [(Some(0), false), (Some(0), true), (None, true)]
        );
        assert_eq!(planned(100, 0), (None, true));
    }

    #[test]
    fn the_reserve_is_released_only_for_a_snapshot_that_fits() {
        assert_eq!([6, 15, 16].map(|live| planned(0, live, 50).compact), [Some(2), Some(4), None]);
    }

    #[test]
    fn deletions_and_what_they_need_are_no_growth() {
        let key = |name: &str| ObjectKey::new(GroupResource::new("", "things"), "", name);
        let object = |more: &str, size| {
            format!(r#"{{"metadata":{{"uid":"u"{more}}},"x":"{}"}}"#, "x".repeat(size)).into()
        };
        let create = |name, more, size| Command::Create {
            key: key(name),
            object: object(more, size),
            claims: Vec::new(),
        };
        let update_with = |name, more, size| Command::Update {
            key: key(name),
            object: object(more, size),
            precondition: Precondition::default(),
            claims: Vec::new(),
        };
        let update = |name, size| update_with(name, "", size);
        let (mut store, going) = (Store::default(), r#","deletionTimestamp":"2026-01-01T00:00:00Z""#);
        for command in [create("old", "", 5000), create("going", going, 0), create("lease-held", "", 0)] {
            store.apply(1, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command });
        }
        let grows_after = |so_far, command: &Command| {
            let growth = Growth { so_far, allowance: 100 };
            is_growth(command, &store.view(), |key| key.name.starts_with("lease"), growth)
        };
        let grows = |command: &Command| grows_after(0, command);
        let delete = Command::Delete { key: key("old"), precondition: Precondition::default() };
        for allowed in [&delete, &update("old", 5500), &update("going", 4000), &create("lease", "", 500)] {
            assert!(!grows(allowed), "{allowed:?}");
        }
        let batch = Command::Batch(vec![delete, create("new", "", 0)]);
        for refused in [&batch, &update("old", 7000), &create("lease", "", 9000)] {
            assert!(grows(refused), "{refused:?}");
        }
        let refused = |command: &Command| [49, 50, 100].map(|so_far| grows_after(so_far, command));
        assert_eq!(refused(&update("old", 5500)), [false, true, true]);
        assert_eq!(refused(&update_with("going", going, 4000)), [false, false, true]);
        for always in [update("old", 5000), update_with("old", going, 5000), update("lease-held", 500)] {
            assert_eq!(refused(&always), [false; 3], "{always:?}");
        }
    }
}
