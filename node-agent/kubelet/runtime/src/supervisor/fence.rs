//! Ends a pod whose lease has run out.
//!
//! The supervisor writes logs, so a disk can stall it. It therefore forks a process that only waits. Each of the two
//! kills the pod when the lease expires, and when the other one ends.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags};
use rustix::process::{Pid, PidfdFlags, Signal, getpid, kill_process_group, pidfd_open, pidfd_send_signal};

use super::{Resumer, fork, inheritance};
use crate::BootTime;
use crate::cgroup::Cgroup;
use crate::channel::{is_readable, poll};
use crate::error::{Context, Result};
use crate::lease_timer::LeaseTimer;

const WAKE_INTERVAL: Duration = Duration::from_secs(1);
const KILL_INTERVAL: Duration = Duration::from_millis(20);

/// The supervisor's part.
pub(super) struct Fence {
    timer: LeaseTimer,
    /// A pidfd of the second process.
    process: OwnedFd,
}

impl Fence {
    /// Returns when the second process is ready. That flushes `volumes` after it has killed the pod.
    pub(super) fn start(pod: &Cgroup, until: BootTime, volumes: &[PathBuf]) -> Result<Self> {
        let timer = LeaseTimer::new(until).context("create a timer")?;
        let (supervisor, pod_id) = (getpid(), pod.id());
        let supervisor_fd = pidfd_open(supervisor, PidfdFlags::empty()).context("open a pidfd")?;
        let (mut is_ready, ready) = io::pipe().context("create a pipe")?;
        let Some(child) = fork().context("fork")? else {
            let result = Enforcer { timer, supervisor, supervisor_fd, pod, pod_id, volumes }.run(ready);
            // No destructor may run: the rest of this memory is the supervisor's.
            std::process::exit(result.is_err().into());
        };
        drop(ready);
        is_ready.read_exact(&mut [0]).context("start the fence's process")?;
        Ok(Self { timer, process: pidfd_open(child, PidfdFlags::empty()).context("open a pidfd")? })
    }

    /// The timer and the process. Either is readable once the pod must end.
    pub(super) fn fds(&self) -> [BorrowedFd<'_>; 2] {
        [self.timer.as_fd(), self.process.as_fd()]
    }

    pub(super) fn is_due(&self) -> bool {
        self.fds().iter().any(|fd| is_readable(fd, Duration::ZERO).unwrap_or(true))
    }

    /// Lets the pod run without a lease.
    pub(super) fn remove(self) -> Result<()> {
        self.timer.disarm().context("disarm the lease's timer")?;
        pidfd_send_signal(&self.process, Signal::KILL).context("end the fence's process")
    }
}

/// The second process.
struct Enforcer<'a> {
    timer: LeaseTimer,
    supervisor: Pid,
    supervisor_fd: OwnedFd,
    pod: &'a Cgroup,
    /// Tells the cgroup from that of the pod's next sandbox.
    pod_id: Option<u64>,
    volumes: &'a [PathBuf],
}

impl Enforcer<'_> {
    fn run(&self, mut ready: io::PipeWriter) -> Result<()> {
        let kept = [self.timer.as_fd(), self.supervisor_fd.as_fd(), ready.as_fd()];
        inheritance::close_inherited_files(&kept.map(|fd| fd.as_raw_fd()));
        // It stays in the supervisor's session, which keeps that process id from being used again.
        rustix::process::setpgid(None, None).context("start a process group")?;
        let _ = rustix::thread::set_name(c"litek8s-fence");
        let mut resumer = Resumer::new()?;
        resumer.resume_after(2 * WAKE_INTERVAL);
        ready.write_all(&[0]).context("write to the supervisor")?;

        let mut fds =
            [PollFd::new(&self.timer, PollFlags::IN), PollFd::new(&self.supervisor_fd, PollFlags::IN)];
        // A failure ends the pod too.
        while matches!(poll(&mut fds, Some(WAKE_INTERVAL)), Ok(0)) {
            resumer.resume_after(2 * WAKE_INTERVAL);
        }
        // The group has the OCI runtime, which may be starting a container.
        let _ = kill_process_group(self.supervisor, Signal::KILL);
        let mut has_killed = false;
        while self.pod.id() == self.pod_id && self.pod.kill() {
            has_killed = true;
            std::thread::sleep(KILL_INTERVAL);
        }
        // After a pod's orderly end, an open file would only be in the way of the unmount.
        if has_killed || self.timer.has_expired() {
            // What a volume refuses now is lost, and so does not reach it later.
            self.volumes.iter().for_each(|volume| drop(flush(volume)));
        }
        Ok(())
    }
}

/// Writes now what the kernel would write within half a minute, when the pod's replacement has the volume.
fn flush(volume: &Path) -> io::Result<()> {
    let file = File::open(volume)?;
    if file.metadata()?.is_dir() { Ok(rustix::fs::syncfs(&file)?) } else { file.sync_all() }
}
