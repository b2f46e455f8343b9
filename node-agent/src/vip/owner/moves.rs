//! Connects the handover of connections to the owner: to its passes, to conflict detection and to conntrack.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::VipPlacement;
use litek8s_plan::{Facts, Flow, Observed, Op, Plan};
use tokio::time::Instant;

use super::Owner;
use crate::change::Change;
use crate::vip::handover::{LastHolder, Notice};
use crate::vip::vips;

impl Owner {
    /// Remembers the other nodes whose VipAddresses a change may remove. Call it before the index gets the change.
    pub(super) fn record_former_holders(&mut self, change: &Change<Arc<VipPlacement>>) {
        let removed = match change {
            Change::Reset(_) => self.index.placements().all().collect(),
            Change::Apply(one) if !one.is_withdrawn() => Vec::new(),
            Change::Apply(one) | Change::Delete(one) => vec![one],
        };
        for one in removed.into_iter().filter(|one| one.spec.node != self.client.node_name()) {
            let mac =
                one.status.as_ref().and_then(|status| vips::read_mac(status.hardware_address.as_ref()?));
            if let Some(address) = vips::address_of(one) {
                self.memory.contests.moved_from(address, mac, Instant::now());
            }
        }
    }

    /// Another node's VipAddress causes no pass. Two passes that each fall into a move must not conclude that the VIP had
    /// none in between.
    pub(super) fn record_placed(&mut self, change: &Change<Arc<VipPlacement>>) {
        let seen = match change {
            Change::Reset(all) => all.as_slice(),
            Change::Apply(one) | Change::Delete(one) => std::slice::from_ref(one),
        };
        seen.iter().filter_map(|one| vips::address_of(one)).for_each(|vip| self.handover.placed(vip));
    }

    /// Comes before the plan is compared with the kernel.
    pub(super) async fn prepare_handover(&mut self, facts: &Facts, plan: &mut Plan, observed: &Observed) {
        self.drain_inherited(plan);
        let exclusive = self.election.candidates().filter(|one| !one.is_anycast()).map(|one| {
            let (address, contests) = (one.vip.address(), &self.memory.contests);
            let last_holder = if one.is_shared && !self.is_online() {
                // The VIP may have moved since the API last named its node.
                Some(LastHolder::Unknown)
            } else {
                let mac = contests.former_holder(address);
                contests.has_moved(address).then(|| mac.map_or(LastHolder::Released, LastHolder::Known))
            };
            (address, last_holder)
        });
        let exclusive: BTreeMap<IpAddr, Option<LastHolder>> = exclusive.collect();
        self.handover.prepare(facts, plan, observed, &exclusive).await;
    }

    /// Whether an op would delete the connections of a VIP that drains. Only [`Self::forget`] spares them.
    pub(super) fn ends_draining_connections(&self, op: &Op) -> bool {
        matches!(op, Op::Forget(Flow::Address(vip)) if self.handover.drains().contains_key(vip))
    }

    /// Comes after the plan was applied and reported.
    pub(super) async fn finish_handover(&mut self, facts: &Facts, plan: &Plan, observed: &Observed) {
        let placed =
            (self.is_online() && !self.handover.drains().is_empty()).then(|| self.index.placements().vips());
        let expired = self.handover.finish(facts, plan, observed, placed);
        if !expired.is_empty() {
            tracing::info!(vips = ?expired, "ending the remaining connections of VIPs that have left");
            // Without their routes, replies would leave by another interface.
            self.forget(&expired.into_iter().map(|vip| Op::Forget(Flow::Address(vip))).collect::<Vec<_>>());
            self.forget_all().await;
        }
        self.handover.sync(facts, observed).await;
    }

    /// Returns whether a pass is needed.
    pub(super) fn receive_notice(&mut self, notice: &Notice) -> bool {
        match *notice {
            Notice::Released(release) => {
                let address = release.place.1;
                // While both nodes had the address, neighbours may have learned the other's.
                let vip = self.election.candidates().find(|one| one.vip.address() == address);
                let announces = !release.is_repeated
                    && vip.is_some_and(|one| self.memory.announced.remove(&one.vip.name).is_some());
                let ends_conflict = self.memory.contests.released(release.place, release.mac);
                self.handover.released(release) || ends_conflict || announces
            }
            Notice::Drained(vip, released) => {
                let has_ended = self.handover.drained(vip, released);
                if has_ended {
                    // Closed connections are left, and the open ones of this node's pods.
                    self.memory.forgetting.spare(vip, true);
                    self.memory.forgetting.add(std::iter::once(Flow::Address(vip)));
                    self.forget(&[]);
                }
                has_ended
            }
        }
    }
}
