//! The node's job for `litek8s backup restore`. It only adds a directory; the command gives that to the claim.

use litek8s_backup::{Failure, Progress, Reason, Restore};
use litek8s_restic::Restic;
use litek8s_volume::usage::Usage;

use super::Store;

/// Blocks.
pub(crate) fn run(
    store: &Store,
    restic: &Restic,
    request: &Restore,
    progress: &dyn Fn(Progress),
) -> Result<(), Failure> {
    let Restore { snapshot, volume, entry, .. } = request;
    let needed = Usage { bytes: restic.restore_size(snapshot, request.bytes)?, inodes: request.inodes };
    store
        .create_restored(request, needed, |root| {
            Ok(restic.restore(snapshot, root, needed.bytes, progress)?)
        })
        .map_err(|error| {
            error.downcast().unwrap_or_else(|error| Failure::new(Reason::Failed, format!("{error:#}")))
        })?;
    tracing::info!(volume, snapshot, path = entry, "unpacked a backup");
    Ok(())
}
