//! Notices a firewall that lets probes and WireGuard pass, and drops new connections that arrive from the LAN. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// The interval at which the counters are read.
const INTERVAL: Duration = Duration::from_millis(900);
/// How long the node stays on WireGuard. Each new attempt delays some connections by a few seconds.
const PAUSE: Duration = Duration::from_secs(3600);
/// One packet may be between the two counters while they are read.
const MIN_PACKETS: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct FirewallCheck {
    /// The packets that had reached the firewall, and those that had passed it, when all was last well.
    baseline: Option<(u64, u64)>,
    read_at: Option<Instant>,
    dropped_at: Option<Instant>,
}

impl FirewallCheck {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.read_at.is_none_or(|at| now >= at + INTERVAL)
    }

    pub(super) fn observe(&mut self, arrived: u64, passed: u64, now: Instant) {
        self.read_at = Some(now);
        // A chain that was written again counts from zero.
        let baseline = self.baseline.filter(|before| before.0 <= arrived && before.1 <= passed);
        let before = *self.baseline.insert(baseline.unwrap_or((arrived, passed)));
        let (new, through) = (arrived - before.0, passed - before.1);
        if 2 * through >= new {
            self.baseline = Some((arrived, passed));
        } else if new >= MIN_PACKETS {
            tracing::warn!(
                "the host's firewall drops pods' connections from the trusted LAN, using WireGuard instead"
            );
            (self.baseline, self.dropped_at) = (None, Some(now));
        }
    }

    pub(super) fn drops(&self, now: Instant) -> bool {
        self.dropped_at.is_some_and(|at| now < at + PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drops(readings: &[(u64, u64)]) -> bool {
        let (mut check, now) = (FirewallCheck::default(), Instant::now());
        readings.iter().for_each(|(arrived, passed)| check.observe(*arrived, *passed, now));
        assert!(!check.drops(now + PAUSE));
        check.drops(now)
    }

    #[test]
    fn only_a_firewall_that_drops_most_connections_counts() {
        assert!(drops(&[(0, 0), (1, 0), (2, 0)]), "one connection and its retransmission");
        assert!(drops(&[(0, 0), (500, 500), (510, 500)]));
        assert!(!drops(&[(0, 0), (1, 0), (1, 1), (100, 90)]));
        assert!(!drops(&[(900, 100), (5, 5)]), "of an earlier agent, and of a new chain");
    }
}
