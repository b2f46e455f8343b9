//! Takes the copies of a group from one moment to the next, so that a power cut leaves one of the two.
//!
//! | step | after a power cut |
//! | --- | --- |
//! | the changes are written to the journal, and synced | it is dropped |
//! | the [state](super::state) gets the new moment | the journal is applied |
//! | each run that a [patch](super::patch) can repeat is applied, synced, and counted in the state | that run is repeated |
//! | the journal and the detached files are removed | they are removed |

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::patch::{Patch, remove_detached};
use super::record::{Record, invalid};
use super::state::{State, Stored, explain};
use super::tree::Volume;

const FILE: &str = "journal";
const BUFFER: usize = 256 << 10;

/// Called between any two steps that write. Its error abandons the work as it is, which is how tests cut the power.
pub(super) type Step<'s> = &'s dyn Fn() -> io::Result<()>;

/// The changes of a round that is not committed. It has no file until it has a change.
pub(super) struct Journal {
    path: PathBuf,
    file: Option<BufWriter<File>>,
    records: u64,
    volume: Option<u32>,
}

impl Journal {
    pub(super) fn new(directory: &Path) -> Self {
        Self { path: directory.join(FILE), file: None, records: 0, volume: None }
    }

    pub(super) fn put(&mut self, volume: u32, change: &Record) -> io::Result<()> {
        if self.volume.replace(volume) != Some(volume) {
            self.put(volume, &Record::Volume(volume))?;
        }
        self.records += 1;
        let create = || File::options().write(true).create(true).truncate(true).mode(0o600).open(&self.path);
        let file =
            self.file.take().map_or_else(|| create().map(|it| BufWriter::with_capacity(BUFFER, it)), Ok);
        let result = file.and_then(|file| change.write(self.file.insert(file)));
        result.map_err(|error| explain(&error, "write", &self.path))
    }

    /// Returns how many records it has.
    pub(super) fn sync(self) -> io::Result<u64> {
        let sync = |file: BufWriter<File>| file.into_inner()?.sync_all();
        self.file.map_or(Ok(()), sync).map_err(|error| explain(&error, "write", &self.path))?;
        Ok(self.records)
    }
}

/// Finishes or drops the round that a crash or an error has interrupted, and returns what the copies then have. `None` before
/// the first round has ended. No [`Receiver`](super::Receiver) may be using `directory`.
///
/// # Errors
/// If a committed round cannot be finished, as on a disk that is missing. The copies must not be used until a later call succeeds.
pub fn recover(directory: &Path) -> io::Result<Option<Stored>> {
    let Some(state) = State::read(directory)? else { return Ok(None) };
    finish(directory, state, &|| Ok(()))?.stored().map(Some)
}

/// Records that the directories of `volumes` have that moment, so that the first round already protects it.
pub fn adopt(directory: &Path, volumes: &[Volume], label: &str, moment: Timestamp) -> io::Result<()> {
    for Volume { root, .. } in volumes {
        File::open(root)
            .and_then(|it| Ok(rustix::fs::syncfs(it)?))
            .map_err(|error| explain(&error, "sync", root))?;
    }
    State::new(volumes, label)?.at(moment)?.write(directory)
}

/// Does what remains after `state` has been written.
pub(super) fn finish(directory: &Path, mut state: State, step: Step<'_>) -> io::Result<State> {
    if state.applied < state.records {
        apply(directory, &mut state, step)?;
    }
    step()?;
    match fs::remove_file(directory.join(FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    state.copies.iter().try_for_each(|copy| remove_detached(&copy.root()))?;
    Ok(state)
}

fn apply(directory: &Path, state: &mut State, step: Step<'_>) -> io::Result<()> {
    let path = directory.join(FILE);
    let unreadable = |error: io::Error| explain(&error, "read", &path);
    let mut input = BufReader::with_capacity(BUFFER, File::open(&path).map_err(unreadable)?);
    let open = |(root, is_there): (PathBuf, bool)| match is_there {
        true => Patch::open(&root),
        false => {
            Err(io::Error::other(format!("{} is missing: check that its disk is mounted", root.display())))
        }
    };
    let roots = state.copies.iter().map(|copy| (copy.root(), copy.is_at(&copy.root())));
    let mut patches = roots.map(open).collect::<io::Result<Vec<_>>>()?;
    let checkpoint = |patches: &mut [Patch], state: &mut State, applied: u64| {
        step()?;
        patches.iter_mut().try_for_each(Patch::sync)?;
        step()?;
        state.applied = applied;
        state.write(directory)
    };
    let (mut volume, mut was_detaching) = (0, None);
    for number in 0..state.records {
        let record = Record::read(&mut input).map_err(unreadable)?;
        if let Record::Volume(next) = record {
            volume = usize::try_from(next).map_err(io::Error::other)?;
        } else if number >= state.applied {
            let is_detaching = matches!(record, Record::Detach(_));
            if was_detaching.replace(is_detaching) == Some(!is_detaching) {
                checkpoint(&mut patches, state, number)?;
            }
            step()?;
            patches.get_mut(volume).ok_or_else(invalid)?.apply(&record)?;
        }
    }
    let records = state.records;
    checkpoint(&mut patches, state, records)
}
