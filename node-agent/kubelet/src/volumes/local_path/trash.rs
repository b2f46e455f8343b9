//! The deleted volumes of one folder, as `FOLDER/.trash/NANOSECONDS/DIRECTORY`. Each step is one rename on the volume's own
//! file system, so a volume is always whole in one place. Everything here blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use litek8s_daemon::files;
use litek8s_volume::remove::{self, Mounts};

use crate::disk::entries;

const TRASH: &str = ".trash";
/// The extension of an entry whose files are being removed.
pub(super) const ERASING: &str = "erasing";
pub(super) const RETENTION: SignedDuration = SignedDuration::from_hours(24);

/// A deleted volume. Entries sort by age.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) expires: Timestamp,
    /// Where it was, and where it is.
    pub(super) origin: PathBuf,
    pub(super) location: PathBuf,
}

pub(super) fn directory(folder: &Path) -> PathBuf {
    folder.join(TRASH)
}

/// The oldest first.
pub(super) fn list(folder: &Path) -> Vec<Entry> {
    let entry = |slot: PathBuf| {
        let deleted = Timestamp::from_nanosecond(slot.file_name()?.to_str()?.parse().ok()?).ok()?;
        let location = entries(&slot).ok()?.pop()?;
        let origin = folder.join(location.file_name()?);
        Some(Entry { expires: deleted.checked_add(RETENTION).ok()?, origin, location })
    };
    let mut all: Vec<Entry> = entries(directory(folder)).into_iter().flatten().filter_map(entry).collect();
    all.sort();
    all
}

/// Moves a directory into the trash, from which it returns as `origin`.
pub(super) fn put(path: &Path, origin: &Path) -> io::Result<()> {
    let slot = origin.with_file_name(TRASH).join(Timestamp::now().as_nanosecond().to_string());
    files::private_directory(&slot)?;
    rename(path, &slot.join(origin.file_name().unwrap_or_default()))
        .inspect_err(|_| drop(fs::remove_dir(&slot)))
}

/// Removes the files of the entries that were given up, also by an agent that was stopped meanwhile.
pub(super) fn erase(folder: &Path) -> io::Result<()> {
    let slots = entries(directory(folder))?.into_iter();
    let results = slots.filter(|slot| slot.extension().is_some_and(|it| it == ERASING));
    let results: Vec<_> = results.map(|slot| remove::tree(&slot, Mounts::Refuse)).collect();
    results.into_iter().collect::<Result<(), _>>().map_err(io::Error::other)
}

impl Entry {
    pub(super) fn restore(&self) -> io::Result<()> {
        rename(&self.location, &self.origin)?;
        fs::remove_dir(self.slot())
    }

    /// Leaves it to [`erase`]. It is no longer listed, so a part of it is never restored.
    pub(super) fn give_up(&self) -> io::Result<()> {
        rename(self.slot(), &self.slot().with_extension(ERASING))
    }

    fn slot(&self) -> &Path {
        self.location.parent().unwrap_or(&self.location)
    }
}

/// Replaces no data, and survives a power cut.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    litek8s_volume::directory::rename(from, to)?;
    File::open(to.parent().unwrap_or(to))?.sync_all()
}
