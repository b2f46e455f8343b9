//! What can go wrong on the disk. No message holds a file's content.

use std::io;
use std::path::{Path, PathBuf};

/// A volume could not be made, changed or removed.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// A system call failed.
    #[error("failed to {action} {}: {cause}", path.display())]
    Io {
        /// A verb: `create`, `unmount`.
        action: &'static str,
        /// The file, or the root of the tree it is in.
        path: PathBuf,
        /// The kernel's answer.
        cause: io::Error,
    },
    /// A path that a pod gave cannot name a file in a volume.
    #[error("invalid path {path:?}: {rule}")]
    InvalidPath {
        /// The path as it was given.
        path: String,
        /// The rule that it breaks.
        rule: &'static str,
    },
    /// A link on a `subPath` leads out of its volume.
    #[error("subPath {0:?} leads out of its volume")]
    OutsideVolume(String),
    /// Something is mounted where only files were to be removed.
    #[error("failed to remove {}: {name:?} in it is a mount point; unmount it first", root.display())]
    MountPoint {
        /// The tree that was to be removed.
        root: PathBuf,
        /// The mount point's last component.
        name: String,
    },
    /// A `hostPath` is not of its `type`.
    #[error("hostPath type check failed: {} is not a {expected}", path.display())]
    WrongType {
        /// The host's path.
        path: PathBuf,
        /// `directory`, `socket file`.
        expected: &'static str,
    },
}

/// Adds the operation and its object to the error of a system call.
pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, DiskError>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, DiskError> {
        self.map_err(|cause| DiskError::Io { action, path: path.to_owned(), cause: cause.into() })
    }
}
