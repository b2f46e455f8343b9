//! The task of one pod. It feeds the state machine with what happens, stores its state, and starts what it asks for.
//!
//! Every operation is a task of its own, so a slow pull or hook never keeps the worker from noticing an exit or a
//! deletion. When the agent ends, workers are simply dropped: containers go on.

mod actions;
mod earlier_pods;
mod observe;
mod operations;
mod pull_progress;
mod resume;
mod status_patch;
mod status_writer;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use litek8s_image::Image;
use litek8s_pod_worker::{Event, PodState, ResizePending, StatusContext};
use litek8s_runtime::{Sandbox, SandboxStatus};
use tokio::sync::{Mutex, OwnedSemaphorePermit, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::checkpoint;
use crate::devices;
use crate::fence::{self, Fence};
use crate::host::Host;
use crate::offline::{Hold, is_preassigned};
use crate::pod::{PodContext, Source, name, namespace, uid};
use crate::table::{ContainerView, PodView, Progress};
use crate::volumes::PodVolumes;
use actions::{Done, TaskKey};
pub(crate) use earlier_pods::EarlierPods;
use status_writer::Report;
use store::Stored;

/// What a pod is to be.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Desired {
    /// With the resources that the node has allocated.
    pub(crate) pod: Arc<Pod>,
    pub(crate) resize_pending: Option<ResizePending>,
    pub(crate) source: Source,
}

/// The unpublishing of CSI volumes, and the handover to a standby. As upstream, a pod's deletion waits for it, and its last
/// phase does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Release {
    NotDue,
    InFlight,
    Done,
}

/// The worker of one pod.
pub(crate) struct Worker {
    host: Arc<Host>,
    desired: Desired,
    state: PodState,
    status: Option<PodStatus>,
    stored: Stored,
    /// Whether the pod was created with its `nodeName`.
    preassigned: bool,
    hold: Option<Hold>,
    /// When this agent got the pod as a new one, until it runs.
    pending_since: Option<Instant>,
    /// The sandbox, also one that has died and is still to be destroyed.
    sandbox: Option<Sandbox>,
    sandbox_status: Option<watch::Receiver<SandboxStatus>>,
    /// Held while something of the sandbox is removed, so that removals happen one after another.
    removal: Arc<Mutex<()>>,
    volumes: PodVolumes,
    /// Whether this agent has set them up.
    has_volumes: bool,
    fence: Option<Fence>,
    /// Empty once a container has run.
    earlier: EarlierPods,
    release: Release,
    /// Cancelled once no container is to start any more.
    terminating: CancellationToken,
    /// The image of each container, which is kept from garbage collection while it is held here.
    images: BTreeMap<String, Image>,
    tasks: JoinSet<Done>,
    cancellable: Vec<(TaskKey, AbortHandle)>,
    events: (mpsc::UnboundedSender<Event>, mpsc::UnboundedReceiver<Event>),
}

impl Worker {
    /// The worker of a pod that is new on this node, with the verdict of its admission.
    pub(crate) fn new(
        host: Arc<Host>,
        desired: Desired,
        sandbox: Option<Sandbox>,
        verdict: Option<Event>,
    ) -> Self {
        let mut state = PodState::new(&desired.pod, Timestamp::now());
        if let Some(verdict) = verdict {
            state.handle(&desired.pod, verdict, Timestamp::now());
        }
        Self { pending_since: Some(Instant::now()), ..Self::with(host, desired, state, sandbox) }
    }

    /// The worker of a pod that an earlier agent ran. Its images are held from now on.
    pub(crate) fn restore(
        host: Arc<Host>,
        desired: Desired,
        state: PodState,
        preassigned: bool,
        sandbox: Option<Sandbox>,
    ) -> Self {
        let mut worker = Self { preassigned, ..Self::with(host, desired, state, sandbox) };
        worker.volumes.objects().set_pod(worker.desired.pod.clone(), preassigned);
        worker.status = worker.desired.pod.status.clone();
        worker.adopt();
        // Eviction begins beside the workers, and must choose among all pods.
        worker.publish(&worker.status.clone().unwrap_or_default());
        worker
    }

    fn with(host: Arc<Host>, desired: Desired, state: PodState, sandbox: Option<Sandbox>) -> Self {
        host.devices.adopt(&desired.pod);
        let volumes = host.pod_volumes(uid(&desired.pod));
        Self {
            host,
            preassigned: is_preassigned(&desired.pod),
            hold: None,
            pending_since: None,
            desired,
            state,
            status: None,
            stored: Stored::default(),
            sandbox_status: sandbox.as_ref().map(Sandbox::status),
            sandbox,
            removal: Arc::default(),
            volumes,
            has_volumes: false,
            fence: None,
            earlier: EarlierPods::default(),
            release: Release::NotDue,
            terminating: CancellationToken::new(),
            images: BTreeMap::new(),
            tasks: JoinSet::new(),
            cancellable: Vec::new(),
            events: mpsc::unbounded_channel(),
        }
    }

    /// Tells the worker of an event before it runs.
    pub(crate) fn handle(&mut self, event: Event) {
        self.has_volumes |= event == Event::VolumesReady(Ok(()));
        self.state.handle(&self.desired.pod, event, Timestamp::now());
    }

    /// Runs until the pod is gone from the API and from the node.
    pub(crate) async fn run(mut self, mut desired: watch::Receiver<Desired>, earlier: EarlierPods) {
        self.earlier = earlier;
        let slot = self.wait_for_turn(&mut desired).await;
        Box::pin(self.wait_for_server(&mut desired)).await;
        self.tasks.spawn(self.sync_in_background().in_current_span());
        let (reports, mut to_write) = watch::channel(None);
        let had_address = self.desired.pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some());
        let client = self.host.client.clone();
        let write_status = async move {
            status_writer::wait_for_start(&mut to_write).await;
            drop(slot);
            status_writer::run(client, had_address, to_write).await;
            Done::Nothing
        };
        self.tasks.spawn(write_status.in_current_span());
        let mut images = self.host.images.changed();
        let mut volumes = self.volumes.recovered();
        let (mut devices, uses_devices) =
            (self.host.devices.inventory(), devices::may_be_used_by(&self.desired.pod));
        let mut host_ips = self.host.ips.clone();
        let (network, uid) = (self.host.network.clone(), uid(&self.desired.pod).to_owned());
        loop {
            self.update_fence();
            self.observe().await;
            if self.state.instances().next().is_some() {
                self.earlier = EarlierPods::default();
            }
            let start = Instant::now();
            let wake_in = self.sync(&reports).instrument(tracing::debug_span!("sync")).await;
            self.host.metrics.pod_synced(start.elapsed());
            if self.desired.source == Source::Gone && self.release == Release::Done {
                return self.remove().await;
            }
            let address_lost =
                OptionFuture::from(self.state.needed_address().map(|address| network.lost(&uid, address)));
            tokio::select! {
                Ok(()) = desired.changed() => {
                    self.desired = desired.borrow_and_update().clone();
                    self.volumes.update(&self.desired.pod, &self.context());
                }
                Some(done) = self.tasks.join_next() => match done {
                    Ok(done) => self.finish(done),
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    Err(_cancelled) => {}
                },
                Some(event) = self.events.1.recv() => self.state.handle(&self.desired.pod, event, Timestamp::now()),
                () = changed(&mut self.sandbox_status) => {}
                Some(()) = OptionFuture::from(self.fence.as_mut().map(Fence::changed)) => {}
                Some(()) = address_lost => self.state.replace_sandbox(&self.desired.pod, Timestamp::now()),
                Ok(()) = host_ips.changed() => {}
                Ok(()) = images.changed() => self.retry_pulls(),
                Ok(()) = volumes.changed() => self.handle(Event::Retry),
                () = self.earlier.next_stop(&self.host.table) => self.handle(Event::Retry),
                Ok(()) = devices.changed(), if uses_devices => self.handle(Event::Retry),
                () = tokio::time::sleep(wake_in.unwrap_or_default()), if wake_in.is_some() => {}
            }
        }
    }

    /// Waits in the node's [`StartQueue`], if the pod is new.
    async fn wait_for_turn(
        &mut self,
        desired: &mut watch::Receiver<Desired>,
    ) -> Option<OwnedSemaphorePermit> {
        if self.desired.source != Source::Api || self.sandbox.is_some() || self.state.is_terminating() {
            return None;
        }
        self.publish(&PodStatus::default());
        let slot = self.host.starts.enter(desired.clone(), |desired| &desired.pod).await;
        self.desired = desired.borrow_and_update().clone();
        slot
    }

    /// Comes before each step, so that the fence knows a sandbox before a container starts in it.
    fn update_fence(&mut self) {
        let input = fence::Input {
            pod: self.desired.pod.clone(),
            source: self.desired.source,
            sandbox: self.sandbox.clone(),
            volumes: self.volumes.clone(),
            has_volumes: self.has_volumes,
        };
        match &self.fence {
            _ if self.state.is_finished() => self.fence = None,
            Some(fence) => fence.update(input),
            None => self.fence = Fence::start(&self.host, input),
        }
    }

    /// One step of the state machine. Returns the time until the next one is due.
    ///
    /// The order is what makes a restart of the agent harmless: the state is stored before its actions begin, and
    /// admission sees a pod's room free before the API sees the pod finished.
    async fn sync(&mut self, reports: &watch::Sender<Option<Report>>) -> Option<Duration> {
        let (pod, now) = (self.desired.pod.clone(), Timestamp::now());
        let plan = self.state.sync(&pod, now);
        let host_ips = self.host.ips.borrow().clone();
        let context = StatusContext {
            runtime: self.host.runtime_name(),
            host_ips: &host_ips,
            resize_pending: self.desired.resize_pending.as_ref(),
            previous: self.status.as_ref(),
        };
        let mut status = self.state.status(&pod, context, now);
        self.host.devices.report(uid(&pod), self.status.as_ref(), &mut status);
        self.fence.iter().for_each(|fence| fence.report(&mut status));
        self.store(&status, &plan.actions).await;
        for action in plan.actions {
            self.execute(action);
        }
        if self.state.is_terminating() {
            self.terminating.cancel();
        }
        if self.state.is_finished() {
            self.images.clear();
            self.host.devices.release(uid(&pod));
            self.release_volumes();
        }
        self.publish(&status);
        if let Some(since) = self.pending_since.take_if(|_| status.phase.as_deref() == Some("Running")) {
            self.host.metrics.pod_started(since.elapsed());
        }
        let is_released = self.release == Release::Done;
        let report =
            (self.desired.source == Source::Api).then(|| Report { pod, status: status.clone(), is_released });
        reports.send_if_modified(|before| std::mem::replace(before, report) != *before);
        self.status = Some(status);
        let timer =
            plan.wake_at.map(|time| Timestamp::now().duration_until(time).try_into().unwrap_or_default());
        timer.into_iter().chain(self.stored.retry_in()).min()
    }

    fn publish(&self, status: &PodStatus) {
        let statuses = || status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        let containers = self.state.instances().map(|(name, instance)| {
            let state =
                statuses().find(|status| status.name == name).and_then(|status| status.state.as_ref());
            let view = ContainerView {
                id: instance.id.as_str().into(),
                image: instance.image.name.clone(),
                restart_count: instance.restart_count,
                started_at: instance.started_at,
                running: instance.exit.is_none(),
                is_last_state: instance.exit.is_some() && state.is_some_and(|state| state.waiting.is_some()),
            };
            (name.to_owned(), view)
        });
        let waiting = statuses()
            .find_map(|status| status.state.as_ref()?.waiting.as_ref())
            .map(|waiting| waiting.message.clone().or(waiting.reason.clone()).unwrap_or_default());
        let hold =
            self.hold.clone().or(self.fence.as_ref().is_some_and(Fence::is_waiting).then_some(Hold::Fenced));
        self.host.table.publish(PodView {
            pod: self.desired.pod.clone(),
            start_time: status.start_time.as_ref().map(|time| time.0),
            sandbox: self.sandbox.clone().filter(|_| self.state.has_sandbox()),
            volumes: self.volumes.clone(),
            containers: containers.collect(),
            progress: Progress {
                stopped: self.state.is_stopped() && !self.has_processes(),
                terminating: self.state.is_terminating(),
                finished: self.state.is_finished(),
            },
            waiting: hold.map(|hold| format!("waiting for a server: {hold}")).or(waiting),
            events: self.events.0.clone(),
        });
    }

    /// After the loss of a checkpoint, the sandbox may run containers that the state does not know.
    fn has_processes(&self) -> bool {
        let status = self.sandbox_status.as_ref().map(watch::Receiver::borrow);
        status.is_some_and(|status| status.alive && status.containers.values().any(|one| one.exit.is_none()))
    }

    async fn remove(self) {
        let uid = uid(&self.desired.pod);
        self.host.table.remove(uid);
        self.host.metrics.forget_pod(uid);
        self.host.client.recorder().forget(uid);
        let directory = self.host.pod_dir(uid);
        if let Ok(Err(error)) = spawn_blocking(move || checkpoint::remove_pod_files(&directory)).await {
            tracing::warn!(
                pod = self.name(),
                %error,
                retry = true,
                "failed to remove pod files, retrying at the next start"
            );
        }
    }

    fn context(&self) -> PodContext {
        let host_network = self.desired.pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        let host_ips = self.host.ips.borrow().clone();
        let pod_ips = if host_network { host_ips.clone() } else { self.state.ips().to_vec() };
        PodContext { pod_ips, host_ips, ..self.host.context.clone() }
    }

    fn name(&self) -> String {
        format!("{}/{}", namespace(&self.desired.pod), name(&self.desired.pod))
    }
}

/// Completes when the sandbox's status changes; never without one.
async fn changed(status: &mut Option<watch::Receiver<SandboxStatus>>) {
    if let Some(status) = status
        && status.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
