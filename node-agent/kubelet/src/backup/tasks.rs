//! Runs one job: finds the way to its repository, watches that, and does the task on a thread of its own. That is not one of the
//! runtime's, for which the agent's exit would wait.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::{Failure, Job, Outcome, Phase, Progress, Reason, Saved, Task};
use litek8s_restic::{KnownFolder, Restic};
use tokio::runtime;
use tokio::sync::oneshot;

use super::Handle;
use super::claims::Claims;
use super::disks::share_a_disk;
use super::files::{self, Spool};
use super::lane::{Lane, Lanes};
use crate::host::Host;
use crate::peer::{self, RemoteRepository};
use crate::volumes::local_path::restore;

/// How long the first answer of a repository may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
const ROOM_INTERVAL: Duration = Duration::from_millis(200);

static KNOWN_FOLDER: LazyLock<KnownFolder> = LazyLock::new(KnownFolder::default);

struct Work {
    host: Arc<Host>,
    handle: Handle,
    task: Task,
    known_id: Option<String>,
    /// The repository, if it is on this node.
    folder: Option<PathBuf>,
    spool: Option<Spool>,
    runtime: runtime::Handle,
}

pub(super) async fn run(
    host: Arc<Host>,
    lanes: &Lanes,
    handle: &Handle,
    job: Job,
    spool: Option<Spool>,
) -> Result<Outcome, Failure> {
    // Before the wait for a lane, during which it keeps the ticket valid.
    let remote = connect(&host, &job).await?;
    let restic = Restic::through(&job.repository, remote.as_ref().map(RemoteRepository::url).as_deref())?;
    let restic = restic.with_cancel(handle.cancel.clone()).with_cache(files::cache(&host.state_dir));
    handle.report(Progress::new(Phase::Waiting, 0, 0));
    let lane = handle.cancel.run_until_cancelled(lanes.enter(&job.task)).await.flatten();
    restic.check_cancelled()?;
    handle.report(Progress::default());

    let folder =
        (job.repository.is_folder() && remote.is_none()).then(|| PathBuf::from(&job.repository.location));
    // Nothing is uploaded to a folder of this node.
    let restic = restic.with_upload_limit(job.upload_limit.filter(|_| folder.is_none()));
    let growing = folder.clone().filter(|_| matches!(job.task, Task::Backup(_) | Task::StoreServer { .. }));
    let work = Work {
        host,
        handle: handle.clone(),
        task: job.task,
        known_id: job.known_id,
        folder,
        spool,
        runtime: runtime::Handle::current(),
    };
    let (done, mut result) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("backup".to_owned())
        .spawn(move || drop(done.send(work.run(restic, lane))));
    thread.map_err(|error| Failure::new(Reason::Failed, format!("failed to start a thread: {error}")))?;
    let (result, cause) = tokio::select! {
        result = &mut result => (result, None),
        cause = watch(remote.as_ref(), growing) => {
            handle.cancel.cancel();
            (result.await, Some(cause))
        }
    };
    match (result.unwrap_or_else(|_| Err(Failure::new(Reason::Failed, "the job has crashed"))), cause, remote)
    {
        (Err(_), Some(cause), _) => Err(cause),
        (Err(failure), None, Some(remote)) => Err(remote.failure().await.unwrap_or(failure)),
        (result, ..) => result,
    }
}

pub(super) async fn connect(host: &Host, job: &Job) -> Result<Option<RemoteRepository>, Failure> {
    let Some(node) = job.repository.node.as_deref().filter(|node| *node != host.client.node_name()) else {
        return Ok(None);
    };
    let no_ticket = || {
        Failure::new(Reason::Failed, format!("the repository is on {node}, and the job has no ticket for it"))
    };
    let remote = RemoteRepository::open(job.ticket.as_ref().ok_or_else(no_ticket)?).await;
    remote.map(Some).map_err(|error| Failure::new(Reason::Unreachable, format!("{error:#}")))
}

/// Returns when the job must end. On its own, restic would fill a local disk to the last block, and pods may share that.
async fn watch(remote: Option<&RemoteRepository>, growing: Option<PathBuf>) -> Failure {
    if let Some(remote) = remote {
        return remote.failed().await;
    }
    let Some(folder) = growing.map(Arc::<Path>::from) else { return pending().await };
    loop {
        let path = folder.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || peer::check_room(&path, 0, true)).await
            && error.kind() == std::io::ErrorKind::StorageFull
        {
            let advice = "free space, or keep fewer backups";
            return Failure::new(
                Reason::Full,
                format!("the disk of {} is full ({error}): {advice}", folder.display()),
            );
        }
        tokio::time::sleep(ROOM_INTERVAL).await;
    }
}

impl Work {
    fn run(self, restic: Restic, lane: Option<Lane>) -> Result<Outcome, Failure> {
        if let Some(folder) = &self.folder {
            peer::check_folder(folder)
                .map_err(|error| Failure::new(Reason::Unreachable, format!("{error:#}")))?;
        }
        let result = match lane {
            Some(lane) => lane.run(&self.host, restic, &|restic| self.perform(restic)),
            None => self.perform(&restic),
        };
        // The damage may be the cache's, and a cache would hide the repository's from the next backup.
        if result.as_ref().map_or_else(|it| it.reason == Reason::Damaged, |it| !it.missing.is_empty()) {
            files::discard(&files::cache(&self.host.state_dir));
        }
        result
    }

    fn repository_id(&self, restic: &Restic) -> Result<String, Failure> {
        let restic = restic.clone().with_idle_timeout(OPEN_TIMEOUT);
        self.folder.as_ref().map_or_else(|| restic.id(), |folder| KNOWN_FOLDER.id(&restic, folder))
    }

    fn perform(&self, restic: &Restic) -> Result<Outcome, Failure> {
        let Self { host, handle, runtime, .. } = self;
        let mut outcome = Outcome::default();
        match (&self.task, &self.spool) {
            (Task::Open { init }, _) => match self.repository_id(restic) {
                Err(failure) if *init && failure.reason == Reason::NotFound => {
                    outcome.repository_id = restic.init().and_then(|()| restic.id())?;
                }
                Ok(id) if self.known_id.as_ref() == Some(&id) => outcome.repository_id = id,
                id => (outcome.repository_id, outcome.snapshots) = (id?, restic.snapshots()?),
            },
            (Task::Backup(request), _) => {
                outcome.saved =
                    Claims { host, job: handle, request, runtime }.back_up(restic, self.folder.as_deref())?;
            }
            (Task::StoreServer { tags, bytes, data_dir }, Some(spool)) => {
                let (mut tags, time) = (tags.clone(), Timestamp::now());
                (tags.node, tags.bytes, tags.moment) =
                    (host.client.node_name().to_owned(), *bytes, format!("{time:.3}"));
                let id = restic.store_server(&spool.0, &tags, &|done| {
                    handle.report(Progress::new(Phase::Uploading, done, *bytes))
                })?;
                let mut saved = Saved::new(String::new(), id, Time(time), *bytes);
                let both = self.folder.as_ref().zip(data_dir.as_ref());
                saved.on_same_disk = both.is_some_and(|(folder, data_dir)| share_a_disk(folder, data_dir));
                outcome.saved.push(saved);
            }
            (Task::Check { read_data }, _) => restic.check(read_data.as_deref())?,
            (Task::Measure, _) => outcome.repository_bytes = Some(restic.measure()?),
            (Task::Repair(request), _) => {
                // A torn file in the cache would make intact snapshots look damaged.
                files::discard(&files::cache(&host.state_dir));
                let folder = self.folder.as_deref();
                let originals = files::damaged_packs(&host.state_dir, folder);
                // Reading all data can take longer than the leader waits for a job without progress.
                let progress = |done| handle.report(Progress::new(Phase::Verifying, done, 0));
                outcome.damage = restic.repair(request, folder, &originals, &progress)?;
                (outcome.repository_id, outcome.snapshots) = (restic.id()?, restic.snapshots()?);
            }
            (Task::Forget { ids, prune: false }, _) => restic.forget(ids)?,
            (Task::Forget { ids, prune: true }, _) => restic.forget(ids).and_then(|()| restic.prune())?,
            (Task::Restore(request), _) => {
                outcome.missing =
                    restore::run(&host.local_volumes, restic, request, &|it| handle.report(it))?;
            }
            _ => return Err(Failure::new(Reason::Failed, "this node does not know that task")),
        }
        Ok(outcome)
    }
}
