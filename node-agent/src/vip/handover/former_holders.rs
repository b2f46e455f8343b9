//! Which node has which connections, by the reports that this node has received. Pure.
//!
//! Reports about all VIPs are kept, so that one which comes here is forwarded from its first packet. A lost frame ends
//! no connection: only a complete report removes one. Silence is counted in ticks, so a paused agent gives up nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use litek8s_kernel::InboundConnection;
use litek8s_plan::Mac;

use super::report::{Fragment, MAX_REPORTED, Phase};
use super::timers::{IDLE_SILENCE_TIMEOUT, REPORT_TIMEOUT, Release};
use crate::resets::SILENCE_TIMEOUT;
use crate::vip::contest::Place;

pub(super) const TICK: Duration = Duration::from_millis(500);
/// Any host of a link can send reports, so their memory is limited.
pub(super) const MAX_SENDERS: usize = 4096;
pub(super) const MAX_CONNECTIONS: usize = 4 * MAX_REPORTED;

#[derive(Debug, Default)]
struct Sender {
    connections: BTreeSet<InboundConnection>,
    /// The number of the report that is arriving, and its connections so far.
    sequence: u16,
    arrived: BTreeSet<InboundConnection>,
    /// The flag of the last complete report.
    is_recent: bool,
    /// The ticks since its last frame.
    silence: Duration,
    /// How long that was when one of its clients began to wait for an answer.
    waiting_since: Option<Duration>,
}

impl Sender {
    fn is_overdue(&self) -> bool {
        self.silence >= REPORT_TIMEOUT && !self.connections.is_empty()
    }
}

#[derive(Debug, Default)]
pub(super) struct FormerHolders {
    senders: BTreeMap<(Place, Mac), Sender>,
    /// The number of connections of all senders.
    size: usize,
    /// The connections of the nodes that have been given up or have shut down, until their clients are probed.
    lost: BTreeSet<(Place, InboundConnection)>,
    has_changed: bool,
}

impl FormerHolders {
    /// Records a frame that arrived on the interface with this index.
    pub(super) fn receive(&mut self, interface: u32, mac: Mac, fragment: Fragment) -> Option<Release> {
        let (place, is_multicast) = ((interface, fragment.vip), mac[0] & 1 != 0);
        if is_multicast || (self.senders.len() >= MAX_SENDERS && !self.senders.contains_key(&(place, mac))) {
            return None;
        }
        let sender = self.senders.entry((place, mac)).or_default();
        let (was_overdue, size) = (sender.is_overdue(), self.size);
        (sender.silence, sender.waiting_since) = (Duration::ZERO, None);
        let is_next = std::mem::replace(&mut sender.sequence, fragment.sequence) != fragment.sequence;
        if is_next || fragment.total == 0 {
            sender.arrived.clear();
        }
        for connection in fragment.connections {
            if self.size < MAX_CONNECTIONS || sender.connections.contains(&connection) {
                self.size += usize::from(sender.connections.insert(connection));
                sender.arrived.insert(connection);
            }
        }
        self.has_changed |= was_overdue || self.size != size;
        if sender.arrived.len() != fragment.total {
            return None;
        }
        let closed = sender.connections.len() - sender.arrived.len();
        self.size -= closed;
        self.has_changed |= closed > 0;
        let before = std::mem::replace(&mut sender.connections, std::mem::take(&mut sender.arrived));
        let (is_recent, is_lost) = (fragment.phase != Phase::Draining, fragment.phase == Phase::Lost);
        if is_lost {
            add_lost(&mut self.lost, place, &before);
        }
        let is_repeated = std::mem::replace(&mut sender.is_recent, is_recent);
        is_recent.then_some(Release { place, mac, is_repeated, is_lost })
    }

    /// Counts a [`TICK`], and gives up the nodes that have been silent for too long. `failover_timeout` is that of a VIP's
    /// network. `last_absence` is how long ago a neighbour that is still absent was last found so.
    pub(super) fn tick(
        &mut self,
        failover_timeout: impl Fn(Place) -> Duration,
        last_absence: Option<Duration>,
    ) {
        self.senders.retain(|(place, _), sender| {
            let was_overdue = sender.is_overdue();
            sender.silence += TICK;
            // This node may have been cut off itself. A client's segment proves that its link has worked since then.
            let is_missed =
                sender.waiting_since.is_some_and(|since| sender.silence >= since + REPORT_TIMEOUT);
            let is_absent = last_absence.is_some_and(|age| age <= sender.silence);
            let timeout = if is_missed || is_absent { SILENCE_TIMEOUT } else { IDLE_SILENCE_TIMEOUT };
            let stays = sender.silence < timeout.max(failover_timeout(*place));
            self.has_changed |= was_overdue != (stays && sender.is_overdue());
            if !stays {
                add_lost(&mut self.lost, *place, &sender.connections);
            }
            stays
        });
        self.size = self.senders.values().map(|sender| sender.connections.len()).sum();
    }

    /// Whether connections were added or removed, or a node has become overdue or stopped being so, since the last call.
    pub(super) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the lost connections whose clients can be probed, and keeps those that `must_wait`.
    pub(super) fn take_lost(&mut self, must_wait: impl Fn(Place) -> bool) -> Vec<(Place, InboundConnection)> {
        self.lost.extract_if(.., |(place, _)| !must_wait(*place)).collect()
    }

    /// Whether a node with connections to a VIP has missed a report. Its clients are observed then.
    pub(super) fn has_overdue(&self, place: Place) -> bool {
        self.senders.range(all_at(place)).any(|(_, sender)| sender.is_overdue())
    }

    /// Whether a connection belongs to a node that has missed a report.
    pub(super) fn is_overdue(&self, place: Place, connection: &InboundConnection) -> bool {
        let mut senders = self.senders.range(all_at(place));
        senders.any(|(_, sender)| sender.is_overdue() && sender.connections.contains(connection))
    }

    /// Records whether a connection's client waits for an answer, or has got one. In the second case the kernel of the
    /// overdue node works, and only its agent is silent.
    pub(super) fn record_client(&mut self, place: Place, connection: &InboundConnection, is_waiting: bool) {
        for (_, sender) in self.senders.range_mut(all_at(place)) {
            if sender.is_overdue() && sender.connections.contains(connection) {
                sender.waiting_since = is_waiting.then(|| sender.waiting_since.unwrap_or(sender.silence));
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.senders.is_empty()
    }

    /// The connections to a VIP, each with the node that has it.
    pub(super) fn connections(&self, place: Place) -> impl Iterator<Item = (InboundConnection, Mac)> {
        self.senders
            .range(all_at(place))
            .flat_map(|(&(_, mac), sender)| sender.connections.iter().map(move |one| (*one, mac)))
    }
}

fn add_lost(
    lost: &mut BTreeSet<(Place, InboundConnection)>,
    place: Place,
    added: &BTreeSet<InboundConnection>,
) {
    let room = MAX_CONNECTIONS.saturating_sub(lost.len());
    lost.extend(added.iter().take(room).map(|connection| (place, *connection)));
}

fn all_at(place: Place) -> RangeInclusive<(Place, Mac)> {
    (place, [0; 6])..=(place, [0xff; 6])
}
