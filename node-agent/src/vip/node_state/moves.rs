//! What a node knows about the other holders of its VIPs: which node had one last, when it fell silent, and what an
//! earlier agent has left. Conflict detection and the handover of connections depend on that. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use litek8s_crds::VipAddress;
use litek8s_liveness::probes::{ABSENCE_DELAY, QUIET_PERIOD};
use litek8s_plan::Observed;
use litek8s_protocol::reachability::{PeerState, Reachability};
use tokio::time::Instant;

use super::NodeState;
use crate::change::Change;
use crate::probe_results::{VipProbe, VipProbes};
use crate::vip::candidates::Candidate;
use crate::vip::handover::{History, LastHolder, Release};
use crate::vip::node_plan::NodePlan;
use crate::vip::vips;

/// How long a node has usually been silent when a monitor of its VIPs finds it absent, and when the mesh does.
const MONITOR_DELAY: Duration = ABSENCE_DELAY.saturating_sub(QUIET_PERIOD.checked_div(2).unwrap());
const MESH_DELAY: Duration = Duration::from_millis(1500);
/// How long an outdated saved state is not applied, because it would remove VIPs. No address is renewed meanwhile.
const API_TIMEOUT: Duration = Duration::from_secs(10);

/// Which other nodes answer.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) view: Reachability,
    /// When the probes for their VIPs found nodes absent.
    absent: BTreeMap<String, Instant>,
}

impl Peers {
    pub(super) fn record_probes(&mut self, probes: &VipProbes, now: Instant) {
        let absent = probes.iter().filter(|(_, node)| node.probe == VipProbe::Absent);
        let since = |node: &String| self.absent.get(node).copied().unwrap_or(now);
        self.absent = absent.map(|(node, _)| (node.clone(), since(node))).collect();
    }

    /// About when an absent node fell silent. The probes for its VIPs tell that best, but only its monitors send them.
    fn silent_since(&self, node: &str) -> Option<Instant> {
        if let Some(absent) = self.absent.get(node) {
            return absent.checked_sub(MONITOR_DELAY);
        }
        let peer = self.view.peer(node).filter(|peer| peer.state == PeerState::Absent)?;
        Instant::from_std(peer.since).checked_sub(MESH_DELAY)
    }
}

impl NodeState {
    /// Records the VIPs that an earlier agent held or drained according to the kernel, each with its interface. The saved
    /// state is written after the kernel is changed, so it lacks some if that agent was killed, or its disk was full.
    pub(crate) fn inherit(&mut self, vips: BTreeMap<IpAddr, String>, was_in_handover: bool, now: Instant) {
        let is_saved = |address: &&IpAddr| {
            self.handovers.drains().contains_key(*address)
                || self.election.candidates().any(|one| one.vip.address() == **address)
        };
        let unsaved: Vec<&IpAddr> = vips.keys().filter(|address| !is_saved(address)).collect();
        if self.saved.is_some() && !unsaved.is_empty() {
            tracing::info!(vips = ?unsaved, timeout = ?API_TIMEOUT, "the saved state lacks VIPs of this node, waiting for the API");
            self.outdated_until = Some(now + API_TIMEOUT);
        }
        self.handovers.inherit(vips, was_in_handover);
    }

    /// Records another node's report that it has removed a VIP. Returns whether a pass is needed.
    pub(crate) fn released(&mut self, release: Release, now: Instant) -> bool {
        // While both nodes had the address, neighbours may have learned the other's.
        let is_announced_again = !release.is_repeated && self.announcements.repeat(release.place.1);
        let ends_conflict = self.conflicts.contests.released(release.place, release.mac);
        self.handovers.released(release, now) || ends_conflict || is_announced_again
    }

    /// Ends the handovers that are over once the plan is applied. Returns the VIPs whose connections have to be deleted.
    pub(crate) fn finish_handovers(
        &mut self,
        plan: &NodePlan,
        observed: &Observed,
        now: Instant,
        clock: SystemTime,
    ) -> Vec<IpAddr> {
        let placed = (self.is_online() && !plan.draining.is_empty()).then(|| self.index.placements().vips());
        self.handovers.finish(&plan.facts, &plan.addresses(), observed, placed, now, clock)
    }

    /// Records what a change of any node's VipAddresses means for moves. The index must not have the change yet.
    pub(super) fn record_placements(&mut self, change: &Change<Arc<VipAddress>>, now: Instant) {
        let (removed, mentioned) = match change {
            Change::Reset(all) => (self.index.placements().all().collect(), all.as_slice()),
            Change::Apply(one) if !one.is_withdrawn() => (Vec::new(), std::slice::from_ref(one)),
            Change::Apply(one) | Change::Delete(one) => (vec![one], std::slice::from_ref(one)),
        };
        for one in removed.into_iter().filter(|one| one.spec.node != self.index.node_name()) {
            let mac =
                one.status.as_ref().and_then(|status| vips::read_mac(status.hardware_address.as_ref()?));
            if let Some(address) = vips::address_of(one) {
                self.conflicts.contests.moved_from(address, &one.spec.node, mac, now);
            }
        }
        // Another node's VipAddress causes no pass. Two passes that each fall into a move must not conclude that the VIP
        // had no VipAddress in between.
        mentioned.iter().filter_map(|one| vips::address_of(one)).for_each(|vip| self.handovers.placed(vip));
    }

    /// The VIPs that one node holds at a time, each with what is known of the nodes that may have connections to it.
    pub(super) fn histories(&self) -> BTreeMap<IpAddr, History> {
        let exclusive = self.election.candidates().filter(|one| !one.is_anycast());
        exclusive.map(|one| (one.vip.address(), self.history(one))).collect()
    }

    fn history(&self, candidate: &Candidate) -> History {
        let (address, contests) = (candidate.vip.address(), &self.conflicts.contests);
        let silent_since = |node: &str| self.peers.silent_since(node);
        let (last_holder, silent_since) = if candidate.is_shared && !self.is_online() {
            // The VIP may have moved since the API last named its node.
            let latest = candidate.other_nodes().filter_map(|node| silent_since(&node.name)).max();
            (Some(LastHolder::Unknown), latest.filter(|_| candidate.assigned_node().is_some()))
        } else {
            let (node, mac) = (contests.former_node(address), contests.former_holder(address));
            (node.map(|_| mac.map_or(LastHolder::Released, LastHolder::Known)), node.and_then(silent_since))
        };
        let (last_claim, failover_timeout) = (contests.last_claim(address), candidate.failover_timeout);
        History { last_holder, silent_since, last_claim, failover_timeout }
    }
}
