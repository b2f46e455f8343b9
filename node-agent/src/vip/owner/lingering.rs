//! Keeps a VIP in place for a moment after its VipAddress was deleted, because a new one may replace it.

use std::sync::Arc;
use std::time::Duration;

use litek8s_crds::{VipAddress, VipPlacement};
use tokio::time::Instant;

use super::Owner;
use crate::change::Change;
use crate::vip::vips;

/// How long a VIP stays in place after its VipAddress was deleted, when no other node waits for it. A VipAddress that
/// is replaced is first deleted and then created, and its connections survive that.
pub(super) const LINGER: Duration = Duration::from_secs(1);
/// The same for a shared VIP. The controller leaves that annotation only on a VipAddress that it replaces.
const LINGER_SHARED: Duration = Duration::from_secs(15);

impl Owner {
    /// Whether the change is a deletion that a new VipAddress may follow. Such a new one replaces the lingering one.
    pub(super) fn lingers(&mut self, change: &Change<VipAddress>) -> bool {
        match change {
            Change::Reset(_) => self.memory.lingering.clear(),
            Change::Apply(new) => {
                let (name, cidr) = (vips::key_of(new), &new.spec.virtual_cidr);
                let replaced = |key: &String, (old, _): &mut (VipAddress, Instant)| {
                    *key == name || old.spec.virtual_cidr == *cidr
                };
                for (_, (old, _)) in self.memory.lingering.extract_if(.., replaced) {
                    if old.is_shareable()
                        && let Ok(vip) = vips::read(&old)
                    {
                        self.election.carry_over(vip, Instant::now());
                    }
                    self.index.address(Change::Delete(old));
                }
            }
            Change::Delete(address) => {
                let key = vips::key_of(address);
                if self.index.knows(&key) {
                    let time = if address.is_shareable() { LINGER_SHARED } else { LINGER };
                    self.memory.lingering.insert(key, (address.clone(), Instant::now() + time));
                    return true;
                }
            }
        }
        false
    }

    /// Releases the VIPs whose lingering time is over, and returns the time until the next one.
    pub(super) fn let_go(&mut self, now: Instant) -> Option<Duration> {
        let due = |_: &String, (_, until): &mut (VipAddress, Instant)| *until <= now;
        let over: Vec<_> = self.memory.lingering.extract_if(.., due).collect();
        over.into_iter().for_each(|(_, (address, _))| self.index.address(Change::Delete(address)));
        self.memory.lingering.values().map(|(_, until)| *until - now).min()
    }

    /// Ends the wait for a deleted VipAddress to be replaced here, if the change gives its address to another node of the
    /// link. Returns whether it does.
    pub(super) fn end_lingering(&mut self, change: &Change<Arc<VipPlacement>>) -> bool {
        let Change::Apply(new) = change else { return false };
        let mut lingering = self.memory.lingering.values_mut();
        let Some((old, until)) = lingering.find(|(old, _)| old.spec.virtual_cidr == new.spec.virtual_cidr)
        else {
            return false;
        };
        let has_moved = old.spec.node != new.spec.node && vips::read(old).is_ok_and(|vip| !vip.is_routed());
        if has_moved {
            *until = Instant::now();
        }
        has_moved
    }
}
