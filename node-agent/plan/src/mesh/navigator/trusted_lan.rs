//! The navigator's part in plain routing: which neighbours get a [`Lane`], and their probes.

use ipnet::IpNet;
use litek8s_crds::{PathKind, PathState, Unrouted};

use super::{Navigator, PathTask};
use crate::mesh::candidates::Locality;
use crate::mesh::lane::{Lane, ProbedLane};
use crate::mesh::{pod_side, probe_address};

impl Navigator {
    /// The lanes to all neighbours on a trusted LAN.
    pub fn lanes(&self) -> impl Iterator<Item = Lane> {
        self.pairs.values().flat_map(|pair| &pair.choice.lanes).map(|probed| probed.lane)
    }

    /// Updates whether the host's firewall drops connections that arrive unencrypted. This node then has no lanes, so the
    /// probes of its neighbours fail too.
    pub fn set_firewall_drops(&mut self, drops: bool) {
        self.best.firewall_drops = drops;
    }

    fn trusts(&self, peer: &str) -> bool {
        let facts = &self.best.facts;
        facts.trusted.contains(&self.own.name)
            && facts.trusted.contains(peer)
            && facts.reports.contains_key(peer)
    }

    pub(super) fn why_unrouted(&self, peer: &str) -> Option<Unrouted> {
        if self.best.firewall_drops && self.trusts(peer) {
            return Some(Unrouted::Firewall);
        }
        self.pairs.get(peer)?.choice.lanes.iter().any(ProbedLane::has_failed).then_some(Unrouted::Unanswered)
    }

    pub(super) fn probe_lanes(&mut self, now: u64) {
        let possible: Vec<_> = self.pairs.keys().map(|name| self.possible_lanes(name)).collect();
        let inherited = self.best.facts.reports.get(&self.own.name);
        for ((pair, (name, member)), possible) in self.pairs.values_mut().zip(&self.members).zip(possible) {
            let lanes = &mut pair.choice.lanes;
            lanes.retain(|probed| possible.iter().any(|lane| probed.is(lane)));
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
                let Lane { own, pods, via, .. } = probed.lane;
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
        let member = self.members.get(peer).filter(|_| self.trusts(peer) && !self.best.firewall_drops);
        let Some(node) = member.map(|member| &member.node) else { return Vec::new() };
        let lane = |own: &IpNet| {
            let is_ipv4 = own.addr().is_ipv4();
            let pods = node.pod_cidrs.iter().find(|pods| pods.addr().is_ipv4() == is_ipv4)?;
            let overlaps = pods.contains(own) || own.contains(pods);
            Some(Lane::new(
                *own,
                *pods,
                self.around.neighbour(&node.candidates, is_ipv4).filter(|_| !overlaps)?,
            ))
        };
        self.own.pod_cidrs.iter().filter_map(lane).collect()
    }
}
