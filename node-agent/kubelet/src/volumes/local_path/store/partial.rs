//! The part of a volume that has come from another node, in `FOLDER/.trash/VOLUME.incoming/data`. It is kept between the
//! attempts of a move, and expires like trash. The time of `VOLUME.incoming` is that of its last use.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use k8s_openapi::jiff::Timestamp;
use litek8s_daemon::files;
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::usage::Usage;

use super::incoming::{Lock, give_up_older_copies};
use super::{Store, folder_of, trash};
use crate::disk::entries;

const SUFFIX: &str = ".incoming";
/// The seconds for which even a disk that is short of space keeps it: its command may be reconnecting.
const MIN_RETENTION: i64 = 15 * 60;

pub(crate) struct Partial<'a> {
    lock: &'a Lock,
    entry: &'a Path,
    directory: PathBuf,
}

impl Lock {
    /// What earlier attempts have copied for `entry`, or an empty directory. `None` if one has finished.
    pub(crate) fn resume<'a>(&'a self, entry: &'a Path) -> anyhow::Result<Option<Partial<'a>>> {
        self.prepare(entry)?;
        let partial = self.partial(entry);
        if entry.try_exists()? {
            return Ok(partial.discard().map(|()| None)?);
        }
        files::private_directory(&partial.data())?;
        Ok(Some(partial))
    }

    pub(super) fn partial<'a>(&'a self, entry: &'a Path) -> Partial<'a> {
        let directory = trash::directory(folder_of(entry)).join(format!("{}{SUFFIX}", self.volume));
        Partial { lock: self, entry, directory }
    }
}

impl Partial<'_> {
    pub(crate) fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Makes room for a `whole` tree, of which a part is `present`. It counts as a use.
    pub(crate) fn reserve(&self, (whole, present): (Usage, Usage)) -> io::Result<()> {
        File::open(&self.directory)?.set_modified(SystemTime::now())?;
        // This counts the present part as trash.
        Store::check_room(self.entry, whole)?;
        let (bytes, inodes) =
            (whole.bytes.saturating_sub(present.bytes), whole.inodes.saturating_sub(present.inodes));
        self.lock.store.make_room(self.entry, Usage { bytes, inodes })
    }

    /// Gives a synced and verified copy its name.
    pub(crate) fn publish(&self) -> io::Result<()> {
        give_up_older_copies(self.entry)?;
        trash::rename(&self.data(), self.entry)?;
        self.discard()?;
        File::open(folder_of(&self.directory))?.sync_all()
    }

    pub(super) fn discard(&self) -> io::Result<()> {
        remove::tree(&self.directory, Mounts::Refuse).map_err(io::Error::other)
    }
}

impl Store {
    /// As [`Store::collect_garbage`], for the unused parts in one folder.
    pub(super) fn erase_partials(
        &self,
        folder: &Path,
        now: Timestamp,
        is_short: impl Fn(&Path) -> bool,
    ) -> io::Result<()> {
        for path in entries(trash::directory(folder))? {
            let volume = path.file_name().and_then(|name| name.to_str()?.strip_suffix(SUFFIX));
            let Some((volume, used)) = volume.zip(path.metadata().ok().map(|it| it.mtime())) else {
                continue;
            };
            let is_due = now.as_second() - used >= trash::RETENTION.as_secs()
                || (Timestamp::now().as_second() - used >= MIN_RETENTION && is_short(folder));
            if is_due && let Ok(_lock) = self.lock(volume) {
                tracing::info!(volume, "erasing the copy of an unfinished move");
                remove::tree(&path, Mounts::Refuse).map_err(io::Error::other)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_kept_for_the_next_attempt_but_not_for_ever() {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), None);
        let (entry, lock) = (state.path().join("disk/pvc-1_ns_data"), store.lock("pvc-1").unwrap());
        let rows = lock.resume(&entry).unwrap().unwrap().data().join("rows");
        std::fs::write(&rows, "1").unwrap();
        let survives = |now| {
            store.collect_garbage(now, |_| true);
            rows.exists()
        };
        lock.resume(&entry).unwrap();
        assert!(survives(Timestamp::MAX), "it is in use");
        drop(lock);
        assert!(survives(Timestamp::now()));
        assert!(!survives(Timestamp::now() + trash::RETENTION));
    }
}
