//! Plain routing to the pods of a neighbour on a trusted LAN, in one address family. Times are in milliseconds.
//!
//! Probes travel unencrypted in both directions, between addresses of the two pod networks. They are answered only if both
//! nodes admit such packets and the LAN passes them, so both ends come to the same verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::fit::FULL;
use super::pulse::{MAX_LOSSES, Pulse};

/// The interval between probes, and the one while a lane is being proven.
const INTERVAL: u64 = 1000;
const QUICK: u64 = 250;
/// The consecutive answers that a lane needs at first, and at most after repeated failures.
const MIN_PROOF: u32 = 3;
const MAX_PROOF: u32 = 240;
/// A failure within this time of the start of plain routing doubles the proof.
const FLAP_WINDOW: u64 = 60_000;
/// The sequence numbers, which differ from those of the other probes to the same peer.
const SEQUENCES: std::ops::Range<u64> = 1 << 46..1 << 47;

/// A way to a neighbour's pods without WireGuard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lane {
    /// This node's pod network.
    pub own: IpNet,
    /// The neighbour's pod network.
    pub pods: IpNet,
    /// The neighbour's address on the LAN.
    pub via: IpAddr,
    /// Whether the pods' packets take it. Otherwise only probes do.
    pub is_routed: bool,
    /// The largest packet in bytes that reaches the neighbour, if that is less than the mesh's device allows.
    pub mtu: Option<u32>,
    /// Whether the neighbour admits packets to the destinations of its gateways.
    pub carries_gateways: bool,
    /// Whether both ends admit the tunnels for clients' addresses and for the clients of gateways.
    pub carries_tunnels: bool,
}

/// What the host's firewall has dropped of the packets on a trusted LAN.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FirewallDrops {
    /// Forwarded connections. The node then has no lanes, so the probes of its neighbours fail too.
    pub connections: bool,
    /// The outer packets of tunnels. Only the tunnels return to WireGuard.
    pub tunnels: bool,
}

/// The gateways without a selection of clients, by their destinations, as far as they concern the mesh.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MeshGateways {
    /// The pod of each gateway that is reached over the mesh.
    pub remote: BTreeMap<IpNet, IpAddr>,
    /// The rule priority of each remote gateway that may take a lane: all of its destination leads to its pod.
    pub priorities: BTreeMap<IpNet, u32>,
    /// The gateways to whose pods on this node other nodes may send.
    pub served: BTreeSet<IpNet>,
}

impl Lane {
    /// A lane that carries only probes.
    pub fn new(own: IpNet, pods: IpNet, via: IpAddr) -> Self {
        Self {
            own: own.trunc(),
            pods: pods.trunc(),
            via,
            is_routed: false,
            mtu: None,
            carries_gateways: false,
            carries_tunnels: false,
        }
    }
}

/// A lane and its probes.
#[derive(Debug, Clone)]
pub(super) struct ProbedLane {
    pub(super) lane: Lane,
    pulse: Pulse,
    sequence: u64,
    proof: u32,
    routed_at: Option<u64>,
}

impl ProbedLane {
    /// `is_routed` is true if an earlier agent has left the lane in use.
    pub(super) fn new(lane: Lane, is_routed: bool) -> Self {
        let lane = Lane { is_routed, ..lane };
        Self { lane, pulse: Pulse::default(), sequence: SEQUENCES.start, proof: MIN_PROOF, routed_at: None }
    }

    /// Whether a probe with this number belongs to a lane.
    pub(super) fn owns(sequence: u64) -> bool {
        SEQUENCES.contains(&sequence)
    }

    /// Whether this is that lane, in whichever state.
    pub(super) fn is(&self, other: &Lane) -> bool {
        (self.lane.own, self.lane.pods, self.lane.via) == (other.own, other.pods, other.via)
    }

    /// Whether it has failed, as opposed to being new.
    pub(super) fn has_failed(&self) -> bool {
        !self.lane.is_routed && (self.routed_at.is_some() || self.pulse.losses() >= MAX_LOSSES)
    }

    /// Whether only its large probes get lost, as between machines with different MTUs.
    pub(super) fn is_black_hole(&self) -> bool {
        self.pulse.is_black_hole()
    }

    pub(super) fn answered(&mut self, now: u64, sequence: u64) {
        let is_proven =
            self.pulse.answered(now, sequence) && self.pulse.streak >= self.proof && self.pulse.carries_full;
        if is_proven && !self.lane.is_routed {
            (self.lane.is_routed, self.routed_at) = (true, Some(now));
        }
    }

    /// Judges the probes, and returns the number and size of one to send now.
    pub(super) fn poll(&mut self, now: u64) -> Option<(u64, u32)> {
        if self.pulse.expire(now) && self.pulse.losses() >= MAX_LOSSES && self.lane.is_routed {
            let flaps = self.routed_at.is_some_and(|at| now < at + FLAP_WINDOW);
            self.proof = if flaps { (2 * self.proof).min(MAX_PROOF) } else { MIN_PROOF };
            self.lane.is_routed = false;
        }
        // No counter shows what the pods send, so large packets are assumed.
        let is_full = self.pulse.send(now, self.interval(), now, &mut self.sequence)?;
        Some((self.sequence, if is_full { self.lane.mtu.unwrap_or(FULL) } else { 0 }))
    }

    pub(super) fn wake(&self) -> u64 {
        self.pulse.wake(self.interval())
    }

    fn interval(&self) -> u64 {
        match (self.lane.is_routed, self.pulse.losses(), self.pulse.streak) {
            (true, 1.., _) => 0,
            (false, _, 1..) => QUICK,
            _ => INTERVAL,
        }
    }
}
