//! The node's job for `litek8s backup restore`. It only adds a directory; the command gives that to the claim.

use litek8s_backup::{Failure, Progress, Reason, Restore};
use litek8s_restic::Restic;
use litek8s_volume::usage::Usage;

use super::Store;

/// What a file or a directory can take beyond its size, on the usual file systems.
const BLOCK_SIZE: u64 = 4096;

/// Blocks.
pub(crate) fn run(
    store: &Store,
    restic: &Restic,
    request: &Restore,
    progress: &dyn Fn(Progress),
) -> Result<(), Failure> {
    let Restore { snapshot, volume, entry, .. } = request;
    let size = restic.restore_size(snapshot, request.bytes)?;
    let needed = Usage {
        bytes: size.saturating_add(request.inodes.saturating_mul(BLOCK_SIZE)),
        inodes: request.inodes,
    };
    store
        .create_restored(request, needed, |root| Ok(restic.restore(snapshot, root, size, progress)?))
        .map_err(|error| {
            error.downcast().unwrap_or_else(|error| Failure::new(Reason::Failed, format!("{error:#}")))
        })?;
    tracing::info!(volume, snapshot, path = entry, "unpacked a backup");
    Ok(())
}
