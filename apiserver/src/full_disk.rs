//! Lets a server start on a full disk, so that it can serve reads and deletions. What it would like to write then gets
//! room from the store's reserve, or is kept in memory until the disk has room again.

use std::io;
use std::path::Path;
use std::time::SystemTime;

use litek8s_daemon::files::{Draft, PRIVATE_FILE};
use litek8s_daemon::pki::{Authority, Identity, Leaf, PkiError};

/// Enough for all certificates, keys and tokens.
const START_BYTES: u64 = 256 << 10;

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Releases a file of the reserve if the small files of a start would not fit. The store must not be open yet.
pub(crate) fn make_room(data_dir: &Path) {
    // Only an attempt shows a quota, or a lack of inodes. The draft is never synced, and is removed again.
    let attempt = Draft::create(&data_dir.join("room"), PRIVATE_FILE)
        .and_then(|mut draft| io::copy(&mut io::Read::take(io::repeat(1), START_BYTES), &mut draft));
    if attempt.as_ref().is_err_and(is_full) && litek8s_raft::release_reserve_file(&data_dir.join("raft")) {
        tracing::warn!("the disk of the data directory is full, releasing a reserve file");
    }
}

/// [`Authority::identity`], except that a full disk gives a new certificate that is not saved. The next call tries again.
pub(crate) fn identity(
    authority: &Authority,
    directory: &Path,
    name: &str,
    leaf: &Leaf,
    now: SystemTime,
) -> Result<(Identity, bool), PkiError> {
    match authority.identity(directory, name, leaf, now) {
        Err(PkiError::File { path, source }) if is_full(&source) => {
            tracing::warn!(path = %path.display(), error = %source, "failed to save a new certificate, keeping it in memory");
            Ok((authority.issue(leaf, now)?, true))
        }
        result => result,
    }
}
