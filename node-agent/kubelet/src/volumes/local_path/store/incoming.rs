//! A volume that comes from another node. It is written in `FOLDER/.trash/VOLUME.incoming`, and gets its name only when
//! it is synced and verified. Nothing here replaces or changes a directory that has that name.

use std::io::{self, Read};
use std::path::Path;
use std::sync::PoisonError;

use anyhow::{bail, ensure};
use litek8s_command::output::describe_size;
use litek8s_daemon::files;
use litek8s_protocol::local_path::{is_absolute, provisioned_for};
use litek8s_volume::archive::{self, Counters};
use litek8s_volume::usage::{self, Usage};

use super::{Store, folder_of, in_trash, linked, trash};
use crate::machine::{self, FileSystem};

/// A copy leaves 5 % of the disk free, or this much. With less, pods are evicted by default.
const MAX_RESERVE: u64 = 2 << 30;

/// The exclusive right to receive or delete a volume.
pub(crate) struct Lock {
    pub(super) store: Store,
    pub(super) volume: String,
}

impl Store {
    pub(crate) fn lock(&self, volume: &str) -> anyhow::Result<Lock> {
        let is_free = self.locked.lock().unwrap_or_else(PoisonError::into_inner).insert(volume.to_owned());
        ensure!(is_free, "an earlier copy of {volume} has not finished");
        Ok(Lock { store: self.clone(), volume: volume.to_owned() })
    }

    /// Fails unless a move to this place may begin. Whatever is there later is that move's.
    pub(crate) fn check_vacant(&self, volume: &str, entry: &Path, directory: &Path) -> anyhow::Result<()> {
        self.check_target(volume, entry)?;
        if directory != entry {
            linked::check(entry, directory)?;
        }
        match [directory, entry].into_iter().find(|path| path.symlink_metadata().is_ok()) {
            Some(path) => {
                bail!("{} exists, and may contain data: move it out of its parent directory", path.display())
            }
            None => Ok(()),
        }
    }

    fn check_target(&self, volume: &str, entry: &Path) -> anyhow::Result<()> {
        ensure!(
            entry.to_str().is_some_and(is_absolute) && provisioned_for(entry) == Some(volume),
            "{} is not a valid directory for {volume}",
            entry.display()
        );
        let recorded = self.recorded();
        if let Some(other) = recorded.values().find(|other| folder_of(entry).starts_with(other)) {
            bail!("the directory is inside the volume at {}", other.display());
        }
        let own = recorded.get(volume).filter(|own| provisioned_for(own) == Some(volume));
        if let Some(own) = own.filter(|own| *own != entry && own.exists()) {
            bail!(
                "this node already has the volume at {}: move that directory out of its parent directory",
                own.display()
            );
        }
        self.check_disk(folder_of(entry))
    }

    /// Fails if the folder of `entry` has no room for a tree, even without its trash. The folder need not exist.
    pub(crate) fn check_room(entry: &Path, needed: Usage) -> io::Result<()> {
        let folder = folder_of(entry);
        check_lack(folder, needed, Usage::default()).or_else(|_| {
            check_lack(folder, needed, usage::measure(&trash::directory(folder)).unwrap_or_default())
        })
    }

    /// Erases as much trash as a tree at `entry` needs, and none if that does not make enough room.
    pub(super) fn make_room(&self, entry: &Path, needed: Usage) -> io::Result<()> {
        Self::check_room(entry, needed)?;
        let is_short =
            |it: &Path| it == folder_of(entry) && matches!(lack(it, needed, Usage::default()), Ok(Some(_)));
        if is_short(folder_of(entry)) {
            self.collect_garbage(self.expiry_time(), is_short);
        }
        // A copy that is in use stays.
        check_lack(folder_of(entry), needed, Usage::default())
    }
}

pub(super) fn check_lack(folder: &Path, needed: Usage, freed: Usage) -> io::Result<()> {
    let full = |lack| {
        let message = format!("the disk of {} is too full: it has {lack}", folder.display());
        io::Error::new(io::ErrorKind::StorageFull, message)
    };
    lack(folder, needed, freed)?.map(full).map_or(Ok(()), Err)
}

/// What a folder's disk has, if that and `freed` are less than `needed`.
fn lack(folder: &Path, needed: Usage, freed: Usage) -> io::Result<Option<String>> {
    let existing = folder.ancestors().find(|path| path.exists()).unwrap_or(folder);
    let FileSystem { bytes, inodes, .. } = machine::file_system(existing)?;
    let spare = (bytes.available + freed.bytes).saturating_sub((bytes.capacity / 20).min(MAX_RESERVE));
    let spare_inodes = (inodes.available + freed.inodes).saturating_sub(inodes.capacity / 20);
    Ok(if spare < needed.bytes {
        Some(format!("{} for {}", describe_size(spare), describe_size(needed.bytes)))
    } else {
        // Btrfs reports none.
        (inodes.capacity > 0 && spare_inodes < needed.inodes)
            .then(|| format!("{spare_inodes} inodes for {} files", needed.inodes))
    })
}

impl Lock {
    /// Makes `entry` the tree of an archive. If an earlier attempt has done so, it is only compared.
    pub(crate) fn receive(
        &self,
        entry: &Path,
        input: &mut dyn Read,
        counters: &Counters,
    ) -> anyhow::Result<()> {
        self.prepare(entry)?;
        let partial = self.partial(entry);
        partial.discard()?;
        if entry.try_exists()? {
            return Ok(archive::compare(input, entry, counters)?);
        }
        let data = partial.data();
        let received = files::private_directory(folder_of(&data))
            .and_then(|()| {
                archive::receive(input, &data, &|size| self.store.make_room(entry, size), counters)
            })
            .and_then(|()| partial.publish());
        Ok(received.and(partial.discard())?)
    }

    /// Checks and records the volume's new place.
    pub(super) fn prepare(&self, entry: &Path) -> anyhow::Result<()> {
        let Self { store, volume } = self;
        store.check_target(volume, entry)?;
        // The record is what makes a folder's trash expire, and is about to name another folder.
        if let Some(earlier) = store.recorded().remove(volume).filter(|earlier| earlier != entry) {
            self.partial(&earlier).discard()?;
            if let Some(deleted) = in_trash(&earlier) {
                deleted.give_up().and_then(|()| trash::erase(folder_of(&earlier)))?;
            }
        }
        Ok(store.record(volume, entry)?)
    }
}

/// What earlier moves have left in the trash must never be restored in place of a newer copy.
pub(super) fn give_up_older_copies(entry: &Path) -> io::Result<()> {
    trash::list(folder_of(entry)).iter().filter(|it| it.origin == entry).try_for_each(trash::Entry::give_up)
}

impl Drop for Lock {
    fn drop(&mut self) {
        self.store.locked.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.volume);
    }
}
