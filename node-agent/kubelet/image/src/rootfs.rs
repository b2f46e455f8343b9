//! The merged view of layers, as overlayfs would show it, without a mount.
//!
//! Paths are resolved here, one component at a time, and never by the kernel: every path that is handed to the kernel
//! has only components that were seen to be real folders in that layer.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use litek8s_daemon::user_namespace::UserNamespace;
use rustix::io::Errno;

/// As the kernel's `MAXSYMLINKS`.
const MAX_LINKS: usize = 40;
/// The most folders above a file. Removing a tree takes a descriptor and a stack frame for each.
pub(crate) const MAX_DEPTH: usize = 128;
const MAX_READ: u64 = 10 << 20;

/// The extended attribute that marks a folder as hiding the content of its namesakes below. Only the host's root can use
/// `trusted.*`, so in a user namespace overlays are mounted with `userxattr`, and read `user.*` instead.
pub(crate) fn opaque_attribute() -> &'static str {
    if UserNamespace::current().is_some() { "user.overlay.opaque" } else { "trusted.overlay.opaque" }
}

/// Layers, lowest first.
pub(crate) struct Rootfs {
    layers: Vec<PathBuf>,
}

/// A folder of the merged view.
#[derive(Clone, Debug)]
pub(crate) struct Dir {
    /// Relative to the root, without links, `.` or `..`.
    pub(crate) path: PathBuf,
    /// The layers that contribute to it, highest first. Empty if nothing has that path.
    pub(crate) layers: Vec<usize>,
}

/// What a path of the merged view is.
pub(crate) enum Node {
    /// A folder, or nothing.
    Dir(Dir),
    /// A file, link or device of one layer.
    Leaf { layer: usize, path: PathBuf, metadata: Box<Metadata> },
}

impl Node {
    pub(crate) fn exists(&self) -> bool {
        !matches!(self, Self::Dir(dir) if dir.layers.is_empty())
    }
}

impl Rootfs {
    pub(crate) fn new(layers: Vec<PathBuf>) -> Self {
        Self { layers }
    }

    /// The index of the highest layer.
    pub(crate) fn top(&self) -> usize {
        self.layers.len() - 1
    }

    pub(crate) fn root(&self) -> Dir {
        Dir { path: PathBuf::new(), layers: (0..self.layers.len()).rev().collect() }
    }

    /// Where one layer has `path` on the host.
    pub(crate) fn host_path(&self, layer: usize, path: &Path) -> PathBuf {
        self.layers[layer].join(path)
    }

    /// The entry `name` of a folder. A link is not followed.
    pub(crate) fn lookup(&self, dir: &Dir, name: &OsStr) -> io::Result<Node> {
        let path = dir.path.join(name);
        let mut layers = Vec::new();
        for &layer in &dir.layers {
            let host_path = self.host_path(layer, &path);
            let metadata = match host_path.symlink_metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                other => other?,
            };
            if !metadata.is_dir() {
                let is_whiteout = metadata.file_type().is_char_device() && metadata.rdev() == 0;
                if is_whiteout || !layers.is_empty() {
                    break;
                }
                return Ok(Node::Leaf { layer, path, metadata: Box::new(metadata) });
            }
            layers.push(layer);
            if rustix::fs::lgetxattr(&host_path, opaque_attribute(), &mut [0_u8; 1][..]).is_ok() {
                break;
            }
        }
        Ok(Node::Dir(Dir { path, layers }))
    }

    /// Follows `path` and all links in it. As after `chroot`, neither `..` nor an absolute link leaves the root.
    pub(crate) fn resolve(&self, path: &Path) -> io::Result<Node> {
        let (mut dir, mut parents) = (self.root(), Vec::new());
        let mut pending = Vec::new();
        push_components(&mut pending, path);
        let mut links = 0;
        while let Some(name) = pending.pop() {
            if name == ".." {
                dir = parents.pop().unwrap_or(dir);
                continue;
            }
            match self.lookup(&dir, &name)? {
                Node::Dir(_) if parents.len() == MAX_DEPTH => {
                    return Err(io::Error::other(format!("more than {MAX_DEPTH} directories deep")));
                }
                Node::Dir(child) => parents.push(std::mem::replace(&mut dir, child)),
                Node::Leaf { layer, path, metadata } if metadata.is_symlink() => {
                    links += 1;
                    if links > MAX_LINKS {
                        return Err(Errno::LOOP.into());
                    }
                    let target = self.host_path(layer, &path).read_link()?;
                    if target.is_absolute() {
                        (dir, parents) = (self.root(), Vec::new());
                    }
                    push_components(&mut pending, &target);
                }
                leaf @ Node::Leaf { .. } if pending.is_empty() => return Ok(leaf),
                Node::Leaf { .. } => return Err(Errno::NOTDIR.into()),
            }
        }
        Ok(Node::Dir(dir))
    }

    /// As [`resolve`](Self::resolve), for a path that must be a folder or nothing.
    pub(crate) fn resolve_dir(&self, path: &Path) -> io::Result<Dir> {
        match self.resolve(path)? {
            Node::Dir(dir) => Ok(dir),
            Node::Leaf { .. } => Err(Errno::NOTDIR.into()),
        }
    }

    /// The content of a regular file. Anything else is not even opened: a FIFO would block, a device is the host's.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match self.resolve(path)? {
            Node::Leaf { layer, path, metadata } if metadata.is_file() && metadata.len() <= MAX_READ => {
                let mut content = Vec::new();
                File::open(self.host_path(layer, &path))?.read_to_end(&mut content)?;
                Ok(Some(content))
            }
            node if !node.exists() => Ok(None),
            Node::Dir(_) | Node::Leaf { .. } => {
                let path = path.display();
                Err(io::Error::other(format!("{path} of the image is not a regular file of at most 10 MiB")))
            }
        }
    }
}

/// Pushes the components of `path` so that the first is popped first.
fn push_components(pending: &mut Vec<OsString>, path: &Path) {
    let names = path.components().filter(|it| matches!(it, Component::Normal(_) | Component::ParentDir));
    pending.extend(names.rev().map(|name| name.as_os_str().to_owned()));
}
