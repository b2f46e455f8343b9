//! Recovery of the log at a start: reads all segments, cuts off a write that the last crash interrupted, and refuses
//! damage to anything that had been durable.

use std::collections::VecDeque;
use std::sync::Arc;

use super::end::End;
use super::index::{Index, Place};
use super::record::{Kind, Position, Record};
use super::segment::{self, Placed};
use super::writer::{Active, Full};
use super::{LogError, Shared, spare};
use crate::disk::{Disk, TEMPORARY};

/// The size of the first segment in bytes. It is small, so that a new server starts quickly.
const FIRST: usize = 1 << 20;

/// The segments of a log, ready for appending.
pub(crate) struct Recovered {
    pub(crate) index: Index,
    pub(crate) full: VecDeque<Full>,
    pub(crate) active: Active,
    /// Where the end marker is.
    pub(super) end: Option<End>,
}

/// Reads all segments, cuts off a torn write at the end, and creates the first segment of a new log.
pub(crate) fn recover(
    shared: &Arc<Shared>,
    cache: usize,
    segment_size: usize,
) -> Result<Recovered, LogError> {
    let disk = shared.disk.as_ref();
    let names = disk.list().map_err(|source| LogError::Io { file: ".".to_owned(), source })?;
    let end = names.iter().filter_map(|name| End::of(name)).max();
    let (stale, sequences) = segments(&names, end);
    if let Some(end) = end.filter(|_| sequences.is_empty()) {
        end.check(None)?;
    }
    let mut recovery =
        Recovery { index: Index::new(cache), purged: None, full: VecDeque::new(), active: None, end };
    for (number, sequence) in sequences.iter().enumerate() {
        recovery.read(disk, *sequence, number + 1 == sequences.len())?;
    }
    if let Some(purged) = recovery.purged {
        recovery.index.purge(purged);
    }
    let gap = sequences.first().is_some_and(|first| *first > 1);
    let whole = match (recovery.index.purged(), recovery.index.first()) {
        (Some(purged), Some(first)) => first <= purged.index + 1,
        (Some(_), None) => true,
        (None, _) => !gap,
    };
    if !whole {
        let missing = sequences.first().map_or(1, |first| first - 1);
        return Err(LogError::Corrupt {
            file: segment::name(missing),
            offset: 0,
            what: "a missing segment".to_owned(),
        });
    }
    for name in stale {
        disk.remove(&name).map_err(|source| LogError::Io { file: name, source })?;
    }
    let active = match recovery.active {
        Some(active) => active,
        None => spare::first(disk, segment_size.min(FIRST))
            .map_err(|source| LogError::Io { file: segment::name(1), source })?,
    };
    Ok(Recovered { index: recovery.index, full: recovery.full, active, end })
}

/// The stale files to remove, and the sequence numbers of the newest consecutive segments.
///
/// A purge removes the oldest segments first, but after a crash any of the removed files may reappear.
fn segments(names: &[String], end: Option<End>) -> (Vec<String>, Vec<u64>) {
    let is_stale =
        |name: &&String| name.ends_with(TEMPORARY) || End::of(name).is_some_and(|at| Some(at) < end);
    let mut stale: Vec<_> = names.iter().filter(is_stale).cloned().collect();
    let mut sequences: Vec<_> = names.iter().filter_map(|name| segment::sequence(name)).collect();
    sequences.sort_unstable();
    let gap = sequences.windows(2).rposition(|pair| pair[0] + 1 != pair[1]);
    let kept = sequences.split_off(gap.map_or(0, |gap| gap + 1));
    stale.extend(sequences.into_iter().map(segment::name));
    (stale, kept)
}

struct Recovery {
    index: Index,
    /// The highest purge position found so far. It takes effect after all segments are read: entries that an earlier
    /// marker left may have disappeared with their segment in a later purge, so the entry after a marker need not
    /// follow its position.
    purged: Option<Position>,
    full: VecDeque<Full>,
    active: Option<Active>,
    end: Option<End>,
}

impl Recovery {
    fn read(&mut self, disk: &dyn Disk, sequence: u64, newest: bool) -> Result<(), LogError> {
        let name = segment::name(sequence);
        let failed = |source| LogError::Io { file: name.clone(), source };
        let bytes = bytes::Bytes::from(disk.read(&name).map_err(failed)?);
        let scan = segment::scan(&bytes, sequence)?;
        if let Some(end) = self.end.filter(|_| newest) {
            end.check(Some(End { sequence, offset: scan.end }))?;
        }
        let mut last = None;
        for placed in &scan.records {
            self.replay(sequence, placed, &bytes)?;
            if placed.kind.is_entry() {
                last = last.max(Some(placed.position.index));
            }
        }
        let mut file = disk.open(&name).map_err(failed)?;
        if let Some((reason, remains)) = scan.torn {
            if !newest {
                // The next segment was created after this one had been made durable, so this is damage and not a torn
                // write.
                return Err(LogError::Corrupt { file: name, offset: scan.end, what: reason.to_owned() });
            }
            tracing::warn!(
                file = name,
                offset = scan.end,
                bytes = remains - scan.end,
                reason,
                "the Raft log ends in a write that was never acknowledged, truncating it"
            );
            let zeros = vec![0; remains - scan.end];
            file.write_at(scan.end as u64, &zeros).map_err(failed)?;
            file.sync().map_err(failed)?;
        }
        if newest {
            self.active = Some(Active { file, sequence, size: bytes.len(), end: scan.end, last });
        } else {
            self.full.push_back(Full { sequence, size: bytes.len(), last });
        }
        Ok(())
    }

    fn replay(&mut self, sequence: u64, placed: &Placed, bytes: &bytes::Bytes) -> Result<(), LogError> {
        let Position { index, .. } = placed.position;
        match placed.kind {
            Kind::Blank | Kind::Command | Kind::Membership => {
                let payload = &bytes[placed.offset..placed.offset + placed.length];
                let entry = Record {
                    kind: placed.kind,
                    position: placed.position,
                    // Copied, because a slice would keep the whole segment in memory.
                    payload: bytes::Bytes::copy_from_slice(payload),
                };
                let place = Place { sequence, offset: placed.offset };
                if !self.index.push(&entry, Some(place)) {
                    return Err(LogError::Corrupt {
                        file: segment::name(sequence),
                        offset: placed.offset,
                        what: format!("entry {index} where another one has to follow"),
                    });
                }
            }
            Kind::Truncate => self.index.truncate_after(Some(index)),
            Kind::TruncateAll => self.index.truncate_after(None),
            Kind::Purge => {
                self.index.forget_through(index);
                self.purged = self.purged.max(Some(placed.position));
            }
        }
        Ok(())
    }
}
