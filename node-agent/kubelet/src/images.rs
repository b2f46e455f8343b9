//! The kubelet's side of images: pull policies and events, `Node.status.images`, garbage collection, imports from a
//! folder, and sharing with the site's other nodes. The store itself is `litek8s_image`.

mod command;
mod ensure;
mod folder;
mod inotify;
mod progress;
mod site;
mod sources;
mod volumes;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{Response, Uri};
use k8s_openapi::api::core::v1::{ContainerImage, ObjectReference, Pod, Secret};
use kube::Resource;
use litek8s_client::{Client, NodeStatusPart};
use litek8s_daemon::connections::Slot;
use litek8s_image::{Digest, GcPolicy, Image, ImageSummary, Limits, RegistryOptions, Store, StoreError};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::peer::Key;
use crate::streams::{Body, Refusal};
pub use command::ImageCommand;
pub use ensure::ImageError;
use ensure::Request;
use folder::ImportFolder;
use inotify::FolderWatch;
pub(crate) use site::is_about_images;
use site::{Agents, Site};
pub(crate) use volumes::note_volume_images;

/// Where `registries.yaml` is looked for, in this order.
const REGISTRY_FILES: [&str; 2] = ["/etc/litek8s/registries.yaml", "/etc/rancher/k3s/registries.yaml"];
const GC_INTERVAL: Duration = Duration::from_secs(60);
/// A pulled image is flushed to the disk this long after its pull, so that the flush does not slow its pod's start.
const SYNC_DELAY: Duration = Duration::from_secs(5);
/// The kubelet's limits for `Node.status.images`.
const MAX_STATUS_IMAGES: usize = 50;
const MAX_STATUS_NAMES: usize = 5;

/// The names of the imported images, each with the image's ID.
type Imports = BTreeSet<(String, Digest)>;

/// The agent's flags for images, named as in k3s.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ImageArgs {
    /// Mirrors, credentials and certificates of registries, in k3s' format [default: /etc/litek8s/registries.yaml, else
    /// /etc/rancher/k3s/registries.yaml]
    #[arg(long, value_name = "FILE")]
    pub private_registry: Option<PathBuf>,
    /// Do not fall back to a registry itself when its mirrors fail
    #[arg(long)]
    pub disable_default_registry_endpoint: bool,
}

impl ImageArgs {
    /// Asked for each pull, so that a file counts from the moment it exists.
    fn registry_options(&self) -> RegistryOptions {
        let default = || REGISTRY_FILES.into_iter().map(PathBuf::from).find(|path| path.exists());
        RegistryOptions {
            file: self.private_registry.clone().or_else(default),
            default_endpoint: !self.disable_default_registry_endpoint,
            ..RegistryOptions::default()
        }
    }
}

/// The images of this node.
#[derive(Clone, Debug)]
pub struct Images {
    store: Store,
    site: Arc<Site>,
    client: Client,
    args: Arc<ImageArgs>,
    gc_policy: GcPolicy,
    changed: watch::Sender<()>,
}

impl Images {
    /// Opens the store under the node's state directory. The node shares images once it has its `key`.
    pub(crate) fn open(
        state_dir: &Path,
        client: Client,
        args: &ImageArgs,
        key: Arc<OnceLock<Key>>,
    ) -> Result<Self, StoreError> {
        let store = open_store(state_dir)?;
        Ok(Self {
            store,
            site: Arc::new(Site::new(Arc::new(Agents { client: client.clone(), key }))),
            client,
            args: Arc::new(args.clone()),
            gc_policy: GcPolicy::default(),
            changed: watch::Sender::new(()),
        })
    }

    /// One attempt to get an image for `pod` as its pull policy says, with upstream's events. `field_path` is that of the
    /// container, such as `spec.containers{web}`. `show` gets the progress of a long pull. Dropping the future ends the pull.
    pub async fn ensure(
        &self,
        pod: &Pod,
        image: &str,
        pull_policy: Option<&str>,
        secrets: Vec<Arc<Secret>>,
        field_path: &str,
        show: &(dyn Fn(String) + Sync),
    ) -> Result<Image, ImageError> {
        let field_path = Some(field_path.to_owned()).filter(|path| !path.is_empty());
        let object = ObjectReference { field_path, ..pod.object_ref(&()) };
        let record = |event_type, reason: &str, message: String| {
            self.client.recorder().record(object.clone(), event_type, reason, message);
        };
        Request { image, pull_policy, secrets: &secrets, may_add: true, record: &record, show }
            .run(self)
            .await
    }

    /// Gets an image for a pod that runs on another node. One that is present is not pulled again, and nothing is recorded.
    /// Without `has_room`, the node gets no further image.
    pub(crate) async fn prefetch(
        &self,
        image: &str,
        pull_policy: Option<&str>,
        secrets: &[Arc<Secret>],
        has_room: bool,
    ) -> Result<Image, ImageError> {
        let pull_policy = pull_policy.filter(|policy| *policy == "Never");
        Request { image, pull_policy, secrets, may_add: has_room, record: &|_, _, _| (), show: &drop }
            .run(self)
            .await
    }

    /// Answers a request of another node, which has shown `certificate`.
    pub(crate) async fn serve(
        &self,
        uri: &Uri,
        certificate: &[u8],
        slot: &Slot,
    ) -> Result<Response<Body>, Refusal> {
        self.site.serve(&self.store, uri, (certificate, slot), &self.changed).await
    }

    pub(crate) fn with_gc_policy(self, gc_policy: GcPolicy) -> Self {
        Self { gc_policy, ..self }
    }

    /// The image of a container that an earlier agent started.
    pub fn by_id(&self, id: &str) -> Option<Image> {
        self.store.by_id(id)
    }

    /// Whether an image of that name is on the node, or a neighbour has just imported one.
    pub fn has_arrived(&self, image: &str) -> bool {
        image
            .parse()
            .is_ok_and(|reference| self.site.is_announced(&reference) || self.store.get(&reference).is_some())
    }

    /// Signals when an image may have got or lost a name, also by `litek8s image` or on a neighbour, for as long as [`run`](Self::run) runs.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// The bytes of all images on disk. Blocks.
    pub(crate) fn used_bytes(&self) -> Option<u64> {
        self.store.used_bytes().ok()
    }

    /// Removes all images that are neither imported nor in use. Returns the bytes that were freed.
    pub async fn reclaim(&self) -> u64 {
        self.collect(GcPolicy::ALL_UNUSED).await
    }

    /// Keeps the Node's list of images current, collects garbage, imports from the folder and flushes new images, until `shutdown`.
    ///
    /// The caller must hold the [`Image`] of every container by now: all others count as unused.
    pub async fn run(&self, shutdown: CancellationToken) {
        let _running = command::hold_agent_lock(&self.store).inspect_err(
            |error| tracing::warn!(%error, "failed to lock image store, continuing without the lock"),
        );
        let folder = ImportFolder::new(self.store.clone());
        let mut watch = FolderWatch::new(&[self.store.names_dir(), folder.dir()]);
        let signal = async {
            loop {
                self.changed.send_replace(());
                watch.next().await;
            }
        };
        let imports = watch::Sender::new(None);
        let report = futures::future::join(self.on_change(|| self.report(&imports)), self.announce(&imports));
        let import = self.on_change(|| folder.import_new(&shutdown));
        let sync = self.on_change(|| async {
            tokio::time::sleep(SYNC_DELAY).await;
            self.sync().await;
        });
        let collect = async {
            loop {
                tokio::time::sleep(GC_INTERVAL).await;
                self.collect(self.gc_policy).await;
                // A flush may have failed, and the layers of an unfinished pull change no name.
                self.sync().await;
                // An import that found the disk full may fit now.
                folder.import_new(&shutdown).await;
            }
        };
        shutdown.run_until_cancelled(futures::future::join5(signal, report, import, sync, collect)).await;
        self.sync().await;
    }

    /// Does `work` now, and again after each change.
    async fn on_change<F: Future<Output = ()>>(&self, work: impl Fn() -> F) {
        let mut changed = self.changed();
        changed.mark_changed();
        while changed.changed().await.is_ok() {
            work().await;
        }
    }

    /// Tells the neighbours of each name that an import gives, from the first list on.
    async fn announce(&self, imports: &watch::Sender<Option<Imports>>) {
        let (mut imports, mut known) = (imports.subscribe(), None::<Imports>);
        imports.mark_changed();
        while imports.changed().await.is_ok() {
            let Some(current) = imports.borrow_and_update().clone() else { continue };
            for (name, _) in current.difference(known.as_ref().unwrap_or(&current)) {
                self.site.announce(name).await;
            }
            known = Some(current);
        }
    }

    async fn report(&self, imports: &watch::Sender<Option<Imports>>) {
        match blocking(&self.store, Store::list).await {
            Ok(images) => {
                let imported = images.iter().filter(|image| image.imported);
                let names =
                    imported.flat_map(|image| image.names.iter().map(|name| (name.clone(), image.id)));
                imports.send_replace(Some(names.collect()));
                let part =
                    NodeStatusPart { images: Some(status_images(images)), ..NodeStatusPart::default() };
                self.client.node_status().set("images", part);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to list images; the Node's status keeps the last list")
            }
        }
    }

    async fn sync(&self) {
        let sync = |store: &Store| if store.needs_sync()? { store.sync() } else { Ok(()) };
        if let Err(error) = blocking(&self.store, sync).await {
            tracing::warn!(%error, "failed to flush new images to the disk; after a reboot they may be pulled again");
        }
    }

    async fn collect(&self, policy: GcPolicy) -> u64 {
        match blocking(&self.store, move |store| store.collect_garbage(policy)).await {
            Ok(collected) => {
                for image in &collected.images {
                    tracing::info!(id = %image.id, names = ?image.names, "removed unused image");
                }
                collected.bytes
            }
            Err(error) => {
                tracing::warn!(%error, retry = true, "failed to collect unused images, retrying later");
                0
            }
        }
    }
}

pub(crate) fn open_store(state_dir: &Path) -> Result<Store, StoreError> {
    Store::open(&store_dir(state_dir), Limits::default())
}

fn store_dir(state_dir: &Path) -> PathBuf {
    state_dir.join("images")
}

/// Runs disk work on a thread that may block.
async fn blocking<T: Send + 'static>(
    store: &Store,
    work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let store = store.clone();
    let failed = |error: tokio::task::JoinError| StoreError::Io {
        action: "use the image store".into(),
        cause: error.to_string(),
    };
    tokio::task::spawn_blocking(move || work(&store)).await.map_err(failed)?
}

/// The largest images, as the scheduler cares most for those. Tags come before digests, since pods use them more.
fn status_images(mut images: Vec<ImageSummary>) -> Vec<ContainerImage> {
    images.retain(|image| !image.names.is_empty());
    images.sort_by_key(|image| Reverse(image.size));
    let status = |mut image: ImageSummary| {
        image.names.sort_by_key(|name| name.contains('@'));
        image.names.truncate(MAX_STATUS_NAMES);
        ContainerImage { names: Some(image.names), size_bytes: image.size.try_into().ok() }
    };
    images.into_iter().take(MAX_STATUS_IMAGES).map(status).collect()
}
