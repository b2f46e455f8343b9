//! What can go wrong in the store, and how text from outside is quoted in messages.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;

use crate::Digest;

/// A failure to read, add or remove an image.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// The image is corrupt, of a kind that is not supported, or beyond a limit.
    #[error("{0}")]
    Invalid(String),
    /// The file system has no room for the image, apart from what is kept free for running pods.
    #[error("no space left on the file system of {}: free some space, or remove unused images", .0.display())]
    DiskFull(PathBuf),
    /// The file system refused an operation.
    #[error("failed to {action}: {cause}")]
    Io {
        /// A verb and its object.
        action: String,
        /// The kernel's answer.
        cause: String,
    },
    /// No image has that name or ID.
    #[error("no image {0} on this node: `litek8s image list` shows the available images")]
    NotFound(String),
    /// A pod uses the image.
    #[error("image {0} is in use by a pod on this node: delete the pod first")]
    InUse(String),
    /// The caller gave up.
    #[error("cancelled")]
    Cancelled,
}

pub(crate) type Result<T, E = StoreError> = std::result::Result<T, E>;

impl StoreError {
    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::Invalid(message.to_string())
    }

    /// A failure to `verb` something at `path`.
    pub(crate) fn io(verb: &str, path: impl Into<PathBuf>, error: impl Into<io::Error>) -> Self {
        let (path, error) = (path.into(), error.into());
        if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return Self::DiskFull(path);
        }
        Self::Io { action: format!("{verb} {}", path.display()), cause: error.to_string() }
    }

    pub(crate) fn thread(cause: impl Display) -> Self {
        Self::Io { action: "run a thread for a layer".into(), cause: cause.to_string() }
    }

    /// Says which part of an image is invalid.
    pub(crate) fn within(self, part: impl Display) -> Self {
        if let Self::Invalid(message) = self { Self::Invalid(format!("{part}: {message}")) } else { self }
    }
}

/// Fails unless content has the digest that it was asked for by.
pub(crate) fn verify(actual: Digest, expected: Digest) -> Result<()> {
    if actual == expected {
        return Ok(());
    }
    Err(StoreError::Invalid(format!("wrong digest: expected {expected}, but the content has {actual}")))
}

pub(crate) fn verify_bytes(bytes: &[u8], expected: Digest) -> Result<()> {
    let mut hasher = expected.hasher();
    hasher.update(bytes);
    verify(hasher.finish(), expected)
}

/// Makes text from a registry or an archive fit for one line of a log, a terminal or an event.
pub(crate) fn excerpt(text: impl Display) -> String {
    const MAX_CHARS: usize = 240;
    let text = text.to_string();
    let mut chars = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut line: String = chars.by_ref().take(MAX_CHARS).collect();
    if chars.next().is_some() {
        line.push_str("...");
    }
    line
}
