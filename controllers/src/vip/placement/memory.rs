//! What one decision remembers for the next. It is kept in memory only: after a restart most waiting periods start
//! again, and moves in progress are completed from what the objects say.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::{VipService, WantedMove};

use super::allocations::Allocations;
use super::avoid::Avoided;
use super::damping::Damping;
use super::marks::Slot;
use super::note::Subject;
use super::trials::Trials;
use crate::runtime::later;
use crate::runtime::outage::Grace;
use crate::vip::inputs::{Address, AddressKey, Inputs};

/// A move for balance that is wanted but not made yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PendingMove {
    pub(crate) key: AddressKey,
    pub(crate) from: String,
    pub(crate) to: String,
}

/// An assignment whose VipAddress does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Intent {
    /// The VipNetwork, which counts as in use until then; `None` while it is invalid.
    pub(crate) network: Option<String>,
    pub(crate) node: String,
    pub(crate) index: u32,
    pub(crate) slot: Slot,
    /// The UID of the VipAddress that has to disappear first.
    pub(crate) replaces: Option<String>,
    /// For the Event: the node from which the VIP moves, and why.
    pub(crate) moved: Option<(String, String)>,
    /// Why the VIP came to this node, if that is known.
    pub(crate) reason: Option<String>,
    /// The route epoch that the VipAddress takes over from the one that it replaces.
    pub(crate) route_epoch: Option<u32>,
}

/// The controller's memory between two decisions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Memory {
    /// Since when each move for balance has been wanted.
    pub(crate) pending_moves: BTreeMap<PendingMove, Timestamp>,
    /// Since when a VIP has been on a node with terminating endpoints only, while other nodes have ready ones.
    pub(crate) leaving: BTreeMap<AddressKey, Timestamp>,
    /// Since when a VIP has been waiting for a ready endpoint, or to expire on a node whose agent is silent.
    pub(crate) withdrawing: BTreeMap<AddressKey, Timestamp>,
    /// The VIPs whose sites are cut off or just back.
    pub(crate) cut_off: BTreeMap<AddressKey, Grace>,
    /// The times of the moves for balance within the last minute.
    pub(crate) moves: Vec<Timestamp>,
    /// Since when the deletion of a VipAddress has been waiting for its node, by UID.
    pub(crate) releasing: BTreeMap<String, Timestamp>,
    /// Assignments whose VipAddresses do not exist yet.
    pub(crate) intents: BTreeMap<AddressKey, Intent>,
    /// Nodes whose kernel refused a VIP.
    pub(crate) avoided: Avoided,
    /// The silences and false alarms of nodes.
    pub(crate) damping: Damping,
    /// Pool addresses allocated to Services that name none, by UID: their status may not show them yet.
    pub(crate) given: BTreeMap<String, Vec<IpAddr>>,
    /// Which of those have not worked yet, and which addresses other devices use.
    pub(crate) trials: Trials,
    /// Which Service has or last had each address. The VipNetworks' statuses have a copy.
    pub(crate) allocations: Allocations,
    /// Who has each `.local` name.
    pub(crate) name_owners: BTreeMap<String, Subject>,
    /// The last Event message about an object, or about an address it lists; it is not repeated.
    pub(crate) reported: BTreeMap<(Subject, String), String>,
}

impl Memory {
    /// Restores, for a controller that just started, since when moves for balance have been wanted; the VipAddresses
    /// record it.
    ///
    /// A move that is overdue must have been held back by the limit per minute, so that limit counts as used up.
    /// Without a limit, an overdue move means that no controller was running, so nobody knows whether it was wanted all
    /// the time: its wait restarts.
    pub fn recall(inputs: &Inputs) -> Self {
        let mut memory = Self::default();
        let Some(rebalance) = inputs.config.as_ref().map(|config| &config.spec.rebalance) else {
            return memory;
        };
        let window = SignedDuration::from_secs(rebalance.stabilization_seconds);
        let most = rebalance.max_moves_per_minute.and_then(|most| usize::try_from(most).ok());
        for address in inputs.addresses.iter().filter(|address| address.managed && !address.deleting) {
            let (Some(wanted), Some(ip)) = (&address.wanted, address.ip()) else { continue };
            if later(wanted.since.0, window) < inputs.now {
                let Some(most) = most else { continue };
                // There cannot be more moves than addresses, so a higher limit is never used up.
                memory.moves = vec![inputs.now; most.min(inputs.addresses.len())];
            }
            let key = (address.spec.service.clone(), ip);
            let pending = PendingMove { key, from: address.spec.node.clone(), to: wanted.node.clone() };
            memory.pending_moves.insert(pending, wanted.since.0);
        }
        memory
    }

    /// This memory, after addresses have passed to these Services.
    pub(crate) fn inherit(&self, services: &BTreeMap<IpAddr, &VipService>) -> Cow<'_, Self> {
        if services.is_empty() {
            return Cow::Borrowed(self);
        }
        let rekey = |(before, ip): &AddressKey| (services.get(ip).copied().unwrap_or(before).clone(), *ip);
        Cow::Owned(Self {
            intents: self.intents.iter().map(|(key, intent)| (rekey(key), intent.clone())).collect(),
            cut_off: self.cut_off.iter().map(|(key, grace)| (rekey(key), *grace)).collect(),
            ..self.clone()
        })
    }

    /// The move for balance that is wanted for a VIP, as its status shows it.
    pub(crate) fn wanted(&self, address: &Address) -> Option<WantedMove> {
        let (pending, since) = self.pending(&(address.spec.service.clone(), address.ip()?))?;
        Some(WantedMove { node: pending.to.clone(), since: Time(since) })
    }

    /// The move for balance that is wanted for an address, and since when.
    pub(crate) fn pending(&self, key: &AddressKey) -> Option<(&PendingMove, Timestamp)> {
        // The smallest possible key for this address, where the range starts.
        let first = PendingMove { key: key.clone(), from: String::new(), to: String::new() };
        let (pending, since) = self.pending_moves.range(first..).next()?;
        (pending.key == *key).then_some((pending, *since))
    }
}
