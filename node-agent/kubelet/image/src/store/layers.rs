//! Takes layers into the store. A folder under `layers/` is always complete and on disk.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use tokio_util::sync::CancellationToken;

use super::lock::Lock;
use super::{LAYERS, Store, TEMPORARY};
use crate::Digest;
use crate::error::{Result, StoreError};
use crate::quota::Quota;
use crate::stream::Section;
use crate::unpack::unpack;

/// A layer that cannot be removed while this value is alive, although no record may point to it yet.
#[derive(Debug)]
pub(crate) struct Layer {
    pub(super) chain_id: Digest,
    pub(super) size: u64,
    /// The folder with its files.
    pub(crate) fs: PathBuf,
    _lock: Lock,
}

/// A folder under `tmp/`, which is deleted with this value unless it was renamed.
struct Draft {
    path: PathBuf,
    lock: Lock,
}

impl Drop for Draft {
    fn drop(&mut self) {
        // What stays is deleted by the next sweep.
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

impl Store {
    pub(super) fn layer_dir(&self, chain_id: Digest) -> PathBuf {
        self.dir.join(LAYERS).join(chain_id.hex())
    }

    pub(super) fn layer_fs(&self, chain_id: Digest) -> PathBuf {
        self.layer_dir(chain_id).join("fs")
    }

    /// An unused path under `tmp/`.
    pub(super) fn temporary_path(&self) -> Result<PathBuf> {
        let (dir, mut random) = (self.dir.join(TEMPORARY), [0; 8]);
        aws_lc_rs::rand::fill(&mut random)
            .map_err(|_| StoreError::io("name a folder in", &dir, io::Error::other("no random numbers")))?;
        Ok(dir.join(format!("{:016x}", u64::from_ne_bytes(random))))
    }

    /// A file without a name, for a download or a decompressed archive. The kernel deletes it when it is closed.
    pub(crate) fn spool_file(&self) -> Result<File> {
        let (dir, flags) = (self.dir.join(TEMPORARY), OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC);
        let file = rustix::fs::open(&dir, flags, Mode::RUSR | Mode::WUSR);
        file.map(File::from).map_err(|error| StoreError::io("create a file in", dir, error))
    }

    /// The layer, if it is there.
    pub(crate) fn layer(&self, chain_id: Digest) -> Result<Option<Layer>> {
        self.lease_layer(chain_id, &self.lock()?)
    }

    fn lease_layer(&self, chain_id: Digest, _store: &Lock) -> Result<Option<Layer>> {
        let (dir, fs) = (self.layer_dir(chain_id), self.layer_fs(chain_id));
        let Some(lock) = Lock::shared(&dir)?.filter(|_| fs.is_dir()) else { return Ok(None) };
        lock.touch();
        let size = std::fs::read_to_string(dir.join("size")).ok().and_then(|size| size.parse().ok());
        Ok(Some(Layer { chain_id, size: size.unwrap_or(0), fs, _lock: lock }))
    }

    /// Unpacks `blob` on top of `lower`, unless the layer is there already.
    pub(crate) fn add_layer(
        &self,
        (chain_id, diff_id): (Digest, Digest),
        blob: Section,
        lower: &[PathBuf],
        cancel: &CancellationToken,
    ) -> Result<Layer> {
        if let Some(layer) = self.layer(chain_id)? {
            return Ok(layer);
        }
        let draft = self.draft()?;
        let failed = |error: io::Error| StoreError::io("write", &draft.path, error);
        let fs = draft.path.join("fs");
        std::fs::create_dir(&fs).map_err(failed)?;
        let mut quota = Quota::new(&self.dir, self.limits, blob.len, cancel.clone());
        unpack(blob, diff_id, &fs, lower, &mut quota)
            .map_err(|error| error.within(format_args!("layer {}", lower.len() + 1)))?;
        std::fs::write(draft.path.join("size"), quota.bytes().to_string()).map_err(failed)?;
        // Without this the rename can reach the disk before the files' content, and a power cut leaves them empty.
        rustix::fs::syncfs(draft.lock.file()).map_err(|errno| failed(errno.into()))?;
        let layer = self.publish(&draft.path, chain_id)?;
        sync_dir(&self.dir.join(LAYERS))?;
        Ok(layer)
    }

    fn draft(&self) -> Result<Draft> {
        let path = self.temporary_path()?;
        let _store = self.lock()?;
        std::fs::create_dir(&path).map_err(|error| StoreError::io("create", &path, error))?;
        let lock =
            Lock::shared(&path)?.ok_or_else(|| StoreError::io("lock", &path, io::ErrorKind::NotFound))?;
        Ok(Draft { path, lock })
    }

    /// If another process was faster, its folder is taken.
    fn publish(&self, draft: &Path, chain_id: Digest) -> Result<Layer> {
        let (store, dir) = (self.lock()?, self.layer_dir(chain_id));
        if let Some(layer) = self.lease_layer(chain_id, &store)? {
            return Ok(layer);
        }
        // Only if someone deleted `fs` by hand is there a folder in the way.
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::rename(draft, &dir).map_err(|error| StoreError::io("create", &dir, error))?;
        self.lease_layer(chain_id, &store)?
            .ok_or_else(|| StoreError::io("open", dir, io::ErrorKind::NotFound))
    }
}

pub(super) fn sync_dir(dir: &Path) -> Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| StoreError::io("sync", dir, error))
}
