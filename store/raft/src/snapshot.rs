//! Snapshot files. A new snapshot is written to a temporary file, synced and renamed, and its checksum is verified when
//! it is read.

mod format;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use litek8s_store::{Limits, Outcome, Store};
use openraft::EntryPayload;

use crate::disk::{Disk, DiskFile, TEMPORARY};
use crate::log::Position;
use crate::message::Piece;
use crate::types::{LogId, Payload, SnapshotMeta, StoredMembership};
use format::{Checked, InOrder, encode};

pub use format::{Opened, check};
pub(crate) use format::{decode, notes, write};

const UNFINISHED: &str = "snapshot.tmp";
/// How far a restore or a recovery advances the revision at least: eleven days of a thousand writes a second.
const SKIPPED_REVISIONS: u64 = 1_000_000_000;

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The disk failed.
    #[error("{file}")]
    Io {
        /// The file.
        file: String,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
    /// The file is damaged.
    #[error("{file} is damaged: {what}")]
    Corrupt {
        /// The file.
        file: String,
        /// What is wrong.
        what: String,
    },
    /// A version of this program with another format wrote the file.
    #[error("{file} was written by another version of litek8s: use that version to read it")]
    Version {
        /// The file.
        file: String,
    },
    /// It was written by a witness, and has no store.
    #[error("this snapshot is from a witness, which does not store the cluster's state")]
    Witness,
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        io::Error::other(error)
    }
}

/// The state of the state machine: the store, and the log position and membership that openraft needs.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) store: Store,
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// Whether this is the state of a witness, whose store stays empty.
    pub(crate) witness: bool,
}

impl State {
    pub(crate) fn empty(limits: Limits, witness: bool) -> Self {
        let membership = StoredMembership::default();
        Self { store: Store::new(limits), applied: None, membership, witness }
    }

    /// Converts the state of the server that wrote it to that of a witness or of a full server. A witness drops the
    /// store.
    ///
    /// # Errors
    /// When a full server gets the state of a witness.
    pub(crate) fn kept_by(self, witness: bool, limits: Limits) -> Result<Self, SnapshotError> {
        match (self.witness, witness) {
            (true, false) => Err(SnapshotError::Witness),
            (false, true) => Ok(Self { store: Store::new(limits), witness, ..self }),
            (true, true) | (false, false) => Ok(self),
        }
    }

    /// Applies a log entry. The outcome is `None` for an entry without a command, and at a witness.
    pub(crate) fn apply(&mut self, id: LogId, payload: Payload) -> Option<Outcome> {
        self.applied = Some(id);
        match payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(_) if self.witness => None,
            EntryPayload::Normal(proposal) => {
                let entry = Arc::unwrap_or_clone(proposal.0);
                Some(self.store.apply(id.leader_id.term, entry))
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(id), membership);
                None
            }
        }
    }

    /// Continues with revisions that no client of the cluster that this state comes from can have seen, and expires all
    /// earlier ones. A client that resumes a watch or a list then gets 410, and lists again.
    ///
    /// The new revision is the time in microseconds, which is ahead of an earlier restore of the same snapshot too. With
    /// a clock that is not set, it is still a billion ahead of the state.
    pub(crate) fn skip_revisions(&mut self, now: SystemTime) {
        let micros = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_micros();
        let least = self.store.revision().saturating_add(SKIPPED_REVISIONS);
        self.store.skip_to(u64::try_from(micros).unwrap_or_default().max(least));
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

/// A snapshot file.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    disk: Arc<dyn Disk>,
    name: String,
    /// The decoded state, if it is known.
    state: Option<State>,
}

impl SnapshotFile {
    pub(crate) fn open(&self) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(&self.name)
    }

    /// Removes the file, unless it was renamed.
    pub(crate) fn discard(&self) -> io::Result<()> {
        match self.disk.remove(&self.name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    pub(crate) fn read(&self, limits: Limits) -> Result<State, SnapshotError> {
        let open = || -> Opened { Ok(Box::new(InOrder::new(self.open()?)?)) };
        self.state.clone().map_or_else(|| decode(&self.name, open, limits), Ok)
    }

    /// The same file with its decoded state, which saves reading it again.
    pub(crate) fn holding(self, state: State) -> Self {
        Self { state: Some(state), ..self }
    }
}

/// The snapshot that another server is sending, piece by piece.
#[derive(Default)]
pub(crate) struct Arriving(Mutex<Option<Unfinished>>);

struct Unfinished {
    transfer: u128,
    end: u64,
    file: Box<dyn DiskFile>,
    name: String,
}

impl Arriving {
    /// Removes the file of an unfinished transfer. Its sender, if it still has one, starts again.
    pub(crate) fn abort(&self, disk: &Arc<dyn Disk>) -> io::Result<()> {
        let unfinished = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        unfinished.map_or(Ok(()), |unfinished| disk.remove(&unfinished.name))
    }

    /// Appends a piece to the file, and returns the file after the last one. The first piece of a transfer aborts any
    /// other transfer.
    pub(crate) fn take(&self, disk: &Arc<dyn Disk>, piece: &Piece) -> io::Result<Option<SnapshotFile>> {
        let mut arriving = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if piece.offset == 0 {
            if let Some(given_up) = arriving.take() {
                disk.remove(&given_up.name)?;
            }
            // The name is unique, because the file of the previous transfer may still be in use.
            let name = format!("arriving-{:032x}{TEMPORARY}", piece.transfer);
            let file = disk.create(&name)?;
            *arriving = Some(Unfinished { transfer: piece.transfer, end: 0, file, name });
        }
        let fits = |found: &&mut Unfinished| (found.transfer, found.end) == (piece.transfer, piece.offset);
        let Some(found) = arriving.as_mut().filter(fits) else {
            return Err(io::Error::other("a piece of a snapshot came out of order"));
        };
        let mut written = found.file.write_at(found.end, &piece.bytes);
        found.end += piece.bytes.len() as u64;
        if piece.last {
            written = written.and_then(|()| found.file.sync());
        }
        if let Err(error) = written {
            if let Some(given_up) = arriving.take() {
                disk.remove(&given_up.name)?;
            }
            return Err(error);
        }
        if !piece.last {
            return Ok(None);
        }
        let name = arriving.take().map(|found| found.name);
        Ok(name.map(|name| SnapshotFile { disk: disk.clone(), name, state: None }))
    }
}

/// The snapshot files of a directory. Only the newest, the current one, is used.
pub(crate) struct Snapshots {
    disk: Arc<dyn Disk>,
    /// Locked while a file is written, so that there is one writer at a time; true once no more may be written. Readers
    /// of `current` do not wait for it.
    writing: Mutex<bool>,
    current: Mutex<Option<(SnapshotMeta, SnapshotFile)>>,
    /// The size of the current snapshot in bytes.
    size: AtomicU64,
    /// Whether a snapshot was requested, whatever its size.
    asked: AtomicBool,
    /// Whether new snapshots include the end of the history.
    keeps_history: AtomicBool,
}

impl Snapshots {
    /// Finds and reads the newest snapshot, and removes the others.
    pub(crate) fn open(disk: Arc<dyn Disk>, limits: Limits) -> Result<(Self, Option<State>), SnapshotError> {
        let names = disk.list().map_err(|source| SnapshotError::Io { file: ".".to_owned(), source })?;
        let newest = names.into_iter().filter_map(|name| position(&name)).max();
        let snapshots = Self {
            disk,
            writing: Mutex::default(),
            current: Mutex::default(),
            size: AtomicU64::new(0),
            asked: AtomicBool::new(false),
            keeps_history: AtomicBool::new(true),
        };
        let Some(newest) = newest else {
            return Ok((snapshots, None));
        };
        let file = snapshots.file(file_name(newest));
        let state = file.read(limits)?;
        let size = file.open().and_then(|opened| opened.size());
        let size = size.map_err(|source| SnapshotError::Io { file: file_name(newest), source })?;
        snapshots.set_current((state.meta(), file), size);
        snapshots.remove_others();
        Ok((snapshots, Some(state)))
    }

    /// Bytes of the current snapshot; 0 when there is none.
    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    /// Without the history, watches cannot resume from before the snapshot after a restart, and list again.
    pub(crate) fn keep_history(&self, keep: bool) {
        self.keeps_history.store(keep, Ordering::Relaxed);
    }

    /// Requests a snapshot, whatever its size.
    pub(crate) fn ask(&self) {
        self.asked.store(true, Ordering::Relaxed);
    }

    /// Whether a snapshot was requested since the last call.
    pub(crate) fn take_asked(&self) -> bool {
        self.asked.swap(false, Ordering::Relaxed)
    }

    fn set_current(&self, current: (SnapshotMeta, SnapshotFile), size: u64) {
        self.size.store(size, Ordering::Relaxed);
        *self.lock() = Some(current);
    }

    pub(crate) fn current(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        self.lock().clone()
    }

    /// The current snapshot, or the description of one that covers no entry.
    pub(crate) fn current_or_empty(&self) -> (SnapshotMeta, SnapshotFile) {
        self.current().unwrap_or_else(|| (SnapshotMeta::default(), self.file(file_name(None))))
    }

    /// Whether a snapshot is being written.
    pub(crate) fn is_writing(&self) -> bool {
        self.writing.try_lock().is_err()
    }

    /// Opens the current snapshot. Its bytes stay readable when a newer one replaces it.
    pub(crate) fn open_current(&self) -> Opened {
        // The lock keeps the file from being removed before it is open.
        let current = self.lock();
        let (_, file) = current.as_ref().ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(InOrder::new(file.open()?)?))
    }

    /// Writes a snapshot and makes it the current one, unless a newer one is there.
    pub(crate) fn save(&self, state: &State) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        self.make_current(state, || {
            let write = || {
                let mut file = Checked::new(self.disk.create(UNFINISHED)?);
                let mut state = state.clone();
                if !self.keeps_history.load(Ordering::Relaxed) {
                    state.store.skip_to(state.store.revision());
                }
                encode(&mut file, &state)?;
                file.finish()
            };
            // The log may be waiting for the space that the incomplete file takes.
            write().inspect_err(|_| drop(self.disk.remove(UNFINISHED)))?;
            Ok(UNFINISHED)
        })
    }

    /// Like [`Self::save`], but if `file` holds this state and came from another server, that file is renamed instead
    /// of writing a new one.
    pub(crate) fn install(&self, state: &State, file: Option<&SnapshotFile>) -> io::Result<()> {
        let arrived =
            |file: &&SnapshotFile| file.name.ends_with(TEMPORARY) && Arc::ptr_eq(&file.disk, &self.disk);
        match file.filter(arrived).map(|file| self.make_current(state, || Ok(&file.name))) {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            // An earlier attempt may have renamed the file.
            Some(Err(_)) | None => self.save(state).map(drop),
        }
    }

    /// Waits for a snapshot that is being written, and allows no others: another process may own the directory
    /// afterwards.
    pub(crate) fn stop(&self) {
        *self.writing.lock().unwrap_or_else(PoisonError::into_inner) = true;
    }

    fn make_current<'a>(
        &self,
        state: &State,
        unnamed: impl FnOnce() -> io::Result<&'a str>,
    ) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        let stopped = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if *stopped {
            return Err(io::Error::other("the replica has ended"));
        }
        if let Some(present) = self.current()
            && present.0.last_log_id >= state.applied
            && present.0.last_log_id.is_some()
        {
            return Ok(present);
        }
        let (unnamed, name) = (unnamed()?, file_name(state.applied.map(Into::into)));
        let size = self.disk.open(unnamed)?.size()?;
        self.disk.rename(unnamed, &name)?;
        self.disk.sync_directory()?;
        let saved = (state.meta(), self.file(name));
        self.set_current(saved.clone(), size);
        self.remove_others();
        Ok(saved)
    }

    fn file(&self, name: String) -> SnapshotFile {
        SnapshotFile { disk: self.disk.clone(), name, state: None }
    }

    /// Removes all snapshots but the current one. A file that cannot be removed only takes space until the next
    /// attempt.
    fn remove_others(&self) {
        let current = self.current();
        let keep = current.as_ref().map(|(_, file)| file.name.as_str());
        let names = self.disk.list().unwrap_or_default();
        for name in names.iter().filter(|name| position(name).is_some() && Some(name.as_str()) != keep) {
            if let Err(error) = self.disk.remove(name) {
                tracing::warn!(name, %error, retry = true, "failed to remove an old Raft snapshot, retrying");
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<(SnapshotMeta, SnapshotFile)>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn file_name(position: Option<Position>) -> String {
    match position {
        None => "snapshot-empty.snap".to_owned(),
        Some(at) => format!("snapshot-{:016x}-{:016x}.snap", at.term, at.index),
    }
}

/// Parses the name of a snapshot file. The inner `None` is the position of an empty state.
fn position(name: &str) -> Option<Option<Position>> {
    let middle = name.strip_prefix("snapshot-")?.strip_suffix(".snap")?;
    if middle == "empty" {
        return Some(None);
    }
    let (term, index) = middle.split_once('-')?;
    Some(Some(Position {
        term: u64::from_str_radix(term, 16).ok()?,
        index: u64::from_str_radix(index, 16).ok()?,
    }))
}
