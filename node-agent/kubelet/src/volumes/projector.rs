//! The task that keeps a pod's projected volumes current. It wakes for a watch event, a renewed token or a changed pod.
//!
//! A volume that has files never loses them to an error: when its ConfigMap is deleted or the API is away, containers
//! keep the old ones and can still restart.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::{Pod, ProjectedVolumeSource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use litek8s_client::{Client, EventType};
use litek8s_volume::fs_group::FsGroup;
use litek8s_volume::quota::Quota;
use litek8s_volume::{atomic, directory};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::payload::{Inputs, key_source, payload};
use super::saved::FALLBACK_DELAY;
use super::{Layout, PodDir, PodObjects, PodVolumes, VolumeError, VolumeSource, used_volumes};
use crate::objects::{FetchError, REQUEST_TIMEOUT, Reference, Source, Token, TokenSpec};
use crate::pod::{PodContext, fs_group, namespace};

/// The most bytes in all projected volumes of a pod.
const POD_QUOTA: u64 = 128 << 20;
/// The pause before a volume or the saved copy that failed is written again, should no event come first.
const RETRY: Duration = Duration::from_secs(10);

/// `None` before the first attempt.
type Written = Option<Result<(), VolumeError>>;

/// As much of a pod as its files depend on.
#[derive(PartialEq)]
struct Subject {
    pod: Pod,
    context: PodContext,
}

impl Subject {
    fn new(pod: &Pod, context: &PodContext) -> Self {
        let metadata = ObjectMeta {
            name: pod.metadata.name.clone(),
            namespace: pod.metadata.namespace.clone(),
            uid: pod.metadata.uid.clone(),
            labels: pod.metadata.labels.clone(),
            annotations: pod.metadata.annotations.clone(),
            ..ObjectMeta::default()
        };
        // Addresses are for variables only.
        let context = PodContext { pod_ips: Vec::new(), host_ips: Vec::new(), ..context.clone() };
        Self { pod: Pod { metadata, spec: pod.spec.clone(), status: None }, context }
    }

    fn volumes(&self) -> impl Iterator<Item = (&str, ProjectedVolumeSource)> {
        projected_volumes(&self.pod)
    }
}

fn projected_volumes(pod: &Pod) -> impl Iterator<Item = (&str, ProjectedVolumeSource)> {
    used_volumes(pod).filter_map(|volume| {
        let Ok(VolumeSource::Projected(source)) = VolumeSource::of(volume) else { return None };
        Some((volume.name.as_str(), source))
    })
}

/// The handle of the task, which ends with it.
pub(super) struct Projector {
    names: Vec<String>,
    subject: watch::Sender<Arc<Subject>>,
    written: watch::Receiver<Written>,
    task: AbortOnDropHandle<()>,
}

impl Projector {
    pub(super) fn start(volumes: &PodVolumes, pod: &Pod, context: &PodContext) -> Self {
        let (subject, subjects) = watch::channel(Arc::new(Subject::new(pod, context)));
        let (results, written) = watch::channel(None);
        let task = Task {
            client: volumes.client.clone(),
            dir: volumes.dir.clone(),
            objects: volumes.objects.clone(),
            recovered: volumes.recovered.clone(),
            subjects,
            results,
            inputs: Inputs::default(),
            awaited: BTreeSet::new(),
            copies: BTreeSet::new(),
            warnings: Vec::new(),
        };
        let names = projected_volumes(pod).map(|(name, _)| name.to_owned()).collect();
        Self { names, subject, written, task: AbortOnDropHandle::new(tokio::spawn(task.run())) }
    }

    /// Whether it writes all that `pod` uses. An ephemeral container may mount a volume that no other does.
    pub(super) fn serves(&self, pod: &Pod) -> bool {
        projected_volumes(pod).map(|(name, _)| name).eq(&self.names)
    }

    pub(super) fn update(&self, pod: &Pod, context: &PodContext) {
        let subject = Subject::new(pod, context);
        if **self.subject.borrow() != subject {
            self.subject.send_replace(Arc::new(subject));
        }
    }

    /// Waits for the first attempt, and tells whether every volume has files now.
    pub(super) fn written(&self) -> impl Future<Output = Result<(), VolumeError>> + use<> {
        let mut written = self.written.clone();
        async move {
            let result = written.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
            let message = "the setup of the volumes was interrupted".to_owned();
            result.unwrap_or(Err(VolumeError { reason: "FailedMount", message }))
        }
    }

    pub(super) async fn stop(self) {
        self.task.abort();
        let _ = self.task.await;
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    Source(Reference),
    Token(TokenSpec),
}

impl Input {
    fn of(volume: &ProjectedVolumeSource) -> impl Iterator<Item = Self> {
        volume.sources.iter().flatten().flat_map(|projection| {
            let source = key_source(projection).map(|source| Self::Source(source.reference));
            source
                .into_iter()
                .chain(projection.service_account_token.iter().map(TokenSpec::of).map(Self::Token))
        })
    }
}

enum Event {
    Source(Reference, Option<Source>),
    Token(TokenSpec, Result<Token, FetchError>),
}

struct Task {
    client: Client,
    dir: PodDir,
    objects: PodObjects,
    recovered: watch::Sender<()>,
    subjects: watch::Receiver<Arc<Subject>>,
    results: watch::Sender<Written>,
    inputs: Inputs,
    /// What the API has not answered yet.
    awaited: BTreeSet<Input>,
    /// The inputs that only the saved copy has. They replace no files, which are newer if saving has failed.
    copies: BTreeSet<Input>,
    /// Those of the last attempt, so that a lasting one is recorded once.
    warnings: Vec<VolumeError>,
}

impl Task {
    async fn run(mut self) {
        let saved = self.objects.saved().await;
        (self.inputs.sources, self.inputs.tokens) = (saved.mounted, saved.tokens);
        let mut events = self.subscribe().chain(stream::pending());
        self.copies = self.awaited.iter().filter(|input| self.has(input)).cloned().collect();
        let (start, client) = (Instant::now(), self.client.clone());
        while !self.awaited.is_empty() {
            let has_copy = self.awaited.iter().all(|input| self.has(input));
            tokio::select! {
                Some(event) = events.next() => self.apply(event),
                _ = client.unless_offline(sleep_until(start + FALLBACK_DELAY)), if has_copy => break,
                () = sleep_until(start + REQUEST_TIMEOUT) => break,
            }
        }
        let objects = self.objects.clone();
        loop {
            let failed = self.write().await;
            tokio::select! {
                Some(event) = events.next() => self.apply(event),
                Ok(()) = self.subjects.changed() => {}
                () = tokio::time::sleep(RETRY), if failed => {}
                () = objects.outdated().then(|()| tokio::time::sleep(RETRY)) => {}
            }
        }
    }

    fn subscribe(&mut self) -> stream::SelectAll<BoxStream<'static, Event>> {
        let subject = self.subjects.borrow().clone();
        subject.volumes().for_each(|(_, volume)| self.awaited.extend(Input::of(&volume)));
        let api = self.objects.api();
        let mut events = stream::SelectAll::new();
        self.awaited.retain(|input| match input.clone() {
            Input::Source(reference) => {
                let versions = api.watch(namespace(&subject.pod), &reference);
                events.push(versions.map(move |source| Event::Source(reference.clone(), source)).boxed());
                true
            }
            Input::Token(spec) => {
                let current = self.inputs.tokens.get(&spec.key());
                let tokens = api.tokens(&subject.pod, &spec, current.cloned());
                events.push(tokens.map(move |token| Event::Token(spec.clone(), token)).boxed());
                current.and_then(Token::fresh_for).is_none()
            }
        });
        events
    }

    fn has(&self, input: &Input) -> bool {
        match input {
            Input::Source(reference) => self.inputs.sources.answer(reference).is_some(),
            Input::Token(spec) => self.inputs.tokens.contains_key(&spec.key()),
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Source(reference, source) => {
                self.inputs.sources.insert(&reference, source);
                let input = Input::Source(reference);
                self.awaited.remove(&input);
                self.copies.remove(&input);
            }
            Event::Token(spec, result) => {
                match result {
                    Ok(token) => {
                        self.inputs.tokens.insert(spec.key(), token);
                        self.copies.remove(&Input::Token(spec.clone()));
                    }
                    Err(error) => self.inputs.token_error = Some(error),
                }
                self.awaited.remove(&Input::Token(spec));
            }
        }
    }

    /// Writes all volumes, reports the result, and says whether one of them failed.
    async fn write(&mut self) -> bool {
        let (subject, inputs) = (self.subjects.borrow_and_update().clone(), self.inputs.clone());
        let pod = subject.pod.object_ref(&());
        let (mounted, tokens) = (inputs.sources.clone(), inputs.tokens.clone());
        self.objects.save(|saved| (saved.mounted, saved.tokens) = (mounted, tokens)).await;
        let copies = self.copies.clone();
        let (empty, stale) =
            self.dir.run(move |layout| write_volumes(layout, &subject, &inputs, &copies)).await;

        for warning in stale.iter().filter(|warning| !self.warnings.contains(warning)) {
            self.client.recorder().record(
                pod.clone(),
                EventType::Warning,
                warning.reason,
                warning.to_string(),
            );
        }
        self.warnings = stale;
        let result = empty.into_iter().next().map_or(Ok(()), Err);
        let ready = result.is_ok();
        if matches!(self.results.send_replace(Some(result)), Some(Err(_))) && ready {
            self.recovered.send_replace(());
        }
        !ready || !self.warnings.is_empty()
    }
}

/// Returns the failures of volumes that have no files, and of those that keep older ones.
fn write_volumes(
    layout: &Layout,
    subject: &Subject,
    inputs: &Inputs,
    copies: &BTreeSet<Input>,
) -> (Vec<VolumeError>, Vec<VolumeError>) {
    let group = fs_group(&subject.pod).map(|(gid, _)| FsGroup { gid, read_only: true });
    let (mut empty, mut stale) = (Vec::new(), Vec::new());
    let mut quota = None;
    for (name, source) in subject.volumes() {
        let volume = match layout.projected_volume(name) {
            Ok(volume) => volume,
            Err(cause) => {
                empty.push(VolumeError::setup(name, cause));
                continue;
            }
        };
        if Input::of(&source).any(|input| copies.contains(&input)) && atomic::is_written(&volume.path) {
            continue;
        }
        let quota = quota.get_or_insert_with(|| {
            Quota::new(volume.path.parent().unwrap_or(&volume.path).to_owned(), POD_QUOTA)
        });
        let written = payload(&source, &subject.pod, &subject.context, inputs).and_then(|payload| {
            directory::volume(&volume.path, 0o777, group)
                .and_then(|()| atomic::write_within(&volume.path, &payload, group, Some(quota)))
                .map_err(|error| error.to_string())
        });
        if let Err(cause) = written {
            let failures = if atomic::is_written(&volume.path) { &mut stale } else { &mut empty };
            failures.push(VolumeError::setup(name, cause));
        }
    }
    (empty, stale)
}
