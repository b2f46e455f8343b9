//! What one pod reads from the API, with a copy on disk. After a reboot the copy starts the pod while the servers are
//! away. It holds Secrets and tokens in the clear, in a file for root alone.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Secret, Volume};
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::Api;
use litek8s_client::Client;
use litek8s_daemon::files::{PRIVATE_FILE, private_directory};
use serde::{Deserialize, Serialize};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use super::{Layout, PodDir, VolumeError, claim};
use crate::config::{Variables, namespace, pod_spec};
use crate::objects::{FetchError, Objects, Reference, Source, Sources, Token, get};

/// How long the API is waited for when there is a copy.
pub(super) const FALLBACK_DELAY: Duration = Duration::from_secs(2);
/// The RuntimeClass handlers that mean a plain OCI runtime. Any other promises an isolation that we do not have.
const HANDLERS: [&str; 2] = ["crun", "runc"];

/// The content of `objects.json`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Saved {
    /// The sources of volumes.
    pub(super) mounted: Sources,
    /// The sources of variables, and pull secrets.
    fetched: Sources,
    pub(super) tokens: BTreeMap<String, Token>,
    /// By the name of the pod's volume.
    persistent_volumes: BTreeMap<String, Arc<PersistentVolume>>,
    service_variables: Option<Arc<Variables>>,
    runtime_handler: Option<String>,
}

/// The objects of one pod.
#[derive(Clone)]
pub(crate) struct PodObjects {
    client: Client,
    api: Objects,
    dir: PodDir,
    /// `None` until the file was read.
    saved: Arc<Mutex<Option<Saved>>>,
}

impl PodObjects {
    pub(super) fn new(client: Client, api: Objects, dir: PodDir) -> Self {
        Self { client, api, dir, saved: Arc::default() }
    }

    pub(super) fn api(&self) -> &Objects {
        &self.api
    }

    /// What the variables of a container are made of: these sources, and the pod's Services.
    pub(crate) async fn environment(
        &self,
        pod: &Pod,
        references: &BTreeSet<Reference>,
    ) -> Result<(Sources, Arc<Variables>), FetchError> {
        let saved = self.saved().await;
        let services = async { self.api.service_variables(pod).await.map(Arc::new) };
        let services = or_saved(services, saved.service_variables.clone());
        let ((sources, failure), services) = tokio::join!(self.sources(pod, references, &saved), services);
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
        let (sources, _) =
            self.sources(pod, &references.iter().cloned().collect(), &self.saved().await).await;
        self.save(|saved| saved.fetched.extend(&sources)).await;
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
        if let Some(known) = self.saved().await.persistent_volumes.remove(&volume.name) {
            return Ok(known);
        }
        let found = claim::fetch(&self.client, pod, volume).await?;
        self.save(|saved| drop(saved.persistent_volumes.insert(volume.name.clone(), found.clone()))).await;
        Ok(found)
    }

    /// Fails if the pod asks for another runtime than ours, such as gVisor.
    pub(super) async fn check_runtime_class(&self, pod: &Pod) -> Result<(), VolumeError> {
        let class = pod_spec(pod).runtime_class_name.as_deref().unwrap_or_default();
        if class.is_empty() || self.saved().await.runtime_handler.is_some() {
            return Ok(());
        }
        let cause = match get::<RuntimeClass>(Api::all(self.client.kube()), class).await {
            Ok(Some(found)) if HANDLERS.contains(&found.handler.as_str()) => {
                self.save(|saved| saved.runtime_handler = Some(found.handler.clone())).await;
                return Ok(());
            }
            Ok(Some(found)) => {
                format!("no runtime for {:?} is configured; the handlers are crun and runc", found.handler)
            }
            Ok(None) => format!("RuntimeClass {class:?} not found"),
            Err(error) => error.to_string(),
        };
        Err(VolumeError {
            reason: "FailedCreatePodSandBox",
            message: format!("Failed to create pod sandbox: {cause}"),
        })
    }

    /// Fetches sources all at once. Those that failed are left out, and one failure is returned.
    async fn sources(
        &self,
        pod: &Pod,
        references: &BTreeSet<Reference>,
        saved: &Saved,
    ) -> (Sources, Option<FetchError>) {
        let mut requests = Vec::new();
        for reference in references {
            requests.push(or_saved(
                self.api.source(namespace(pod), reference),
                saved.fetched.answer(reference).cloned(),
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
        self.lock().await.clone()
    }

    /// Changes the copy. A pod does not wait for a full disk: it only loses its start without the API.
    pub(super) async fn save(&self, change: impl FnOnce(&mut Saved)) {
        let mut saved = self.lock().await;
        let mut changed = saved.clone();
        change(&mut changed);
        if changed != *saved {
            let content = changed.clone();
            if let Err(error) = self.dir.run(move |layout| write(layout, &content)).await {
                tracing::warn!(path = %self.dir.layout().objects().0.display(), %error, "failed to save a pod's Secrets and ConfigMaps; a restart needs the API");
            }
            *saved = changed;
        }
    }

    /// Drops the copy in memory, after the file was removed.
    pub(super) async fn forget(&self) {
        *self.saved.lock().await = None;
    }

    async fn lock(&self) -> MappedMutexGuard<'_, Saved> {
        let mut saved = self.saved.lock().await;
        if saved.is_none() {
            *saved = self.dir.run(read).await;
        }
        MutexGuard::map(saved, Option::get_or_insert_default)
    }
}

/// The API's answer, or `saved` if there is one and the API fails or is slow.
async fn or_saved<T>(
    request: impl Future<Output = Result<T, FetchError>>,
    saved: Option<T>,
) -> Result<T, FetchError> {
    match saved {
        Some(saved) => {
            Ok(tokio::time::timeout(FALLBACK_DELAY, request).await.ok().and_then(Result::ok).unwrap_or(saved))
        }
        None => request.await,
    }
}

/// A file that a power cut has damaged counts as none.
fn read(layout: &Layout) -> Option<Saved> {
    serde_json::from_slice(&fs::read(layout.objects().0).ok()?).ok()
}

/// Not synced: that would be most of a pod's start, and the kernel writes the file within half a minute.
fn write(layout: &Layout, saved: &Saved) -> io::Result<()> {
    let (path, draft) = layout.objects();
    private_directory(&layout.0)?;
    let mut file = File::options().write(true).create(true).truncate(true).mode(PRIVATE_FILE).open(&draft)?;
    file.write_all(&serde_json::to_vec(saved)?)?;
    fs::rename(draft, path)
}
