//! The limit of open files (`RLIMIT_NOFILE`). systemd starts a service with a soft limit of 1,024 and a far higher hard
//! one, and leaves raising it to the program. The hard limit is never changed.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The highest soft limit that is set: the default of `fs.nr_open`. Child processes inherit the limit, and some programs
/// close every possible descriptor when they start.
const MAX: u64 = 1 << 20;

/// Raises the soft limit to the hard limit. A failure is logged, and the process goes on with the limit it has.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(MAX).min(MAX);
    if current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        tracing::warn!(%error, "failed to raise the limit of open files, keeping the current one");
    }
}

/// The soft limit.
pub fn limit() -> usize {
    usize::try_from(getrlimit(Resource::Nofile).current.unwrap_or(MAX)).unwrap_or(usize::MAX)
}
