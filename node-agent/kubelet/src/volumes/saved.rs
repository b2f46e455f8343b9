//! What one pod reads from the API, with a saved copy. After a reboot the copy starts the pod while the servers are away.
//! Secrets and tokens reach the disk only encrypted, and only if the pod may start without a server.

mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Secret, Volume};
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::Api;
use litek8s_client::Client;
use serde::{Deserialize, Serialize};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard, watch};

use super::pod_dir::blocking;
use super::{Layout, PodDir, VolumeError, claim};
use crate::node_key::KeyState;
use crate::objects::{FetchError, Objects, Reference, Source, Sources, Token, get};
use crate::offline::SavedPod;
use crate::pod::{Variables, namespace, pod_spec};
use files::Files;

/// A file without a version has a single line.
const VERSION: u32 = 1;
/// How long the API is waited for when there is a copy.
pub(super) const FALLBACK_DELAY: Duration = Duration::from_secs(2);

/// A pod's objects. Each of its [`Files`] has a part of them in this form.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Saved {
    version: u32,
    /// The sources of volumes.
    pub(super) mounted: Sources,
    /// The sources of variables.
    fetched: Sources,
    pull_secrets: Sources,
    pub(super) tokens: BTreeMap<String, Token>,
    /// By the name of the pod's volume.
    persistent_volumes: BTreeMap<String, Arc<PersistentVolume>>,
    service_variables: Option<Arc<Variables>>,
    runtime_handler: Option<String>,
    /// Only in `objects.json`: another such value with Secrets and tokens, encrypted; empty if there are none. A file of
    /// 0.4.0 lacks it, and that release reads the rest.
    encrypted: Option<String>,
}

/// The copy that is in use.
#[derive(Default)]
struct Loaded {
    saved: Saved,
    files: Files,
    /// That of the last write.
    key: Option<KeyState>,
}

/// The objects of one pod.
#[derive(Clone)]
pub(crate) struct PodObjects {
    client: Client,
    api: Objects,
    dir: PodDir,
    /// `None` until the file was read.
    loaded: Arc<Mutex<Option<Loaded>>>,
    /// The pod, and whether it was created with its `nodeName`.
    pod: watch::Sender<Option<(Arc<Pod>, bool)>>,
    /// PersistentVolumes that have come during a write. The next one takes them all.
    unsaved_volumes: Arc<std::sync::Mutex<BTreeMap<String, Arc<PersistentVolume>>>>,
    /// Whether the pod has started, so that changes can wait for the disk.
    is_synced: Arc<AtomicBool>,
    /// Whether the last write has failed.
    is_outdated: watch::Sender<bool>,
}

impl PodObjects {
    pub(super) fn new(client: Client, api: Objects, dir: PodDir) -> Self {
        Self {
            client,
            api,
            dir,
            loaded: Arc::default(),
            pod: watch::Sender::default(),
            unsaved_volumes: Arc::default(),
            is_synced: Arc::default(),
            is_outdated: watch::Sender::default(),
        }
    }

    pub(super) fn api(&self) -> &Objects {
        &self.api
    }

    /// Gives what decides whether the pod may start without a server. It takes effect with the next write.
    pub(crate) fn set_pod(&self, pod: Arc<Pod>, preassigned: bool) {
        self.pod.send_replace(Some((pod, preassigned)));
    }

    /// What the variables of a container are made of: these sources, and the pod's Services.
    pub(crate) async fn environment(
        &self,
        pod: &Pod,
        references: &BTreeSet<Reference>,
    ) -> Result<(Sources, Arc<Variables>), FetchError> {
        let saved = self.saved().await;
        let services = async { self.api.service_variables(pod).await.map(Arc::new) };
        let services = or_saved(&self.client, services, saved.service_variables.clone());
        let ((sources, failure), services) =
            tokio::join!(self.sources(pod, references, &saved.fetched), services);
        let services = failure.map_or(services, Err)?;
        self.save(|saved| {
            saved.fetched.extend(&sources);
            saved.service_variables = Some(services.clone());
        })
        .await;
        Ok((sources, services))
    }

    /// The pod's pull secrets in their order, and the names of those that are missing.
    pub(super) async fn pull_secrets(&self, pod: &Pod) -> (Vec<Arc<Secret>>, Vec<String>) {
        let names = pod_spec(pod).image_pull_secrets.iter().flatten().filter(|one| !one.name.is_empty());
        let references: Vec<_> = names.map(|one| Reference::secret(&one.name)).collect();
        let (mut secrets, mut missing) = (Vec::new(), Vec::new());
        if references.is_empty() {
            return (secrets, missing);
        }
        let saved = self.saved().await.pull_secrets;
        let (sources, _) = self.sources(pod, &references.iter().cloned().collect(), &saved).await;
        self.save(|saved| saved.pull_secrets.extend(&sources)).await;
        for reference in references {
            match sources.answer(&reference) {
                Some(Some(Source::Secret(secret))) => secrets.push(secret.clone()),
                _ => missing.push(reference.name),
            }
        }
        (secrets, missing)
    }

    /// The PersistentVolume behind a claim. It is fetched once: a binding does not change under a pod.
    pub(super) async fn persistent_volume(
        &self,
        pod: &Pod,
        volume: &Volume,
    ) -> Result<Arc<PersistentVolume>, String> {
        if let Some(known) = self.lock().await.saved.persistent_volumes.get(&volume.name) {
            return Ok(known.clone());
        }
        let found = claim::fetch(&self.client, pod, volume).await?;
        let unsaved = || self.unsaved_volumes.lock().unwrap_or_else(PoisonError::into_inner);
        unsaved().insert(volume.name.clone(), found.clone());
        self.save(|saved| saved.persistent_volumes.append(&mut unsaved())).await;
        Ok(found)
    }

    /// Replaces a saved PersistentVolume, if the API answers soon.
    pub(super) async fn refresh_persistent_volume(&self, pod: &Pod, volume: &Volume) {
        let is_saved = self.lock().await.saved.persistent_volumes.contains_key(&volume.name);
        let request = self.client.unless_offline(claim::fetch(&self.client, pod, volume));
        if is_saved && let Ok(Some(Ok(found))) = tokio::time::timeout(FALLBACK_DELAY, request).await {
            self.save(|saved| drop(saved.persistent_volumes.insert(volume.name.clone(), found))).await;
        }
    }

    /// Those that were fetched, by the name of the pod's volume.
    pub(crate) async fn persistent_volumes(&self) -> BTreeMap<String, Arc<PersistentVolume>> {
        self.lock().await.saved.persistent_volumes.clone()
    }

    /// The handler of the pod's RuntimeClass. It is fetched once: the class may be deleted under a pod.
    pub(crate) async fn runtime_handler(&self, pod: &Pod) -> Result<Option<String>, String> {
        let Some(class) = pod_spec(pod).runtime_class_name.as_ref().filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        if let Some(handler) = self.saved().await.runtime_handler {
            return Ok(Some(handler));
        }
        let found = get::<RuntimeClass>(Api::all(self.client.kube()), class)
            .await
            .map_err(|error| error.to_string())?;
        let handler = found.ok_or_else(|| format!("RuntimeClass {class:?} not found"))?.handler.clone();
        litek8s_runtime::handler_program(&handler).map_err(|error| error.to_string())?;
        self.save(|saved| saved.runtime_handler = Some(handler.clone())).await;
        Ok(Some(handler))
    }

    /// Fails if the pod asks for a runtime that no node can have, such as gVisor.
    pub(super) async fn check_runtime_class(&self, pod: &Pod) -> Result<(), VolumeError> {
        self.runtime_handler(pod).await.map(drop).map_err(|cause| VolumeError {
            reason: "FailedCreatePodSandBox",
            message: format!("Failed to create pod sandbox: {cause}"),
        })
    }

    /// Fetches sources all at once. Those that failed are left out, and one failure is returned.
    async fn sources(
        &self,
        pod: &Pod,
        references: &BTreeSet<Reference>,
        saved: &Sources,
    ) -> (Sources, Option<FetchError>) {
        let mut requests = Vec::new();
        for reference in references {
            requests.push(or_saved(
                &self.client,
                self.api.source(namespace(pod), reference),
                saved.answer(reference).cloned(),
            ));
        }
        let (answers, mut sources, mut failure) = (join_all(requests).await, Sources::default(), None);
        for (reference, answer) in references.iter().zip(answers) {
            match answer {
                Ok(source) => sources.insert(reference, source),
                Err(error) => failure = Some(error),
            }
        }
        (sources, failure)
    }

    pub(super) async fn saved(&self) -> Saved {
        self.lock().await.saved.clone()
    }

    /// Changes the copy. A pod does not wait for a full disk: the next call repeats a failed write.
    pub(super) async fn save(&self, change: impl FnOnce(&mut Saved)) {
        let mut loaded = self.lock().await;
        let mut changed = loaded.saved.clone();
        change(&mut changed);
        self.write(&mut loaded, changed).await;
    }

    async fn write(&self, loaded: &mut Loaded, saved: Saved) {
        let key = if self.starts_without_server(&saved) { *self.api.key.borrow() } else { KeyState::Off };
        if saved == loaded.saved && loaded.key == Some(key) && !*self.is_outdated.borrow() {
            return;
        }
        let (mut files, content) = (loaded.files.clone(), saved.clone());
        let is_synced = self.is_synced.load(Ordering::Relaxed);
        let write = move |layout: &Layout| (files.write(layout, content, key, is_synced), files);
        let (written, files) = self.dir.run(write).await;
        if let (false, Err(error)) = (self.is_outdated.send_replace(written.is_err()), written) {
            tracing::warn!(
                path = %self.dir.layout().objects().path().display(),
                %error,
                retry = true,
                "failed to save a pod's Secrets and ConfigMaps, retrying"
            );
        }
        *loaded = Loaded { saved, files, key: Some(key) };
    }

    fn starts_without_server(&self, saved: &Saved) -> bool {
        self.pod.borrow().as_ref().is_some_and(|(pod, preassigned)| {
            let persistent_volumes = &saved.persistent_volumes;
            SavedPod { pod, preassigned: *preassigned, persistent_volumes }
                .hold(self.client.node_name())
                .is_none()
        })
    }

    /// Brings the disk up to date with the node's key and the pod.
    async fn refresh(&self) {
        if !self.dir.is_removed() {
            self.save(|_| ()).await;
        }
    }

    /// Encrypts the copy again whenever the node's key changes. It never returns.
    pub(crate) async fn follow_key(&self) -> Infallible {
        let mut key = self.api.key.clone();
        key.mark_unchanged();
        while key.changed().await.is_ok() {
            self.refresh().await;
        }
        std::future::pending().await
    }

    /// Returns once the file lacks a change.
    pub(super) async fn outdated(&self) {
        // The sender outlives this borrow.
        let _ = self.is_outdated.subscribe().wait_for(|is_outdated| *is_outdated).await;
    }

    /// Makes the copy survive a power cut, with all its later changes.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        self.refresh().await;
        let no_write = self.loaded.lock().await;
        if self.is_synced.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        drop(no_write);
        let file = self.dir.layout().objects();
        blocking(move || file.sync()).await
    }

    /// Drops the copy in memory, after the file was removed.
    pub(super) async fn forget(&self) {
        *self.loaded.lock().await = None;
    }

    async fn lock(&self) -> MappedMutexGuard<'_, Loaded> {
        let mut loaded = self.loaded.lock().await;
        if loaded.is_none() {
            let files = self.read().await;
            let loaded = loaded.insert(Loaded { saved: files.content(), files, key: None });
            if loaded.files.may_be_plain() {
                let saved = loaded.saved.clone();
                self.write(loaded, saved).await;
            }
        }
        MutexGuard::map(loaded, Option::get_or_insert_default)
    }

    async fn read(&self) -> Files {
        let mut files = self.dir.run(Files::read).await;
        if files.needs_key() {
            let mut states = self.api.key.clone();
            let state = states.wait_for(|state| *state != KeyState::Pending).await.map(|state| *state);
            if let Ok(KeyState::Ready(key)) = state
                && !files.decrypt(self.dir.uid(), key)
            {
                tracing::warn!(
                    uid = self.dir.uid(),
                    "failed to decrypt a pod's saved Secrets, because the node has a new key; the pod waits for a server"
                );
            }
        }
        files
    }
}

/// The API's answer, or `saved` if there is one and the API fails or is slow.
async fn or_saved<T>(
    client: &Client,
    request: impl Future<Output = Result<T, FetchError>>,
    saved: Option<T>,
) -> Result<T, FetchError> {
    match saved {
        Some(saved) => {
            let answer = tokio::time::timeout(FALLBACK_DELAY, client.unless_offline(request)).await;
            Ok(answer.ok().flatten().and_then(Result::ok).unwrap_or(saved))
        }
        None => request.await,
    }
}
