//! The images on a node's disk.
//!
//! ```text
//! names/HASH.json    a tag or digest → an image ID, and who may use it
//! records/ID.json    an image's parameters and chain IDs; its mtime is the last use
//! configs/ID.json    an image's configuration as it came, for other nodes
//! layers/CHAIN/fs/   an unpacked layer, and beside it its `size`, its `blob` and `blob.json`
//! tmp/               layers on their way in or out
//! ```
//!
//! An image is used before it is on the disk. After a power cut it is whole or absent all the same: see [`durability`].
//!
//! Nothing is cached in memory, and `flock` is the only coordination, so the agent and `litek8s image` work on one store
//! at the same time. Whoever needs a record or a layer holds a shared lock on it; whoever removes one must get the
//! exclusive lock. The file `lock` serializes the short steps that change names or take a layer in or out.

mod blobs;
mod collect;
mod describe;
mod durability;
mod layers;
mod lock;
mod records;
mod remove;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use crate::error::{Result, StoreError};
use crate::pull::{Resolver, Transfers, Turns};
use crate::{Credential, Digest, Image, Limits, Reference};
pub(crate) use blobs::BlobFile;
pub use blobs::{Blob, Contents};
pub use collect::{Collected, GcPolicy};
pub use describe::{Description, Lookup};
pub(crate) use layers::{Layer, LayerId};
pub(crate) use lock::ImageLease;
use lock::Lock;
pub(crate) use records::Origin;
use records::{Name, Record};
pub use remove::Removal;

const NAMES: &str = "names";
const RECORDS: &str = "records";
const CONFIGS: &str = "configs";
const LAYERS: &str = "layers";
const TEMPORARY: &str = "tmp";
/// Files in a layer's folder.
const SIZE: &str = "size";
const BLOB: &str = "blob";

/// The images of a node. Methods that are not `async` block on the disk.
#[derive(Clone, Debug)]
pub struct Store {
    dir: Arc<Path>,
    boot_id: Arc<str>,
    pub(crate) limits: Limits,
    pub(crate) resolver: Arc<Resolver>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) turns: Arc<Turns>,
}

/// One line of [`Store::list`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSummary {
    /// The digest of the image's configuration.
    pub id: Digest,
    /// Tags and digests, sorted. Empty if they all went to other images.
    pub names: Vec<String>,
    /// Bytes on disk, including layers that other images share.
    pub size: u64,
    /// Whether it came from an archive, and so is never collected.
    pub imported: bool,
    /// Whether some process holds an [`Image`] of it.
    pub in_use: bool,
    /// When it was last asked for or let go.
    pub last_used: SystemTime,
    /// Chain IDs and sizes.
    layers: Vec<(Digest, u64)>,
}

impl Store {
    /// Opens the store in `dir`, and creates it if there is none. Only the owner can enter it: layers hold set-user-ID
    /// programs.
    pub fn open(dir: &Path, limits: Limits) -> Result<Self> {
        for folder in [NAMES, RECORDS, LAYERS, TEMPORARY].map(|name| dir.join(name)) {
            litek8s_daemon::files::private_directory(&folder)
                .map_err(|e| StoreError::io("create", folder, e))?;
        }
        let dir = dir.canonicalize().map_err(|error| StoreError::io("open", dir, error))?;
        let store = Self {
            dir: dir.into(),
            boot_id: durability::boot_id()?.into(),
            limits,
            resolver: Arc::default(),
            transfers: Arc::default(),
            turns: Arc::default(),
        };
        // Creates the lock file while there is room for it.
        drop(store.lock()?);
        Ok(store)
    }

    /// The store's folder.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The folder in which a file is renamed or deleted whenever an image gets or loses a name.
    pub fn names_dir(&self) -> PathBuf {
        self.dir.join(NAMES)
    }

    /// The image of that name, whoever pulled it.
    pub fn get(&self, reference: &Reference) -> Option<Image> {
        self.get_if(reference, |_| true)
    }

    /// The image of that name, unless it took a credential to pull it and that is not among `credentials`.
    pub fn get_as(&self, reference: &Reference, credentials: &[Credential]) -> Option<Image> {
        self.get_if(reference, |name| name.admits(credentials))
    }

    /// The image with that ID, even if it has lost its names.
    pub fn by_id(&self, id: &str) -> Option<Image> {
        let id = id.parse().ok()?;
        let names = self.names().unwrap_or_default();
        let repo_digest = names.into_iter().filter(|name| name.image == id).find_map(|name| name.repo_digest);
        or_warn(self.lease_image(id, repo_digest))
    }

    /// All images, by ID.
    pub fn list(&self) -> Result<Vec<ImageSummary>> {
        self.summaries(&self.lock()?)
    }

    /// The bytes that all images take on disk. A shared layer counts once. It does not wait for the store's lock.
    pub fn used_bytes(&self) -> Result<u64> {
        let mut sizes = BTreeMap::new();
        for id in self.record_ids()? {
            let layers = self.record(id)?.into_iter().flat_map(|record| record.layers);
            sizes.extend(layers.map(|layer| (layer.chain_id, layer.size)));
        }
        Ok(sizes.values().sum())
    }

    fn get_if(&self, reference: &Reference, is_allowed: impl Fn(&Name) -> bool) -> Option<Image> {
        let name = or_warn(self.name(&reference.to_string())).filter(is_allowed)?;
        or_warn(self.lease_image(name.image, name.repo_digest))
    }

    fn lease_image(&self, id: Digest, repo_digest: Option<String>) -> Result<Option<Image>> {
        let Some(lease) = ImageLease::acquire(&self.record_path(id))? else { return Ok(None) };
        let Some(Record { config, volumes, layers }) = self.record(id)? else { return Ok(None) };
        let size = layers.iter().map(|layer| layer.size).sum();
        let is_whole = layers.iter().all(|layer| self.layer_size(&self.layer_dir(layer.chain_id)).is_some());
        let layers = layers.iter().map(|layer| self.layer_fs(layer.chain_id)).collect();
        let lease = Some(Arc::new(lease));
        Ok(is_whole.then(|| Image {
            id: id.to_string(),
            repo_digest,
            size,
            config,
            volumes,
            layers,
            _lease: lease,
        }))
    }

    fn summaries(&self, _store: &Lock) -> Result<Vec<ImageSummary>> {
        let all_names = self.names()?;
        let mut summaries = Vec::new();
        for id in self.record_ids()? {
            let Some(record) = self.record(id)? else { continue };
            let path = self.record_path(id);
            let names = || all_names.iter().filter(|name| name.image == id);
            summaries.push(ImageSummary {
                id,
                names: names().map(|name| name.name.clone()).collect(),
                size: record.layers.iter().map(|layer| layer.size).sum(),
                imported: names().any(|name| name.imported),
                in_use: Lock::try_exclusive(&path)?.is_none(),
                last_used: modified(&path)?,
                layers: record.layers.iter().map(|layer| (layer.chain_id, layer.size)).collect(),
            });
        }
        Ok(summaries)
    }

    fn lock(&self) -> Result<Lock> {
        Lock::create_exclusive(&self.dir.join("lock"))
    }
}

fn modified(path: &Path) -> Result<SystemTime> {
    path.metadata().and_then(|it| it.modified()).map_err(|error| StoreError::io("examine", path, error))
}

/// The entries of one of the store's folders.
fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let paths = dir.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(|error| StoreError::io("list", dir, error))
}

/// An image that cannot be read counts as absent, so that it is pulled again.
fn or_warn<T>(found: Result<Option<T>>) -> Option<T> {
    found
        .inspect_err(
            |error| tracing::warn!(%error, "failed to read image store, treating the image as absent"),
        )
        .ok()
        .flatten()
}
