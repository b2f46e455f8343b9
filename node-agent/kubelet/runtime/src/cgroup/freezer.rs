//! The freezer of both versions. A frozen process notices nothing, and no signal resumes it.

use std::time::{Duration, Instant};

use litek8s_daemon::backoff::Retry;

use super::Cgroup;
use crate::error::{Result, RuntimeError};

/// How long version 1 may take before it begins again. That doubles each time, so a slow freeze still ends.
const FIRST_PATIENCE: Duration = Duration::from_millis(100);

impl Cgroup {
    /// Asks the kernel to freeze all processes in and below it.
    pub(crate) fn freeze(&self) -> Result<()> {
        if self.is_v2() { self.write("cgroup.freeze", "1") } else { self.write("freezer.state", "FROZEN") }
    }

    /// Blocks until each of its processes has left its system call and is frozen.
    pub(crate) fn wait_until_frozen(&self, deadline: Instant) -> Result<()> {
        let (file, frozen) =
            if self.is_v2() { ("cgroup.events", "frozen 1") } else { ("freezer.state", "FROZEN") };
        let mut retry = Retry::new(Duration::from_micros(250), Duration::from_millis(20));
        let (mut began, mut patience) = (Instant::now(), FIRST_PATIENCE);
        while self.read(file)?.lines().all(|line| line != frozen) {
            if Instant::now() >= deadline {
                return Err(RuntimeError::Failed(format!(
                    "a process in cgroup {} did not freeze in time: it may be waiting for a disk or an NFS server",
                    self.path
                )));
            }
            std::thread::sleep(retry.next_delay());
            // Version 1 also freezes threads that were killed, and `execve` in another thread waits for their end.
            if !self.is_v2() && began.elapsed() >= patience {
                self.thaw();
                std::thread::sleep(patience / 4);
                (began, patience) = (Instant::now(), patience * 2);
            }
            // Version 1 tries each process once for each write.
            self.freeze()?;
        }
        Ok(())
    }

    /// Whether nobody has thawed it since [`Cgroup::freeze`].
    pub(crate) fn is_frozen(&self) -> bool {
        let file = if self.is_v2() { "cgroup.freeze" } else { "freezer.self_freezing" };
        self.read(file).is_ok_and(|value| value.trim() == "1")
    }

    /// Lets its processes run again. That fails only for a cgroup that is gone, or has no freezer.
    pub(crate) fn thaw(&self) {
        let _ = if self.is_v2() {
            self.write("cgroup.freeze", "0")
        } else {
            self.write("freezer.state", "THAWED")
        };
    }
}
