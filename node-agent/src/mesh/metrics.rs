//! Metrics about the mesh and its peers.
//!
//! # Metrics: Agents
//!
//! - `litek8s_mesh_peer_receive_bytes_total` (counter, by `peer`): Bytes that this relay received from the MeshPeer.
//! - `litek8s_mesh_peer_transmit_bytes_total` (counter, by `peer`): Bytes that this relay sent to the MeshPeer.
//! - `litek8s_mesh_peer_last_handshake_age_seconds` (gauge, by `peer`): The time since the last WireGuard handshake
//!   with the MeshPeer.
//! - `litek8s_overlay_peer_direct` (gauge, by `peer`): 1 when probes reach the other node directly.
//! - `litek8s_overlay_peer_relayed` (gauge, by `peer`, `via`): 1 when the other node's pods are reached through a
//!   relay.
//! - `litek8s_overlay_peer_rtt_milliseconds` (gauge, by `peer`): The smoothed round-trip time of the direct path to
//!   the other node.
//! - `litek8s_overlay_peer_last_handshake_age_seconds` (gauge, by `peer`): The time since the last WireGuard
//!   handshake with the other node.
//! - `litek8s_overlay_peer_receive_bytes_total` (counter, by `peer`): Bytes that WireGuard received from the other
//!   node.
//! - `litek8s_overlay_peer_transmit_bytes_total` (counter, by `peer`): Bytes that WireGuard sent to the other node.
//! - `litek8s_overlay_relayed_bytes_total` (counter): Bytes that this relay forwarded between other nodes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use litek8s_crds::{PathState, Route};
use litek8s_daemon::metrics::{GaugeFamily, Gauges, Metrics};
use litek8s_kernel::Counters;
use litek8s_plan::mesh::{External, Navigator, ObservedDevice, ObservedPeer};

/// The mesh's metrics; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct MeshMetrics {
    peers: Gauges,
    relay: Gauges,
    external: Gauges,
    relayed: Arc<Mutex<Relayed>>,
}

/// The relayed bytes. A chain's counters restart at zero whenever it is rewritten, while the exported total
/// keeps growing.
#[derive(Debug, Default)]
struct Relayed {
    total: u64,
    last: BTreeMap<String, Counters>,
}

impl MeshMetrics {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        let own = Self::default();
        own.peers.register(metrics);
        own.relay.register(metrics);
        own.external.register(metrics);
        own
    }

    /// Updates the relayed bytes from the counters of the filter's chains.
    pub(super) fn relayed(&self, chains: BTreeMap<String, Counters>) {
        let mut relayed = self.relayed.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, chain) in &chains {
            let last = relayed.last.get(name).map_or(0, |last| last.bytes);
            relayed.total += chain.bytes.checked_sub(last).unwrap_or(chain.bytes);
        }
        relayed.last = chains;
        self.relay.set(vec![GaugeFamily::single(
            "litek8s_overlay_relayed_bytes_total",
            "Bytes forwarded between other nodes",
            signed(relayed.total),
        )]);
    }

    /// Updates the metrics of this node's MeshPeers.
    pub(super) fn external(&self, peers: &[(&External, &ObservedPeer)]) {
        let family = |name, help, value: fn(&ObservedPeer) -> Option<u64>| {
            let series = peers
                .iter()
                .filter_map(|(peer, found)| Some((vec![peer.name.clone()], signed(value(found)?))));
            GaugeFamily { name, help, labels: &["peer"], series: series.collect() }
        };
        self.external.set(vec![
            family("litek8s_mesh_peer_receive_bytes_total", "Bytes received from a MeshPeer", |peer| {
                Some(peer.received)
            }),
            family("litek8s_mesh_peer_transmit_bytes_total", "Bytes sent to a MeshPeer", |peer| {
                Some(peer.sent)
            }),
            family(
                "litek8s_mesh_peer_last_handshake_age_seconds",
                "Time since the last handshake with a MeshPeer",
                |peer| peer.handshake,
            ),
        ]);
    }

    /// Updates the metrics of all peers.
    pub(super) fn seen(&self, device: &ObservedDevice, navigator: &Navigator) {
        let family = |name, help, labels, series| GaugeFamily { name, help, labels, series };
        let (mut received, mut sent, mut ages) = (Vec::new(), Vec::new(), Vec::new());
        let (mut direct, mut relayed, mut times) = (Vec::new(), Vec::new(), Vec::new());
        for path in navigator.paths() {
            let peer = || vec![path.peer.to_owned()];
            direct.push((peer(), i64::from(path.state == PathState::Direct)));
            if let Route::Via(relay) = path.route {
                relayed.push((vec![path.peer.to_owned(), relay.to_string()], 1));
            }
            times.extend(path.rtt.map(|rtt| (peer(), signed(rtt))));
            if let Some(found) = device.peers.get(&path.key) {
                received.push((peer(), signed(found.received)));
                sent.push((peer(), signed(found.sent)));
                ages.extend(found.handshake.map(|age| (peer(), signed(age))));
            }
        }
        const PEER: &[&str] = &["peer"];
        self.peers.set(vec![
            family("litek8s_overlay_peer_receive_bytes_total", "Bytes received from a peer", PEER, received),
            family("litek8s_overlay_peer_transmit_bytes_total", "Bytes sent to a peer", PEER, sent),
            family(
                "litek8s_overlay_peer_last_handshake_age_seconds",
                "Time since the last handshake with a peer",
                PEER,
                ages,
            ),
            family("litek8s_overlay_peer_direct", "1 when probes reach a peer directly", PEER, direct),
            family(
                "litek8s_overlay_peer_relayed",
                "1 when a peer's pods are reached through a relay",
                &["peer", "via"],
                relayed,
            ),
            family(
                "litek8s_overlay_peer_rtt_milliseconds",
                "Round trip time of the direct path to a peer",
                PEER,
                times,
            ),
        ]);
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
