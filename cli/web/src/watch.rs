//! One watch per kind. It works with whatever rights the user has: all namespaces or one, with or without `watch`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Event, Namespace, Node, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::ApiResource;
use kube::runtime::watcher;
use kube::{Client, Resource};
use litek8s_client::{Selector, try_watcher};
use litek8s_crds::VipAddress;
use litek8s_crds::policy::ClusterNetworkPolicy;
use litek8s_daemon::backoff::Retry;
use litek8s_doctor::inspect::request::Failure;
use litek8s_doctor::inspect::{Access, NodeStates, Snapshot, Update};
use tokio::task::JoinSet;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

/// How often a kind is tried again that is forbidden or absent, or listed if it may not be watched.
const POLL: Duration = Duration::from_secs(10);

/// Written by the watches, read by requests. The kinds that are not watched stay empty.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shared(Arc<Mutex<Snapshot>>);

impl Shared {
    /// The snapshot, with the current states of its nodes.
    pub(crate) fn read(&self) -> MutexGuard<'_, Snapshot> {
        let mut all = self.lock();
        all.states = NodeStates::new(&all.nodes[..], &all.leases[..], all.now);
        all
    }

    fn lock(&self) -> MutexGuard<'_, Snapshot> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Updates the field of one kind.
type Field = fn(&mut Snapshot, Update);

struct Kind {
    resource: ApiResource,
    namespaced: bool,
    field: Field,
}

fn namespaced<K: Resource<DynamicType = ()>>(field: Field) -> Kind {
    Kind { resource: ApiResource::erase::<K>(&()), namespaced: true, field }
}

fn global<K: Resource<DynamicType = ()>>(field: Field) -> Kind {
    Kind { namespaced: false, ..namespaced::<K>(field) }
}

/// The Leases are judged as of their last update: one that ages only because the watch has stalled shows nothing.
fn update_leases(all: &mut Snapshot, update: Update) {
    if matches!(update, Update::Listed(..) | Update::Applied(_)) {
        all.now = Timestamp::now();
    }
    all.leases.update(update);
}

/// Fills `objects` until the result is dropped. `namespace` is the one to fall back to.
pub(crate) fn start(client: &Client, namespace: &str, objects: &Shared) -> JoinSet<()> {
    let kinds = [
        global::<Node>(|all, update| all.nodes.update(update)),
        global::<Namespace>(|all, update| all.namespaces.update(update)),
        global::<ClusterNetworkPolicy>(|all, update| all.cluster_policies.update(update)),
        namespaced::<Lease>(update_leases),
        namespaced::<Pod>(|all, update| all.pods.update(update)),
        namespaced::<Service>(|all, update| all.services.update(update)),
        namespaced::<Event>(|all, update| all.events.update(update)),
        namespaced::<VipAddress>(|all, update| all.addresses.update(update)),
        namespaced::<NetworkPolicy>(|all, update| all.policies.update(update)),
        namespaced::<Deployment>(|all, update| all.deployments.update(update)),
        namespaced::<StatefulSet>(|all, update| all.stateful_sets.update(update)),
        namespaced::<DaemonSet>(|all, update| all.daemon_sets.update(update)),
        namespaced::<Job>(|all, update| all.jobs.update(update)),
        namespaced::<CronJob>(|all, update| all.cron_jobs.update(update)),
    ];
    let mut tasks = JoinSet::new();
    for kind in kinds {
        let watch =
            Watch { client: client.clone(), namespace: namespace.to_owned(), kind, objects: objects.clone() };
        watch.send(Update::Listed(Access::Loading, Vec::new()));
        tasks.spawn(watch.run());
    }
    tasks
}

/// Why one list with its watch has ended.
#[derive(Debug)]
enum Ending {
    /// The `resourceVersion` is too old.
    Expired,
    ListForbidden(Failure),
    WatchForbidden,
    Absent,
    Failed(Failure),
}

struct Watch {
    client: Client,
    namespace: String,
    kind: Kind,
    objects: Shared,
}

impl Watch {
    async fn run(self) {
        let mut retry = Retry::new(Duration::from_millis(500), POLL);
        loop {
            let started = Instant::now();
            let mut ending = self.follow(Selector::all(), Access::Complete).await;
            if self.kind.namespaced && matches!(ending, Ending::ListForbidden(_)) {
                let own = Selector::namespace(&self.namespace);
                ending = self.follow(own, Access::Namespace(self.namespace.clone())).await;
            }
            // A list alone is no success: a watch that always fails at once must not cause list after list.
            if started.elapsed() > POLL {
                retry.reset();
            }
            let (update, pause) = match ending {
                Ending::Expired => (None, retry.next_delay()),
                Ending::WatchForbidden => (None, POLL),
                Ending::ListForbidden(why) => {
                    (Some(Update::Listed(Access::Forbidden(why), Vec::new())), POLL)
                }
                Ending::Absent => (Some(Update::Listed(Access::Absent, Vec::new())), POLL),
                Ending::Failed(why) => (Some(Update::Failed(why)), retry.next_delay()),
            };
            if let Some(update) = update {
                self.send(update);
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Every error ends it, because only a new list shows that the cluster answers again.
    async fn follow(&self, selector: Selector, access: Access) -> Ending {
        let mut events = try_watcher(self.client.clone(), &self.kind.resource, selector);
        let (mut list, mut is_listing) = (Vec::new(), true);
        // kube logs a warning for each refusal that is no Status. The page shows it once.
        let silent = tracing::Dispatch::new(NoSubscriber::default());
        while let Some(event) = events.next().with_subscriber(silent.clone()).await {
            match event {
                Ok(watcher::Event::Init) => list.clear(),
                Ok(watcher::Event::InitApply(object)) => list.push(object),
                Ok(watcher::Event::InitDone) => {
                    is_listing = false;
                    self.send(Update::Listed(access.clone(), std::mem::take(&mut list)));
                }
                Ok(watcher::Event::Apply(object)) => self.send(Update::Applied(Box::new(object))),
                Ok(watcher::Event::Delete(object)) => self.send(Update::Deleted(Box::new(object))),
                Err(error) => return ending(error.into(), is_listing),
            }
        }
        Ending::Expired
    }

    fn send(&self, update: Update) {
        (self.kind.field)(&mut self.objects.lock(), update);
    }
}

fn ending(failure: Failure, is_listing: bool) -> Ending {
    match failure.code {
        Some(403) if is_listing => Ending::ListForbidden(failure),
        Some(403) => Ending::WatchForbidden,
        Some(404) => Ending::Absent,
        Some(410) => Ending::Expired,
        _ => Ending::Failed(failure),
    }
}
