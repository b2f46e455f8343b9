//! The holder's task: receives the reports of former holders, and has the kernel forward their connections to them.
//! It resets the connections of those that stay silent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_kernel::{BroadcastSocket, InboundConnection, KernelError, Segment};
use litek8s_plan::Mac;
use litek8s_protocol::reachability::{PeerState, Reachability};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::abandoned::AbandonedClients;
use super::former_holders::{FormerHolders, TICK};
use super::waiting::Progress;
use super::{ForwardingTables, Notice, report};
use crate::vip::contest::Place;

/// How long to wait for the further frames of a report before the table is written.
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// The VIPs of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Held {
    /// Each VIP on its own interface, and on the others that are on the same LAN.
    pub(super) vips: BTreeMap<Place, HeldVip>,
    /// The VIPs whose unknown segments the kernel drops.
    pub(super) in_grace: BTreeSet<IpAddr>,
    /// The node's hardware addresses: a second interface on a link receives its own reports.
    pub(super) macs: BTreeSet<Mac>,
}

/// A VIP of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HeldVip {
    pub(super) interface: String,
    /// That of the VipNetwork.
    pub(super) failover_timeout: Duration,
}

/// Runs until the owner ends. The table of an earlier agent stays as it is until `held` changes for the first time.
pub(super) async fn run(
    socket: Arc<BroadcastSocket>,
    mut tables: ForwardingTables,
    mut held: watch::Receiver<Held>,
    view: watch::Receiver<Reachability>,
    notices: mpsc::Sender<Notice>,
) {
    let Ok(()) = held.changed().await else { return };
    let (mut holders, mut due, mut is_failing) = (FormerHolders::default(), Some(Instant::now()), false);
    let (mut clients, mut current) = (AbandonedClients::default(), Held::default());
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            changed = held.changed() => match changed {
                Ok(()) => due = Some(Instant::now()),
                Err(_) => return,
            },
            () = tables.changed() => {
                due.get_or_insert(Instant::now() + BATCH_DELAY);
            }
            _ = ticks.tick(), if !holders.is_empty() => {
                let timeout = |place: Place| current.vips.get(&place).map_or(Duration::ZERO, |vip| vip.failover_timeout);
                holders.tick(timeout, last_absence(&view.borrow()));
                if holders.take_change() || is_failing {
                    due = Some(Instant::now());
                }
            }
            frame = socket.receive() => match frame {
                Ok(frame) if held.borrow().macs.contains(&frame.sender) => {}
                Ok(frame) => {
                    let Some(fragment) = report::decode(&frame.payload) else { continue };
                    let is_held = held.borrow().vips.contains_key(&(frame.interface, fragment.vip));
                    if let Some(release) = holders.receive(frame.interface, frame.sender, fragment) {
                        // Reports are repeated, and waiting would lose frames.
                        let _ = notices.try_send(Notice::Released(release));
                    }
                    if holders.take_change() && is_held {
                        due.get_or_insert(Instant::now() + BATCH_DELAY);
                    }
                }
                Err(error) => {
                    tracing::warn!(
                        %error,
                        retry = true,
                        "failed to receive the reports of VIPs' former holders, retrying"
                    );
                    tokio::time::sleep(TICK).await;
                }
            },
            segment = clients.receive() => {
                if awaits_former_holder(&segment, &current, &holders) {
                    match clients.record(segment) {
                        Progress::Served => holders.record_client(place(&segment), &segment.connection, false),
                        // An ACK alone waits for nothing.
                        Progress::Waiting if segment.has_data => {
                            holders.record_client(place(&segment), &segment.connection, true);
                        }
                        Progress::Waiting | Progress::New => {}
                    }
                }
            }
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                current = held.borrow().clone();
                let places = current.vips.keys();
                let forwarded = places.flat_map(|place| holders.connections(*place)).collect();
                let result = write(&mut tables, &holders, &current, &forwarded).await;
                if let (Err(error), false) = (&result, is_failing) {
                    tracing::warn!(
                        %error,
                        "failed to forward connections to a VIP's former holder, so they will be reset; \
                         the kernel needs the module nft_fwd_netdev"
                    );
                }
                (due, is_failing) = (None, result.is_err());
                let is_lost = |segment: &Segment| {
                    current.vips.contains_key(&place(segment)) && !forwarded.contains_key(&segment.connection)
                };
                let listed = holders.take_lost(|place| current.in_grace.contains(&place.1)).into_iter();
                let listed = listed.filter(|(place, one)| current.vips.contains_key(place) && !forwarded.contains_key(one));
                let listed = listed.map(|(_, connection)| connection).collect();
                clients.finish(listed, |segment| !awaits_former_holder(segment, &current, &holders), is_lost).await;
                let awaited = current.vips.keys().filter(|place| {
                    current.in_grace.contains(&place.1) || holders.has_overdue(**place)
                });
                clients.observe(awaited.map(|(_, vip)| *vip).collect());
            }
        }
    }
}

/// How long ago the latest of the absent neighbours was found so.
fn last_absence(view: &Reachability) -> Option<Duration> {
    view.peers()
        .filter(|(_, peer)| peer.state == PeerState::Absent)
        .map(|(_, peer)| peer.since.elapsed())
        .min()
}

fn place(segment: &Segment) -> Place {
    (segment.interface, segment.connection.service.ip())
}

/// Whether a segment may belong to a connection of a silent node.
fn awaits_former_holder(segment: &Segment, held: &Held, holders: &FormerHolders) -> bool {
    let place = place(segment);
    held.vips.contains_key(&place)
        && (held.in_grace.contains(&place.1) || holders.is_overdue(place, &segment.connection))
}

async fn write(
    tables: &mut ForwardingTables,
    holders: &FormerHolders,
    held: &Held,
    connections: &BTreeMap<InboundConnection, Mac>,
) -> Result<(), KernelError> {
    let vips = held.vips.iter().filter(|(place, _)| holders.connections(**place).next().is_some());
    let interfaces: BTreeSet<String> = vips.map(|(_, vip)| vip.interface.clone()).collect();
    tables.write(&interfaces, connections).await
}
