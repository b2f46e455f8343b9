//! Succession of clusters: a recovery makes a new cluster from an old one, and servers that were left out of it must
//! stop taking part.
//!
//! Members of the old cluster keep sending requests with its id. The new cluster answers them with the time of the
//! recovery. A server accepts this only shortly after its start, and only if its log was not written after the
//! recovery. Any other server belongs to an old cluster that is still in use; then an administrator has to choose
//! between the two.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{PoisonError, Weak};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::{Inner, Replica};
use crate::identity::Identity;

/// How long after its start a server accepts that it was replaced.
const YIELDS: Duration = Duration::from_secs(60);
/// The interval between two warnings that both clusters are in use.
const REMIND: Duration = Duration::from_secs(60);

impl Replica {
    /// Sets the former clusters that this one replaced, with the time of each recovery.
    pub fn succeed(&self, clusters: BTreeMap<u128, SystemTime>) {
        *self.inner.succeeded.lock().unwrap_or_else(PoisonError::into_inner) = clusters;
    }

    /// When this cluster replaced `cluster`; `None` if it did not.
    pub(super) fn succeeded(&self, cluster: u128) -> Option<SystemTime> {
        let succeeded = self.inner.succeeded.lock().unwrap_or_else(PoisonError::into_inner);
        succeeded.get(&cluster).copied().filter(|_| cluster != self.inner.identity.cluster)
    }

    /// Ends this replica if it leads as the only voter, and yet another server of its cluster leads in `term`, which is
    /// not an earlier one. Its directory is then a copy from before the others joined, and what it has applied since its
    /// start is not in their log.
    pub(super) async fn check_not_forked(&self, term: u64) -> io::Result<()> {
        let own = *self.inner.leadership.borrow();
        let alone = || self.inner.sole_voter.load(Ordering::SeqCst) && self.members().len() == 1;
        if !(own.leader && term >= own.term && alone()) {
            return Ok(());
        }
        let error = io::Error::other(
            "this server's data directory is an outdated copy from before the other servers \
             joined the cluster: restart this server to make it join them again",
        );
        supersede(&self.inner, Some(&error)).await;
        // An error means that openraft has ended already.
        let _ = self.inner.raft.shutdown().await;
        Err(error)
    }
}

/// Stops taking part in the cluster, and records that this server has to join it as a new member. With an `error`,
/// the log fails too.
async fn supersede(inner: &Inner, error: Option<&io::Error>) {
    let (disk, identity) = (inner.disk.clone(), Identity { superseded: true, ..inner.identity });
    // This comes first, because whoever sees the failure may stop the replica.
    let noted = inner.write_files(move || identity.save(disk.as_ref()).map_err(io::Error::other));
    if let Some(error) = error {
        inner.log.shared().fail(error);
    }
    inner.network.fenced.store(true, Ordering::Relaxed);
    if let Err(error) = noted.await {
        tracing::warn!(%error, "failed to record that this cluster is superseded; this server will not remember it after a restart");
    }
}

/// Waits until another server says that the cluster was recovered without this one. This server then records that in
/// its identity and stops taking part.
///
/// `written` is when the log was last written before this start.
pub(super) async fn give_way(replica: Weak<Inner>, written: Option<SystemTime>) {
    let begun = Instant::now();
    let Some(mut told) = replica.upgrade().map(|inner| inner.network.superseded.subscribe()) else { return };
    while let Some(recovered) = told.wait_for(Option::is_some).await.ok().and_then(|told| *told) {
        let Some(inner) = replica.upgrade() else { return };
        let lived_on = written.is_some_and(|written| written > recovered);
        if begun.elapsed() <= YIELDS && !lived_on {
            tracing::error!(
                "the cluster was recovered without this server, so this server no longer takes part in it"
            );
            return supersede(&inner, None).await;
        }
        tracing::error!(
            "`litek8s server recover` made a second cluster from this one, and both are running. Choose the \
             cluster to keep. Stop the servers of the other cluster, run `litek8s server reset` on them, and \
             join them to the cluster that you keep. This discards what was written to the other cluster since \
             the recovery"
        );
        inner.network.superseded.send_replace(None);
        drop(inner);
        tokio::time::sleep(REMIND).await;
    }
}
