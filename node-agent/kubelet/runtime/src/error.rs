//! The errors of this crate. Their texts are complete sentences for an event or a condition: none has a `source`.

use std::io;
use std::path::Path;

use crate::ContainerId;

/// Why this node cannot run pods, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

impl From<RuntimeError> for Unavailable {
    fn from(error: RuntimeError) -> Self {
        Self(error.to_string())
    }
}

/// Why a container did not start. Nothing of it is left.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// Its bundle could not be made (`CreateContainerError`).
    #[error("{0}")]
    Create(String),
    /// The OCI runtime could not start it, as when its program is missing (`StartError`, exit code 128).
    #[error("{0}")]
    Start(String),
    /// The sandbox has to be replaced.
    #[error("the pod's supervisor is gone")]
    SandboxDead,
}

impl From<RuntimeError> for StartError {
    fn from(error: RuntimeError) -> Self {
        if matches!(error, RuntimeError::SandboxDead) {
            Self::SandboxDead
        } else {
            Self::Create(error.to_string())
        }
    }
}

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// A system call failed.
    #[error("failed to {action}: {error}")]
    Io {
        /// A verb and its object.
        action: String,
        /// The kernel's answer.
        error: io::Error,
    },
    /// The request cannot be met as it is.
    #[error("{0}")]
    Invalid(String),
    /// The supervisor or the OCI runtime reported this.
    #[error("{0}")]
    Failed(String),
    /// The container has ended or never started.
    #[error("container {0} is not running")]
    NotRunning(ContainerId),
    /// The sandbox has to be replaced.
    #[error("the pod's supervisor is gone")]
    SandboxDead,
    /// The command did not end in time, and was killed.
    #[error("the command timed out")]
    Timeout,
}

pub(crate) type Result<T, E = RuntimeError> = std::result::Result<T, E>;

/// Names what a failed system call was for.
pub(crate) trait Context<T> {
    fn context(self, action: &str) -> Result<T>;
    fn at(self, verb: &str, path: &Path) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: &str) -> Result<T> {
        self.map_err(|error| RuntimeError::Io { action: action.to_owned(), error: error.into() })
    }

    fn at(self, verb: &str, path: &Path) -> Result<T> {
        self.map_err(|error| RuntimeError::Io {
            action: format!("{verb} {}", path.display()),
            error: error.into(),
        })
    }
}

/// For a removal, a missing file is success.
pub(crate) fn missing_is_ok(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Runs blocking work off the async threads. It completes even if the caller is dropped.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.context("finish a task")?
}

/// Runs a change of several steps to its end even if the caller is dropped.
pub(crate) async fn uninterrupted<T, E>(
    work: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: From<RuntimeError> + Send + 'static,
{
    tokio::spawn(work).await.context("finish a task")?
}
