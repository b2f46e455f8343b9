//! Hands proposals to Raft in batches.
//!
//! Much of the cost of a write is paid once per batch: waking the threads of Raft and of the log, the sync, and copying the
//! shared nodes of the store's maps. So a proposer first yields to the tasks that are ready, which may propose too. There
//! is no timer: on an idle server a proposal goes out at once, and batches grow with the load.

use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::StreamExt;
use openraft::Raft;
use openraft::errors::Fatal;
use openraft::raft::WriteResult;
use tokio::sync::oneshot;

use crate::machine::Machine;
use crate::runtime::spawn;
use crate::types::{Proposal, TypeConfig};

/// Raft's answer to one proposal.
pub(super) type Written = Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>;

type Waiting = Vec<(Proposal, oneshot::Sender<Written>)>;

/// The proposals that wait for the next batch.
#[derive(Default)]
pub(super) struct Batches(Mutex<Waiting>);

impl Batches {
    /// Appends a proposal to the log, and waits until it is applied or refused.
    ///
    /// The first proposer that continues submits for all, so a thread that is busy for long holds up no other.
    pub(super) async fn write(&self, raft: &Raft<TypeConfig, Machine>, proposal: Proposal) -> Written {
        let answer = self.join(proposal);
        tokio::task::yield_now().await;
        let batch = self.take();
        if !batch.is_empty() {
            // Spawned as a task, because this proposer may be dropped while the others wait.
            drop(spawn(submit(raft.clone(), batch)));
        }
        answer.await.unwrap_or(Err(Fatal::Stopped))
    }

    fn join(&self, proposal: Proposal) -> oneshot::Receiver<Written> {
        let (sender, answer) = oneshot::channel();
        self.lock().push((proposal, sender));
        answer
    }

    /// The next batch. It leaves out proposals that were given up, which may have been long ago.
    fn take(&self) -> Waiting {
        let mut batch = std::mem::take(&mut *self.lock());
        batch.retain(|(_, sender)| !sender.is_closed());
        batch
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn submit(raft: Raft<TypeConfig, Machine>, batch: Waiting) {
    let (proposals, senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    let submitted = raft.client_write_many(proposals, openraft::raft::WriteOption::default()).await;
    // Without a quorum the answers may never come, and this task must not keep Raft running.
    drop(raft);
    let mut answers = match submitted {
        Ok(answers) => answers,
        Err(fatal) => {
            return senders.into_iter().for_each(|sender| drop(sender.send(Err(fatal.clone()))));
        }
    };
    for sender in senders {
        let Some(answer) = answers.next().await else { return };
        // The proposer may have stopped waiting.
        let _ = sender.send(answer);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use litek8s_store::{Command, Entry};

    use super::*;

    #[test]
    fn a_batch_has_the_proposals_that_are_still_wanted_in_their_order() {
        let batches = Batches::default();
        let [_first, second, _third] = [1, 2, 3].map(|sequence| {
            let command = Command::Batch(Vec::new());
            let entry = Entry { session: 1, sequence, acknowledged: 0, bound_term: None, command };
            batches.join(Proposal(Arc::new(entry)))
        });
        drop(second);
        let sequences: Vec<u64> = batches.take().iter().map(|(proposal, _)| proposal.0.sequence).collect();
        assert_eq!(sequences, [1, 3]);
        assert!(batches.take().is_empty());
    }
}
