//! Detects a leader whose disk does not answer, or that can open no file, and hands its leadership over to another server.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::{Inner, Replica};
use crate::status::Leadership;

/// How many checks there are within the limit.
const CHECKS: u32 = 4;

/// Why a server should not lead.
enum Stall {
    /// A batch of the log has taken this long.
    Disk(Duration),
    /// It can neither read older entries for a follower nor accept a connection.
    Descriptors,
}

/// Watches the log's disk until the replica ends; the task does not keep the replica alive.
///
/// A batch, or a lack of file descriptors, that lasts longer than `limit` counts as a stall.
pub(super) async fn watch_disk(
    replica: Weak<Inner>,
    mut leadership: watch::Receiver<Leadership>,
    limit: Duration,
) {
    // While another server leads, there is nothing to hand over, so the task sleeps.
    while leadership.wait_for(|now| now.leader).await.is_ok() {
        let stalled = tokio::select! {
            biased;
            () = async { drop(leadership.wait_for(|now| !now.leader).await) } => None,
            stalled = stall(&replica, limit) => Some(stalled),
        };
        if let Some(stalled) = stalled
            && let Some(inner) = replica.upgrade()
        {
            hand_over(Replica { inner }, stalled).await;
            // Without a successor that fails at once, and the disk is still stalled.
            sleep(limit / CHECKS).await;
        }
    }
}

/// Returns once there is a stall while the cluster has other voters.
async fn stall(replica: &Weak<Inner>, limit: Duration) -> Stall {
    let mut without_descriptors = 0;
    loop {
        if let Some(inner) = replica.upgrade().filter(|inner| !inner.sole_voter.load(Ordering::SeqCst)) {
            if let Some(busy) = inner.log.busy().filter(|busy| *busy >= limit) {
                return Stall::Disk(busy);
            }
            without_descriptors = if inner.disk.has_descriptors() { 0 } else { without_descriptors + 1 };
            if without_descriptors > CHECKS {
                return Stall::Descriptors;
            }
        }
        sleep(limit / CHECKS).await;
    }
}

async fn hand_over(replica: Replica, stalled: Stall) {
    match stalled {
        Stall::Disk(busy) => tracing::warn!(
            busy_ms = busy.as_millis(),
            "the disk of the Raft log is stalled, transferring the leadership"
        ),
        Stall::Descriptors => {
            tracing::warn!("failed to open a file: too many are open; transferring the leadership")
        }
    }
    if let Err(error) = replica.transfer_leadership().await {
        tracing::warn!(%error, "failed to transfer the leadership; this server stays leader");
    }
}
