//! Gathers the [`PodFacts`] for `litek8s doctor`. It only reads, and runs nothing in a container.

mod program;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::StatusCode;
use k8s_openapi::api::core::v1::{Container, Pod, VolumeMount};
use litek8s_podspec::facts::{ContainerFacts, PodFacts};
use litek8s_runtime::StartedWith;
use tokio::sync::Semaphore;

use crate::config;
use crate::host::Host;
use crate::launches::{Launch, PodLaunches};
use crate::objects::{Reference, Sources};
use crate::pod::{namespace, pod_spec, uid};
use crate::streams::Refusal;
use crate::table::PodView;
use crate::volumes::MountedVolume;
use program::Files;

/// How many pods are inspected at a time. A disk that hangs blocks no more threads than this.
const CONCURRENCY: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a ConfigMap or a Secret.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The longest name of a program that is reported, in characters.
const MAX_NAME: usize = 256;

pub(crate) struct Inspector(Arc<Semaphore>);

impl Default for Inspector {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(CONCURRENCY)))
    }
}

impl Inspector {
    /// The facts as JSON.
    pub(crate) async fn facts(&self, host: &Host, view: Arc<PodView>) -> Result<String, Refusal> {
        let inspect = async {
            let (sources, launches) = (current_sources(host, &view).await?, host.launches.of(uid(&view.pod)));
            let permit = self.0.clone().acquire_owned().await?;
            let facts = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                gather(&view, launches, &sources)
            });
            anyhow::Ok(serde_json::to_string(&facts.await?)?)
        };
        let result = tokio::time::timeout(TIMEOUT, inspect).await.map_err(anyhow::Error::from).flatten();
        result.map_err(|error| {
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, format!("failed to inspect the pod: {error}"))
        })
    }
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod_spec(pod).init_containers.iter().flatten().chain(&pod_spec(pod).containers)
}

/// The ConfigMaps and Secrets from which the running containers have variables.
async fn current_sources(host: &Host, view: &PodView) -> anyhow::Result<Sources> {
    let running =
        containers(&view.pod).filter(|one| view.containers.get(&one.name).is_some_and(|run| run.running));
    let references = BTreeSet::from_iter(running.flat_map(config::variable_sources));
    let requests =
        Vec::from_iter(references.iter().map(|one| host.objects.source(namespace(&view.pod), one)));
    let (answers, mut sources) = (join_all(requests).await, Sources::default());
    for (reference, answer) in references.iter().zip(answers) {
        sources.insert(reference, answer?);
    }
    Ok(sources)
}

fn gather(view: &PodView, launches: PodLaunches, sources: &Sources) -> PodFacts {
    let (mut facts, volumes) = (PodFacts::default(), view.volumes.mounted());
    facts.listeners = view.sandbox.as_ref().and_then(|sandbox| sandbox.listeners());
    facts.listeners_when_stopped = launches.listeners_when_stopped;
    for container in containers(&view.pod) {
        let launch = launches.containers.get(&container.name);
        let mut found =
            launch.map(|launch| of_launch(&view.pod, container, launch, &volumes)).unwrap_or_default();
        let run = view.sandbox.as_ref().zip(view.containers.get(&container.name));
        if let Some(started) = run.and_then(|(sandbox, run)| sandbox.started_with(&run.id)) {
            let mut outdated = config::outdated_variables(container, sources, &started.variables);
            let mounts = container.volume_mounts.iter().flatten();
            outdated.extend(mounts.filter_map(|mount| outdated_file(&view.pod, mount, &started, &volumes)));
            found.outdated = outdated.iter().map(|one| format!("{:?} {}", one.kind, one.name)).collect();
        }
        facts.containers.insert(container.name.clone(), found);
    }
    facts
}

fn of_launch(
    pod: &Pod,
    container: &Container,
    launch: &Launch,
    volumes: &BTreeMap<String, MountedVolume>,
) -> ContainerFacts {
    let mut files = Files::new(launch);
    for mount in container.volume_mounts.iter().flatten() {
        if volumes.get(&mount.name).is_some_and(|volume| volume.projected) {
            let is_public = source_of(pod, &mount.name)
                .is_some_and(|source| source == Reference::config_map(&source.name));
            files.written_by_agent.insert(Path::new("/").join(&mount.mount_path), is_public);
        }
    }
    // A variable in the command may hold a Secret's value, so it is reported as it was written.
    let mut words = container.command.iter().chain(&container.args).filter_map(|words| words.first());
    let program = words.find(|word| word.contains("$(")).unwrap_or(&launch.program);
    let probes = [&container.startup_probe, &container.liveness_probe, &container.readiness_probe];
    let probed =
        probes.into_iter().flatten().filter_map(|probe| probe.exec.as_ref()?.command.as_ref()?.first());
    let short = |name: &String| name.chars().take(MAX_NAME).collect();
    ContainerFacts {
        program: short(program),
        fault: files.start_fault(),
        hidden_paths: files.hidden_paths().iter().map(short).collect(),
        missing_probe_programs: probed
            .filter(|name| !name.contains("$(") && files.lacks(name))
            .map(short)
            .collect(),
        ..ContainerFacts::default()
    }
}

fn source_of(pod: &Pod, volume: &str) -> Option<Reference> {
    let volume = pod_spec(pod).volumes.iter().flatten().find(|one| one.name == volume)?;
    let secret = volume.secret.as_ref().and_then(|source| source.secret_name.as_deref());
    volume
        .config_map
        .as_ref()
        .map(|source| Reference::config_map(&source.name))
        .or(secret.map(Reference::secret))
}

/// A `subPath` keeps the file that the volume had when the container started.
fn outdated_file(
    pod: &Pod,
    mount: &VolumeMount,
    started: &StartedWith,
    volumes: &BTreeMap<String, MountedVolume>,
) -> Option<Reference> {
    let (source, sub_path) = (source_of(pod, &mount.name)?, mount.sub_path.as_ref()?);
    let read = |path: &Path| {
        let mut content = Vec::new();
        std::fs::File::open(path).ok()?.take(MAX_FILE_BYTES).read_to_end(&mut content).ok().map(|_| content)
    };
    let mounted = read(started.mounts.get(&Path::new("/").join(&mount.mount_path))?)?;
    (mounted != read(&volumes.get(&mount.name)?.path.join(sub_path))?).then_some(source)
}
