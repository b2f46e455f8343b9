//! Jobs that lock the repository run in a lane, one at a time. Each lane gives restic a host name of its own. So a lock with that
//! name is stale whenever a job begins, and can be removed at once instead of after 30 minutes. Each repository has
//! its own lanes, so one that is slow or away holds up no other.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use litek8s_daemon::files::{private_directory, write_private};
use litek8s_daemon::pki::sha256_fingerprint;
use litek8s_protocol::backup::{Failure, Reason, Repository, Task};
use litek8s_restic::Restic;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::files;
use crate::host::Host;
use crate::root::boot_id;

/// `HOST_NAME_MAX`.
const MAX_HOSTNAME: usize = 64;
/// How long a job that has failed waits for a silent repository, to remove its lock.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Several claims can be backed up at a time, since the first backup of one may take days.
const CLAIM_LANES: [&str; 3] = ["claims", "claims2", "claims3"];
const SERVER_LANE: &str = "server";
const COPY_LANE: &str = "copy";
/// A trial of new settings waits for no upload.
const TRIAL_LANE: &str = "trial";
/// The digits of a fingerprint that tell repositories apart.
const KEY_DIGITS: usize = 16;

/// The lanes that are in use, by repository and name, each with the volumes that its job backs up.
type Busy = BTreeMap<(String, &'static str), Vec<String>>;

#[derive(Clone, Default)]
pub(super) struct Lanes(watch::Sender<Busy>);

/// A job's turn in its lane.
pub(super) struct Lane {
    repository: String,
    /// The job runs in the first, and keeps the others empty.
    names: Vec<&'static str>,
    lanes: Lanes,
}

impl Lanes {
    /// `None` for a task that takes no lock.
    pub(super) async fn enter(&self, repository: &Repository, task: &Task) -> Option<Lane> {
        if matches!(task, Task::Open { .. } | Task::Restore(_)) {
            return None;
        }
        let mut changes = self.0.subscribe();
        let volumes: Vec<String> = if let Task::Backup(backup) = task {
            backup.claims.iter().map(|claim| claim.volume.clone()).collect()
        } else {
            Vec::new()
        };
        let place = format!("{}:{}", repository.node.as_deref().unwrap_or_default(), repository.location);
        let key = &sha256_fingerprint(place.as_bytes())[..KEY_DIGITS];
        // There is no queue: a check that waits for a long upload must not hold up the backups that come after it.
        loop {
            if let Some(lane) = self.take(key, &volumes, |busy| choose(key, task, &volumes, busy)) {
                return Some(lane);
            }
            changes.changed().await.ok();
        }
    }

    /// Takes the lanes that `choose` returns, if there are any and all of them are free.
    fn take(
        &self,
        repository: &str,
        volumes: &[String],
        choose: impl FnOnce(&Busy) -> Vec<&'static str>,
    ) -> Option<Lane> {
        let mut names = Vec::new();
        self.0.send_if_modified(|busy| {
            names = choose(busy);
            if !names.iter().all(|name| is_free(busy, repository, name)) {
                names.clear();
            }
            busy.extend(names.iter().map(|name| ((repository.to_owned(), *name), volumes.to_vec())));
            false
        });
        (!names.is_empty()).then(|| Lane { repository: repository.to_owned(), names, lanes: self.clone() })
    }
}

fn is_free(busy: &Busy, repository: &str, name: &'static str) -> bool {
    !busy.contains_key(&(repository.to_owned(), name))
}

/// The lanes that a task needs. One that takes restic's exclusive lock waits until nothing is being uploaded.
fn choose(repository: &str, task: &Task, volumes: &[String], busy: &Busy) -> Vec<&'static str> {
    if matches!(task, Task::StoreServer { .. }) {
        vec![SERVER_LANE]
    } else if matches!(task, Task::Copy { .. }) {
        vec![COPY_LANE]
    } else if matches!(task, Task::Try) {
        vec![TRIAL_LANE]
    } else if !matches!(task, Task::Backup(_)) {
        CLAIM_LANES.into_iter().chain([COPY_LANE, TRIAL_LANE]).collect()
    } else if busy.values().flatten().any(|volume| volumes.contains(volume)) {
        // A job that the leader failed to cancel still uses the volume's mirror.
        Vec::new()
    } else {
        CLAIM_LANES.into_iter().filter(|name| is_free(busy, repository, name)).take(1).collect()
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        self.lanes.0.send_modify(|busy| {
            busy.retain(|(repository, name), _| *repository != self.repository || !self.names.contains(name))
        });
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
        self.remove_stale_locks(host, &restic)?;
        let name = self.names[0];
        let (restic, marker) = (
            restic.with_hostname(hostname(host, name)),
            files::marker(&host.state_dir, &self.repository, name),
        );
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

    /// Also cleans up the idle lanes, because a job that is repeated after a crash may get another lane than before.
    fn remove_stale_locks(&self, host: &Host, restic: &Restic) -> Result<(), Failure> {
        for name in CLAIM_LANES.into_iter().chain([SERVER_LANE, COPY_LANE, TRIAL_LANE]) {
            let marker = files::marker(&host.state_dir, &self.repository, name);
            if !marker.exists() {
                continue;
            }
            let borrowed = self.lanes.take(&self.repository, &[], |_| vec![name]);
            if borrowed.is_some() || self.names.contains(&name) {
                restic.clone().with_hostname(hostname(host, name)).unlock()?;
                fs::remove_file(marker).ok();
            }
        }
        Ok(())
    }
}

/// With a part of the machine's ID: two clusters may share a repository, and the names of their nodes.
fn hostname(host: &Host, lane: &str) -> String {
    let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    let name = format!("litek8s-{lane}-{}-{}", machine.get(..6).unwrap_or("0"), host.client.node_name());
    name.chars().take(MAX_HOSTNAME).collect()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use litek8s_protocol::backup::{Backup, Claim};

    use super::*;

    fn backup(volume: &str) -> Task {
        let (mut backup, mut claim) = (Backup::default(), Claim::default());
        volume.clone_into(&mut claim.volume);
        backup.claims.push(claim);
        Task::Backup(backup)
    }

    #[tokio::test]
    async fn a_long_backup_holds_up_only_checks_and_backups_of_its_own_volume() {
        let (lanes, check) = (Lanes::default(), Task::Check { read_data: None });
        let [home, cloud] =
            ["/home", "/cloud"].map(|it| Repository::new(it, None, [("RESTIC_PASSWORD", "x")]).unwrap());
        let _elsewhere = lanes.enter(&cloud, &check).await.unwrap();
        let try_enter = |task: &Task| lanes.enter(&home, task).now_or_never().flatten();
        let photos = try_enter(&backup("photos")).unwrap();
        let mut waiting = Box::pin(lanes.enter(&home, &check));
        assert!(waiting.as_mut().now_or_never().is_none() && try_enter(&backup("photos")).is_none());
        let others = ["db", "mail"].map(|volume| try_enter(&backup(volume)).unwrap());
        assert!(try_enter(&backup("fourth")).is_none());
        let copy = try_enter(&Task::Copy { ids: Vec::new() }).unwrap();
        assert!(try_enter(&Task::Try).is_some());
        drop((photos, others, copy));
        let _checking = waiting.await.unwrap();
        assert!(try_enter(&backup("db")).is_none());
    }
}
