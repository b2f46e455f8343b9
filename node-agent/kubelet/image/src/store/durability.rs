//! Gets layers and names onto the disk after their first use, so that no pod waits for the writes of other pods.
//!
//! A new layer's `size` file and a new name end in the ID of the current boot. Until the machine stops, the page cache
//! has all of their data. [`Store::sync`] flushes the file system, and only then takes the boot ID off. After a power
//! cut nothing looks for the old ID, so a layer that was not flushed counts as absent, and a tag means what it meant
//! before. No step at boot is needed, and none can be interrupted.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use litek8s_daemon::files::{DRAFT, PRIVATE_FILE};

use super::layers::random_name;
use super::lock::Lock;
use super::{LAYERS, NAMES, SIZE, Store, entries};
use crate::error::{Result, StoreError};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Marks a layer that a failed flush may have missed. The kernel reports such a failure only once, and then treats the
/// pages as clean, so a later flush proves nothing about the layer.
const SYNC_FAILED: &str = "sync-failed";

/// A layer's folder or a name's file. It is held open to tell it from a newer one at the same path.
struct Unsynced {
    path: PathBuf,
    file: File,
}

impl Unsynced {
    /// Leaves out what has been removed since it was listed.
    fn open(paths: Vec<PathBuf>) -> Result<Vec<Self>> {
        let open = |path: PathBuf| match File::open(&path) {
            Ok(file) => Some(Ok(Self { path, file })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => Some(Err(StoreError::io("open", path, error))),
        };
        paths.into_iter().filter_map(open).collect()
    }

    fn is_still_there(&self) -> bool {
        matches!((self.file.metadata(), self.path.metadata()), (Ok(then), Ok(now)) if then.ino() == now.ino())
    }
}

impl Store {
    /// Whether a power cut would lose a layer or a name that [`sync`](Self::sync) can save.
    pub fn needs_sync(&self) -> Result<bool> {
        Ok(!self.unsynced_names()?.is_empty() || !self.unsynced_layers()?.is_empty())
    }

    /// Makes the images that are complete by now outlast a power cut. It waits for all writes to the file system, also
    /// those of pods, but holds up no pull.
    pub fn sync(&self) -> Result<()> {
        // Names are listed first. A name is written after its layers, so those are listed too, or are durable already.
        let names = Unsynced::open(self.unsynced_names()?)?;
        let layers = Unsynced::open(self.unsynced_layers()?)?;
        if let Err(error) = File::open(self.dir()).and_then(|dir| Ok(rustix::fs::syncfs(dir)?)) {
            for layer in &layers {
                // A disk that refuses this also refuses the rename that would make the layer durable.
                let _ = File::create(layer.path.join(SYNC_FAILED));
            }
            return Err(StoreError::io("sync", self.dir(), error));
        }
        let store = self.lock()?;
        for layer in layers.iter().filter(|layer| layer.is_still_there()) {
            mark_durable(&self.unsynced(&layer.path.join(SIZE)), &store)?;
        }
        drop(store);
        // A tag must not leave its old image before the new one is durable.
        for Unsynced { path, file } in &layers {
            file.sync_all().map_err(|error| StoreError::io("sync", path, error))?;
        }
        let store = self.lock()?;
        for name in names.iter().filter(|name| name.is_still_there()) {
            mark_durable(&name.path, &store)?;
        }
        drop(store);
        sync_dir(&self.dir.join(NAMES))
    }

    /// The path that a file has until [`sync`](Self::sync) renames it to `durable`.
    pub(super) fn unsynced(&self, durable: &Path) -> PathBuf {
        durable.with_added_extension(&*self.boot_id)
    }

    /// Whether the file at `path` is of this boot, and waits for [`sync`](Self::sync).
    pub(super) fn is_unsynced(&self, path: &Path) -> bool {
        path.extension().is_some_and(|extension| *extension == *self.boot_id)
    }

    /// Both paths of a file, in the order in which a reader must try them so as not to miss a rename.
    pub(super) fn versions(&self, durable: PathBuf) -> [PathBuf; 2] {
        [self.unsynced(&durable), durable]
    }

    fn unsynced_names(&self) -> Result<Vec<PathBuf>> {
        Ok(entries(&self.dir.join(NAMES))?.into_iter().filter(|path| self.is_unsynced(path)).collect())
    }

    fn unsynced_layers(&self) -> Result<Vec<PathBuf>> {
        let is_waiting =
            |dir: &PathBuf| self.unsynced(&dir.join(SIZE)).exists() && !dir.join(SYNC_FAILED).exists();
        Ok(entries(&self.dir.join(LAYERS))?.into_iter().filter(is_waiting).collect())
    }
}

/// Takes the boot ID off a file's name. The lock keeps it from doing so in a layer that is being deleted.
fn mark_durable(path: &Path, _store: &Lock) -> Result<()> {
    match std::fs::rename(path, path.with_extension("")) {
        // Another process has been faster.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.map_err(|error| StoreError::io("rename", path, error)),
    }
}

/// An import into a chroot may have no `/proc`. Any unused ID will do there, since an import syncs before it returns.
pub(super) fn boot_id() -> Result<String> {
    match std::fs::read_to_string(BOOT_ID) {
        Ok(id) => Ok(id.trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => random_name(),
        Err(error) => Err(StoreError::io("read", BOOT_ID, error)),
    }
}

/// Replaces a file at once for all readers, without waiting for the disk. A power cut may leave it empty.
pub(super) fn write_unsynced(path: &Path, content: &[u8], _store: &Lock) -> Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(DRAFT);
    let file = File::options().write(true).create(true).truncate(true).mode(PRIVATE_FILE).open(&draft);
    let written =
        file.and_then(|mut file| file.write_all(content)).and_then(|()| std::fs::rename(&draft, path));
    written.map_err(|error| {
        // What stays is deleted by the next sweep.
        let _ = std::fs::remove_file(&draft);
        StoreError::io("write", path, error)
    })
}

pub(super) fn sync_dir(dir: &Path) -> Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| StoreError::io("sync", dir, error))
}
