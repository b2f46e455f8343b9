//! One watch per kind. It works with whatever rights the user has: all namespaces or one, with or without `watch`.

use std::any::TypeId;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    Event, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, NetworkPolicy};
use kube::Client;
use kube::api::{ApiResource, DynamicObject};
use kube::core::NamespaceResourceScope;
use kube::runtime::watcher;
use litek8s_client::{Selector, try_watcher};
use litek8s_crds::backup::BackupConfig;
use litek8s_crds::policy::ClusterNetworkPolicy;
use litek8s_crds::{BgpPeer, MeshPeer, VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork};
use litek8s_daemon::backoff::Retry;
use litek8s_doctor::inspect::request::Failure;
use litek8s_doctor::inspect::{Access, NodeStates, Snapshot, Update};
use tokio::task::JoinSet;
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

use crate::manifest::LAST_APPLIED;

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

struct Kind {
    resource: ApiResource,
    namespaced: bool,
    /// Updates the kind's field.
    update: fn(&mut Snapshot, Update),
    /// Exchanges that field.
    swap: fn(&mut Snapshot, &mut Snapshot),
}

macro_rules! kinds {
    ($($field:ident: $kind:ty),* $(,)?) => {
        [$(Kind {
            resource: ApiResource::erase::<$kind>(&()),
            namespaced: TypeId::of::<<$kind as kube::Resource>::Scope>() == TypeId::of::<NamespaceResourceScope>(),
            update: |all, update| all.$field.update(update),
            swap: |one, other| std::mem::swap(&mut one.$field, &mut other.$field),
        }),*]
    };
}

/// Fills `objects` until the result is dropped. `namespace` is the one to fall back to.
pub(crate) fn start(client: &Client, namespace: &str, objects: &Shared) -> JoinSet<()> {
    let kinds = kinds![
        nodes: Node,
        leases: Lease,
        namespaces: Namespace,
        pods: Pod,
        deployments: Deployment,
        replica_sets: ReplicaSet,
        stateful_sets: StatefulSet,
        daemon_sets: DaemonSet,
        jobs: Job,
        cron_jobs: CronJob,
        services: Service,
        slices: EndpointSlice,
        ingresses: Ingress,
        claims: PersistentVolumeClaim,
        volumes: PersistentVolume,
        backup_configs: BackupConfig,
        policies: NetworkPolicy,
        cluster_policies: ClusterNetworkPolicy,
        addresses: VipAddress,
        configs: VipConfig,
        networks: VipNetwork,
        gateways: VipGateway,
        guards: VipGuard,
        bgp_peers: BgpPeer,
        mesh_peers: MeshPeer,
        events: Event,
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
        // A list is decoded as it arrives, because its untyped objects would take several times the memory.
        let (mut listed, mut is_listing) = (Box::<Snapshot>::default(), true);
        // kube logs a warning for each refusal that is no Status. The page shows it once.
        let silent = tracing::Dispatch::new(NoSubscriber::default());
        let Kind { update, swap, .. } = self.kind;
        while let Some(event) = events.next().with_subscriber(silent.clone()).await {
            match event {
                Ok(watcher::Event::Init) => update(&mut listed, Update::Listed(access.clone(), Vec::new())),
                Ok(watcher::Event::InitApply(object)) => update(&mut listed, applied(object)),
                Ok(watcher::Event::InitDone) => {
                    is_listing = false;
                    self.renew(|all| swap(all, &mut listed));
                    *listed = Snapshot::default();
                }
                Ok(watcher::Event::Apply(object)) => self.renew(|all| update(all, applied(object))),
                Ok(watcher::Event::Delete(object)) => self.send(Update::Deleted(Box::new(object))),
                Err(error) => return ending(error.into(), is_listing),
            }
        }
        Ending::Expired
    }

    fn renew(&self, change: impl FnOnce(&mut Snapshot)) {
        let mut all = self.objects.lock();
        // The Leases are judged as of their last update: one that ages only because the watch has stalled shows nothing.
        if self.kind.resource.kind == "Lease" {
            all.now = Timestamp::now();
        }
        change(&mut all);
    }

    fn send(&self, update: Update) {
        (self.kind.update)(&mut self.objects.lock(), update);
    }
}

/// Leaves out an annotation that repeats the whole object.
fn applied(mut object: DynamicObject) -> Update {
    if let Some(annotations) = &mut object.metadata.annotations {
        annotations.remove(LAST_APPLIED);
    }
    Update::Applied(Box::new(object))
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
