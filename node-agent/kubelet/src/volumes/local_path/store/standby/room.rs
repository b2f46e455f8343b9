//! How much of a disk a standby may take. It stops well above the threshold of eviction, so that no pod ends for it.

use std::io;
use std::path::Path;

use litek8s_command::output::describe_size;
use litek8s_volume::usage::Usage;

use super::HIDDEN;
use crate::Thresholds;
use crate::eviction::Signal;
use crate::machine::{self, FileSystem};
use crate::volumes::local_path::store::incoming::reserve;
use crate::volumes::local_path::store::{Store, folder_of};

impl Store {
    /// Makes room for `needed` more in a standby's `directory`, by erasing deleted volumes if that is enough. Blocks.
    pub(crate) fn spare(&self, directory: &Path, needed: Usage, thresholds: &Thresholds) -> io::Result<()> {
        let FileSystem { bytes, inodes, .. } = machine::file_system(directory)?;
        // `make_room` adds a reserve of its own.
        let with_threshold = Usage {
            bytes: needed.bytes.saturating_add(thresholds.minimum(Signal::Disk, bytes.capacity)),
            inodes: needed.inodes.saturating_add(thresholds.minimum(Signal::Inodes, inodes.capacity)),
        };
        let in_folder = directory.ancestors().find(|path| path.ends_with(HIDDEN));
        let entry = in_folder.map_or_else(|| directory.join(HIDDEN), Path::to_owned);
        self.make_room(&entry, with_threshold).map_err(|error| {
            if error.kind() != io::ErrorKind::StorageFull {
                return error;
            }
            let message = format!(
                "the disk of {} is too full: a standby leaves {} for pods, and enough inodes",
                folder_of(&entry).display(),
                describe_size(with_threshold.bytes - needed.bytes + reserve(bytes.capacity)),
            );
            io::Error::new(io::ErrorKind::StorageFull, message)
        })
    }
}
