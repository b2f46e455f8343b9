//! Takes layers into the store. A folder under `layers/` was complete and verified when it got there.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use tokio_util::sync::CancellationToken;

use super::lock::Lock;
use super::{BLOB, LAYERS, SIZE, Store, TEMPORARY};
use crate::Digest;
use crate::error::{Result, StoreError};
use crate::quota::Quota;
use crate::unpack::{Lower, unpack};

/// A layer at its place in an image.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LayerId {
    /// The number of layers below it.
    pub(crate) position: usize,
    pub(crate) chain_id: Digest,
    pub(crate) diff_id: Digest,
}

impl LayerId {
    pub(crate) fn of_image(diff_ids: &[Digest]) -> Vec<Self> {
        let ids = Digest::chain(diff_ids).into_iter().zip(diff_ids).enumerate();
        ids.map(|(position, (chain_id, &diff_id))| Self { position, chain_id, diff_id }).collect()
    }
}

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
    _lock: Lock,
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
        Ok(self.dir.join(TEMPORARY).join(random_name()?))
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

    /// The bytes of the layer in `dir`, with its blob. It is `None` unless the layer can be used: a power cut may have
    /// damaged a layer of an earlier boot that has no durable `size` file.
    pub(super) fn layer_size(&self, dir: &Path) -> Option<u64> {
        let size =
            self.versions(dir.join(SIZE)).iter().find_map(|path| std::fs::read_to_string(path).ok())?;
        let blob = dir.join(BLOB).metadata().map_or(0, |blob| blob.len());
        dir.join("fs").is_dir().then(|| size.parse().unwrap_or(0) + blob)
    }

    fn lease_layer(&self, chain_id: Digest, _store: &Lock) -> Result<Option<Layer>> {
        let dir = self.layer_dir(chain_id);
        let Some((lock, size)) = Lock::shared(&dir)?.zip(self.layer_size(&dir)) else { return Ok(None) };
        lock.touch();
        Ok(Some(Layer { chain_id, size, fs: self.layer_fs(chain_id), _lock: lock }))
    }

    /// Unpacks `blob`, which has `size` bytes, unless the layer is there already. It does not wait for the disk.
    pub(crate) fn add_layer(
        &self,
        id: LayerId,
        blob: impl Read + Send,
        size: u64,
        lower: Lower<'_>,
        cancel: &CancellationToken,
    ) -> Result<Layer> {
        if let Some(layer) = self.layer(id.chain_id)? {
            return Ok(layer);
        }
        let draft = self.draft()?;
        let failed = |error: io::Error| StoreError::io("write", &draft.path, error);
        let fs = draft.path.join("fs");
        std::fs::create_dir(&fs).map_err(failed)?;
        let mut quota = Quota::new(&self.dir, self.limits, size, cancel.clone());
        unpack(blob, id.diff_id, &fs, lower, &mut quota)
            .map_err(|error| error.within(format_args!("layer {}", id.position + 1)))?;
        std::fs::write(self.unsynced(&draft.path.join(SIZE)), quota.bytes().to_string()).map_err(failed)?;
        self.publish(&draft.path, id.chain_id)
    }

    fn draft(&self) -> Result<Draft> {
        let path = self.temporary_path()?;
        let _store = self.lock()?;
        std::fs::create_dir(&path).map_err(|error| StoreError::io("create", &path, error))?;
        let lock =
            Lock::shared(&path)?.ok_or_else(|| StoreError::io("lock", &path, io::ErrorKind::NotFound))?;
        Ok(Draft { path, _lock: lock })
    }

    /// If another process was faster, its folder is taken.
    fn publish(&self, draft: &Path, chain_id: Digest) -> Result<Layer> {
        let (store, dir) = (self.lock()?, self.layer_dir(chain_id));
        if let Some(layer) = self.lease_layer(chain_id, &store)? {
            return Ok(layer);
        }
        // A power cut has made this folder void, or someone has deleted a part of it. The next sweep deletes it.
        if dir.exists() {
            std::fs::rename(&dir, self.temporary_path()?).map_err(|e| StoreError::io("delete", &dir, e))?;
        }
        std::fs::rename(draft, &dir).map_err(|error| StoreError::io("create", &dir, error))?;
        self.lease_layer(chain_id, &store)?
            .ok_or_else(|| StoreError::io("open", dir, io::ErrorKind::NotFound))
    }
}

pub(super) fn random_name() -> Result<String> {
    let failed =
        |_| StoreError::Io { action: "choose a file name".into(), cause: "no random numbers".into() };
    let mut random = [0; 8];
    aws_lc_rs::rand::fill(&mut random).map_err(failed)?;
    Ok(format!("{:016x}", u64::from_ne_bytes(random)))
}
