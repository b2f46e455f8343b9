//! How much of a disk a standby may take. It stops well above the threshold of eviction, so that no pod ends for it.

use std::io::{self, ErrorKind};
use std::path::Path;

use litek8s_command::output::describe_size;
use litek8s_volume::usage::Usage;

use crate::eviction::{Signal, Thresholds};
use crate::machine::{self, FileSystem};
use crate::volumes::local_path::Store;

#[derive(Clone)]
pub(super) struct Room {
    pub(super) store: Store,
    pub(super) thresholds: Thresholds,
}

impl Room {
    /// Fails unless the disk of `directory` can take `needed` more. Deleted volumes are erased if that is enough. Blocks.
    pub(super) fn make(&self, directory: &Path, needed: Usage) -> io::Result<()> {
        let FileSystem { bytes, inodes, .. } = machine::file_system(directory)?;
        // The store adds a reserve of its own.
        let with_threshold = Usage {
            bytes: needed.bytes.saturating_add(self.thresholds.minimum(Signal::Disk, bytes.capacity)),
            inodes: needed.inodes.saturating_add(self.thresholds.minimum(Signal::Inodes, inodes.capacity)),
        };
        match self.store.make_room_in(directory, with_threshold) {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                let (directory, threshold) =
                    (directory.display(), describe_size(with_threshold.bytes - needed.bytes));
                let message = format!(
                    "the disk of {directory} is too full, or has too few inodes: a standby keeps its distance from the \
                     {threshold} at which pods are evicted"
                );
                Err(io::Error::new(ErrorKind::StorageFull, message))
            }
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_stays_above_the_threshold_of_eviction() {
        let state = tempfile::tempdir().unwrap();
        let room = Room {
            store: Store::new(state.path(), None),
            thresholds: "nodefs.available<99%".parse().unwrap(),
        };
        assert_eq!(room.make(state.path(), Usage::default()).unwrap_err().kind(), ErrorKind::StorageFull);
    }
}
