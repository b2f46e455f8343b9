//! Replaces all log segments and snapshots of a running replica, so that nothing remains in the form in which its
//! [`crate::disk::Disk`] stored it before.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::Replica;

/// How often progress is checked.
const POLL: Duration = Duration::from_millis(100);
/// How long to wait for old segments to go before more of the log is purged.
const PURGE: Duration = Duration::from_secs(10);

impl Replica {
    /// Returns when the log segments that exist now are gone, and a later snapshot has replaced the current one. Reads
    /// and writes continue meanwhile.
    ///
    /// This needs one more entry to be committed, and waits for it without a time limit. A member that lags behind that
    /// entry gets a snapshot from this server afterwards, not log entries.
    ///
    /// # Errors
    /// When the disk fails or the replica has stopped.
    pub async fn rewrite_files(&self) -> io::Result<()> {
        let (raft, log) = (&self.inner.raft, &self.inner.log);
        // Entries are sealed and submitted in the task of openraft, so none is between the two after this call.
        raft.with_raft_state(|_| ()).await.map_err(io::Error::other)?;
        let old = log.close_segment().await?;
        let inner = self.inner.clone();
        self.inner.write_files(move || inner.arriving.abort(&inner.disk)).await?;
        loop {
            // A snapshot that is being written cannot hold an entry that is not in the log yet.
            let next = log.bounds().1.map_or(0, |last| last.index + 1);
            while self.status().snapshot < Some(next) {
                if self.status().applied >= Some(next) {
                    self.snapshot().await.map_err(io::Error::other)?;
                }
                sleep(POLL).await;
            }
            raft.trigger().purge_log(next).await.map_err(io::Error::other)?;
            // One round is not enough if an old segment holds entries beyond `next` that were truncated.
            for _ in 0..PURGE.as_millis() / POLL.as_millis() {
                sleep(POLL).await;
                if !self.inner.disk.list()?.iter().any(|name| old.contains(name)) {
                    return Ok(());
                }
            }
        }
    }
}
