//! Which node has which connections, by the reports that this node has received. Pure.
//!
//! Reports about all VIPs are kept, so that one which comes here is forwarded from its first packet. A lost frame ends
//! no connection: only a complete report removes one. Silence is counted in ticks, so a paused agent gives up nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use litek8s_kernel::InboundConnection;
use litek8s_plan::Mac;

use super::report::{Fragment, MAX_REPORTED};
use crate::vip::contest::Place;

pub(super) const TICK: Duration = Duration::from_secs(1);
/// After how many ticks without a report a node's connections are given up. Its agent can be replaced in that time.
pub(super) const MAX_SILENT_TICKS: u32 = 40;
/// Any host of a link can send reports, so their memory is limited.
pub(super) const MAX_SENDERS: usize = 4096;
pub(super) const MAX_CONNECTIONS: usize = 4 * MAX_REPORTED;

/// A node has released a VIP just now, and all of its connections are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Release {
    pub(crate) place: Place,
    pub(crate) mac: Mac,
    /// Whether an earlier report has said so.
    pub(crate) is_repeated: bool,
}

#[derive(Debug, Default)]
struct Sender {
    connections: BTreeSet<InboundConnection>,
    /// The number of the report that is arriving, and its connections so far.
    sequence: u16,
    arrived: BTreeSet<InboundConnection>,
    /// The flag of the last complete report.
    is_recent: bool,
    silent_ticks: u32,
}

#[derive(Debug, Default)]
pub(super) struct FormerHolders {
    senders: BTreeMap<(Place, Mac), Sender>,
    /// The number of connections of all senders.
    size: usize,
}

impl FormerHolders {
    /// Records a frame that arrived on the interface with this index.
    pub(super) fn receive(&mut self, interface: u32, mac: Mac, fragment: Fragment) -> Option<Release> {
        let (place, is_multicast) = ((interface, fragment.vip), mac[0] & 1 != 0);
        if is_multicast || (self.senders.len() >= MAX_SENDERS && !self.senders.contains_key(&(place, mac))) {
            return None;
        }
        let sender = self.senders.entry((place, mac)).or_default();
        sender.silent_ticks = 0;
        if std::mem::replace(&mut sender.sequence, fragment.sequence) != fragment.sequence {
            sender.arrived.clear();
        }
        for connection in fragment.connections {
            if self.size < MAX_CONNECTIONS || sender.connections.contains(&connection) {
                self.size += usize::from(sender.connections.insert(connection));
                sender.arrived.insert(connection);
            }
        }
        if sender.arrived.len() != fragment.total {
            return None;
        }
        self.size -= sender.connections.len() - sender.arrived.len();
        sender.connections = std::mem::take(&mut sender.arrived);
        let is_repeated = std::mem::replace(&mut sender.is_recent, fragment.is_recent);
        fragment.is_recent.then_some(Release { place, mac, is_repeated })
    }

    /// Counts a tick, and returns whether connections were given up.
    pub(super) fn tick(&mut self) -> bool {
        self.senders.retain(|_, sender| {
            sender.silent_ticks += 1;
            sender.silent_ticks < MAX_SILENT_TICKS
        });
        let size = self.senders.values().map(|sender| sender.connections.len()).sum();
        std::mem::replace(&mut self.size, size) != size
    }

    pub(super) fn is_empty(&self) -> bool {
        self.senders.is_empty()
    }

    /// The connections to a VIP, each with the node that has it.
    pub(super) fn connections(&self, place: Place) -> impl Iterator<Item = (InboundConnection, Mac)> {
        let all: RangeInclusive<(Place, Mac)> = (place, [0; 6])..=(place, [0xff; 6]);
        self.senders
            .range(all)
            .flat_map(|(&(_, mac), sender)| sender.connections.iter().map(move |one| (*one, mac)))
    }
}
