//! Runs the scheduler, the volume binder and the controller of standby copies on the leader. All decisions are those of `litek8s_scheduler`; this loop
//! feeds it the store's history and executes its tasks in parallel.

mod execute;
mod read;
mod standbys;

use std::sync::Arc;
use std::time::Duration;

use litek8s_scheduler::{
    Attempt, Binder, Change, CsiKind, Item, Key, Kind, LocalPath, Outcome, Scheduler, StandbyItem,
};
use litek8s_store::{Event, EventKind, Expired, GroupResource, Object, Revision, View};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::coalescing::Coalescing;
use crate::decoding;
use crate::options::ControllerOptions;
use execute::Executor;
use read::{read, read_all, read_local_path_config};
use standbys::LazyStandbys;

/// How many of the scheduler's tasks are in flight; their writes share log entries.
const MAX_ATTEMPTS: usize = 64;
/// How many of the binder's tasks are in flight. Those for the same free volume conflict, so more would not help.
const MAX_ITEMS: usize = 8;
/// How many decisions are made before the store is read again and other async tasks get their turn.
const BATCH: usize = 32;
/// How many changes are read from the history at a time.
const CHANGES: usize = 1000;

/// The parts that the command line leaves switched on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    schedules: bool,
    local_path: LocalPath,
}

impl Settings {
    pub(crate) fn new(options: &ControllerOptions) -> Self {
        let local_path = if options.disable_local_storage { LocalPath::External } else { LocalPath::BuiltIn };
        Self { schedules: !options.disable_scheduler, local_path }
    }
}

/// Schedules pods and binds volumes until `over`. Every write is bound to `term`.
pub(crate) async fn run(api: Arc<Api>, settings: Settings, term: u64, over: CancellationToken) {
    let executor = Arc::new(Executor::new(api.clone(), term));
    let work = async {
        while Session::list(&api.replica.view(), settings, executor.clone()).follow(&api).await.is_err() {
            tracing::warn!(
                "failed to keep up with the store's history; the scheduler lists all objects again"
            );
        }
    };
    over.run_until_cancelled(work).await;
}

/// The work from one list of all objects on, as long as the history reaches back to what was last read.
struct Session {
    scheduler: Option<Scheduler>,
    binder: Binder,
    standbys: LazyStandbys,
    /// The revision up to which changes were applied.
    cursor: Revision,
    started: Instant,
    executor: Arc<Executor>,
    attempts: JoinSet<(Attempt, Outcome)>,
    items: JoinSet<(Item, Outcome)>,
    standby_items: JoinSet<(StandbyItem, Outcome)>,
}

impl Session {
    fn list(view: &View, settings: Settings, executor: Arc<Executor>) -> Self {
        let mut session = Self {
            scheduler: settings.schedules.then(|| Scheduler::new(settings.local_path)),
            binder: Binder::new(settings.local_path),
            standbys: LazyStandbys::new(settings.local_path),
            cursor: view.revision(),
            started: Instant::now(),
            executor,
            attempts: JoinSet::new(),
            items: JoinSet::new(),
            standby_items: JoinSet::new(),
        };
        read_all(view, &mut |change| session.apply(change));
        for &kind in CsiKind::ALL {
            let (group, plural) = kind.resource();
            for object in view.list(&GroupResource::new(group, plural), None) {
                session.apply_csi(kind, object, true);
            }
        }
        session
    }

    /// Works until the store shuts down or the history has moved on.
    async fn follow(mut self, api: &Api) -> Result<(), Expired> {
        let mut applied = Coalescing::new(api.replica.applied());
        let (mut attempt, mut item, mut standby) = (None, None, None);
        loop {
            applied.mark_seen();
            if let Err(expired) = self.catch_up(&api.replica.view()) {
                // The next list must show the bindings that are in flight, or their room would be given twice.
                self.attempts.join_all().await;
                self.items.join_all().await;
                self.standby_items.join_all().await;
                return Err(expired);
            }
            // Only now, when the changes that a task has made are applied, may its outcome be.
            let now = self.started.elapsed();
            if let (Some(scheduler), Some((id, outcome))) = (&mut self.scheduler, attempt.take()) {
                scheduler.finish(&id, outcome, now);
            }
            if let Some((id, outcome)) = item.take() {
                self.binder.finish(id, outcome, now);
            }
            if let (Some(standbys), Some((id, outcome))) = (&mut self.standbys.controller, standby.take()) {
                standbys.finish(id, outcome, now);
            }
            self.start_tasks(now, api.clock.now());
            let (due, started) = (self.next_due(), self.started);
            let is_writing =
                !self.attempts.is_empty() || !self.items.is_empty() || !self.standby_items.is_empty();
            tokio::select! {
                changed = applied.changed(is_writing) => if changed.is_err() { return Ok(()) },
                Some(joined) = self.attempts.join_next() => attempt = unwind(joined),
                Some(joined) = self.items.join_next() => item = unwind(joined),
                Some(joined) = self.standby_items.join_next() => standby = unwind(joined),
                () = async { match due {
                    Some(due) if due <= now => tokio::task::yield_now().await,
                    Some(due) => tokio::time::sleep_until(started + due).await,
                    None => std::future::pending().await,
                } } => {}
            }
        }
    }

    fn catch_up(&mut self, view: &View) -> Result<(), Expired> {
        loop {
            let events = view.events_after(self.cursor, CHANGES)?;
            let Some(last) = events.last() else {
                self.standbys.start_if_needed(view);
                return Ok(());
            };
            self.cursor = last.revision;
            for event in &events {
                let exists = event.kind != EventKind::Deleted;
                self.standbys.apply_lease(&event.object, exists);
                let GroupResource { group, resource } = &event.object.key.resource;
                if let Some(kind) = Kind::of_resource(group, resource).filter(|kind| matters(*kind, event)) {
                    self.apply(&read(kind, &event.object, exists));
                } else if let Some(kind) = CsiKind::of_resource(group, resource) {
                    self.apply_csi(kind, &event.object, exists);
                } else if let Some(change) = read_local_path_config(&event.object, exists) {
                    self.apply(&change);
                }
            }
        }
    }

    fn apply(&mut self, change: &Change) {
        self.scheduler.iter_mut().for_each(|scheduler| scheduler.apply(change));
        self.binder.apply(change);
        self.standbys.apply(change);
    }

    fn apply_csi(&mut self, kind: CsiKind, object: &Object, exists: bool) {
        let Some(scheduler) = &mut self.scheduler else { return };
        let key = Key { namespace: object.key.namespace.clone(), name: object.key.name.clone() };
        match Change::parse_csi(kind, key, exists.then(|| decoding::stored_json(object)).as_deref()) {
            Ok(change) => scheduler.apply(&change),
            Err(error) => {
                tracing::warn!(key = %object.key, %error, "failed to read an object for scheduling, ignoring its content");
            }
        }
    }

    fn start_tasks(&mut self, now: Duration, time: jiff::Timestamp) {
        for _ in 0..BATCH {
            if self.attempts.len() < MAX_ATTEMPTS
                && let Some(task) = self.scheduler.as_mut().and_then(|scheduler| scheduler.next_task(now))
            {
                self.attempts.spawn(self.executor.clone().for_scheduler(task));
            }
            if self.items.len() < MAX_ITEMS
                && let Some(task) = self.binder.next_task(now)
            {
                self.items.spawn(self.executor.clone().for_binder(task));
            }
            if self.standby_items.len() < MAX_ITEMS
                && let Some(task) = self.standbys.controller.as_mut().and_then(|it| it.next_task(now, time))
            {
                self.standby_items.spawn(self.executor.clone().for_binder(task));
            }
        }
    }

    /// When a further task may start, if nothing changes and none ends.
    fn next_due(&self) -> Option<Duration> {
        let scheduler = self.scheduler.as_ref().filter(|_| self.attempts.len() < MAX_ATTEMPTS);
        let binder = self.binder.next_due().filter(|_| self.items.len() < MAX_ITEMS);
        let standbys = self.standbys.controller.as_ref().filter(|_| self.standby_items.len() < MAX_ITEMS);
        let standbys = standbys.and_then(|standbys| standbys.next_due());
        scheduler.and_then(Scheduler::next_due).into_iter().chain(binder).chain(standbys).min()
    }
}

/// Of a controller only the selector is read, so a change of its status, which is frequent, is not parsed.
fn matters(kind: Kind, event: &Event) -> bool {
    let is_controller = matches!(kind, Kind::ReplicaSet | Kind::StatefulSet | Kind::ReplicationController);
    let has_same_spec =
        event.previous.as_ref().is_some_and(|it| it.meta.generation == event.object.meta.generation);
    !(is_controller && event.kind == EventKind::Modified && has_same_spec)
}

/// Passes a task's panic on, so that the whole loop starts again instead of waiting for that task for ever.
fn unwind<T>(joined: Result<T, tokio::task::JoinError>) -> Option<T> {
    match joined.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(ended) => Some(ended),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_cancelled)) => None,
    }
}
