//! The latest state of the WireGuard device, and whether it is recent enough to judge paths by.

use std::time::Duration;

use litek8s_plan::mesh::ObservedDevice;
use tokio::time::Instant;

/// Reading a device takes longer the more peers it has. So its state is used for one millisecond per peer, up to this many.
const MAX_AGE: u64 = 200;
/// The pause after a device could not be read or created.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Reading {
    pub(super) device: ObservedDevice,
    read_at: Option<Instant>,
    /// While there is no device: when to try to create one.
    next_attempt: Option<Instant>,
}

impl Reading {
    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.next_attempt
    }

    /// Whether there is a device; `None` if it has to be read again.
    pub(super) fn recent(&self) -> Option<bool> {
        let now = Instant::now();
        if self.next_attempt.is_some_and(|attempt| now < attempt) {
            return Some(false);
        }
        let max_age =
            Duration::from_millis(u64::try_from(self.device.peers.len()).unwrap_or(MAX_AGE).min(MAX_AGE));
        self.read_at.filter(|at| now < *at + max_age).map(|_| true)
    }

    /// Records the result of a read, and returns whether there is a device. The last state of a lost device is kept.
    pub(super) fn record(&mut self, device: Option<ObservedDevice>) -> bool {
        let is_there = device.is_some();
        self.read_at = is_there.then(Instant::now);
        self.next_attempt = (!is_there).then(|| Instant::now() + RETRY);
        if let Some(device) = device {
            self.device = device;
        }
        is_there
    }

    /// Records that the device has been changed.
    pub(super) fn invalidate(&mut self) {
        self.read_at = None;
    }
}
