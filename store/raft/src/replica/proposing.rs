//! Proposals, which change the state: the leader appends them to its log, and other servers forward them to the leader.

use std::sync::Arc;

use litek8s_store::{Command, Entry, Outcome, Rejection};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ClientWriteError;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Lead, RETRY, Replica};
use crate::error::{DISK_FULL, ProposeError};
use crate::message::{Forwarded, Request, SentAway, read_forwarded};
use crate::peer::Peer;
use crate::types::Proposal;

impl Replica {
    /// Proposes a command. When this returns an outcome, the change is durable in the cluster and visible in this
    /// replica.
    ///
    /// With `bound_term` the change is made only while this server leads in that term; otherwise it is rejected as
    /// fenced. If the future is dropped, the change may still be made. While disks are nearly full, a change that makes
    /// the state larger is refused: see [`ProposeError::is_out_of_space`].
    pub async fn propose(&self, command: Command, bound_term: Option<u64>) -> Result<Outcome, ProposeError> {
        self.submit(command, bound_term, false).await
    }

    /// Like [`Replica::propose`] at the leader of `term`, but also on nearly full disks. This is for the bounded set of
    /// objects without which a server cannot work.
    pub async fn propose_essential(&self, command: Command, term: u64) -> Result<Outcome, ProposeError> {
        self.submit(command, Some(term), true).await
    }

    async fn submit(
        &self,
        command: Command,
        bound_term: Option<u64>,
        essential: bool,
    ) -> Result<Outcome, ProposeError> {
        // The others could commit it, but this server could not apply it, and so not answer.
        if self.inner.log.is_full() {
            return Err(ProposeError::NotApplied(DISK_FULL.to_owned()));
        }
        let ticket = self.inner.proposer.ticket();
        let proposal = Proposal(Arc::new(Entry {
            session: self.inner.proposer.session,
            sequence: ticket.sequence,
            acknowledged: ticket.acknowledged,
            bound_term,
            command,
        }));
        let deadline = Instant::now() + self.inner.patience;
        let mut possible = false;
        loop {
            let Some(lead) = self.lead(deadline).await else {
                let reason = self.reason();
                return Err(if possible {
                    ProposeError::Unknown(reason)
                } else {
                    ProposeError::NotApplied(reason)
                });
            };
            let forwarded = match lead {
                Lead::Own(term) => {
                    if !possible && bound_term.is_some_and(|bound| bound != term) {
                        return Ok(Outcome::Rejected(Rejection::Fenced));
                    }
                    self.append(&proposal, essential, deadline).await?
                }
                // The proposer led the term that it is bound to, and another server leads now.
                Lead::Other(_) if !possible && bound_term.is_some() => {
                    return Ok(Outcome::Rejected(Rejection::Fenced));
                }
                // Boxed, so that the future of every proposal does not have the size of a call to another server.
                Lead::Other(leader) => Box::pin(self.forward(&leader, &proposal, deadline)).await,
            };
            match forwarded {
                // Without `bound_term`, a fenced outcome means that the store has forgotten the outcome of this
                // proposal, because too many others came after it.
                Forwarded::Applied(_, Outcome::Rejected(Rejection::Fenced)) if bound_term.is_none() => {
                    return Err(ProposeError::Unknown(
                        "the result was no longer available when the answer arrived".to_owned(),
                    ));
                }
                Forwarded::Applied(index, outcome) => {
                    self.applied_index(index, deadline).await?;
                    self.bound_log().await;
                    return Ok(outcome);
                }
                Forwarded::NotLeading => {}
                Forwarded::Refused(why) if possible => return Err(ProposeError::Unknown(why)),
                Forwarded::Refused(why) => return Err(ProposeError::NotApplied(why)),
                // Repeating the proposal is safe: the store applies each session and sequence number once.
                Forwarded::Unknown(_) => possible = true,
            }
            sleep(RETRY).await;
        }
    }

    /// Appends a proposal to the log of this server, which was the leader when the caller looked.
    async fn append(
        &self,
        proposal: &Proposal,
        essential: bool,
        deadline: Instant,
    ) -> Result<Forwarded, ProposeError> {
        if self.is_behind() {
            return Ok(Forwarded::NotLeading);
        }
        if !essential && let Err(why) = self.admit(&proposal.0.command) {
            return Ok(Forwarded::Refused(why));
        }
        if !self.holds_lease() {
            return Ok(Forwarded::NotLeading);
        }
        let write = self.inner.batches.write(&self.inner.raft, proposal.clone());
        match timeout_at(deadline, write).await {
            Ok(Ok(Ok(written))) => match written.response.0 {
                Some(outcome) => Ok(Forwarded::Applied(written.log_id.index, outcome)),
                None => Err(ProposeError::Unknown("an entry without outcome".to_owned())),
            },
            Ok(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => Ok(Forwarded::NotLeading),
            Ok(Ok(Err(error @ ClientWriteError::LogEntryDiscarded(_)))) => {
                Ok(Forwarded::Unknown(error.to_string()))
            }
            Ok(Ok(Err(error))) => Err(ProposeError::NotApplied(error.to_string())),
            Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
            Err(_) if self.inner.log.blocked().is_some() => Err(ProposeError::Unknown(self.reason())),
            Err(_) => Err(ProposeError::Unknown(self.timeout_reason())),
        }
    }

    /// Whether too much of the log waits for the disk. More entries would only fill the memory, so proposals are
    /// refused and clients have to retry.
    pub(super) fn is_behind(&self) -> bool {
        self.inner.log.unwritten() > self.inner.snapshot_bytes
    }

    /// Forwards a proposal, and waits for as long as that server leads. A repetition would be answered no sooner.
    async fn forward(&self, leader: &Peer, proposal: &Proposal, deadline: Instant) -> Forwarded {
        let request = Request::Propose(Entry::clone(&proposal.0));
        let left = deadline.saturating_duration_since(Instant::now());
        let asked = tokio::select! {
            // Polled in order, so that a simulation is deterministic.
            biased;
            asked = self.inner.network.ask(leader, &request, left) => asked,
            // The proposal can be repeated at the next leader.
            () = self.leads_no_more(leader) => Err(std::io::Error::other("another server leads")),
        };
        let read = asked.and_then(|mut from| read_forwarded(&mut from).map_err(std::io::Error::other));
        read.unwrap_or_else(|error| match error.get_ref().is_some_and(|error| error.is::<SentAway>()) {
            true => Forwarded::NotLeading,
            false => Forwarded::Unknown(error.to_string()),
        })
    }

    /// Waits until this server has applied the entry at `index`, so that the proposer can read its own write here.
    async fn applied_index(&self, index: u64, deadline: Instant) -> Result<(), ProposeError> {
        let late = || {
            ProposeError::Unknown("the write was applied, but did not reach this server in time".to_owned())
        };
        self.reaches(index, deadline).await.then_some(()).ok_or_else(late)
    }

    /// Waits until this server knows of another leader, or of none.
    pub(super) async fn leads_no_more(&self, leader: &Peer) {
        let mut metrics = self.inner.raft.metrics();
        while metrics.borrow_watched().current_leader == Some(leader.id) {
            if metrics.changed().await.is_err() {
                break;
            }
        }
    }

    /// Bounds the size of the log by bytes: once it has grown by enough, older entries are purged and a snapshot is
    /// requested. A count of entries alone would let large entries fill the disk. For a large state the limit is half
    /// the size of its snapshot; with a lower one, the disk would write more snapshots than client data.
    pub(super) async fn bound_log(&self) {
        let most = self.inner.snapshot_bytes.max(self.inner.snapshots.size() / 2);
        if self.inner.log.take_grown(most) {
            // These fail only when openraft has stopped, which the next proposal reports.
            if let Some(upto) = self.inner.log.beyond(most) {
                let _ = Box::pin(self.inner.raft.trigger().purge_log(upto)).await;
            }
            let _ = Box::pin(self.snapshot()).await;
        }
    }
}
