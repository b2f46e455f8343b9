//! What a leader does at each heartbeat interval: it sends heartbeats, steps down if it reaches no quorum (§6.2 of the
//! Raft dissertation), and hands over if its own line slows the cluster down.
//!
//! openraft has one setting for the interval of heartbeats and for their timeout. So it gets the timeout, and the
//! heartbeats are triggered from here.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::raft::VoteRequest;
use tokio::time::{Instant, sleep};

use super::{Inner, Replica};
use crate::identity::NOBODY;
use crate::log::Position;
use crate::paths::is_quorum;
use crate::types::RaftVote;

/// The least time between two transfers because of this server's line.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(60);

/// Runs for as long as the replica exists and is not [alone](super::alone).
pub(super) async fn lead(weak: Weak<Inner>, heartbeat: Duration) {
    let mut next_transfer = Instant::now();
    loop {
        sleep(heartbeat).await;
        let Some(replica) = weak.upgrade().map(|inner| Replica { inner }) else { return };
        let Inner { network, raft, .. } = &*replica.inner;
        let Some(term) = replica.elected_term() else { continue };
        let (voters, now) = (network.voters(), network.uptime.now());
        if !is_quorum(&voters, |id| network.paths().is_reachable(id, now)) {
            replica.step_down(term).await;
            continue;
        }
        // Triggers fail only when openraft has stopped.
        let _ = raft.trigger().heartbeat().await;
        let better = network.paths().better_leaders(&voters, now);
        if !better.is_empty()
            && Instant::now() >= next_transfer
            && let Some(successor) = replica.successor(|id| better.contains(&id))
        {
            tracing::info!(
                successor,
                "another server reaches a quorum much sooner, transferring the leadership"
            );
            next_transfer = Instant::now() + TRANSFER_INTERVAL;
            let _ = raft.trigger().transfer_leader(successor).await;
        }
    }
}

impl Replica {
    /// The followers that have answered this leader within their lease.
    pub(super) fn leased_followers(&self) -> BTreeSet<u64> {
        let network = &self.inner.network;
        network.followers().heard_within(|id| network.paths().lease(id), Instant::now())
    }

    /// Whether a quorum has answered this leader lately. Otherwise it appends nothing, so that a client learns that its
    /// write was not applied.
    pub(super) fn holds_lease(&self) -> bool {
        if self.inner.sole_voter.load(Ordering::SeqCst) {
            return true;
        }
        let followers = self.leased_followers();
        is_quorum(&self.inner.network.voters(), |id| {
            id == self.inner.identity.node || followers.contains(&id)
        })
    }

    /// Becomes a follower by voting for nobody in the next term; openraft has no call for it. A leader that the others
    /// elect in that term outranks this vote, so the return of this server does not depose it.
    async fn step_down(&self, term: u64) {
        tracing::warn!(term, "failed to reach a quorum of the servers; this server is no longer the leader");
        self.inner.network.end_term(term);
        let end_of_term = Position { term, index: u64::MAX };
        let mut request = VoteRequest::new(RaftVote::new(term + 1, NOBODY), Some(end_of_term.into()));
        request.leadership_transfer_from = self.current_vote().await;
        // This fails only when openraft has stopped.
        let _ = self.inner.raft.vote(request).await;
    }
}
