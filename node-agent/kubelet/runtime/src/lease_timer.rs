//! The end of a fenced pod's lease: a timerfd(2) that the agent sets, and that all who enforce it poll. So a renewal
//! passes through no process that could be stalled. Nobody reads it, which would hide the expiry from the others.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_gettime,
    timerfd_settime,
};

use crate::BootTime;
use crate::channel::is_readable;

const ZERO: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

/// Readable from the end of the lease on.
#[derive(Debug)]
pub(crate) struct LeaseTimer(pub(crate) OwnedFd);

impl LeaseTimer {
    pub(crate) fn new(until: BootTime) -> io::Result<Self> {
        let timer = Self(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?);
        timer.set(until).map(|()| timer)
    }

    pub(crate) fn set(&self, until: BootTime) -> io::Result<()> {
        // Zero would disarm it.
        self.set_time(until.since_boot().max(Duration::from_nanos(1)).try_into().map_err(io::Error::other)?)
    }

    /// Makes it never expire.
    pub(crate) fn disarm(&self) -> io::Result<()> {
        self.set_time(ZERO)
    }

    fn set_time(&self, it_value: Timespec) -> io::Result<()> {
        timerfd_settime(&self.0, TimerfdTimerFlags::ABSTIME, &Itimerspec { it_interval: ZERO, it_value })?;
        Ok(())
    }

    pub(crate) fn has_expired(&self) -> bool {
        is_readable(&self.0, Duration::ZERO).unwrap_or(true)
    }

    pub(crate) fn is_disarmed(&self) -> bool {
        // A timer shows no time left a moment before it fires.
        timerfd_gettime(&self.0).is_ok_and(|left| left.it_value == ZERO)
            && !is_readable(&self.0, Duration::from_millis(50)).unwrap_or(true)
    }
}

impl AsFd for LeaseTimer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
