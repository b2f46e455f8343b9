//! Measures the round trip to every other member. Heartbeats cannot do that: their answers wait for the follower's disk,
//! and followers send none. A path has one probe under way at most, so a slow one gets fewer.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{Inner, Replica};
use crate::message::Request;
use crate::network::Network;
use crate::paths::{MAX_ROUND_TRIP, STEADY_SAMPLES};
use crate::peer::Peer;
use crate::runtime::spawn;

/// The heartbeats from one probe to the next.
const INTERVAL: u32 = 10;

/// Probes the other members for as long as the replica exists.
pub(super) async fn probe_members(replica: Weak<Inner>, heartbeat: Duration) {
    let mut probes = BTreeMap::<u64, JoinHandle<()>>::new();
    while let Some(inner) = replica.upgrade() {
        let network = inner.network.clone();
        let members = Replica { inner }.members();
        network.paths().retain(|id| members.iter().any(|member| member.id == id));
        probes.retain(|_, probe| !probe.is_finished());
        for member in members.into_iter().filter(|member| member.id != network.identity.node) {
            probes
                .entry(member.id)
                .or_insert_with(|| spawn(probe(network.clone(), member, heartbeat * INTERVAL)));
        }
        sleep(heartbeat * INTERVAL).await;
    }
}

/// After an answer that took the whole `interval`, the next probe is due at once.
async fn probe(network: Network, member: Peer, interval: Duration) {
    for _ in 0..STEADY_SAMPLES {
        let sent = network.uptime.now();
        let Ok(mut answer) = network.ask(&member, &Request::Hello, MAX_ROUND_TRIP).await else { return };
        let round_trip = network.uptime.now().saturating_sub(sent);
        network.paths().record_probe(member.id, round_trip, answer.number().ok().map(Duration::from_millis));
        if round_trip < interval {
            return;
        }
    }
}

impl Replica {
    /// How long one round trip to a member may take, by the last measurements (RFC 6298); zero without any.
    pub fn round_trip_timeout(&self, member: u64) -> Duration {
        self.inner.network.paths().timeout(member)
    }

    /// The answer to a probe: in how many milliseconds this server reaches a quorum; `None` if it should not lead.
    pub(super) fn offer(&self) -> Option<u64> {
        let network = &self.inner.network;
        let voters = network.voters();
        let round_trip = network.paths().quorum_round_trip(&voters, network.uptime.now())?;
        u64::try_from(round_trip.as_millis()).ok().filter(|_| !self.inner.witness && !self.is_nearly_full())
    }
}
