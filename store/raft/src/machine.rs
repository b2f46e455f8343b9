//! openraft's state machine: applies committed entries to the store, and publishes views of the store to readers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use litek8s_store::{GroupResource, Limits, Outcome, Revision, View};
use openraft::OptionalSend;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::sync::watch;

use crate::config::Flushing;
use crate::disk::{RETRY, is_full, is_transient};
use crate::signal::Signal;
use crate::snapshot::{SnapshotFile, Snapshots, State};
use crate::types::{Answer, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// How long to wait before a failed snapshot is tried again.
const AGAIN: Duration = Duration::from_secs(10);
/// How long no other snapshot is begun after one that did not fit on the disk.
const FULL: Duration = Duration::from_secs(2);
/// The most entries that are applied before a new view is published, which bounds how long their proposers wait.
const BATCH: usize = 256;

/// The part of the state machine that readers see.
pub(crate) struct Published {
    view: RwLock<View>,
    revision: watch::Sender<Revision>,
    /// The resources that have been subscribed to.
    resources: RwLock<BTreeMap<GroupResource, Subscribers>>,
    /// The index of the last entry applied, plus one; 0 if none was. Whoever reads it finds that entry in `view`.
    applied: AtomicU64,
}

/// Those who wait for changes to the objects of one resource.
#[derive(Clone)]
pub(crate) struct Subscribers {
    /// The revision of the last change.
    pub(crate) revision: watch::Sender<Revision>,
    pub(crate) signal: Signal,
}

impl Subscribers {
    fn wake(&self, revision: Revision) {
        if raise(&self.revision, revision) {
            self.signal.raise();
        }
    }
}

impl Published {
    fn new(view: View, applied: Option<LogId>) -> Self {
        Self {
            revision: watch::Sender::new(view.revision()),
            resources: RwLock::default(),
            view: RwLock::new(view),
            applied: AtomicU64::new(count(applied)),
        }
    }

    pub(crate) fn applied(&self) -> Option<u64> {
        self.applied.load(Ordering::Acquire).checked_sub(1)
    }

    pub(crate) fn view(&self) -> View {
        self.view.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn revision(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    pub(crate) fn subscribers(&self, resource: &GroupResource) -> Subscribers {
        let mut resources = self.resources.write().unwrap_or_else(PoisonError::into_inner);
        let none = || Subscribers {
            revision: watch::Sender::new(self.view().revision()),
            signal: Signal::default(),
        };
        resources.entry(resource.clone()).or_insert_with(none).clone()
    }

    /// Removes the entries of other resources than these that have no subscriber.
    pub(crate) fn forget_resources_except(&self, served: &BTreeSet<GroupResource>) {
        let mut resources = self.resources.write().unwrap_or_else(PoisonError::into_inner);
        // The signal first: whoever is about to subscribe to `revision` still has a clone of it.
        resources.retain(|resource, Subscribers { revision, signal }| {
            served.contains(resource) || signal.is_shared() || revision.receiver_count() > 0
        });
    }

    /// The caller holds the lock of the state, so that views are published in order.
    pub(crate) fn publish(&self, view: View, applied: Option<LogId>) {
        let before = {
            let mut present = self.view.write().unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *present, view.clone()).revision()
        };
        // After the view: a linearizable read takes the view as soon as it sees this index.
        self.applied.store(count(applied), Ordering::Release);
        raise(&self.revision, view.revision());
        let resources = self.resources.read().unwrap_or_else(PoisonError::into_inner);
        match view.events_after(before, usize::MAX) {
            Ok(events) => {
                let changed = events.iter().filter_map(|event| resources.get(&event.object.key.resource));
                changed.for_each(|subscribers| subscribers.wake(view.revision()));
            }
            // After a snapshot of another server the events are unknown, so every resource may have changed.
            Err(_) => resources.values().for_each(|subscribers| subscribers.wake(view.revision())),
        }
    }
}

/// Wakes the subscribers if the revision is a new one, and returns whether it is.
fn raise(sender: &watch::Sender<Revision>, revision: Revision) -> bool {
    sender.send_if_modified(|present| std::mem::replace(present, revision) != revision)
}

fn count(applied: Option<LogId>) -> u64 {
    applied.map_or(0, |id| id.index + 1)
}

pub(crate) fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The state machine of openraft.
pub(crate) struct Machine {
    /// Dropped with the machine, so that a [`Builder`] notices its end.
    alive: Arc<()>,
    /// Shared with the replica, which shortens the history.
    state: Arc<Mutex<State>>,
    published: Arc<Published>,
    snapshots: Arc<Snapshots>,
    limits: Limits,
    flushing: Flushing,
    /// A snapshot of up to this many bytes is small, and is written whenever openraft's policy asks for one.
    small: u64,
}

impl Machine {
    pub(crate) fn new(
        state: State,
        snapshots: Snapshots,
        limits: Limits,
        flushing: Flushing,
        small: u64,
    ) -> Self {
        Self {
            alive: Arc::default(),
            published: Arc::new(Published::new(state.store.view(), state.applied)),
            state: Arc::new(Mutex::new(state)),
            snapshots: Arc::new(snapshots),
            limits,
            flushing,
            small,
        }
    }

    pub(crate) fn published(&self) -> Arc<Published> {
        self.published.clone()
    }

    pub(crate) fn state(&self) -> Arc<Mutex<State>> {
        self.state.clone()
    }

    pub(crate) fn snapshots(&self) -> Arc<Snapshots> {
        self.snapshots.clone()
    }

    /// Publishes the new view before it answers the proposers, so that a client with an answer can read its own write.
    fn publish(&self, answers: &mut Vec<(ApplyResponder<TypeConfig>, Option<Outcome>)>) {
        let state = lock(&self.state);
        self.published.publish(state.store.view(), state.applied);
        drop(state);
        for (responder, outcome) in answers.drain(..) {
            responder.send(Answer(outcome));
        }
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = lock(&self.state);
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        let mut unseen = 0;
        loop {
            let next = match Pin::new(&mut entries).next().now_or_never() {
                Some(next) => next,
                None => {
                    self.publish(&mut answers);
                    entries.next().await
                }
            };
            let Some(next) = next else { break };
            let (entry, responder) = next?;
            let outcome = lock(&self.state).apply(entry.log_id, entry.payload);
            if let Some(responder) = responder {
                answers.push((responder, outcome));
            }
            unseen += 1;
            if unseen == BATCH {
                unseen = 0;
                self.publish(&mut answers);
                // A long replay must not block the thread for other tasks.
                tokio::task::yield_now().await;
            }
        }
        self.publish(&mut answers);
        Ok(())
    }

    /// openraft calls this after a number of log entries. That alone suffices only for a small state. A snapshot of a
    /// large state has to be requested with [`Snapshots::ask`], for example when the log has grown by enough bytes.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        let asked = self.snapshots.take_asked();
        let is_due = force || asked || self.snapshots.size() <= self.small;
        if is_due { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            state: lock(&self.state).clone(),
            snapshots: self.snapshots.clone(),
            flushing: self.flushing,
            machine: Arc::downgrade(&self.alive),
        }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        let (limits, witness) = (self.limits, lock(&self.state).witness);
        let installed = loop {
            let (snapshots, snapshot) = (self.snapshots.clone(), snapshot.clone());
            let installed = blocking(self.flushing, move || {
                let sent = snapshot.read(limits)?;
                let whole = sent.witness == witness;
                let state = sent.kept_by(witness, limits)?;
                snapshots.install(&state, whole.then_some(&snapshot))?;
                Ok(state)
            });
            match installed.await {
                // This ends with the replica, whose snapshots then refuse to be written.
                Err(error) if is_transient(&error) => {
                    tracing::warn!(%error, retry = true, "failed to install the leader's snapshot, retrying");
                    tokio::time::sleep(RETRY).await;
                }
                installed => break installed?,
            }
        };
        *lock(&self.state) = installed;
        self.publish(&mut Vec::new());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.current().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot of a copy of the state, while the machine applies further entries.
pub(crate) struct Builder {
    state: State,
    snapshots: Arc<Snapshots>,
    flushing: Flushing,
    machine: Weak<()>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    /// Repeats until the snapshot is written. An error would shut down openraft, although Raft can continue for a while
    /// without a snapshot.
    ///
    /// On a full disk it returns the previous snapshot instead, which openraft ignores. This copy of the state may
    /// never fit, and would keep a later one from being written after objects were deleted.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        loop {
            let (state, snapshots) = (self.state.clone(), self.snapshots.clone());
            match blocking(self.flushing, move || snapshots.save(&state)).await {
                Ok((meta, snapshot)) => return Ok(Snapshot { meta, snapshot }),
                Err(error) if is_full(&error) => {
                    tracing::warn!(%error, "failed to write a Raft snapshot; the log is kept until there is space");
                    tokio::time::sleep(FULL).await;
                    self.snapshots.ask();
                    let (meta, snapshot) = self.snapshots.current_or_empty();
                    return Ok(Snapshot { meta, snapshot });
                }
                Err(error) => tracing::warn!(
                    %error,
                    retry = true,
                    "failed to write a Raft snapshot, retrying"
                ),
            }
            tokio::time::sleep(AGAIN).await;
            if self.machine.strong_count() == 0 {
                return Err(io::Error::other("the replica has ended"));
            }
        }
    }
}

/// Runs blocking disk work on a thread of its own, so that the runtime's threads stay free. Simulations run it in
/// place.
pub(crate) async fn blocking<T: Send + 'static>(
    flushing: Flushing,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match flushing {
        Flushing::Inline | Flushing::Task => work(),
        Flushing::Thread => tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?,
    }
}

#[cfg(test)]
mod tests {
    use litek8s_store::Store;

    use super::*;
    use crate::log::Position;

    #[test]
    fn an_entry_counts_as_applied_only_once_the_view_has_it() {
        let published = Published::new(Store::default().view(), None);
        let applied = Some(Position { term: 1, index: 7 }.into());
        // While this lock is held, `publish` cannot put its view in place.
        let reader = published.view.read().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| published.publish(Store::default().view(), applied));
            std::thread::sleep(Duration::from_millis(100));
            let early = published.applied();
            drop(reader);
            assert_eq!(early, None);
        });
        assert_eq!(published.applied(), Some(7));
    }

    #[test]
    fn a_resource_is_forgotten_when_it_is_neither_served_nor_subscribed_to() {
        let published = Published::new(Store::default().view(), None);
        let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| GroupResource::new("", name));
        let listener = published.subscribers(&a).signal.listen();
        let receiver = published.subscribers(&b).revision.subscribe();
        drop((published.subscribers(&c), published.subscribers(&d)));
        let kept = || {
            published.forget_resources_except(&[c.clone()].into());
            published.resources.read().unwrap().keys().cloned().collect::<Vec<_>>()
        };
        assert_eq!(kept(), [a, b, c.clone()]);
        drop((listener, receiver));
        assert_eq!(kept(), std::slice::from_ref(&c));
    }
}
