//! Ctrl-C ends a command at once, but not while it keeps pods from a volume.

use anyhow::{Result, bail};
use tokio::sync::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

pub(crate) struct Interrupt {
    shutdown: CancellationToken,
    deferred: Mutex<()>,
}

impl Interrupt {
    pub(crate) fn new(shutdown: CancellationToken) -> Self {
        Self { shutdown, deferred: Mutex::default() }
    }

    pub(crate) async fn run(&self, command: impl Future<Output = Result<()>>) -> Result<()> {
        let interrupted = async {
            self.requested().await;
            drop(self.defer().await);
        };
        tokio::select! {
            biased;
            result = command => result,
            () = interrupted => bail!("interrupted"),
        }
    }

    /// The command goes on while it has the guard.
    pub(crate) async fn defer(&self) -> MutexGuard<'_, ()> {
        self.deferred.lock().await
    }

    pub(crate) async fn requested(&self) {
        self.shutdown.cancelled().await;
    }
}
