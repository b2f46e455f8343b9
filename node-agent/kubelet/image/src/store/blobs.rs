//! Keeps each layer's blob in the layer's folder, to unpack it on other layers and to hand it to other nodes.
//!
//! Layers with the same content share their blob by a hard link, so it goes with the last of them. A kept blob is never
//! trusted: whoever uses it checks a digest again. The layers of 0.4.0 have none.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, CWD};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::records::{read, write};
use super::{BLOB, LAYERS, Layer, Store, entries};
use crate::Digest;
use crate::digest::Hasher;
use crate::error::{Result, StoreError};
use crate::quota::Quota;
use crate::stream::{BUFFER, Section, unreadable};

const DESCRIPTION: &str = "blob.json";

/// A layer in the form in which it was pulled or imported, which is usually compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// The digest of its bytes.
    pub digest: Digest,
    /// The number of its bytes.
    pub size: u64,
}

/// What another node needs to know to get an image without a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The image's configuration. Its digest is the image's ID.
    pub configuration: Vec<u8>,
    /// The layers, lowest first.
    pub blobs: Vec<Blob>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Description {
    diff_id: Digest,
    blob: Blob,
}

/// A whole blob in a file.
#[derive(Clone, Debug)]
pub(crate) struct BlobFile {
    pub(crate) blob: Blob,
    pub(crate) file: Arc<File>,
}

impl BlobFile {
    fn open(layer_dir: &Path, blob: Blob) -> Option<Self> {
        let file = File::open(layer_dir.join(BLOB)).ok()?;
        (file.metadata().ok()?.len() == blob.size).then(|| Self { blob, file: Arc::new(file) })
    }

    pub(crate) fn section(&self) -> Section {
        Section { file: Arc::clone(&self.file), offset: 0, len: self.blob.size }
    }
}

impl Store {
    /// The contents of the image with this ID, if the node has all of its blobs.
    pub fn contents(&self, id: Digest) -> Result<Option<Contents>> {
        let (Some(record), Some(configuration)) = (self.record(id)?, self.configuration(id)) else {
            return Ok(None);
        };
        let dirs = record.layers.iter().map(|layer| self.layer_dir(layer.chain_id));
        let blobs =
            dirs.map(|dir| describe(&dir).filter(|_| self.layer_size(&dir).is_some()).map(|it| it.blob));
        Ok(blobs.collect::<Option<_>>().map(|blobs| Contents { configuration, blobs }))
    }

    /// The blob with this digest, unless a power cut may have damaged it.
    pub(crate) fn blob(&self, digest: Digest) -> Result<Option<BlobFile>> {
        let mut matching = self
            .descriptions()?
            .filter(|(dir, it)| it.blob.digest == digest && self.layer_size(dir).is_some());
        Ok(matching.find_map(|(dir, it)| BlobFile::open(&dir, it.blob)))
    }

    /// A blob for each of `diff_ids` that the node has, in any compression and on any lower layers. The blob of a layer
    /// that a power cut has made void is worth a try too.
    pub(crate) fn blobs_of(&self, diff_ids: &[Digest]) -> Result<BTreeMap<Digest, BlobFile>> {
        let mut matching: Vec<_> =
            self.descriptions()?.filter(|(_, it)| diff_ids.contains(&it.diff_id)).collect();
        // Later entries win.
        matching.sort_by_cached_key(|(dir, _)| self.layer_size(dir).is_some());
        Ok(matching
            .iter()
            .filter_map(|(dir, it)| Some((it.diff_id, BlobFile::open(dir, it.blob)?)))
            .collect())
    }

    /// Keeps `source` as the blob of `layer`, unless that has one. The layer works without it, so a failure is only logged.
    pub(crate) fn keep_blob(
        &self,
        layer: &mut Layer,
        diff_id: Digest,
        source: impl FnOnce() -> Result<BlobFile>,
    ) {
        let dir = self.layer_dir(layer.chain_id);
        if describe(&dir).is_none()
            && let Err(error) = source().and_then(|source| self.link_blob(&dir, diff_id, &source))
        {
            tracing::warn!(%error, "failed to keep a layer's blob; other nodes cannot get the layer from this one");
        }
        layer.size = self.layer_size(&dir).unwrap_or(layer.size);
    }

    /// Copies a blob out of an archive.
    pub(crate) fn copy_blob(&self, mut section: Section, cancel: &CancellationToken) -> Result<BlobFile> {
        let size = section.len;
        let mut quota = Quota::new(self.dir(), self.limits, size, cancel.clone());
        quota.expect(size)?;
        let (mut file, mut hasher, mut buffer) = (self.spool_file()?, Hasher::default(), vec![0; BUFFER]);
        loop {
            let read = section.read(&mut buffer).map_err(unreadable)?;
            if read == 0 {
                return Ok(BlobFile { blob: Blob { digest: hasher.finish(), size }, file: Arc::new(file) });
            }
            quota.charge(read as u64)?;
            hasher.update(&buffer[..read]);
            file.write_all(&buffer[..read]).map_err(|error| StoreError::io("write to", self.dir(), error))?;
        }
    }

    fn link_blob(&self, dir: &Path, diff_id: Digest, source: &BlobFile) -> Result<()> {
        let (store, path) = (self.lock()?, dir.join(BLOB));
        if describe(dir).is_some() {
            return Ok(());
        }
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(StoreError::io("delete", path, error));
            }
            Ok(()) | Err(_) => {}
        }
        // A download has no name. The first way to link it needs `/proc`, and the second the host's root.
        let from = format!("/proc/self/fd/{}", source.file.as_raw_fd());
        rustix::fs::linkat(CWD, from, CWD, &path, AtFlags::SYMLINK_FOLLOW)
            .or_else(|_| rustix::fs::linkat(&source.file, "", CWD, &path, AtFlags::EMPTY_PATH))
            .map_err(|errno| StoreError::io("create", &path, errno))?;
        write(&dir.join(DESCRIPTION), &Description { diff_id, blob: source.blob }, &store)
    }

    fn descriptions(&self) -> Result<impl Iterator<Item = (PathBuf, Description)>> {
        let dirs = entries(&self.dir.join(LAYERS))?;
        Ok(dirs.into_iter().filter_map(|dir| describe(&dir).map(|description| (dir, description))))
    }
}

fn describe(layer_dir: &Path) -> Option<Description> {
    read(&layer_dir.join(DESCRIPTION)).ok().flatten()
}
