//! The route to a peer through a relay: its probes, the report of a relay that fails, and the switch to the standby.

use litek8s_crds::Route;

use super::{INTERVAL, Path, PathEffect, ProbeWay, search};
use crate::mesh::fit::Fit;
use crate::mesh::pulse::Pulse;

/// How long losses are ignored after a change of the route, because the other end learns of it slightly later.
const RELAY_GRACE: u64 = 3000;
/// The number of consecutive losses after which a relay has failed.
const RELAY_LOSSES: u32 = 4;
/// How long a failed relay is reported.
const BLAMED: u64 = 60_000;
/// The maximum number of failed relays that are reported per peer.
const MOST_BLAMED: usize = 8;

impl Path {
    pub(super) fn relay_interval(&self) -> u64 {
        if (1..RELAY_LOSSES).contains(&self.pods.losses()) { 0 } else { INTERVAL }
    }

    /// Whether one end reaches no relay. Losses are no relay's fault then.
    pub(in crate::mesh) fn lacks_relay(&self) -> bool {
        self.told.0 == Route::Unreachable || self.context.relays_down
    }

    /// Selects the route: the controller's, or the standby relay while only the controller's relay fails. The other end
    /// sees the same losses and switches too. If both relays fail, both ends return to the controller's route.
    pub(super) fn take_way(&mut self, now: u64) {
        if self.lacks_relay() {
            self.blamed.clear();
        }
        let way = match &self.told {
            (Route::Via(relay), Some(standby))
                if self.blamed.contains_key(relay) && !self.blamed.contains_key(standby) =>
            {
                // Report the failure for as long as the standby relay is used, so that the controller sees it even
                // after an outage of the API.
                self.blamed.insert(relay.clone(), now + BLAMED);
                Route::Via(standby.clone())
            }
            (told, _) => told.clone(),
        };
        let way = self.fallback.clone().unwrap_or(way);
        if way != self.route.0 {
            self.route = (way, now);
            (self.pods, self.fits.1) = (Pulse::default(), Fit::default());
        }
    }

    pub(super) fn poll_relay(&mut self, now: u64) -> Vec<PathEffect> {
        let Route::Via(relay) = &self.route.0 else { return Vec::new() };
        let silent = self.pods.expire(now) && self.pods.losses() >= RELAY_LOSSES && self.fallback.is_none();
        let settled = now >= self.route.1 + RELAY_GRACE + 2 * self.line_rtt();
        if silent && settled && self.blamed.len() < MOST_BLAMED {
            self.blamed.insert(relay.clone(), now + BLAMED);
        }
        let mut effects =
            search(ProbeWay::Pods, now, true, &mut self.pods, &mut self.fits.1, &mut self.sequence);
        let (interval, large_sent) = (self.relay_interval(), self.context.large_sent.1);
        if let Some(full) = self.pods.send(now, interval, large_sent, &mut self.sequence) {
            let size = if full { self.fits.1.size } else { 0 };
            effects.push(PathEffect::Probe { way: ProbeWay::Pods, sequence: self.sequence, size });
        }
        effects
    }
}
