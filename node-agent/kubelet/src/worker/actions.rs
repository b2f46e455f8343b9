//! Starts a task for each action of the state machine, and turns its result into an event.

use std::net::IpAddr;
use std::time::Instant;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::{Container, LinuxContainerUser};
use k8s_openapi::jiff::Timestamp;
use litek8s_image::Image;
use litek8s_pod_worker::{Action, Event, Failure, Kill, PulledImage, Record};
use litek8s_runtime::{Sandbox, Signal};
use tracing::Instrument;

use super::operations::Operations;
use super::{Release, Worker};
use crate::config::stop_signal;
use crate::fence::Fence;
use crate::pod::uid;
use crate::standby;

/// The result of a task.
pub(super) enum Done {
    Nothing,
    Released,
    Events(Vec<Event>),
    /// The run `id` has a process.
    Started {
        id: String,
        at: Timestamp,
        user: LinuxContainerUser,
    },
    Sandbox(Result<(Sandbox, Vec<IpAddr>), String>),
    /// The container as the spec had it, and its image.
    Pulled(Box<(Container, Result<Image, Failure>)>),
}

impl From<Event> for Done {
    fn from(event: Event) -> Self {
        Self::Events(vec![event])
    }
}

/// What a task that may be cancelled is about.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TaskKey {
    Volumes,
    /// The pull for the container of this name.
    Pull(String),
    /// A hook or probe of the run with this ID.
    Handler(String),
}

impl Worker {
    pub(super) fn execute(&mut self, action: Action) {
        if let Action::Record(record) = action {
            return self.host.record(&self.desired.pod, record);
        }
        let node = Operations {
            host: self.host.clone(),
            pod: self.desired.pod.clone(),
            context: self.context(),
            sandbox: self.sandbox.clone(),
            volumes: self.volumes.clone(),
            earlier: self.earlier.clone(),
            fence: self.fence.as_ref().map(Fence::gate).unwrap_or_default(),
            removal: self.removal.clone(),
            terminating: self.terminating.clone(),
            events: self.events.0.clone(),
        };
        match action {
            Action::Record(_) => {}
            Action::SetUpVolumes => self.spawn(Some(TaskKey::Volumes), async move {
                node.fence.volumes().await;
                drop(node.host.freezes.begin_start(&node.pod).await);
                Done::from(match node.set_up_volumes().await {
                    Err(failure) if failure.reason == litek8s_plugins::csi::Error::ATTACHMENT_LIMIT => {
                        Event::Kill(Kill { failure, max_grace_period: None, disruption: false })
                    }
                    result => Event::VolumesReady(result),
                })
            }),
            Action::CreateSandbox => self.spawn(None, async move {
                let created = node.host.metrics.operation("run_podsandbox", node.create_sandbox()).await;
                node.host.metrics.sandbox_attempted(&node.pod, created.is_err());
                Done::Sandbox(created)
            }),
            Action::PullImage { container } => {
                let key = TaskKey::Pull(container.clone());
                self.cancel(|other| *other == key);
                let container = self.container(&container);
                let last = self.last_image(&container);
                self.spawn(Some(key), async move {
                    // A pull during the outage that has ended a lease would fail, and back off for minutes.
                    OptionFuture::from(node.sandbox.as_ref().map(|sandbox| node.fence.containers(sandbox)))
                        .await;
                    let image = match last {
                        Some(image) => Ok(image),
                        None => node.pull(&container).await,
                    };
                    Done::Pulled(Box::new((container, image)))
                });
            }
            Action::CancelPreparation => self.cancel(|key| !matches!(key, TaskKey::Handler(_))),
            Action::Start { container, id, restart_count } => {
                let (image, target) = (self.images.get(&container).cloned(), self.debug_target(&container));
                let container = self.container(&container);
                self.spawn(
                    None,
                    async move { node.start(&container, image, id, restart_count, target).await },
                );
            }
            Action::RunHook { container, id, hook } => {
                let container = self.container(&container);
                self.spawn(Some(TaskKey::Handler(id.clone())), async move {
                    OptionFuture::from(node.sandbox.as_ref().map(Sandbox::thawed)).await;
                    let result = node.target(&container, &id).run_hook(hook).await;
                    Event::HookFinished { id, hook, result }.into()
                });
            }
            Action::Probe { container, id, kind } => {
                let container = self.container(&container);
                self.spawn(Some(TaskKey::Handler(id.clone())), async move {
                    let probe = || async { (Instant::now(), node.target(&container, &id).probe(kind).await) };
                    let (start, (result, warning)) = match &node.sandbox {
                        Some(sandbox) => sandbox.between_freezes(probe).await,
                        None => probe().await,
                    };
                    node.host.metrics.probed(&node.pod, &container.name, kind, &result, start.elapsed());
                    if let Some(message) = warning {
                        let (container, reason) = (Some(container.name), "ProbeWarning".to_owned());
                        node.host.record(&node.pod, Record { container, warning: true, reason, message });
                    }
                    Event::Probed { id, kind, result }.into()
                });
            }
            Action::Stop { container, id } => {
                let image = self.images.get(&container).map(|image| &image.config);
                let signal = stop_signal(&self.container(&container), image).unwrap_or(Signal::TERM);
                self.spawn(None, node.signal(id, signal));
            }
            Action::Kill { id } => self.spawn(None, node.signal(id, Signal::KILL)),
            Action::Remove { id } => {
                self.cancel(|key| matches!(key, TaskKey::Handler(of) if *of == id));
                self.spawn(None, node.remove_container(id));
            }
            Action::Resize { containers } => {
                let containers: Vec<_> =
                    containers.into_iter().map(|(name, id)| (self.container(&name), id)).collect();
                self.spawn(None, async move { Event::Resized(node.resize(&containers).await).into() });
            }
            Action::TearDown => self.spawn(None, async move {
                Event::TornDown(node.host.metrics.operation("stop_podsandbox", node.tear_down()).await).into()
            }),
        }
    }

    /// For a pod that has finished, also before the agent's restart: the table of CSI volumes says what is left to do.
    pub(super) fn release_volumes(&mut self) {
        if self.release != Release::NotDue {
            return;
        }
        let (pod, volumes) = (self.desired.pod.clone(), self.volumes.clone());
        let (host, has_csi) = (self.host.clone(), self.host.csi_pods().contains(uid(&pod)));
        let is_drained = standby::is_drained(&host, &pod);
        if !has_csi && !is_drained {
            self.release = Release::Done;
            return;
        }
        self.release = Release::InFlight;
        self.spawn(None, async move {
            let release = has_csi.then(|| volumes.release(|error| volumes.warn(&pod, error)));
            let handover = is_drained.then(|| standby::finish_handover(&host, &pod));
            tokio::join!(OptionFuture::from(release), OptionFuture::from(handover));
            Done::Released
        });
    }

    pub(super) fn finish(&mut self, done: Done) {
        self.cancellable.retain(|(_, task)| !task.is_finished());
        match done {
            Done::Nothing => {}
            Done::Released => self.release = Release::Done,
            Done::Events(events) => events.into_iter().for_each(|event| self.handle(event)),
            Done::Started { id, at, user } => {
                self.state.set_user(&id, user);
                self.handle(Event::Started { id, result: Ok(at) });
            }
            Done::Sandbox(result) => {
                let result = result.map(|(sandbox, ips)| {
                    self.sandbox_status = Some(sandbox.status());
                    self.sandbox = Some(sandbox);
                    ips
                });
                self.handle(Event::SandboxCreated(result));
            }
            Done::Pulled(pulled) => {
                let (container, result) = *pulled;
                if self.container(&container.name).image != container.image {
                    return;
                }
                let name = container.image.unwrap_or_default();
                let result = result.map(|image| {
                    let (digest, id) = (image.image_id().to_owned(), image.id.clone());
                    self.images.insert(container.name.clone(), image);
                    PulledImage { name: name.clone(), digest, id }
                });
                self.handle(Event::ImagePulled { container: container.name, image: name, result });
            }
        }
    }

    fn spawn(&mut self, key: Option<TaskKey>, task: impl Future<Output = Done> + Send + 'static) {
        let handle =
            self.tasks.spawn(Box::pin(task.in_current_span()) as futures::future::BoxFuture<'static, Done>);
        self.cancellable.extend(key.map(|key| (key, handle)));
    }

    fn cancel(&mut self, which: impl Fn(&TaskKey) -> bool) {
        self.cancellable.extract_if(.., |(key, _)| which(key)).for_each(|(_, task)| task.abort());
    }

    fn container(&self, name: &str) -> Container {
        litek8s_pod_worker::container(&self.desired.pod, name).unwrap_or_default().into_owned()
    }

    /// The ID of the container whose processes an ephemeral container is to see.
    fn debug_target(&self, name: &str) -> Option<Result<String, String>> {
        let mut ephemeral = self.desired.pod.spec.as_ref()?.ephemeral_containers.iter().flatten();
        let target = ephemeral.find(|one| one.name == name)?.target_container_name.as_ref()?;
        let running =
            self.state.instances().find(|(name, instance)| name == target && instance.exit.is_none());
        Some(
            running
                .map(|(_, run)| run.id.clone())
                .ok_or(format!("the target container {target:?} is not running")),
        )
    }
}
