//! What WireGuard's byte counters show about the traffic to one peer. Times are in milliseconds.
//!
//! A path that carries only probes needs few of them. A transfer that stops abruptly may have run into a smaller MTU, so
//! it is worth one probe of the full size.

/// A path is quiet after it has carried at most this many bytes within [`QUIET_WINDOW`]. Probes alone stay below it.
const QUIET_BYTES: u64 = 4000;
const QUIET_WINDOW: u64 = 10_000;
/// The sending rate of a transfer, in bytes per millisecond.
const BULK_RATE: u64 = 32;
/// The shortest time over which a rate is measured, and how often that is done during a transfer.
const RATE_WINDOW: u64 = 400;
const BULK_INTERVAL: u64 = 500;
/// A transfer has stalled if its rate falls by this factor.
const STALL_FACTOR: u64 = 4;
/// The least time between two reported stalls. The end of every transfer looks like one.
const STALL_PAUSE: u64 = 2000;

/// The traffic to one peer of the device.
#[derive(Debug, Clone, Default)]
pub(super) struct Traffic {
    pub(super) is_quiet: bool,
    /// When the window for `is_quiet` began, and the bytes in both directions at that time.
    total: Option<(u64, u64)>,
    /// When the window for the rate began, and the bytes sent at that time.
    sent: Option<(u64, u64)>,
    /// The higher of the rates of the last two windows, and the last one. A stall may begin in the middle of a window.
    rates: (u64, u64),
    next_stall: u64,
}

impl Traffic {
    /// Records a reading of the counters, and returns whether a transfer has just stalled.
    pub(super) fn sample(&mut self, now: u64, received: u64, sent: u64) -> bool {
        let (begun, total) = *self.total.get_or_insert((now, received + sent));
        let is_used = (received + sent).abs_diff(total) > QUIET_BYTES;
        if is_used || now >= begun + QUIET_WINDOW {
            (self.is_quiet, self.total) = (!is_used, Some((now, received + sent)));
        }
        let (begun, before) = *self.sent.get_or_insert((now, sent));
        if now < begun + RATE_WINDOW {
            return false;
        }
        let (rate, (peak, last)) = (sent.saturating_sub(before) / (now - begun), self.rates);
        let has_stalled = peak >= BULK_RATE && rate * STALL_FACTOR < peak && now >= self.next_stall;
        (self.sent, self.rates) = (Some((now, sent)), (rate.max(last), rate));
        if has_stalled {
            (self.next_stall, self.rates) = (now + STALL_PAUSE, (rate, rate));
        }
        has_stalled
    }

    /// When the counters have to be read again, if a transfer is running.
    pub(super) fn wake(&self) -> Option<u64> {
        self.sent.filter(|_| self.rates.0 >= BULK_RATE).map(|(begun, _)| begun + BULK_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends these bytes in successive half seconds. Returns the steps with a stall, and whether the path ends quiet.
    fn run(steps: &[u64]) -> (Vec<usize>, bool) {
        let (mut traffic, mut sent, mut stalls) = (Traffic::default(), 0, Vec::new());
        for ((index, bytes), now) in steps.iter().enumerate().zip((0..).step_by(500)) {
            sent += bytes;
            stalls.extend(traffic.sample(now, 0, sent).then_some(index));
        }
        (stalls, traffic.is_quiet)
    }

    #[test]
    fn only_a_transfer_that_stops_abruptly_has_stalled() {
        assert_eq!(run(&[0, 900_000, 900_000, 3000, 1500, 0]).0, [3]);
        assert_eq!(run(&[0, 60_000, 20_000, 6000, 0]).0, [3], "in the middle of a window");
        assert_eq!(run(&[0, 900_000, 500_000, 900_000, 400_000]).0, [0; 0]);
        assert_eq!(run(&[0, 5000, 0, 5000, 0]).0, [0; 0]);
    }

    #[test]
    fn a_path_is_quiet_while_it_carries_only_probes() {
        assert!(run(&[140; 30]).1 && !run(&[140; 10]).1 && !run(&[400; 60]).1);
        assert!(!run(&[&[140; 30][..], &[5000]].concat()).1);
    }
}
