//! An image that is ready to run.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::rootfs::{Node, Rootfs};
use crate::store::ImageLease;

/// An unpacked image. While this value or a clone is alive, no process removes the image from its store.
#[derive(Clone, Debug)]
pub struct Image {
    /// The digest of the image's configuration, `sha256:…`.
    pub id: String,
    /// `REPOSITORY@sha256:…`. An archive of an older `docker save` has no such digest.
    pub repo_digest: Option<String>,
    /// Bytes on disk, including layers that other images share.
    pub size: u64,
    /// What to run by default.
    pub config: ImageConfig,
    /// The paths of its `VOLUME`, as it spells them.
    pub volumes: Vec<String>,
    /// Folders for overlayfs' `lowerdir`, lowest first: 1 to 160, all distinct.
    pub layers: Vec<PathBuf>,
    pub(crate) _lease: Option<Arc<ImageLease>>,
}

/// The execution parameters of an image. What the image does not set is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageConfig {
    /// The program and its first arguments.
    pub entrypoint: Vec<String>,
    /// Further arguments, or the program if there is no entry point.
    pub cmd: Vec<String>,
    /// `NAME=VALUE`.
    pub env: Vec<String>,
    /// The working directory.
    pub working_dir: String,
    /// `USER` or `USER:GROUP`, by name or number.
    pub user: String,
    /// A name such as `SIGQUIT`, or a number.
    pub stop_signal: String,
}

impl Image {
    /// An image made of folders that belong to no store. It has no ID.
    pub fn from_layers(config: ImageConfig, layers: Vec<PathBuf>) -> Self {
        Self {
            id: String::new(),
            repo_digest: None,
            size: 0,
            config,
            volumes: Vec::new(),
            layers,
            _lease: None,
        }
    }

    /// The `imageID` of a container's status.
    pub fn image_id(&self) -> &str {
        self.repo_digest.as_deref().unwrap_or(&self.id)
    }

    /// Reads a regular file of at most 10 MiB as a container would see it; `None` if there is nothing at `path`.
    /// Links never lead out of the image.
    pub fn read_file(&self, path: impl AsRef<Path>) -> io::Result<Option<Vec<u8>>> {
        Rootfs::new(self.layers.clone()).read(path.as_ref())
    }

    /// Follows `path` and its links within the image. Returns the absolute path that it leads to, and what is there. Blocks.
    ///
    /// # Errors
    /// When a layer cannot be read, or the path leads through a file or a loop of links.
    pub fn locate(&self, path: impl AsRef<Path>) -> io::Result<(PathBuf, ImageEntry)> {
        let rootfs = Rootfs::new(self.layers.clone());
        let (path, entry) = match rootfs.resolve(path.as_ref())? {
            Node::Dir(dir) if dir.layers.is_empty() => (dir.path, ImageEntry::Absent),
            Node::Dir(dir) => (dir.path, ImageEntry::Directory),
            Node::Leaf { layer, path, metadata } if metadata.is_file() => {
                let on_host = rootfs.host_path(layer, &path);
                (path, ImageEntry::File(on_host))
            }
            Node::Leaf { path, .. } => (path, ImageEntry::Special),
        };
        Ok((Path::new("/").join(path), entry))
    }

    /// The names in one of the image's directories. At most `limit` names are read from each layer.
    ///
    /// # Errors
    /// When a layer cannot be read, or the path is a file.
    pub fn list(&self, path: impl AsRef<Path>, limit: usize) -> io::Result<BTreeSet<OsString>> {
        let rootfs = Rootfs::new(self.layers.clone());
        let (dir, mut names) = (rootfs.resolve_dir(path.as_ref())?, BTreeSet::new());
        for &layer in &dir.layers {
            for entry in rootfs.host_path(layer, &dir.path).read_dir()?.take(limit) {
                let name = entry?.file_name();
                if rootfs.lookup(&dir, &name)?.exists() {
                    names.insert(name);
                }
            }
        }
        Ok(names)
    }
}

/// What an image has at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageEntry {
    /// Nothing.
    Absent,
    /// A directory.
    Directory,
    /// A regular file, with its path on the host.
    File(PathBuf),
    /// A device, a socket or a FIFO.
    Special,
}
