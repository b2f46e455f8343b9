//! Keeps a VIP in place for a moment after its VipAddress was deleted, because a new one may replace it. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use litek8s_crds::VipAddress;
use tokio::time::Instant;

use crate::change::Change;
use crate::vip::election::Election;
use crate::vip::index::Index;
use crate::vip::vips;

/// How long a VIP stays in place after its VipAddress was deleted, when no other node waits for it. A VipAddress that
/// is replaced is first deleted and then created, and its connections survive that.
pub(super) const LINGER: Duration = Duration::from_secs(1);
/// The same for a shared VIP. The controller leaves that annotation only on a VipAddress that it replaces.
const LINGER_SHARED: Duration = Duration::from_secs(15);

/// The deleted VipAddresses that the index still has, by key, each with the time at which it loses them.
#[derive(Debug, Default)]
pub(super) struct Lingering(BTreeMap<String, (VipAddress, Instant)>);

impl Lingering {
    /// Holds a change back if it is a deletion that a new VipAddress may follow, and returns whether it does. Such a new
    /// one replaces the lingering one.
    pub(super) fn holds_back(
        &mut self,
        change: &Change<VipAddress>,
        index: &mut Index,
        election: &mut Election,
        now: Instant,
    ) -> bool {
        match change {
            Change::Reset(_) => self.0.clear(),
            Change::Apply(new) => {
                let (name, cidr) = (vips::key_of(new), &new.spec.virtual_cidr);
                for (_, (old, _)) in
                    self.0.extract_if(.., |key, (old, _)| *key == name || old.spec.virtual_cidr == *cidr)
                {
                    if old.is_shareable()
                        && let Ok(vip) = vips::read(&old)
                    {
                        election.carry_over(vip, now);
                    }
                    index.address(Change::Delete(old));
                }
            }
            Change::Delete(address) => {
                let key = vips::key_of(address);
                if index.knows(&key) {
                    let time = if address.is_shareable() { LINGER_SHARED } else { LINGER };
                    self.0.insert(key, (address.clone(), now + time));
                    return true;
                }
            }
        }
        false
    }

    /// Ends the wait for a replacement if the change gives the address to another node of the link. Returns whether it
    /// does.
    pub(super) fn end_if_moved(&mut self, change: &Change<Arc<VipAddress>>, now: Instant) -> bool {
        let Change::Apply(new) = change else { return false };
        let same = self.0.values_mut().find(|(old, _)| old.spec.virtual_cidr == new.spec.virtual_cidr);
        let Some((old, until)) = same else { return false };
        let has_moved = old.spec.node != new.spec.node && vips::read(old).is_ok_and(|vip| !vip.is_routed());
        if has_moved {
            *until = now;
        }
        has_moved
    }

    /// Deletes the VipAddresses whose time is over.
    pub(super) fn expire(&mut self, index: &mut Index, now: Instant) {
        for (_, (address, _)) in self.0.extract_if(.., |_, (_, until)| *until <= now) {
            index.address(Change::Delete(address));
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|(_, until)| *until).min()
    }
}
