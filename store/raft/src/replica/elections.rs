//! Decides when this server stands for election, and when it still relies on its leader and so refuses to vote.
//!
//! openraft fixes both times at its start. So it gets upper bounds, its election timer is off, and its lease is
//! overridden here. That is safe because no read relies on a lease. Terms and logs are still compared by openraft.

use std::sync::{MutexGuard, PoisonError, Weak};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::time::sleep;

use super::{Inner, Replica};
use crate::config::Timers;
use crate::identity::NOBODY;
use crate::paths::{MAX_ROUND_TRIP, Paths};
use crate::types::{RaftVote, TypeConfig};

type VoteResult = Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>>;

/// The election timer. Times are those of the [`crate::uptime::Uptime`].
#[derive(Default)]
pub(super) struct ElectionTimer {
    /// The leader that last sent a request, and when.
    leader: Option<(u64, Duration)>,
    /// When this server last asked for pre-votes.
    campaigned: Option<Duration>,
    /// This server's vote, and when it was seen to change.
    vote: Option<(RaftVote, Duration)>,
}

impl ElectionTimer {
    fn lease_end(&self, paths: &Paths) -> Option<Duration> {
        self.leader.map(|(leader, at)| at + paths.lease(leader))
    }

    /// When to stand for election. `jitter` is a random number from 0 to 1.
    fn deadline(&self, paths: &Paths, timers: &Timers, jitter: f64) -> Duration {
        let timeout = timers.election_min + (timers.election_max - timers.election_min).mul_f64(jitter);
        let last_round = self.campaigned.max(self.vote.map(|(_, at)| at)).unwrap_or_default();
        let round_end = last_round + timeout.max(paths.vote_timeout().mul_f64(1.0 + jitter));
        round_end.max(self.lease_end(paths).unwrap_or_default() + timeout)
    }
}

/// Stands for election whenever the timer expires, for as long as the replica exists.
pub(super) async fn run_timer(weak: Weak<Inner>, timers: Timers) {
    let mut drawn = None;
    while let Some(inner) = weak.upgrade() {
        let replica = Replica { inner };
        let jitter = *drawn.get_or_insert_with(|| replica.jitter());
        let vote = replica.metrics().borrow_watched().vote;
        let left = replica.until_election(vote, &timers, jitter);
        if left.is_zero() {
            // This waits while openraft waits for the disk. A leader or a candidate may have turned up by then.
            let Some(vote) = replica.current_vote().await else { return };
            if replica.until_election(vote, &timers, jitter).is_zero() {
                replica.campaign().await;
                drawn = None;
            }
        }
        drop(replica);
        sleep(left.min(timers.election_min)).await;
    }
}

impl Replica {
    fn timer(&self) -> MutexGuard<'_, ElectionTimer> {
        self.inner.election_timer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn jitter(&self) -> f64 {
        let [low, high, ..] = (self.inner.network.random)().to_le_bytes();
        f64::from(u16::from_le_bytes([low, high])) / f64::from(u16::MAX)
    }

    pub(super) async fn current_vote(&self) -> Option<RaftVote> {
        self.inner.raft.with_raft_state(|state| *state.vote_ref()).await.ok()
    }

    /// Restarts the timer if the vote is a new one.
    fn record_vote(&self, vote: RaftVote) {
        let mut timer = self.timer();
        if timer.vote.is_none_or(|(known, _)| vote > known) {
            timer.vote = Some((vote, self.inner.network.uptime.now()));
        }
    }

    fn until_election(&self, vote: RaftVote, timers: &Timers, jitter: f64) -> Duration {
        if self.elected_term().is_some() {
            return Duration::MAX;
        }
        self.record_vote(vote);
        let network = &self.inner.network;
        self.timer().deadline(&network.paths(), timers, jitter).saturating_sub(network.uptime.now())
    }

    /// The term that this server leads in openraft's view, even if it has not committed an entry yet.
    pub(super) fn elected_term(&self) -> Option<u64> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then_some(metrics.current_term)
    }

    /// Asks for pre-votes, and then for votes, unless there is a leader. Late answers to an earlier round count.
    pub(super) async fn campaign(&self) {
        let Some(vote) = self.current_vote().await else { return };
        if self.has_leader() {
            return;
        }
        self.timer().campaigned = Some(self.inner.network.uptime.now());
        // A transfer to nobody only ends openraft's lease. Both calls fail only when openraft has stopped.
        let _ = self.inner.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, NOBODY, None)).await;
        let _ = self.inner.raft.trigger().elect(true).await;
    }

    /// Records that a leader's request has arrived, however long this server's disk takes for it.
    pub(super) fn record_leader(&self, vote: &RaftVote) {
        let own = self.metrics().borrow_watched().vote;
        if *vote >= own {
            self.timer().leader = Some((vote.leader_id.voted_for, self.inner.network.uptime.now()));
            self.inner.network.end_term(vote.leader_id.term.saturating_sub(1));
        }
    }

    /// Whether this server leads a quorum, or follows a leader whose lease has not expired.
    fn has_leader(&self) -> bool {
        if self.elected_term().is_some() {
            return self.holds_lease();
        }
        let network = &self.inner.network;
        self.timer().lease_end(&network.paths()).is_some_and(|end| network.uptime.now() <= end)
    }

    /// Whether this server's own request for pre-votes has crossed that of `candidate`, and goes first. If both were
    /// granted, the vote would be split, and on a slow path most requests cross.
    fn precedes(&self, candidate: u64) -> bool {
        let network = &self.inner.network;
        let round_trip = network.paths().round_trip(candidate);
        // Right after a start nothing is measured, and any request may still be on its way.
        let answered = |sent: Duration| round_trip.map_or(MAX_ROUND_TRIP * 2, |round_trip| sent + round_trip);
        let crossed = self.timer().campaigned.is_some_and(|sent| network.uptime.now() < answered(sent));
        crossed && !self.inner.witness && self.inner.identity.node < candidate
    }

    pub(super) async fn answer_pre_vote(&self, request: VoteRequest<TypeConfig>) -> VoteResult {
        let (vote, last) = (request.vote, request.last_log_id);
        let own = self.inner.raft.pre_vote(request).await?;
        let is_preferred =
            last > own.last_log_id || (last == own.last_log_id && !self.precedes(vote.leader_id.voted_for));
        let granted = is_preferred && vote >= own.vote && !self.has_leader();
        Ok(VoteResponse::new(own.vote, own.last_log_id, granted))
    }

    pub(super) async fn answer_vote(&self, mut request: VoteRequest<TypeConfig>) -> VoteResult {
        if request.leadership_transfer_from.is_none() && self.has_leader() {
            let own = self.inner.raft.pre_vote(request).await?;
            return Ok(VoteResponse::new(own.vote, own.last_log_id, false));
        }
        // With its current vote there, openraft disregards its lease. It has no other effect.
        request.leadership_transfer_from = self.current_vote().await;
        self.inner.raft.vote(request).await.inspect(|response| self.record_vote(response.vote))
    }
}
