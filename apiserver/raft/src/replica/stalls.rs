//! Detects a leader whose disk does not answer and hands its leadership over to another server.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use super::{Inner, Replica};
use crate::status::Leadership;

/// Watches the log's disk until the replica ends; the task does not keep the replica alive.
///
/// A batch that takes longer than `limit` counts as a stall.
pub(super) async fn watch_disk(
    replica: Weak<Inner>,
    mut leadership: watch::Receiver<Leadership>,
    limit: Duration,
) {
    // While another server leads, there is nothing to hand over, so the task sleeps.
    while leadership.wait_for(|now| now.leader).await.is_ok() {
        let stalled = tokio::select! {
            biased;
            () = async { drop(leadership.wait_for(|now| !now.leader).await) } => false,
            () = stall(&replica, limit) => true,
        };
        if stalled && let Some(inner) = replica.upgrade() {
            hand_over(Replica { inner }).await;
        }
    }
}

/// Returns once a batch has taken longer than `limit` while the cluster has other voters.
async fn stall(replica: &Weak<Inner>, limit: Duration) {
    let stalled = |inner: Arc<Inner>| {
        let alone = inner.sole_voter.load(Ordering::SeqCst);
        !alone && inner.log.busy().is_some_and(|busy| busy >= limit)
    };
    while !replica.upgrade().is_some_and(stalled) {
        sleep(limit / 4).await;
    }
}

async fn hand_over(replica: Replica) {
    let busy = replica.inner.log.busy().unwrap_or_default().as_millis();
    tracing::warn!(busy_ms = busy, "the disk of the Raft log is stalled, transferring the leadership");
    if let Err(error) = replica.transfer_leadership().await {
        tracing::warn!(%error, "failed to transfer the leadership; this server stays leader");
    }
}
