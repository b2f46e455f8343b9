//! The target of a standby. A copy that has a moment changes only through the [journal](super::journal). One that has none yet is
//! written directly, so that a first copy needs no room twice.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use jiff::Timestamp;

use super::journal::{self, Journal, Step};
use super::link::Link;
use super::listing::Lister;
use super::patch::{Patch, remove_detached};
use super::record::{End, Record, invalid};
use super::state::State;
use super::tree::Volume;
use crate::archive::Counters;
use crate::usage::Usage;

/// The most that is written between two checks of a disk's room.
pub(super) const ROOM_INTERVAL: Usage = Usage { bytes: 16 << 20, inodes: 1024 };
/// What a change takes on a disk beyond its data, at most.
const BYTES_PER_CHANGE: u64 = 4096;

/// Fails unless the disk of a directory has room for so much more.
pub type CheckRoom<'c> = &'c dyn Fn(&Path, Usage) -> io::Result<()>;

/// A round that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The copies have everything that was written before this time, by the source's clock.
    pub moment: Timestamp,
    /// Whether nothing had changed. Such a moment is not stored.
    pub is_idle: bool,
    /// Whether the source's writers had ended.
    pub is_last: bool,
}

/// Takes the rounds of a [`Sender`](super::Sender). After an error it is of no more use.
pub struct Receiver<'a> {
    link: Link<'a>,
    directory: PathBuf,
    /// What each round is stored as, but for its moment.
    state: State,
    /// The root of each copy, and whether it has a moment.
    copies: Vec<(PathBuf, bool)>,
    counters: &'a Counters,
    has_stored: bool,
}

/// What the changes of a round add to a disk, at most.
#[derive(Default)]
pub(super) struct Growth {
    total: Usage,
    allowed: Usage,
}

impl Growth {
    /// Returns whether it is time to check that there is room for a [`ROOM_INTERVAL`].
    pub(super) fn add(&mut self, change: &Record) -> bool {
        self.total.bytes += change.data_length() + BYTES_PER_CHANGE;
        self.total.inodes += u64::from(matches!(change, Record::Create(_)));
        let is_due = self.total.bytes > self.allowed.bytes || self.total.inodes > self.allowed.inodes;
        if is_due {
            self.allowed.bytes = self.total.bytes + ROOM_INTERVAL.bytes;
            self.allowed.inodes = self.total.inodes + ROOM_INTERVAL.inodes;
        }
        is_due
    }
}

impl<'a> Receiver<'a> {
    /// [Recovers](super::recover), and tells the source what the copies have. `directory` is for the group's state and journal,
    /// and `label` is stored with each moment.
    pub fn open(
        volumes: &[Volume],
        directory: &Path,
        label: &str,
        counters: &'a Counters,
        link: (impl Read + 'a, impl Write + 'a),
    ) -> io::Result<Self> {
        let stored = journal::recover(directory)?;
        let has_moment = |volume| stored.as_ref().is_some_and(|stored| stored.covers(volume));
        let mut receiver = Self {
            link: Link::new(link, true, Some(&counters.copied)),
            directory: directory.to_owned(),
            state: State::new(volumes, label)?,
            copies: volumes.iter().map(|volume| (volume.root.clone(), has_moment(volume))).collect(),
            counters,
            has_stored: false,
        };
        receiver.list(volumes).inspect_err(|error| _ = receiver.link.fail(error))?;
        Ok(receiver)
    }

    /// Waits for a round, and returns when it is durable. `check_room` gets the root of a copy, or the group's directory.
    ///
    /// # Errors
    /// The copies then have the previous moment or the new one, and [`recover`](super::recover) says which.
    pub fn next(&mut self, check_room: CheckRoom<'_>) -> io::Result<Applied> {
        self.next_in_steps(check_room, &|| Ok(())).inspect_err(|error| {
            // A journal must not keep a disk full. Whatever fails here fails again at the next recovery.
            journal::recover(&self.directory).ok();
            self.link.fail(error);
        })
    }

    fn list(&mut self, volumes: &[Volume]) -> io::Result<()> {
        let names = Vec::from_iter(volumes.iter().map(|volume| volume.name.as_str()));
        let lister = Lister::greeted(&mut self.link, &names)?;
        self.counters.total.store(lister.size.content, Ordering::Relaxed);
        for Volume { root, .. } in volumes {
            remove_detached(root)?;
            lister.send(root, &mut self.link, &self.counters.verified)?;
        }
        Ok(())
    }

    pub(super) fn next_in_steps(&mut self, check_room: CheckRoom<'_>, step: Step<'_>) -> io::Result<Applied> {
        let first = self.link.take()?;
        let end = if let Record::End(end @ End { is_idle: true, is_last: false, .. }) = first {
            self.has_stored.then_some(end).ok_or_else(invalid)?
        } else {
            self.store(first, check_room, step)?
        };
        self.link.send(&Record::Done(()))?;
        self.link.rest();
        Ok(Applied { moment: moment(&end)?, is_idle: end.is_idle, is_last: end.is_last })
    }

    fn store(&mut self, mut record: Record, check_room: CheckRoom<'_>, step: Step<'_>) -> io::Result<End> {
        let open = |(root, _): &(PathBuf, bool)| Ok((Patch::open(root)?, Growth::default()));
        let mut patches = self.copies.iter().map(open).collect::<io::Result<Vec<_>>>()?;
        let (mut journal, mut volume) = (Journal::new(&self.directory), u32::MAX);
        let end = loop {
            if let Record::End(end) = record {
                break Some(end).filter(|end| !end.is_idle).ok_or_else(invalid)?;
            } else if let Record::Volume(next) = record {
                volume = next;
            } else {
                let at = usize::try_from(volume).map_err(io::Error::other)?;
                let ((root, has_moment), (patch, growth)) =
                    self.copies.get(at).zip(patches.get_mut(at)).ok_or_else(invalid)?;
                if growth.add(&record) {
                    check_room(if *has_moment { &self.directory } else { root }, ROOM_INTERVAL)?;
                }
                step()?;
                match has_moment {
                    true => patch.probe(&record).and_then(|()| journal.put(volume, &record))?,
                    false => patch.apply(&record)?,
                }
                self.counters.received.fetch_add(record.data_length(), Ordering::Relaxed);
            }
            record = self.link.take()?;
        };
        let mut state = self.state.at(moment(&end)?)?;
        state.records = journal.sync()?;
        self.prepare_commit(patches, check_room)?;
        step()?;
        state.write(&self.directory)?;
        journal::finish(&self.directory, state, step)?;
        self.copies.iter_mut().for_each(|(_, has_moment)| *has_moment = true);
        self.has_stored = true;
        Ok(end)
    }

    /// Once a round is committed, the copies are of no use until all of it is applied.
    fn prepare_commit(&self, patches: Vec<(Patch, Growth)>, check_room: CheckRoom<'_>) -> io::Result<()> {
        // The copies may share a disk.
        let mut needed = Usage::default();
        for (((root, has_moment), copy), (mut patch, growth)) in
            self.copies.iter().zip(&self.state.copies).zip(patches)
        {
            if !copy.is_at(root) {
                return Err(io::Error::other(format!(
                    "another directory has taken the place of {}",
                    root.display()
                )));
            } else if !has_moment {
                patch.distrust_cache();
                patch.sync()?;
            } else if growth.total.bytes > 0 {
                needed.bytes += growth.total.bytes;
                needed.inodes += growth.total.inodes;
                check_room(root, needed)?;
            }
        }
        Ok(())
    }
}

fn moment(end: &End) -> io::Result<Timestamp> {
    Timestamp::from_nanosecond(end.moment.into()).map_err(|_| invalid())
}
