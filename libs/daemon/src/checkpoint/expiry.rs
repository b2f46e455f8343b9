//! Whether a machine was off for too long to rely on a saved copy of the cluster's state.
//!
//! A file's modification time says when it was last in use. Only the time before the boot counts, so an outage of the
//! servers, however long, expires nothing on a machine that keeps running.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::platform;

/// A time before 2020 comes from a clock that was not set.
const MIN_VALID_TIME: Duration = Duration::from_secs(1_577_836_800);
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(3600);

/// Fails if the file has expired.
pub(super) fn check(path: &Path, max_downtime: Duration) -> io::Result<()> {
    match downtime(path.metadata()?.modified()?, SystemTime::now() - platform::uptime()) {
        Some(downtime) if downtime > max_downtime => Err(io::Error::other(format!(
            "it has expired, because the machine was off for {} hours; to use it anyway, touch the file \
             and restart the agent",
            downtime.as_secs() / 3600
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Records that the file is in use now.
pub(super) fn renew(path: &Path) -> io::Result<()> {
    File::open(path)?.set_modified(SystemTime::now())
}

/// `None` if the file was used in this boot, or if a clock was not set.
fn downtime(last_used: SystemTime, boot: SystemTime) -> Option<Duration> {
    boot.duration_since(last_used).ok().filter(|_| last_used >= UNIX_EPOCH + MIN_VALID_TIME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_not_set_shows_no_downtime() {
        let set = UNIX_EPOCH + MIN_VALID_TIME;
        let weekend = Duration::from_hours(72);
        assert_eq!(downtime(set, set + weekend), Some(weekend));
        assert_eq!(downtime(set, UNIX_EPOCH), None);
        assert_eq!(downtime(UNIX_EPOCH, set), None);
    }
}
