//! The navigator's part in plain routing: which neighbours get a [`Lane`], and their probes.

use ipnet::IpNet;
use litek8s_crds::{PathKind, PathState, Unrouted};

use super::{Navigator, PathTask};
use crate::mesh::candidates::Locality;
use crate::mesh::fit::FULL;
use crate::mesh::lane::{FirewallDrops, Lane, ProbedLane};
use crate::mesh::path::ProbeWay;
use crate::mesh::{pod_side, probe_address};

impl Navigator {
    /// The lanes to all neighbours on a trusted LAN.
    pub fn lanes(&self) -> impl Iterator<Item = Lane> {
        self.pairs.values().flat_map(|pair| &pair.choice.lanes).map(|probed| probed.lane)
    }

    /// Updates what the host's firewall drops.
    pub fn set_firewall_drops(&mut self, drops: FirewallDrops) {
        self.best.firewall_drops = drops;
    }

    fn trusts(&self, peer: &str) -> bool {
        let facts = &self.best.facts;
        facts.trusted.contains(&self.own.name)
            && facts.trusted.contains(peer)
            && facts.reports.contains_key(peer)
    }

    /// On a path that is routed, the reason concerns only the tunnels.
    pub(super) fn why_unrouted(&self, peer: &str, kind: PathKind) -> Option<Unrouted> {
        let drops = self.best.firewall_drops;
        if kind != PathKind::Lan {
            return (kind == PathKind::Routed && drops.tunnels).then_some(Unrouted::Firewall);
        }
        if drops.connections && self.trusts(peer) {
            return Some(Unrouted::Firewall);
        }
        self.pairs.get(peer)?.choice.lanes.iter().any(ProbedLane::has_failed).then_some(Unrouted::Unanswered)
    }

    pub(super) fn probe_lanes(&mut self, now: u64) {
        let possible: Vec<_> = self.pairs.keys().map(|name| self.possible_lanes(name)).collect();
        let inherited = self.best.facts.reports.get(&self.own.name);
        for ((pair, (name, member)), possible) in self.pairs.values_mut().zip(&self.members).zip(possible) {
            let lanes = &mut pair.choice.lanes;
            lanes.retain_mut(|probed| {
                let current = possible.iter().find(|lane| probed.is(lane));
                if let Some(lane) = current {
                    probed.lane = Lane { is_routed: probed.lane.is_routed, ..*lane };
                }
                current.is_some()
            });
            // Another host may have the peer's address here. Only WireGuard shows that it is the peer.
            let locality =
                pair.path.proven_endpoint().map(|at| self.around.locality(at, &member.node.candidates));
            let reported = inherited.and_then(|report| report.peers.get(name)).map(|detail| detail.kind);
            let is_inherited = reported == Some(PathKind::Routed)
                && pair.choice.kind.is_none()
                && pair.path.state() == PathState::Direct;
            for lane in possible.into_iter().filter(|_| is_inherited || locality == Some(Locality::OnLink)) {
                if !lanes.iter().any(|probed| probed.is(&lane)) {
                    lanes.push(ProbedLane::new(lane, is_inherited));
                }
            }
            for probed in lanes {
                let Some((number, size)) = probed.poll(now) else { continue };
                let Lane { own, pods, via, is_routed, .. } = probed.lane;
                // A neighbour that is booting lacks its address in the mesh, and would pass the probe on to its router.
                if !is_routed && pair.path.state() != PathState::Direct {
                    continue;
                }
                if probed.is_black_hole() {
                    pair.path.check_mtu(ProbeWay::Direct);
                }
                self.best.tasks.push(PathTask::LanProbe {
                    via,
                    from: probe_address(own),
                    to: pod_side(pods),
                    number,
                    size,
                });
            }
        }
    }

    /// A lane for each family in which both nodes have a pod network and an address on the same link.
    fn possible_lanes(&self, peer: &str) -> Vec<Lane> {
        let (facts, drops) = (&self.best.facts, self.best.firewall_drops);
        let member = self.members.get(peer).filter(|_| self.trusts(peer) && !drops.connections);
        let Some(node) = member.map(|member| &member.node) else { return Vec::new() };
        // WireGuard's packets cross the same LAN, so its search for their size holds here too.
        let mtu = self.pairs.get(peer).map(|pair| pair.path.mtu()).filter(|mtu| *mtu != FULL);
        let theirs = facts.reports.get(peer).and_then(|report| report.peers.get(&self.own.name)?.unrouted);
        let carries_gateways = !facts.pods_only.contains(peer);
        let carries_tunnels = carries_gateways && !drops.tunnels && theirs != Some(Unrouted::Firewall);
        let lane = |own: &IpNet| {
            let is_ipv4 = own.addr().is_ipv4();
            let pods = node.pod_cidrs.iter().find(|pods| pods.addr().is_ipv4() == is_ipv4)?;
            let overlaps = pods.contains(own) || own.contains(pods);
            let via = self.around.neighbour(&node.candidates, is_ipv4).filter(|_| !overlaps)?;
            Some(Lane { mtu, carries_gateways, carries_tunnels, ..Lane::new(*own, *pods, via) })
        };
        self.own.pod_cidrs.iter().filter_map(lane).collect()
    }
}
