//! Linearizable reads (`ReadIndex`, §6.4 of the Raft dissertation): a read sees everything that was acknowledged before
//! it.
//!
//! For each read the leader has to confirm its leadership with a round of heartbeats that starts after the read
//! arrived. Reads that arrive during a round share the next one. Followers batch their requests to the leader in the
//! same way. On a slow path the rounds overlap.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use litek8s_store::Revision;
use openraft::ReadPolicy;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Lead, RETRY, Replica};
use crate::error::ReadError;
use crate::message::Request;
use crate::paths::is_quorum;
use crate::runtime::spawn;

/// How long a round may take under one leader. After that, the reads that wait for it start another one.
const ROUND: Duration = Duration::from_secs(10);
/// How long the next round waits for the one in progress.
const MAX_ROUND_DELAY: Duration = Duration::from_millis(100);

/// Whether a round is in progress, and the reads that wait for the next one.
#[derive(Default)]
pub(super) struct Rounds {
    state: Mutex<State>,
    /// Whether this server has, since it started, applied everything that was acknowledged before the start.
    pub(super) caught_up: AtomicBool,
    /// Whether an earlier call of [`Replica::caught_up`] found no leader, so that later calls do not wait for one.
    gave_up: AtomicBool,
}

#[derive(Default)]
struct State {
    running: bool,
    waiting: Vec<oneshot::Sender<Option<u64>>>,
}

impl Rounds {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Joins the next round. The flag says whether the caller has to run the rounds.
    fn join(&self) -> (oneshot::Receiver<Option<u64>>, bool) {
        let (sender, answer) = oneshot::channel();
        let mut state = self.lock();
        state.waiting.push(sender);
        (answer, !std::mem::replace(&mut state.running, true))
    }

    /// The reads that a round starting now will answer. If there are none, the rounds end.
    fn begin(&self) -> Vec<oneshot::Sender<Option<u64>>> {
        let mut state = self.lock();
        state.running = !state.waiting.is_empty();
        std::mem::take(&mut state.waiting)
    }
}

impl Replica {
    /// Waits until this server has applied everything that was acknowledged anywhere in the cluster before this call,
    /// and returns the revision that it has then.
    pub async fn read_barrier(&self) -> Result<Revision, ReadError> {
        let deadline = Instant::now() + self.inner.patience;
        loop {
            let Some(lead) = self.lead(deadline).await else {
                return Err(ReadError::NoLeader(self.reason()));
            };
            // The only voter acknowledges every write itself, and publishes it before.
            if matches!(lead, Lead::Own(_)) && self.inner.sole_voter.load(Ordering::SeqCst) {
                return Ok(self.inner.published.view().revision());
            }
            if let Ok(Some(index)) = timeout_at(deadline, self.read_index()).await
                && self.reaches(index, deadline).await
            {
                return Ok(self.inner.published.view().revision());
            }
            sleep(RETRY).await;
        }
    }

    /// Waits until this server has applied everything that was acknowledged before it started. Returns whether it may
    /// answer reads of any revision.
    ///
    /// After a start, a server has the state of its last snapshot until a leader tells it which entries of its log are
    /// committed. That state may be much older than what the server showed before the start. If no leader is heard from
    /// within `patience`, a voter answers with that state nevertheless, until there is a leader. A server that is still
    /// joining has no state to show, so this returns false.
    pub async fn caught_up(&self, patience: Duration) -> bool {
        let Rounds { caught_up, gave_up, .. } = &self.inner.rounds;
        if caught_up.load(Ordering::Relaxed) {
            return true;
        }
        let in_touch = || self.status().in_touch;
        if in_touch() || !gave_up.load(Ordering::Relaxed) {
            let mut barrier = pin!(self.read_barrier());
            let seen = loop {
                match timeout(patience, &mut barrier).await {
                    Ok(read) => break read.is_ok(),
                    // There is a leader, and its entries are on their way.
                    Err(_) if in_touch() => {}
                    Err(_) => break false,
                }
            };
            if seen {
                caught_up.store(true, Ordering::Relaxed);
                return true;
            }
        }
        let alone = !in_touch();
        gave_up.store(alone, Ordering::Relaxed);
        let status = self.status();
        alone && status.voters.contains(&status.node)
    }

    /// The index that has to be applied for a read that starts now, from the next round; `None` if the round failed.
    pub(super) async fn read_index(&self) -> Option<u64> {
        let (answer, first) = self.inner.rounds.join();
        if first {
            // Spawned as a task, because the read that runs the rounds may be dropped while others wait.
            drop(spawn(self.clone().run_rounds()));
        }
        answer.await.ok().flatten()
    }

    async fn run_rounds(self) {
        loop {
            let waiting = self.inner.rounds.begin();
            if waiting.is_empty() {
                break;
            }
            let replica = self.clone();
            let mut round = Box::pin(async move {
                let index = timeout(ROUND, replica.round()).await.ok().flatten();
                for sender in waiting {
                    // The receiver may have been dropped.
                    let _ = sender.send(index);
                }
            });
            if timeout(MAX_ROUND_DELAY, &mut round).await.is_err() {
                drop(spawn(round));
            }
        }
    }

    async fn round(&self) -> Option<u64> {
        match self.lead(Instant::now() + ROUND).await? {
            Lead::Own(term) => {
                let network = &self.inner.network;
                let before = network.followers().requests();
                let confirmed = self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
                // openraft also counts answers that no follower gave: see `prefixes`.
                let is_real =
                    is_quorum(&network.voters(), |id| network.followers().confirms(id, term, before));
                confirmed
                    .ok()
                    .filter(|_| is_real && self.elected_term() == Some(term))
                    .map(|confirmed| confirmed.read_log_id().index())
            }
            Lead::Other(leader) => tokio::select! {
                biased;
                asked = self.inner.network.ask(&leader, &Request::ReadIndex, ROUND) => asked.ok()?.number().ok(),
                () = self.leads_no_more(&leader) => None,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_arrives_during_a_round_waits_for_the_next() {
        let rounds = Rounds::default();
        let (mut early, first) = rounds.join();
        assert!(first);
        let answered = rounds.begin();
        let (mut late, second) = rounds.join();
        let (mut later, third) = rounds.join();
        assert!(!second && !third, "one runs the rounds");
        answered.into_iter().for_each(|sender| sender.send(Some(1)).unwrap());
        assert_eq!(early.try_recv(), Ok(Some(1)));
        assert!(late.try_recv().is_err() && later.try_recv().is_err());
        assert_eq!(rounds.begin().len(), 2, "they share the next");
        assert!(rounds.begin().is_empty());
        assert!(rounds.join().1, "whoever comes after the last runs them again");
    }
}
