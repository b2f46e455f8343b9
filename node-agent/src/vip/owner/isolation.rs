//! When a node without an API withdraws its VIPs, and when it takes them back.

use std::net::IpAddr;

use litek8s_plan::Observed;

use super::Owner;
use crate::vip::company::Questions;

impl Owner {
    /// Has routers and nodes asked for as long as nothing else shows that this node is connected.
    pub(super) fn ask_for_company(&self, observed: &Observed) {
        let questions = if self.index.synced() {
            let of_index = || Questions::new(&self.index.facts().0, observed, self.memory.cut_off);
            self.memory.suspect.then(of_index)
        } else {
            self.last.as_ref().map(|last| Questions::new(last, observed, false))
        };
        self.company.send_if_modified(|before| std::mem::replace(before, questions) != *before);
    }

    /// Applies the verdict on whether a router or another node answers.
    pub(super) fn hear_company(&mut self, there: bool) {
        self.memory.company = there;
        if !self.memory.suspect {
            return;
        }
        match (std::mem::replace(&mut self.memory.cut_off, !there), there) {
            (false, true) => {
                tracing::info!("the API is silent, but a router or a node answers: the VIPs stay")
            }
            (true, true) => {
                tracing::info!("a router or a node answers again, restoring the VIPs that no other host has");
            }
            (false, false) => {
                tracing::warn!("this node is cut off: its VIPs are taken down");
                let held = self.index.addresses().filter(|(vip, _)| !self.memory.yielded.contains(*vip));
                self.metrics.withdrawals.inc_by(u64::try_from(held.count()).unwrap_or_default());
            }
            (true, false) => {}
        }
    }

    /// Leaves a withdrawn VIP to the host that has it now, until the API lists it again.
    pub(super) fn hear_taken(&mut self, address: IpAddr) {
        // Once the VIP is back, the claim may be this node's own, heard on another interface.
        if !self.memory.cut_off {
            return;
        }
        for vip in self.index.facts().0.vips.into_iter().filter(|vip| vip.address() == address) {
            if self.memory.yielded.insert(vip.name.clone()) {
                tracing::info!(vip = vip.name, "another host has a withdrawn VIP, it is not taken back");
            }
        }
    }
}
