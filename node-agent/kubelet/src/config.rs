//! Turns a Pod into what the runtime starts: a [`SandboxSpec`](litek8s_runtime::SandboxSpec) and a [`ContainerSpec`] for
//! each container. The rules are pure functions, with upstream's messages; no message holds a Secret's value.

mod devices;
mod dns;
mod env;
mod env_file;
mod expansion;
#[cfg(test)]
pub(crate) mod fixtures;
mod hosts;
mod mount_options;
mod mounts;
mod process;
mod sandbox;
mod security;
pub(crate) mod sysctls;
mod unsupported;
mod user;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, FileKeySelector, Pod};
use kube::Resource;
use litek8s_client::EventType;
use litek8s_image::Image;
use litek8s_runtime::{ContainerConfig, ContainerId, ContainerSpec};
use litek8s_volume::sub_path;

pub(crate) use dns::needs_cluster_dns;
pub(crate) use env::{outdated as outdated_variables, references as variable_sources};
pub(crate) use mounts::remove_sandbox_files;
pub use process::probe_command;
pub(crate) use process::stop_signal;
pub use sandbox::sandbox;
pub(crate) use sandbox::sandbox_config;
pub(crate) use unsupported::refusal;
pub use unsupported::unsupported;

use crate::huge_pages;
use crate::objects::Sources;
pub use crate::pod::PodContext;
pub use crate::pod::qos::{pod_resources, resources};
use crate::pod::{Variables, downward, namespace, pod_spec, qos};
use crate::volumes::{Layout, MountedVolume, PodVolumes, SlowWarning};

/// Why a sandbox or a container cannot be configured. Trying again may succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ConfigError {
    /// The reason of the container's waiting state, or of the event.
    pub reason: &'static str,
    /// The message of both.
    pub message: String,
}

impl ConfigError {
    /// The pod's own settings are at fault.
    fn config(message: impl ToString) -> Self {
        Self { reason: "CreateContainerConfigError", message: message.to_string() }
    }

    /// The settings do not fit the image.
    fn create(message: String) -> Self {
        Self { reason: "CreateContainerError", message }
    }
}

/// The file that a container has mounted at its `terminationMessagePath`.
pub fn termination_message_path(pod_dir: &Path, id: &ContainerId) -> PathBuf {
    Layout(pod_dir.to_owned()).termination_messages().join(id.as_str())
}

/// Configures one run of a container, after [`PodVolumes::setup`]: reads its variables anew, and writes its `/etc` files
/// and `subPath` mounts.
pub async fn container(
    pod: &Pod,
    container: &Container,
    image: &Image,
    context: &PodContext,
    volumes: &PodVolumes,
    id: ContainerId,
    log_path: PathBuf,
) -> Result<ContainerSpec, ConfigError> {
    Ok(container_config(pod, container, image, context, volumes, id, log_path).await?.spec)
}

/// [`container`], with the settings for which a [`ContainerSpec`] has no field.
pub(crate) async fn container_config(
    pod: &Pod,
    container: &Container,
    image: &Image,
    context: &PodContext,
    volumes: &PodVolumes,
    id: ContainerId,
    log_path: PathBuf,
) -> Result<ContainerConfig, ConfigError> {
    // An ephemeral container has not passed admission.
    if let Some((_, message)) = unsupported::container(pod, container) {
        return Err(ConfigError::config(message));
    }
    let references = env::references(container);
    let (sources, services) =
        volumes.objects().environment(pod, &references).await.map_err(ConfigError::config)?;
    let persistent_volumes = volumes.objects().persistent_volumes().await;
    let what = format!("a volume of container {:?} is not mounted", container.name);
    let warning = SlowWarning::new(volumes.client(), pod, "FailedMount", &what);
    let (pod, container, image, context) = (pod.clone(), container.clone(), image.clone(), context.clone());
    let (mounted, recorder) = (volumes.mounted(), volumes.client().recorder().clone());
    let configure = move |layout: &Layout| {
        let subject = Subject { pod: &pod, container: &container, context: &context };
        let variables = subject.variables(&sources, &services, &mounted).map_err(ConfigError::config)?;
        let mut spec = subject.process(&image, &variables, layout)?;
        let (resolv_conf, warnings) =
            dns::resolv_conf(&pod, &context, &dns::HostResolver::read(&context.resolv_conf));
        for message in warnings {
            recorder.record(pod.object_ref(&()), EventType::Warning, "DNSConfigForming", message);
        }
        spec.mounts = mounts::prepare(subject, &variables, &mounted, layout, &id, resolv_conf)
            .map_err(ConfigError::config)?;
        let mut config =
            ContainerConfig::from(ContainerSpec { id, log_path, layers: image.layers.clone(), ..spec });
        config.mount_options = mounts::bind_options(&container).map_err(ConfigError::config)?;
        mount_options::add_restrictions(&mut config.mount_options, &container, &persistent_volumes);
        config.unmasked_proc = security::unmasks_proc(&container);
        config.huge_pages = huge_pages::container_limits(pod_spec(&pod), &container, &context.capacity);
        config.anonymous_volumes.clone_from(&image.volumes);
        config.apparmor = security::apparmor(&pod, &container).map_err(ConfigError::config)?;
        config.devices = devices::of(&container, &mounted).map_err(ConfigError::config)?;
        Ok(config)
    };
    warning.during(volumes.dir().access(configure)).await
}

/// A container in its pod on its node.
#[derive(Clone, Copy)]
struct Subject<'a> {
    pod: &'a Pod,
    container: &'a Container,
    context: &'a PodContext,
}

impl Subject<'_> {
    fn variables(
        self,
        sources: &Sources,
        services: &Variables,
        volumes: &BTreeMap<String, MountedVolume>,
    ) -> Result<Variables, String> {
        let read_file = |FileKeySelector { volume_name, path, .. }: &FileKeySelector| {
            let volume =
                volumes.get(volume_name).ok_or_else(|| format!("cannot find volume {volume_name:?}"))?;
            sub_path::read(&volume.path, path, env_file::MAX_SIZE).map_err(|error| {
                let (pod, container) = (&self.pod.metadata.name, &self.container.name);
                tracing::warn!(pod, container, %error, "failed to read a fileKeyRef; the container does not start");
                format!(
                    "failed to read the file {path:?} in volume {volume_name:?}; the agent's log says why"
                )
            })
        };
        env::variables(self, sources, services, &read_file)
    }

    /// All of the spec but its name, files and mounts.
    fn process(
        self,
        image: &Image,
        variables: &Variables,
        layout: &Layout,
    ) -> Result<ContainerSpec, ConfigError> {
        let Self { pod, container, context } = self;
        let read = |path| match image.read_file(path) {
            Ok(content) => Ok(String::from_utf8_lossy(&content.unwrap_or_default()).into_owned()),
            Err(error) => Err(ConfigError::create(format!("failed to read the image's {path}: {error}"))),
        };
        let accounts = user::Accounts { passwd: &read("/etc/passwd")?, group: &read("/etc/group")? };
        let (user, home) = user::resolve(pod, container, &image.config.user, accounts)?;
        let hostname = hosts::kernel_hostname(pod, context).map_err(ConfigError::config)?;
        let defaults =
            process::Defaults { hostname: &hostname, home: &home, tty: container.tty == Some(true) };
        let cwd = container.working_dir.as_ref().filter(|directory| !directory.is_empty());
        let grace_period = pod_spec(pod).termination_grace_period_seconds;
        Ok(ContainerSpec {
            args: process::arguments(container, &image.config, variables).map_err(ConfigError::create)?,
            env: process::environment(&image.config.env, variables, defaults),
            cwd: Path::new("/").join(cwd.unwrap_or(&image.config.working_dir)).display().to_string(),
            user,
            oom_score_adj: qos::oom_score_adj(pod, container, context.capacity.memory()),
            resources: qos::container_resources(pod, container),
            tty: defaults.tty,
            stdin: container.stdin == Some(true),
            stdin_once: container.stdin_once == Some(true),
            stop_signal: stop_signal(container, Some(&image.config)),
            grace_period: grace_period
                .and_then(|seconds| u64::try_from(seconds).ok())
                .map(Duration::from_secs),
            ..security::privileges(pod, container, &layout.seccomp_profiles()).map_err(ConfigError::config)?
        })
    }
}
