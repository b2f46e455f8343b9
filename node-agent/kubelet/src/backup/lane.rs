//! Jobs that lock the repository run in a lane, one at a time. Each lane gives restic a host name of its own. So a lock with that
//! name is stale whenever a job begins, and can be removed at once instead of after 30 minutes.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use litek8s_backup::{Failure, Reason, Task};
use litek8s_daemon::files::{private_directory, write_private};
use litek8s_restic::Restic;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

use super::files;
use crate::host::Host;
use crate::root::boot_id;

/// `HOST_NAME_MAX`.
const MAX_HOSTNAME: usize = 64;
/// How long a job that has failed waits for a silent repository, to remove its lock.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The server's snapshot does not wait for a claim, whose first backup may take days.
#[derive(Default)]
pub(super) struct Lanes {
    claims: Arc<Mutex<()>>,
    server: Arc<Mutex<()>>,
}

/// A job's turn in its lane.
pub(super) struct Lane {
    name: &'static str,
    _turn: OwnedMutexGuard<()>,
}

impl Lanes {
    /// `None` for a task that takes no lock.
    pub(super) async fn enter(&self, task: &Task) -> Option<Lane> {
        if matches!(task, Task::Open { .. } | Task::Restore(_)) {
            return None;
        }
        let (name, turn) = if matches!(task, Task::StoreServer { .. }) {
            ("server", &self.server)
        } else {
            ("claims", &self.claims)
        };
        Some(Lane { name, _turn: turn.clone().lock_owned().await })
    }
}

impl Lane {
    /// Runs `work`, and again if a stale lock may have stopped it. Blocks.
    pub(super) fn run<T>(
        self,
        host: &Host,
        restic: Restic,
        work: &dyn Fn(&Restic) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (restic, marker) =
            (restic.with_hostname(self.hostname(host)), files::marker(&host.state_dir, self.name));
        if marker.exists() {
            restic.unlock()?;
        }
        let marked = private_directory(&files::directory(&host.state_dir))
            .and_then(|()| write_private(&marker, boot_id().unwrap_or_default().as_bytes()));
        if let Err(error) = marked {
            tracing::warn!(%error, "failed to record the start of a backup job, continuing");
        }
        let result = match work(&restic) {
            Err(failure) if failure.reason == Reason::Locked => restic.unlock().and_then(|()| work(&restic)),
            result => result,
        };
        let is_unlocked = match result.as_ref().map_err(|failure| failure.reason) {
            Ok(_) | Err(Reason::Locked | Reason::NotFound | Reason::WrongPassword) => true,
            Err(Reason::Unreachable) => false,
            Err(_) => restic
                .with_cancel(CancellationToken::new())
                .with_idle_timeout(CLEANUP_TIMEOUT)
                .unlock()
                .is_ok(),
        };
        if is_unlocked {
            fs::remove_file(marker).ok();
        }
        result
    }

    /// With a part of the machine's ID: two clusters may share a repository, and the names of their nodes.
    fn hostname(&self, host: &Host) -> String {
        let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
        let name =
            format!("litek8s-{}-{}-{}", self.name, machine.get(..6).unwrap_or("0"), host.client.node_name());
        name.chars().take(MAX_HOSTNAME).collect()
    }
}
