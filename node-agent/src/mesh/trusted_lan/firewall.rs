//! Notices a firewall that lets probes and WireGuard pass, and drops other packets on a trusted LAN. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use litek8s_plan::mesh::{Crossing, FirewallDrops};
use tokio::time::Instant;

/// The interval at which the counters are read.
const INTERVAL: Duration = Duration::from_millis(900);
/// How long the packets stay in WireGuard. Each new attempt delays some connections by a few seconds.
const PAUSE: Duration = Duration::from_secs(3600);
/// One packet may be between the two counters while they are read.
const MIN_PACKETS: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct FirewallCheck {
    readings: BTreeMap<Crossing, Reading>,
    read_at: Option<Instant>,
    dropped_at: BTreeMap<Crossing, Instant>,
}

#[derive(Debug)]
struct Reading {
    /// The packets that had reached the firewall, and those that had passed it, when all was last well.
    baseline: (u64, u64),
    /// Whether packets were missing at the latest reading. A burst may have begun between the two counters.
    is_suspect: bool,
}

impl FirewallCheck {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.read_at.is_none_or(|at| now >= at + INTERVAL)
    }

    /// For a change of the lanes, during which packets get lost without a firewall.
    pub(super) fn forget_readings(&mut self) {
        self.readings.clear();
    }

    /// `counted` are the packets that have reached the firewall, and those that have passed it.
    pub(super) fn observe(&mut self, crossing: Crossing, counted: (u64, u64), now: Instant) {
        self.read_at = Some(now);
        let well = || Reading { baseline: counted, is_suspect: false };
        let reading = self.readings.entry(crossing).or_insert_with(well);
        // A chain that was written again counts from zero.
        let since = counted.0.checked_sub(reading.baseline.0).zip(counted.1.checked_sub(reading.baseline.1));
        let Some((reached, _)) = since.filter(|(reached, passed)| 2 * passed < *reached) else {
            *reading = well();
            return;
        };
        if reached >= MIN_PACKETS && std::mem::replace(&mut reading.is_suspect, true) {
            tracing::warn!(
                ?crossing,
                "the host's firewall drops packets on the trusted LAN, using WireGuard instead"
            );
            *reading = well();
            self.dropped_at.insert(crossing, now);
        }
    }

    pub(super) fn drops(&self, now: Instant) -> FirewallDrops {
        let drops = |crossing| self.dropped_at.get(&crossing).is_some_and(|at| now < *at + PAUSE);
        FirewallDrops {
            connections: drops(Crossing::FromNeighbour) || drops(Crossing::FromClient),
            tunnels: drops(Crossing::TunnelIn) || drops(Crossing::TunnelOut),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drops(crossing: Crossing, readings: &[(u64, u64)]) -> FirewallDrops {
        let (mut check, now) = (FirewallCheck::default(), Instant::now());
        readings.iter().for_each(|counted| check.observe(crossing, *counted, now));
        assert_eq!(check.drops(now + PAUSE), FirewallDrops::default());
        check.drops(now)
    }

    #[test]
    fn only_a_firewall_that_drops_most_connections_counts() {
        let drops = |readings: &[(u64, u64)]| drops(Crossing::FromNeighbour, readings).connections;
        assert!(drops(&[(0, 0), (1, 0), (2, 0), (2, 0)]), "one connection and its retransmission");
        assert!(drops(&[(0, 0), (500, 500), (510, 500), (510, 500)]));
        assert!(!drops(&[(0, 0), (1, 0), (1, 1), (100, 90), (100, 90)]));
        assert!(!drops(&[(0, 0), (40, 0), (40, 40), (40, 40)]), "a burst between the two counters");
        assert!(!drops(&[(900, 100), (5, 5), (5, 5)]), "of an earlier agent, and of a new chain");
    }

    #[test]
    fn dropped_tunnels_leave_the_pods_on_the_lan() {
        let dropped = drops(Crossing::TunnelIn, &[(0, 0), (9, 0), (9, 0)]);
        assert_eq!(dropped, FirewallDrops { connections: false, tunnels: true });
    }
}
