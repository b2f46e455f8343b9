//! What the executor asks of a controller, and what it gives to one.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use litek8s_machinery::status::{Reason, Status};
use litek8s_store::{self as store, Command, ObjectKey, Rejection, View};
use litek8s_workloads::{Change, Failure, Index};

use super::lifecycle::Uids;
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::api::registry::Table;

/// How many proposals of one sync are in flight; they share the log's syncs.
const MAX_PROPOSALS: usize = 32;

/// A controller. All of its methods run on the executor's task and must not block; it waits only in its [`Writes`].
pub(super) trait Controller: Send {
    /// Its name in logs.
    fn name(&self) -> &'static str;

    /// Queues all of its keys and forgets what it has derived from changes: at the start, and when changes were missed.
    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue);

    /// Queues the keys that a change of any object concerns. The view may be newer than the change.
    fn on_change(&mut self, cx: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue);

    /// Queues the keys that wait for the content of aggregated API servers.
    fn on_backend_change(&mut self, _cx: &Context<'_>, _queue: &mut WorkQueue) {}

    /// Takes a time up to now in which this server could store nothing.
    fn on_stall(&mut self, _stall: Duration) {}

    /// Decides on a key. The view has all writes of the key's earlier syncs, and no two syncs of a key overlap.
    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work;

    /// The writes that report a failure in the object's status.
    fn on_failure(&mut self, _cx: &Context<'_>, _key: &ObjectKey, _failure: &Failure) -> Option<Writes> {
        None
    }
}

/// The state of the cluster at one revision.
pub(super) struct Context<'a> {
    pub(super) api: &'a Arc<Api>,
    /// The leader's term, to which every write is bound.
    pub(super) term: u64,
    pub(super) view: &'a View,
    /// The served resources.
    pub(super) table: &'a Table,
    pub(super) index: &'a Index,
    pub(super) uids: &'a Uids,
    /// The trusted CAs, in PEM.
    pub(super) ca: &'a str,
    pub(super) now: Timestamp,
}

/// The writes of one sync. They take one of the controller's slots.
pub(super) type Writes = BoxFuture<'static, Outcome>;

/// What a key needs.
#[derive(Default)]
pub(super) struct Work {
    pub(super) writes: Option<Writes>,
    /// When to sync the key again, even if nothing changes.
    pub(super) requeue_at: Option<Timestamp>,
}

impl Work {
    pub(super) fn writing(writes: impl Future<Output = Outcome> + Send + 'static) -> Self {
        Self { writes: Some(Box::pin(writes)), requeue_at: None }
    }

    /// Proposes commands to the store, without admission or validation.
    pub(super) fn proposing(cx: &Context<'_>, commands: Vec<Command>) -> Self {
        if commands.is_empty() {
            return Self::default();
        }
        let (api, term) = (cx.api.clone(), cx.term);
        let proposals =
            futures::stream::iter(commands).map(move |command| propose(api.clone(), term, command));
        let outcomes = proposals.buffer_unordered(MAX_PROPOSALS);
        Self::writing(outcomes.fold(Outcome::Done, |worst, next| std::future::ready(worst.worse(next))))
    }
}

/// Proposes one command to the store.
pub(super) async fn propose(api: Arc<Api>, term: u64, command: Command) -> Outcome {
    match api.replica.propose(command, Some(term)).await {
        Ok(store::Outcome::Rejected(rejection @ (Rejection::Claimed { .. } | Rejection::Malformed(_)))) => {
            Outcome::failed(rejection)
        }
        Ok(store::Outcome::Rejected(_)) => Outcome::Requeue,
        Ok(_) => Outcome::Done,
        Err(error) => Outcome::failed(error),
    }
}

/// How the writes of a sync have ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// A conflict or a temporary error. The key is synced again after its backoff, or with its next change.
    Requeue,
    /// As `Requeue`, and the failure is logged and reported.
    Failed(Failure),
}

impl Outcome {
    pub(super) fn failed(error: impl std::fmt::Display) -> Self {
        Self::Failed(Failure { reason: "FailedUpdate", message: error.to_string() })
    }

    /// The outcome of an update through the API. An object that is gone needs none.
    pub(super) fn of_update(result: Result<(), Status>) -> Self {
        match result {
            Err(status) if is_transient(&status) => Self::Requeue,
            Err(status) if status.reason != Reason::NotFound => Self::failed(status.message),
            Ok(()) | Err(_) => Self::Done,
        }
    }

    /// The outcome of two writes together.
    pub(super) fn worse(self, other: Self) -> Self {
        match (self, other) {
            (failed @ Self::Failed(_), _) | (_, failed @ Self::Failed(_)) => failed,
            (Self::Done, Self::Done) => Self::Done,
            (Self::Done | Self::Requeue, Self::Done | Self::Requeue) => Self::Requeue,
        }
    }
}

/// Whether a write has lost a race or found the server busy, and was not refused for what it says.
pub(super) fn is_transient(status: &Status) -> bool {
    matches!(
        status.reason,
        Reason::Conflict | Reason::ServerTimeout | Reason::Timeout | Reason::ServiceUnavailable
    )
}
