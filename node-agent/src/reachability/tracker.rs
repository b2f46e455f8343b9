//! Combines the results of the mesh, the LAN and the VIP monitors into the view. Pure: times are arguments.
//!
//! The mesh alone decides whether its peers are reachable. The links only show whether an unreachable one is absent.
//! Without a mesh they decide both, for the nodes whose VIPs this one monitors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use litek8s_liveness::PeerReport;
use litek8s_plan::mesh::Locality;
use litek8s_protocol::reachability::{Peer, PeerState, Reachability};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::lan::{Lan, LanProbe, Neighbour};
use super::silence::Verdict;
use crate::probe_results::{MeshProbe, MeshProbes, VipProbe, VipProbes};

/// The version of [`Saved`].
pub(super) const VERSION: u32 = 1;
/// A longer list is left out of the Lease. A part of it would claim that the other peers are reached.
const MAX_REPORTED: usize = 256;
/// For how long a lost node is probed without a mesh. Its Node may have been deleted.
const LOST_TIMEOUT: Duration = Duration::from_secs(600);

/// What the next agent starts with. Absence is not saved: it has to be observed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) version: u32,
    pub(super) neighbours: BTreeMap<String, Neighbour>,
    unreachable: BTreeSet<String>,
}

impl Default for Saved {
    fn default() -> Self {
        Self { version: VERSION, neighbours: BTreeMap::new(), unreachable: BTreeSet::new() }
    }
}

/// The view, and the neighbours that are probed for it.
#[derive(Debug)]
pub(super) struct Tracker {
    pub(super) lan: Lan,
    pub(super) view: Reachability,
    in_mesh: bool,
}

impl Tracker {
    /// A peer that was unreachable stays so until its first answer.
    pub(super) fn new(own: &str, in_mesh: bool, saved: Saved, now: Instant) -> Self {
        let Saved { neighbours, unreachable, .. } = saved;
        let peer = |node: &String| {
            let state = if unreachable.contains(node) { PeerState::Unreachable } else { PeerState::Unknown };
            (node.clone(), Peer::new(state, now.into_std(), neighbours.contains_key(node)))
        };
        let view = neighbours.keys().chain(&unreachable).map(peer).collect();
        Self { lan: Lan::new(own, neighbours), view, in_mesh }
    }

    /// Brings the view, and the probes on the LAN, in line with the latest results.
    pub(super) fn update(&mut self, mesh: &MeshProbes, vips: &VipProbes, now: Instant) {
        let states = match mesh {
            Some(mesh) => self.with_mesh(mesh, vips, now),
            None if self.in_mesh => return self.lan.suspect(BTreeSet::new(), now),
            None => self.without_mesh(vips, now),
        };
        let peer = |(node, state): (String, PeerState)| {
            let unchanged = self.view.peer(&node).filter(|peer| peer.state == state);
            let on_link =
                self.lan.has_answered(&node) || self.in_mesh && self.lan.neighbours().contains_key(&node);
            let peer = Peer::new(state, unchanged.map_or(now.into_std(), |peer| peer.since), on_link);
            (node, peer)
        };
        self.view = states.into_iter().map(peer).collect();
    }

    fn with_mesh(
        &mut self,
        mesh: &BTreeMap<String, MeshProbe>,
        vips: &VipProbes,
        now: Instant,
    ) -> Vec<(String, PeerState)> {
        self.lan.retain(|node| {
            mesh.get(node).is_some_and(|peer| !matches!(peer.address, Some((_, Locality::Remote))))
        });
        for (node, peer) in mesh {
            if let Some((address, locality)) = peer.address
                && (locality == Locality::OnLink || self.lan.neighbours().contains_key(node))
            {
                self.lan.locate(node, address);
            }
        }
        let vip = |node: &str| vips.get(node).map(|monitored| monitored.probe);
        let suspects = mesh
            .iter()
            .filter(|(node, peer)| peer.reachable != Some(true) || vip(node) == Some(VipProbe::Absent));
        self.lan.suspect(suspects.map(|(node, _)| node.clone()).collect(), now);
        let state = |node: &str, peer: &MeshProbe| match peer.reachable {
            Some(true) => PeerState::Reachable,
            Some(false) if self.is_absent(node, vip(node)) => PeerState::Absent,
            None if !self.view.is_unreachable(node) => PeerState::Unknown,
            Some(false) | None => PeerState::Unreachable,
        };
        mesh.iter().map(|(node, peer)| (node.clone(), state(node, peer))).collect()
    }

    /// The monitors forget a node when its VIPs have moved, so its own address is probed until it answers.
    fn without_mesh(&mut self, vips: &VipProbes, now: Instant) -> Vec<(String, PeerState)> {
        let vip = |node: &str| vips.get(node).map(|monitored| monitored.probe);
        let is_recent = |peer: &Peer| now.into_std() < peer.since + LOST_TIMEOUT;
        let is_lost = |node: &&String| {
            self.view.is_unreachable(node)
                && self.view.peer(node).is_some_and(is_recent)
                && self.lan.has_answered(node)
        };
        let lost: BTreeSet<String> = self.lan.neighbours().keys().filter(is_lost).cloned().collect();
        self.lan.retain(|node| vips.contains_key(node) || lost.contains(node));
        let mut suspects = lost.clone();
        for (node, monitored) in vips {
            match (monitored.probe, monitored.address) {
                (VipProbe::Answered, Some(address)) => self.lan.locate(node, address),
                (VipProbe::Answered, None) => {}
                (VipProbe::Silent | VipProbe::Absent, _) => drop(suspects.insert(node.clone())),
            }
        }
        self.lan.suspect(suspects, now);
        let state = |node: &str| match (self.lan.result(node), vip(node)) {
            (_, vip) if self.is_absent(node, vip) => PeerState::Absent,
            (Some(LanProbe::Answered), _) => PeerState::Reachable,
            (Some(LanProbe::Pending), _) => {
                self.view.peer(node).map_or(PeerState::Unknown, |peer| peer.state)
            }
            (_, Some(VipProbe::Answered)) => PeerState::Reachable,
            (Some(LanProbe::Silent(_)), _) => PeerState::Unreachable,
            // Silent VIPs say nothing about its pods.
            (None, _) => PeerState::Unknown,
        };
        vips.keys().chain(&lost).map(|node| (node.clone(), state(node))).collect()
    }

    /// Whether a node is silent before witnesses on one link, and answers on none.
    fn is_absent(&self, node: &str, vip: Option<VipProbe>) -> bool {
        let was_absent = self.view.peer(node).is_some_and(|peer| peer.state == PeerState::Absent);
        match self.lan.result(node) {
            Some(LanProbe::Pending | LanProbe::Answered) => false,
            // For the VIPs of an absent node it is their next holder that answers.
            Some(LanProbe::Silent(Verdict::Absent)) => was_absent || vip != Some(VipProbe::Answered),
            Some(LanProbe::Silent(Verdict::Unwitnessed)) | None => vip == Some(VipProbe::Absent),
        }
    }

    /// The report for the Lease of a node whose mesh is running.
    pub(super) fn report(&self) -> PeerReport {
        let peers = |is_listed: fn(PeerState) -> bool| -> BTreeSet<&str> {
            self.view.peers().filter(|(_, peer)| is_listed(peer.state)).map(|(node, _)| node).collect()
        };
        let list = |nodes: BTreeSet<&str>| {
            (nodes.len() <= MAX_REPORTED).then(|| nodes.into_iter().map(str::to_owned).collect())
        };
        PeerReport {
            unreachable: list(peers(|state| state != PeerState::Reachable)),
            absent: list(peers(|state| state == PeerState::Absent)),
            on_lan: list(self.lan.monitored()),
        }
    }

    pub(super) fn saved(&self) -> Saved {
        let unreachable =
            self.view.peers().map(|(node, _)| node).filter(|node| self.view.is_unreachable(node));
        Saved {
            version: VERSION,
            neighbours: self.lan.neighbours().clone(),
            unreachable: unreachable.map(Into::into).collect(),
        }
    }
}

#[cfg(test)]
mod tests;
