//! The pods of the node: follows those that are bound to it, admits them, and keeps one worker for each.
//!
//! Pods with a checkpoint go on before the API has answered, as far as `offline` allows. Nothing is removed until a
//! complete list lacks it.

mod orphans;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt};
use litek8s_client::diagnostics::Slot;
use litek8s_client::{Change, Selector};
use litek8s_pod_worker::{Event, Failure, Kill, Record};
use litek8s_podspec::Resources;
use litek8s_runtime::Sandbox;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tracing::Instrument;

use crate::admission::{Demand, Room, Verdict, has_started, is_resized, resize_rank, with_resources_of};
use crate::eviction::Pressure;
use crate::host::{Host, PODS};
use crate::pod::{Source, is_ending, name, namespace, uid};
use crate::worker::{Desired, EarlierPods, Worker};
use crate::{checkpoint, config};

/// Annotation of a Pod, by the user: with `true`, another program runs it and writes its status.
const EXTERNAL_RUNTIME: &str = "litek8s.dev/external-runtime";
/// The time limit for reading the Node again before a pod is rejected.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// A pod that has a worker.
struct Admitted {
    desired: watch::Sender<Desired>,
    demand: Demand,
    /// The pod of the API, while it has resources that the node has not allocated, and since when.
    resized: Option<(Arc<Pod>, Instant)>,
}

/// The owner of all workers.
pub(crate) struct Pods {
    host: Arc<Host>,
    pressure: watch::Receiver<Pressure>,
    /// Whether the machine is shutting down.
    stopping: watch::Receiver<bool>,
    admitted: BTreeMap<String, Admitted>,
    /// Pods that wait for admission, in the order of their arrival.
    waiting: Vec<Arc<Pod>>,
    /// Sandboxes of an earlier agent whose pods have no checkpoint.
    unclaimed: BTreeMap<String, Sandbox>,
    /// The orphans whose volumes are being removed.
    orphans: BTreeSet<String>,
    /// Each ends with the UID of its pod.
    workers: JoinSet<String>,
    /// The checkpoints that could not be read, until the API has listed their pods.
    damaged: Slot,
}

impl Pods {
    /// Resumes the pods that have a checkpoint.
    pub(crate) async fn restore(
        host: Arc<Host>,
        pressure: watch::Receiver<Pressure>,
        stopping: watch::Receiver<bool>,
    ) -> anyhow::Result<Self> {
        let sandboxes = host.runtime.sandboxes().await.context("failed to adopt pod sandboxes")?;
        let unclaimed = sandboxes.into_iter().map(|sandbox| (sandbox.uid().to_owned(), sandbox)).collect();
        let directory = host.state_dir.join(PODS);
        let checkpoints = spawn_blocking(move || checkpoint::read_all(&directory)).await?;
        let (admitted, waiting, orphans, workers) = Default::default();
        let (mut checkpoints, failures) = checkpoints.context("failed to read pod checkpoints")?;
        let damaged = host.client.diagnostics().slot();
        damaged.set(failures);
        let mut pods =
            Self { host, pressure, stopping, admitted, waiting, unclaimed, orphans, workers, damaged };
        // Those that have used their volumes come before those that wait for them.
        checkpoints.sort_by_key(|saved| {
            let is_new = saved.state.instances().chain(saved.state.starting()).next().is_none();
            (is_new, saved.pod.metadata.creation_timestamp.clone())
        });
        for checkpoint in checkpoints {
            let sandbox = pods.unclaimed.remove(uid(&checkpoint.pod));
            let has_begun = checkpoint.state.has_sandbox() || checkpoint.state.is_terminating();
            let verdict = refusal(&pods.host, &checkpoint.pod).filter(|_| !has_begun);
            let desired =
                Desired { pod: Arc::new(checkpoint.pod), resize_pending: None, source: Source::Checkpoint };
            let mut worker = Worker::restore(
                pods.host.clone(),
                desired.clone(),
                checkpoint.state,
                checkpoint.preassigned,
                sandbox,
            );
            verdict.into_iter().for_each(|verdict| worker.handle(verdict));
            pods.spawn(worker, desired);
        }
        Ok(pods)
    }

    /// Runs until it is dropped, or a worker panics.
    pub(crate) async fn run(mut self) -> anyhow::Result<()> {
        let client = self.host.client.clone();
        let mut pods =
            client.watch::<Pod>(Selector::all().fields(&format!("spec.nodeName={}", client.node_name())));
        let mut node = client.node();
        let mut table = self.host.table.subscribe();
        let mut swept = false;
        loop {
            tokio::select! {
                change = pods.next() => match change {
                    Change::Listed(all) => {
                        self.relist(all, |uid| pods.is_unreadable(uid));
                        if !std::mem::replace(&mut swept, true) {
                            self.damaged.set([]);
                            self.remove_orphans(|uid| pods.is_unreadable(uid)).await;
                        }
                    }
                    Change::Applied(pod) => self.apply(pod),
                    Change::Deleted(pod) => self.forget(uid(&pod), pod.metadata.deletion_grace_period_seconds),
                },
                Some(ended) = self.workers.join_next() => {
                    let uid = ended.context("a pod worker died")?;
                    self.admitted.remove(&uid);
                    self.orphans.remove(&uid);
                }
                Ok(()) = node.changed() => {}
                Ok(()) = table.changed() => {}
            }
            let node = node.borrow_and_update().clone();
            if let Some(node) = node {
                self.host.devices.remove_expired(|resource| !swept || self.is_in_use(&node, resource));
                while self.grant_resize(&node) {}
                self.admit(node).await;
            }
        }
    }

    /// A pod that is `unreadable` is missing from the list, but exists.
    fn relist(&mut self, all: Vec<Arc<Pod>>, unreadable: impl Fn(&str) -> bool) {
        let listed: BTreeSet<&str> = all.iter().map(|pod| uid(pod)).collect();
        let gone: Vec<String> = self
            .admitted
            .keys()
            .filter(|uid| !listed.contains(uid.as_str()) && !unreadable(uid))
            .cloned()
            .collect();
        gone.iter().for_each(|uid| self.forget(uid, None));
        self.waiting.clear();
        // After an outage the oldest pods get the room, and those that were running keep theirs.
        let mut all = all;
        all.sort_by_key(|pod| (!has_started(pod), pod.metadata.creation_timestamp.clone()));
        all.into_iter().for_each(|pod| self.apply(pod));
    }

    fn apply(&mut self, pod: Arc<Pod>) {
        if let Some(admitted) = self.admitted.get_mut(uid(&pod)) {
            let Desired { pod: allocated, resize_pending, .. } = admitted.desired.borrow().clone();
            let since = admitted.resized.take().map_or_else(Instant::now, |(_, since)| since);
            admitted.resized = is_resized(&allocated, &pod).then(|| (pod.clone(), since));
            match admitted.resized {
                // `grant_resize` decides at once, and the worker is told only then.
                Some(_) if resize_pending.is_none() => {}
                Some(_) => admitted.tell(Arc::new(with_resources_of(&allocated, &pod)), resize_pending),
                None => admitted.tell(pod, None),
            }
        } else if let Some(waiting) = self.waiting.iter_mut().find(|waiting| uid(waiting) == uid(&pod)) {
            *waiting = pod;
        } else if pod.annotations().get(EXTERNAL_RUNTIME).is_none_or(|external| external != "true") {
            self.waiting.push(pod);
        }
    }

    /// Ends a pod that the API no longer has. If no deletion was seen, as after a restore, it gets its own grace period.
    fn forget(&mut self, gone: &str, grace_period: Option<i64>) {
        self.waiting.retain(|pod| uid(pod) != gone);
        let Some(admitted) = self.admitted.get_mut(gone) else { return };
        admitted.resized = None;
        admitted.desired.send_modify(|desired| {
            let metadata = &mut Arc::make_mut(&mut desired.pod).metadata;
            metadata.deletion_timestamp.get_or_insert(Time(Timestamp::now()));
            metadata.deletion_grace_period_seconds = grace_period.or(metadata.deletion_grace_period_seconds);
            desired.source = Source::Gone;
        });
    }

    /// The node without the pod `except`. Its extended resources are those of plugins and those in its status.
    fn with_room<T>(&self, node: &Node, except: &str, decide: impl FnOnce(&Room) -> T) -> T {
        let mut allocatable =
            Resources::from_list(node.status.as_ref().and_then(|status| status.allocatable.as_ref()));
        self.host.context.allocatable.iter().for_each(|(name, amount)| allocatable.set(name, amount));
        let of_plugins = self.host.devices.inventory().borrow().admissible();
        for (name, count) in of_plugins {
            allocatable.set(&name, count.try_into().unwrap_or(i64::MAX));
        }
        let (staying, all) = Default::default();
        let mut room =
            Room { node, allocatable: &allocatable, pressure: *self.pressure.borrow(), staying, all };
        for (uid, admitted) in self.admitted.iter().filter(|(uid, _)| *uid != except) {
            let (progress, pod) = (self.host.table.progress(uid), admitted.desired.borrow().pod.clone());
            if !progress.finished {
                room.all.add(&admitted.demand);
            }
            if !progress.terminating && !is_ending(&pod) {
                room.staying.add(&admitted.demand);
            }
        }
        decide(&room)
    }

    /// Whether the Node offers a resource, or an admitted pod asks for it.
    fn is_in_use(&self, node: &Node, resource: &str) -> bool {
        let capacity = Resources::from_list(node.status.as_ref().and_then(|status| status.capacity.as_ref()));
        capacity.get(resource) > 0 || self.admitted.values().any(|one| one.demand.includes(resource))
    }

    /// Grants the first resize that fits, if one does. It may free what an earlier one lacked.
    fn grant_resize(&mut self, node: &Node) -> bool {
        let ranked = self.admitted.values().filter_map(|one| {
            let (pod, since) = one.resized.clone()?;
            Some(((resize_rank(&one.demand, &pod), since), pod))
        });
        let mut resized: Vec<_> = ranked.collect();
        resized.sort_by_key(|(rank, _)| *rank);
        for (_, pod) in resized {
            let pending = self.with_room(node, uid(&pod), |room| room.refuse_resize(&pod));
            let Some(admitted) = self.admitted.get_mut(uid(&pod)) else { continue };
            let before = admitted.desired.borrow().clone();
            let Some(pending) = pending else {
                (admitted.demand, admitted.resized) = (Demand::of(&pod), None);
                admitted.tell(pod, None);
                return true;
            };
            if before.resize_pending.is_none_or(|before| before.reason != pending.reason) {
                let (reason, message) = (format!("Resize{}", pending.reason), pending.message.clone());
                self.host.record(&pod, Record { container: None, warning: true, reason, message });
                admitted.tell(Arc::new(with_resources_of(&before.pod, &pod)), Some(pending));
            }
        }
        false
    }

    async fn admit(&mut self, mut node: Arc<Node>) {
        if *self.stopping.borrow() {
            return;
        }
        let mut is_fresh = false;
        for pod in std::mem::take(&mut self.waiting) {
            let admit = |pods: &Self, node: &Node| match is_ending(&pod) {
                // A restore may bring an orphan back.
                _ if pods.orphans.contains(uid(&pod)) => Verdict::Wait,
                true => Verdict::Admit,
                false => pods.with_room(node, "", |room| room.admit(&pod)),
            };
            let mut verdict = admit(self, &node);
            // The scheduler may have seen a label or resource of the Node before our watch has.
            if matches!(verdict, Verdict::Reject(_)) && !std::mem::replace(&mut is_fresh, true) {
                let nodes = Api::<Node>::all(self.host.client.kube());
                if let Ok(Ok(fresh)) = tokio::time::timeout(NODE_TIMEOUT, nodes.get(&node.name_any())).await {
                    node = Arc::new(fresh);
                    verdict = admit(self, &node);
                }
            }
            let verdict = match verdict {
                Verdict::Wait => {
                    self.waiting.push(pod);
                    continue;
                }
                Verdict::Admit => refusal(&self.host, &pod).filter(|_| !is_ending(&pod)),
                Verdict::Reject(failure) => Some(reject(failure)),
            };
            let sandbox = self.unclaimed.remove(uid(&pod));
            let rejected = matches!(verdict, Some(Event::Kill(_)));
            let desired = Desired { pod, resize_pending: None, source: Source::Api };
            let worker = Worker::new(self.host.clone(), desired.clone(), sandbox, verdict);
            let admitted = self.spawn(worker, desired);
            if rejected {
                admitted.demand = Demand::default();
            }
        }
    }

    fn spawn(&mut self, worker: Worker, desired: Desired) -> &mut Admitted {
        let (uid, demand) = (uid(&desired.pod).to_owned(), Demand::of(&desired.pod));
        let span = tracing::info_span!("pod", namespace = namespace(&desired.pod), name = name(&desired.pod));
        let earlier = EarlierPods::of(&desired.pod, self.admitted.values().map(|other| &other.desired));
        let (desired, receiver) = watch::channel(desired);
        let (work, key) = (Box::pin(worker.run(receiver, earlier)).instrument(span), uid.clone());
        self.workers.spawn(async move {
            work.await;
            key
        });
        self.admitted.entry(uid).insert_entry(Admitted { desired, demand, resized: None }).into_mut()
    }
}

impl Admitted {
    fn tell(&self, pod: Arc<Pod>, resize_pending: Option<Failure>) {
        self.desired.send_replace(Desired { pod, resize_pending, source: Source::Api });
    }
}

fn reject(failure: Failure) -> Event {
    Event::Kill(Kill { failure, max_grace_period: None, disruption: false })
}

/// What to do with a pod that asks for something the node lacks. It stays pending: a controller would replace a failed
/// pod by the same pod without end. Only a forbidden sysctl or another OS fails it, as clients of upstream expect.
fn refusal(host: &Host, pod: &Pod) -> Option<Event> {
    let (reason, message) = config::refusal(pod, &host.unsafe_sysctls)?;
    let failure = Failure::new(reason, message);
    Some(if matches!(reason, "SysctlForbidden" | "PodOSNotSupported") {
        reject(failure)
    } else {
        Event::Refused(failure)
    })
}
