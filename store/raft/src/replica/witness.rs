//! A witness votes and stores the end of the log, but keeps no state. It becomes leader only when the remaining servers
//! lack entries that the witness has; it then replicates these entries and transfers the leadership to a full server.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Inner, Replica};

/// For how many leases after its start a witness leaves the election to the servers.
const START_LEASES: u32 = 4;

/// Runs the witness's part in elections until its replica ends.
pub(super) async fn stand_in(replica: Weak<Inner>, lease: Duration) {
    let mut patient = Instant::now() + lease * START_LEASES;
    loop {
        sleep(lease / 2).await;
        let Some(inner) = replica.upgrade() else { return };
        let replica = Replica { inner };
        if replica.leadership().has_changed().is_err() {
            // openraft has stopped.
            return;
        }
        let status = replica.status();
        let round = replica.inner.network.paths().vote_timeout().max(lease);
        if status.leadership.leader {
            // This fails while no server has all entries, and is repeated in the next round.
            match replica.transfer_leadership().await {
                Ok(()) => tracing::info!("a server has what this witness kept, and leads"),
                Err(error) => tracing::debug!(%error, "no server can lead yet"),
            }
            patient = Instant::now() + round * 2;
        } else if status.in_touch {
            patient = Instant::now();
        } else if Instant::now() >= patient && status.voters.contains(&status.node) {
            // Full servers stand for election much sooner. So none of them can win.
            tracing::info!("nobody leads; the witness stands in");
            patient = Instant::now() + round * 2;
            replica.campaign().await;
        }
        replica.bound_log().await;
    }
}
