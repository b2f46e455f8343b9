//! The operations on one pod, each a few calls to images, volumes, network and runtime. Any of them may be repeated.

use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, LinuxContainerUser, Pod};
use k8s_openapi::jiff::Timestamp;
use litek8s_image::Image;
use litek8s_pod_worker::{Event, Exit, Failure, Record};
use litek8s_runtime::{ContainerConfig, ContainerId, Sandbox, Signal, StartError, User};
use tokio::sync::{Mutex, mpsc};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use super::EarlierPods;
use super::actions::Done;
use super::earlier_pods::shared_volumes;
use super::pull_progress::PullProgress;
use crate::config;
use crate::devices;
use crate::eviction::check_not_stopped;
use crate::fence::Gate;
use crate::host::Host;
use crate::images::note_volume_images;
use crate::launches::Launch;
use crate::log_files;
use crate::pod::qos::container_resources;
use crate::pod::{PodContext, field_path, name, uid};
use crate::probe::Target;
use crate::standby;
use crate::volumes::{self, PodVolumes};

/// The exit code of a container whose program could not be started.
const START_ERROR: i32 = 128;
const CREATE_ERROR: &str = "CreateContainerError";
const MOUNT_ERROR: &str = "FailedMount";
const POD_ENDED: &str = "the pod ended before the container was created";
const NO_SANDBOX: &str = "the pod's sandbox is gone";
/// How long a pod that is ending waits for the configuration of a container, which may hang in a volume.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(5);

/// A pod as it was when an operation began.
pub(super) struct Operations {
    pub(super) host: Arc<Host>,
    pub(super) pod: Arc<Pod>,
    pub(super) context: PodContext,
    pub(super) sandbox: Option<Sandbox>,
    pub(super) volumes: PodVolumes,
    pub(super) earlier: EarlierPods,
    pub(super) fence: Gate,
    pub(super) removal: Arc<Mutex<()>>,
    pub(super) terminating: CancellationToken,
    pub(super) events: mpsc::UnboundedSender<Event>,
}

impl Operations {
    pub(super) async fn set_up_volumes(&self) -> Result<(), Failure> {
        let pod_dir = self.host.pod_dir(uid(&self.pod));
        let mut images = self.host.images.of_volumes(&pod_dir);
        for (name, source) in volumes::image_volumes(&self.pod) {
            if images.contains_key(name) {
                continue;
            }
            let reference = source.reference.as_deref().unwrap_or_default();
            let path = format!("spec.volumes{{{name}}}");
            let image = self.ensure_image(reference, source.pull_policy.as_deref(), &path).await;
            let image = image.map_err(|error| {
                Failure::new(&error.reason, format!("volume {name:?}: {}", error.message))
            })?;
            images.insert(name.to_owned(), image);
            let noted = note_volume_images(pod_dir.clone(), &images).await;
            noted.map_err(|error| {
                let message = format!("volume {name:?}: failed to write to {}: {error}", pod_dir.display());
                Failure::new(MOUNT_ERROR, message)
            })?;
        }
        let free = self.earlier.check(&self.pod, &self.volumes, &self.host.table).await;
        let free = free.and_then(|()| check_not_stopped(&self.pod, &self.host.stopped_sources.borrow()));
        free.map_err(|error| Failure::new(error.reason, error.message))?;
        if let Some(message) = standby::mount_refusal(&self.host, &self.pod) {
            return Err(Failure::new(MOUNT_ERROR, message));
        }
        self.volumes.set_shared(shared_volumes(&self.pod, &self.host.table));
        let ready = self.volumes.setup(&self.pod, &self.context, &images).await;
        ready.map_err(|error| Failure::new(error.reason, error.message))
    }

    pub(super) async fn create_sandbox(&self) -> Result<(Sandbox, Vec<IpAddr>), String> {
        self.destroy_sandbox(self.sandbox.as_ref()).await?;
        config::remove_sandbox_files(self.host.pod_dir(uid(&self.pod))).await?;
        let mut config = config::sandbox_config(&self.pod, &self.context, &self.host.unsafe_sysctls)
            .map_err(|error| error.message)?;
        config.handler = self.volumes.objects().runtime_handler(&self.pod).await?;
        let sysctls = config::sysctls::take_of_interfaces(&mut config.spec.sysctls);
        let sandbox = self.host.runtime.start_sandbox(config).await.map_err(|error| error.to_string())?;
        let connected = async {
            let Some(held) = sandbox.open_netns().map_err(|error| error.to_string())? else {
                return self
                    .host
                    .network
                    .admit_to_host()
                    .await
                    .map(|()| Vec::new())
                    .map_err(|error| error.to_string());
            };
            let path = PathBuf::from(format!("/proc/self/fd/{}", held.as_raw_fd()));
            let ips = self.host.network.set_up(&self.pod, &path).await.map_err(|error| error.to_string())?;
            sandbox.set_network_sysctls(sysctls).await.map_err(|error| error.to_string())?;
            Ok(ips)
        };
        match connected.await {
            Ok(ips) => Ok((sandbox, ips)),
            Err(error) => {
                if let Err(error) = self.destroy_sandbox(Some(&sandbox)).await {
                    tracing::warn!(
                        pod = name(&self.pod),
                        error,
                        "failed to roll back pod sandbox, continuing"
                    );
                }
                Err(error)
            }
        }
    }

    /// The pod keeps its addresses for its next sandbox.
    async fn destroy_sandbox(&self, sandbox: Option<&Sandbox>) -> Result<(), String> {
        self.stop_sandbox(sandbox).await?;
        self.host.network.disconnect(uid(&self.pod)).await.map_err(|error| error.to_string())
    }

    async fn stop_sandbox(&self, sandbox: Option<&Sandbox>) -> Result<(), String> {
        let _one_at_a_time = self.removal.lock().await;
        let Some(sandbox) = sandbox else { return Ok(()) };
        sandbox.destroy().await.map_err(|error| error.to_string())
    }

    pub(super) async fn tear_down(&self) -> Result<(), String> {
        // Without a disconnect: a DHCP lease is released through its interface.
        self.stop_sandbox(self.sandbox.as_ref()).await?;
        self.host.launches.forget(uid(&self.pod));
        self.host.network.tear_down(uid(&self.pod)).await.map_err(|error| error.to_string())?;
        self.volumes.teardown().await.map_err(|error| error.message)
    }

    pub(super) async fn pull(&self, container: &Container) -> Result<Image, Failure> {
        let (image, policy) =
            (container.image.as_deref().unwrap_or_default(), container.image_pull_policy.as_deref());
        self.ensure_image(image, policy, &field_path(&self.pod, &container.name)).await
    }

    async fn ensure_image(
        &self,
        image: &str,
        policy: Option<&str>,
        field_path: &str,
    ) -> Result<Image, Failure> {
        let secrets = self.volumes.pull_secrets(&self.pod).await;
        let progress = PullProgress::new(&self.events, field_path);
        let show = |message| progress.show(message);
        let image = self.host.images.ensure(&self.pod, image, policy, secrets, field_path, &show).await;
        image.map_err(|error| Failure::new(error.reason, error.message))
    }

    /// `target` is the container whose PID namespace an ephemeral container joins, or why it cannot.
    pub(super) async fn start(
        &self,
        container: &Container,
        image: Option<Image>,
        id: String,
        restart_count: i32,
        target: Option<Result<String, String>>,
    ) -> Done {
        let refused = |failure| Done::from(Event::Started { id: id.clone(), result: Err(failure) });
        let (Some(sandbox), Some(image)) = (&self.sandbox, &image) else {
            return refused(Failure::new(CREATE_ERROR, NO_SANDBOX));
        };
        tokio::select! {
            biased;
            () = self.fence.containers(sandbox) => {}
            () = self.terminating.cancelled() => return refused(Failure::new(CREATE_ERROR, POD_ENDED)),
        }
        let _no_freeze = self.host.freezes.begin_start(&self.pod).await;
        // The pod may be frozen because a disk is filling.
        sandbox.thawed().await;
        let abandoned = async {
            self.terminating.cancelled().await;
            tokio::time::sleep(CONFIG_TIMEOUT).await;
        };
        let spec = tokio::select! {
            spec = self.container_spec(container, image, &id, restart_count, target) => spec,
            () = abandoned => Err(Failure::new(CREATE_ERROR, POD_ENDED)),
        };
        let spec = match spec {
            Ok(spec) => spec,
            Err(failure) => return refused(failure),
        };
        let record = |warning, reason: &str, message: String| {
            let record = Record {
                container: Some(container.name.clone()),
                warning,
                reason: reason.to_owned(),
                message,
            };
            self.host.record(&self.pod, record);
        };
        let (user, launch) = (reported_user(&spec.spec.user), Launch::of(&spec.spec));
        let started = self.host.metrics.operation("start_container", sandbox.start_container(spec)).await;
        let was_refused = matches!(started, Err(StartError::Start(_)));
        self.host.launches.record(uid(&self.pod), &container.name, Launch { was_refused, ..launch });
        if started.is_err() {
            self.host.metrics.container_failed_to_start(&self.pod);
        }
        let now = Timestamp::now();
        match started {
            Ok(()) => {
                self.link_log(container, restart_count).await;
                record(false, "Created", "Container created".to_owned());
                record(false, "Started", "Container started".to_owned());
                let observed = sandbox.status().borrow().containers.get(&id.as_str().into()).copied();
                Done::Started { id, at: observed.map_or(now, |container| container.started_at), user }
            }
            Err(StartError::Start(message)) => {
                self.link_log(container, restart_count).await;
                record(true, "Failed", format!("Error: {message}"));
                let exit = Exit {
                    code: START_ERROR,
                    reason: "StartError".to_owned(),
                    message,
                    ..Exit::unknown(now)
                };
                Done::Events(vec![
                    Event::Started { id: id.clone(), result: Ok(now) },
                    Event::Exited { id, exit },
                ])
            }
            Err(StartError::Create(message)) => refused(Failure::new(CREATE_ERROR, message)),
            Err(StartError::SandboxDead) => refused(Failure::new(CREATE_ERROR, NO_SANDBOX)),
        }
    }

    async fn container_spec(
        &self,
        container: &Container,
        image: &Image,
        id: &str,
        restart_count: i32,
        target: Option<Result<String, String>>,
    ) -> Result<ContainerConfig, Failure> {
        let mut ephemeral = self.pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
        if ephemeral.any(|one| one.name == container.name) {
            // It was added after the pod's admission, and may be the first to mount a volume.
            if let Some((reason, message)) = config::refusal(&self.pod, &self.host.unsafe_sysctls) {
                return Err(Failure::new(reason, message));
            }
            self.set_up_volumes().await.map_err(|error| Failure::new(CREATE_ERROR, error.message))?;
        }
        let verified = self.volumes.verify_csi_volumes(&self.pod).await;
        verified.map_err(|error| Failure::new(CREATE_ERROR, error.message))?;
        let edits = self.host.devices.prepare(&self.pod, container).await;
        let edits = edits.map_err(|error| Failure::new(CREATE_ERROR, error.to_string()))?;
        let image = &devices::with_variables(image, &edits);
        let target = target.transpose().map_err(|error| Failure::new(CREATE_ERROR, error))?;
        let log = log_files::path(&self.pod, &container.name, restart_count);
        let context = PodContext { cluster_dns: self.name_servers().await?, ..self.context.clone() };
        let spec =
            config::container_config(&self.pod, container, image, &context, &self.volumes, id.into(), log)
                .await;
        let mut config = spec.map_err(|error| Failure::new(error.reason, error.message))?;
        config.spec.pid_namespace_of = target.map(ContainerId);
        edits.iter().for_each(|edits| devices::apply(edits, &mut config));
        Ok(config)
    }

    /// The cluster's name servers, if the pod uses them.
    async fn name_servers(&self) -> Result<Vec<IpAddr>, Failure> {
        if !config::needs_cluster_dns(&self.pod, &self.context.resolv_conf) {
            return Ok(Vec::new());
        }
        let server = self.host.dns.name_server(&self.context.pod_ips).await;
        let server = server.map_err(|error| Failure::new("CreateContainerConfigError", error.to_string()))?;
        if server.is_none() {
            let message =
                "the pod gets the host's resolvers; the Node's condition DNSReady says why".to_owned();
            let record =
                Record { container: None, warning: true, reason: "MissingClusterDNS".to_owned(), message };
            self.host.record(&self.pod, record);
        }
        Ok(server.into_iter().collect())
    }

    async fn link_log(&self, container: &Container, restart_count: i32) {
        let (pod, container) = (self.pod.clone(), container.name.clone());
        if let Ok(Err(error)) =
            spawn_blocking(move || log_files::rotate(&pod, &container, restart_count)).await
        {
            tracing::warn!(pod = name(&self.pod), %error, "failed to link container log, continuing");
        }
    }

    pub(super) fn target<'a>(&'a self, container: &'a Container, id: &str) -> Target<'a> {
        Target {
            sandbox: self.sandbox.as_ref(),
            container,
            id: id.into(),
            ip: self.context.pod_ips.first().copied(),
        }
    }

    /// A signal that is lost does no harm: SIGKILL is repeated until the container has exited.
    pub(super) async fn signal(self, id: String, signal: Signal) -> Done {
        if let Some(sandbox) = self.sandbox.clone().filter(|_| !self.terminating.is_cancelled())
            && let Ok(Some(listeners)) = spawn_blocking(move || sandbox.listeners()).await
        {
            self.host.launches.record_stop(uid(&self.pod), listeners);
        }
        if let Some(sandbox) = &self.sandbox
            && let Err(error) = sandbox.signal(&id.into(), signal).await
        {
            tracing::warn!(pod = name(&self.pod), %error, "failed to signal container; SIGKILL follows if it does not exit");
        }
        Done::Nothing
    }

    pub(super) async fn remove_container(self, id: String) -> Done {
        let _one_at_a_time = self.removal.lock().await;
        let id = ContainerId(id);
        if let Some(sandbox) = &self.sandbox
            && let Err(error) = sandbox.remove_container(&id).await
        {
            tracing::warn!(pod = name(&self.pod), %error, "failed to remove container; it is removed with the pod");
        }
        // Like the container, it goes with the pod at the latest.
        let _ =
            tokio::fs::remove_file(config::termination_message_path(&self.host.pod_dir(uid(&self.pod)), &id))
                .await;
        Done::Nothing
    }

    /// The pod's cgroup grows before those of its containers and shrinks after them.
    pub(super) async fn resize(&self, containers: &[(Container, String)]) -> Result<(), String> {
        let sandbox = self.sandbox.as_ref().ok_or(NO_SANDBOX)?;
        let usage = sandbox.stats().map_err(|error| error.to_string())?;
        let check = |whose: &str, limit: Option<u64>, used: u64| match limit {
            Some(limit) if limit < used => Err(format!(
                "cannot decrease memory limits: attempting to set {whose} memory limit ({limit}) below current usage ({used})"
            )),
            _ => Ok(()),
        };
        for (container, id) in containers {
            let used = usage.containers.get(&id.as_str().into()).map_or(0, |usage| usage.working_set_bytes);
            check(
                &format!("container {:?}", container.name),
                config::resources(container).memory_limit_bytes,
                used,
            )?;
        }
        let of_pod = config::pod_resources(&self.pod);
        check("pod", of_pod.memory_limit_bytes, usage.pod.working_set_bytes)?;
        // cgroup v1 refuses a parent's CPU quota below that of a child. The second update is the one that counts.
        let _ = sandbox.update_pod(of_pod).await;
        for (container, id) in containers {
            sandbox
                .update(&id.as_str().into(), container_resources(&self.pod, container))
                .await
                .map_err(|error| error.to_string())?;
        }
        sandbox.update_pod(of_pod).await.map_err(|error| error.to_string())
    }
}

fn reported_user(user: &User) -> LinuxContainerUser {
    let groups = user.additional_gids.iter().copied().map(i64::from).collect();
    LinuxContainerUser { uid: user.uid.into(), gid: user.gid.into(), supplemental_groups: Some(groups) }
}
