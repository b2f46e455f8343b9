//! Shortens the history of this server's store. That limits what its clients can ask for, never what is applied, so it
//! needs no entry in the log.

use std::collections::BTreeSet;

use litek8s_store::{GroupResource, Revision};

use super::Replica;
use crate::machine::lock;

/// The most events that are dropped while entries wait to be applied.
const BATCH: usize = 256;

impl Replica {
    /// Drops the events up to `revision`, as far as [`litek8s_store::Store::expire_history`] does.
    pub async fn expire_history(&self, revision: Revision) {
        while self.expire_batch(revision) == BATCH {
            tokio::task::yield_now().await;
        }
    }

    fn expire_batch(&self, revision: Revision) -> usize {
        let mut state = lock(&self.inner.state);
        let dropped = state.store.expire_history(revision, BATCH);
        if dropped > 0 {
            self.inner.published.publish(state.store.view(), state.applied);
        }
        dropped
    }

    /// Frees what is kept about other resources than these, once they have no objects, events or subscribers.
    pub fn forget_resources_except(&self, served: &BTreeSet<GroupResource>) {
        self.inner.published.forget_resources_except(served);
        lock(&self.inner.state).store.forget_resources_except(served);
    }
}
