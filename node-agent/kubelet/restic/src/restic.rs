//! The settings that all runs of restic on one repository share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use litek8s_protocol::backup::{Failure, Reason, Repository};
use tokio_util::sync::CancellationToken;

use crate::access::{Access, Route};

const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// restic, for one repository.
#[derive(Clone)]
pub struct Restic {
    pub(crate) access: Arc<Access>,
    pub(crate) cache: Option<PathBuf>,
    pub(crate) hostname: Option<String>,
    pub(crate) idle_timeout: Duration,
    pub(crate) upload_limit: Option<u64>,
    cancel: CancellationToken,
}

impl Restic {
    /// Runs nothing yet.
    pub fn new(repository: Repository) -> Result<Self, Failure> {
        Self::through(&repository, &Route::Direct)
    }

    /// Runs nothing yet, and will take that `route`.
    pub fn through(repository: &Repository, route: &Route) -> Result<Self, Failure> {
        Ok(Self {
            access: Arc::new(Access::new(repository, route)?),
            cache: None,
            hostname: None,
            idle_timeout: DEFAULT_IDLE_TIMEOUT,
            upload_limit: None,
            cancel: CancellationToken::new(),
        })
    }

    /// Kills restic when `cancel` fires.
    #[must_use]
    pub fn with_cancel(self, cancel: CancellationToken) -> Self {
        Self { cancel, ..self }
    }

    /// Keeps restic's cache, which is encrypted, in that directory. Otherwise it has none.
    #[must_use]
    pub fn with_cache(self, directory: PathBuf) -> Self {
        Self { cache: Some(directory), ..self }
    }

    /// Gives restic this host name for its locks. [`Self::unlock`] removes every lock that has it, so the name must have one
    /// user at a time. It needs root.
    #[must_use]
    pub fn with_hostname(self, hostname: String) -> Self {
        Self { hostname: Some(hostname), ..self }
    }

    /// Kills a restic that has read and written next to nothing for that long, instead of five minutes.
    #[must_use]
    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
    }

    /// Lets each run of restic send at most so many bytes a second.
    #[must_use]
    pub fn with_upload_limit(self, upload_limit: Option<u64>) -> Self {
        Self { upload_limit, ..self }
    }

    /// Returns once the repository's server accepts connections, if restic connects to it itself. Every run does this first.
    pub fn await_server(&self) -> Result<(), Failure> {
        let result = self.access.await_server(&self.cancel);
        self.check_cancelled().and(result)
    }

    /// Fails once the work is cancelled.
    pub fn check_cancelled(&self) -> Result<(), Failure> {
        if self.cancel.is_cancelled() {
            Err(Failure::new(Reason::Cancelled, "the job was cancelled"))
        } else {
            Ok(())
        }
    }
}
