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

impl DiskError {
    /// The message without any path, for paths that may hold a secret.
    #[must_use]
    pub fn without_paths(&self) -> String {
        match self {
            Self::Io { action, cause, .. } => format!("failed to {action} the path: {cause}"),
            Self::InvalidPath { rule, .. } => format!("invalid path: {rule}"),
            Self::OutsideVolume(_) => "the path leads out of its volume".to_owned(),
            Self::MountPoint { .. } => "a mount point is in the way".to_owned(),
            Self::WrongType { expected, .. } => format!("the path is not a {expected}"),
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_paths_keeps_the_cause() {
        let denied = Err::<(), _>(io::Error::other("no room")).context("create", Path::new("/v/hunter2"));
        assert_eq!(denied.unwrap_err().without_paths(), "failed to create the path: no room");
        assert!(!DiskError::OutsideVolume("hunter2".to_owned()).without_paths().contains("hunter2"));
    }
}
