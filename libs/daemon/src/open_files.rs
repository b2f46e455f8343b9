//! The limit of open files (`RLIMIT_NOFILE`). systemd starts a service with a soft limit of 1,024 and a far higher hard
//! one, and leaves raising it to the program. The hard limit is never changed.

use crate::platform;

/// Raises the soft limit to the hard limit. A failure is logged, and the process goes on with the limit it has.
pub fn raise_limit() {
    if let Err(error) = platform::raise_open_files_limit() {
        tracing::warn!(%error, "failed to raise the limit of open files, keeping the current one");
    }
}

/// The soft limit.
pub fn limit() -> usize {
    usize::try_from(platform::open_files_limit()).unwrap_or(usize::MAX)
}
