//! The node's job for `litek8s restore claim`. It only adds a directory; the command gives that to the claim.

use std::io::{self, ErrorKind};
use std::path::Path;

use litek8s_protocol::backup::files::Paths;
use litek8s_protocol::backup::{Failure, Progress, Reason, Restore};
use litek8s_restic::{Restic, Selection};
use litek8s_volume::usage::Usage;

use super::Store;

/// What a file or a directory can take beyond its size, on the usual file systems.
const BLOCK_SIZE: u64 = 4096;

/// Returns the files that are missing because the backup is damaged. Blocks.
pub(crate) fn run(
    store: &Store,
    restic: &Restic,
    request: &Restore,
    progress: &dyn Fn(Progress),
) -> Result<Paths, Failure> {
    let Restore { snapshot, source, volume, entry, .. } = request;
    let size = restic.restore_size(snapshot, request.bytes)?;
    let unpack = |root: &Path| -> anyhow::Result<Paths> {
        Ok(restic.restore_intact(Selection::new(snapshot, source, &[String::new()]), root, size, progress)?)
    };
    let missing = store.create_restored(request, room_for(size, request.inodes), unpack).map_err(failure)?;
    tracing::info!(volume, snapshot, path = entry, missing = missing.count, "unpacked a backup");
    Ok(missing)
}

/// The space that this many files of this total size can take.
pub(crate) fn room_for(bytes: u64, inodes: u64) -> Usage {
    Usage { bytes: bytes.saturating_add(inodes.saturating_mul(BLOCK_SIZE)), inodes }
}

/// Keeps the reason of restic's failures, and of a full disk.
pub(crate) fn failure(error: anyhow::Error) -> Failure {
    let is_full = error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == ErrorKind::StorageFull);
    let reason = if is_full { Reason::NodeDiskFull } else { Reason::Failed };
    error.downcast().unwrap_or_else(|error| Failure::new(reason, format!("{error:#}")))
}
