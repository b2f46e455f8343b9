//! Remembers which partial snapshot holds each directory, so that the backup of an unchanged one needs no new one. It is
//! only in memory: the first backup after a restart runs restic twice.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use litek8s_volume::changes::Digest;

/// What a node's earlier backups have left in the repository.
#[derive(Default)]
pub struct Parents(Mutex<HashMap<PathBuf, (Digest, String)>>);

impl Parents {
    pub(super) fn contains(&self, directory: &Path) -> bool {
        self.all().contains_key(directory)
    }

    /// The digest of what the snapshot holds, and its ID. Both are forgotten until a backup has succeeded with them.
    pub(super) fn take(&self, directory: &Path) -> Option<(Digest, String)> {
        self.all().remove(directory)
    }

    pub(super) fn insert(&self, directory: &Path, digest: Digest, id: String) {
        let mut all = self.all();
        all.retain(|directory, _| directory.exists());
        all.insert(directory.to_owned(), (digest, id));
    }

    fn all(&self) -> MutexGuard<'_, HashMap<PathBuf, (Digest, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
