//! The holder's task: receives the reports of former holders, and has the kernel forward their connections to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use litek8s_kernel::{BroadcastSocket, FrameForwarder};
use litek8s_plan::Mac;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::former_holders::{FormerHolders, TICK};
use super::{Notice, report};
use crate::vip::contest::Place;

/// How long to wait for the further frames of a report before the table is written.
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// The VIPs of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Held {
    /// Each with the name of its interface.
    pub(super) vips: BTreeMap<Place, String>,
    /// The node's hardware addresses: a second interface on a link receives its own reports.
    pub(super) macs: BTreeSet<Mac>,
}

/// Runs until the owner ends. The table of an earlier agent stays as it is until `held` changes for the first time.
pub(super) async fn run(
    socket: Arc<BroadcastSocket>,
    table: FrameForwarder,
    mut held: watch::Receiver<Held>,
    notices: mpsc::Sender<Notice>,
) {
    let Ok(()) = held.changed().await else { return };
    let (mut changes, table) = (table.watch(), Arc::new(Mutex::new(table)));
    let (mut holders, mut due, mut is_failing) = (FormerHolders::default(), Some(Instant::now()), false);
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            changed = held.changed() => match changed {
                Ok(()) => due = Some(Instant::now()),
                Err(_) => return,
            },
            () = changes.changed() => {
                table.lock().unwrap_or_else(PoisonError::into_inner).invalidate();
                due.get_or_insert(Instant::now() + BATCH_DELAY);
            }
            _ = ticks.tick(), if !holders.is_empty() => {
                if holders.tick() || is_failing {
                    due = Some(Instant::now());
                }
            }
            frame = socket.receive() => match frame {
                Ok(frame) if held.borrow().macs.contains(&frame.sender) => {}
                Ok(frame) => {
                    let Some(fragment) = report::decode(&frame.payload) else { continue };
                    if held.borrow().vips.contains_key(&(frame.interface, fragment.vip)) {
                        due.get_or_insert(Instant::now() + BATCH_DELAY);
                    }
                    if let Some(release) = holders.receive(frame.interface, frame.sender, fragment) {
                        // Reports are repeated, and waiting would lose frames.
                        let _ = notices.try_send(Notice::Released(release));
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to receive the reports of VIPs' former holders, retrying");
                    tokio::time::sleep(TICK).await;
                }
            },
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                let vips = held.borrow().vips.clone();
                let result = write(table.clone(), &holders, vips).await;
                if let (Err(error), false) = (&result, is_failing) {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to forward connections to a VIP's former holder, so they will be reset; \
                         the kernel needs the module nft_fwd_netdev"
                    );
                }
                (due, is_failing) = (None, result.is_err());
            }
        }
    }
}

async fn write(
    table: Arc<Mutex<FrameForwarder>>,
    holders: &FormerHolders,
    mut vips: BTreeMap<Place, String>,
) -> anyhow::Result<()> {
    vips.retain(|place, _| holders.connections(*place).next().is_some());
    let connections: BTreeMap<_, _> = vips.keys().flat_map(|place| holders.connections(*place)).collect();
    let interfaces: BTreeSet<String> = vips.into_values().collect();
    let write =
        move || table.lock().unwrap_or_else(PoisonError::into_inner).forward(&interfaces, &connections);
    Ok(tokio::task::spawn_blocking(write).await??)
}
