//! Runs one job: finds the way to its repository, watches that, and does the task on a thread of its own. That is not one of the
//! runtime's, for which the agent's exit would wait.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::select_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::{self, Failure, Job, Outcome, Phase, Progress, Reason, Saved, Task};
use litek8s_restic::{KnownFolder, Restic};
use tokio::runtime;
use tokio::sync::oneshot;

use super::Handle;
use super::claims::Claims;
use super::disks::share_a_disk;
use super::files::{self, Spool};
use super::lane::{Lane, Lanes};
use super::way::{OPEN_TIMEOUT, Target, Way};
use crate::host::Host;
use crate::peer;
use crate::volumes::local_path::restore;

const ROOM_INTERVAL: Duration = Duration::from_millis(200);

static KNOWN_FOLDER: LazyLock<KnownFolder> = LazyLock::new(KnownFolder::default);

struct Work {
    host: Arc<Host>,
    handle: Handle,
    task: Task,
    known_id: Option<String>,
    /// The repository, if it is on this node.
    folder: Option<PathBuf>,
    source: Option<Source>,
    spool: Option<Spool>,
    runtime: runtime::Handle,
}

/// The repository that a job only reads.
struct Source {
    location: String,
    /// A failure to find the way counts only once the job needs the repository.
    restic: Result<Restic, Failure>,
}

pub(super) async fn run(
    host: Arc<Host>,
    lanes: &Lanes,
    handle: &Handle,
    job: Job,
    spool: Option<Spool>,
) -> Result<Outcome, Failure> {
    // Before the wait for a lane, during which they keep the tickets valid.
    let target = Target {
        repository: &job.repository,
        ticket: job.ticket.as_ref(),
        known_id: job.known_id.as_deref(),
    };
    let way = Way::find(&host, target, &handle.cancel).await?;
    let (mut source, mut source_way) = (None, None);
    if let Some(backup::Source { repository, ticket }) = job.source.as_deref() {
        let target = Target { repository, ticket: ticket.as_ref(), known_id: None };
        let restic =
            Way::find(&host, target, &handle.cancel).await.map(|it| source_way.insert(it).restic.clone());
        source = Some(Source { location: repository.location.clone(), restic });
    }
    handle.report(Progress::new(Phase::Waiting, 0, 0));
    let lane = handle.cancel.run_until_cancelled(lanes.enter(&job.repository, &job.task)).await.flatten();
    way.restic.check_cancelled()?;
    handle.report(Progress::default());

    let is_local =
        job.repository.is_folder() && job.repository.keeper().is_none_or(|it| it == host.client.node_name());
    let folder = is_local.then(|| PathBuf::from(&job.repository.location));
    // Nothing is uploaded to a folder of this node.
    let restic = way.restic.clone().with_upload_limit(job.upload_limit.filter(|_| folder.is_none()));
    let is_copy = matches!(job.task, Task::Copy { .. });
    let growing =
        folder.clone().filter(|_| is_copy || matches!(job.task, Task::Backup(_) | Task::StoreServer { .. }));
    // Only a copy depends on its source throughout.
    let ways = Vec::from_iter([&way].into_iter().chain(source_way.as_ref().filter(|_| is_copy)));
    let work = Work {
        host,
        handle: handle.clone(),
        task: job.task,
        known_id: job.known_id,
        folder,
        source,
        spool,
        runtime: runtime::Handle::current(),
    };
    let (done, mut result) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("backup".to_owned())
        .spawn(move || drop(done.send(work.run(restic, lane))));
    thread.map_err(|error| Failure::new(Reason::Failed, format!("failed to start a thread: {error}")))?;
    let watched =
        select_all(ways.iter().map(|way| way.failed().boxed()).chain([watch_room(growing).boxed()]));
    let (result, cause) = tokio::select! {
        result = &mut result => (result, None),
        (cause, ..) = watched => {
            handle.cancel.cancel();
            (result.await, Some(cause))
        }
    };
    match (result.unwrap_or_else(|_| Err(Failure::new(Reason::Failed, "the job has crashed"))), cause) {
        (Err(_), Some(cause)) => Err(cause),
        (Err(mut failure), None) => {
            for way in ways {
                failure = way.explain(failure).await;
            }
            Err(failure)
        }
        (result, _) => result,
    }
}

impl Source {
    /// Runs `work` on this repository alone, and names it in a failure.
    fn read<T>(&self, work: impl FnOnce(&Restic) -> Result<T, Failure>) -> Result<T, Failure> {
        self.restic
            .as_ref()
            .map_err(Failure::clone)
            .and_then(work)
            .map_err(|failure| self.blame("read", failure))
    }

    /// The reasons that describe a repository's state are kept for the job's own repository.
    fn blame(&self, verb: &str, failure: Failure) -> Failure {
        let is_state = matches!(failure.reason, Reason::NotFound | Reason::WrongPassword | Reason::Damaged);
        let reason = if is_state { Reason::Failed } else { failure.reason };
        Failure::new(reason, format!("failed to {verb} {}: {}", self.location, failure.message))
    }
}

/// Returns when the job must end. On its own, restic would fill a local disk to the last block, and pods may share that.
async fn watch_room(growing: Option<PathBuf>) -> Failure {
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

    /// Returns the repository's ID, after creating it if there is none.
    fn open_or_create(&self, restic: &Restic) -> Result<String, Failure> {
        match (self.repository_id(restic), &self.source) {
            (Err(failure), None) if failure.reason == Reason::NotFound => restic.init()?,
            (Err(failure), Some(source)) if failure.reason == Reason::NotFound => {
                restic.init_like(&source.read(|it| it.id().map(|_| it.clone()))?)?;
            }
            (result, _) => return result,
        }
        restic.id()
    }

    fn copy(&self, restic: &Restic, ids: &[String], outcome: &mut Outcome) -> Result<(), Failure> {
        let source =
            self.source.as_ref().ok_or_else(|| Failure::new(Reason::Failed, "the copy has no source"))?;
        // Each is opened alone first, because restic does not say which of two repositories has refused.
        outcome.repository_id = self.repository_id(restic)?;
        let from;
        (outcome.source_snapshots, from) = source.read(|it| Ok((it.snapshots()?, it.clone())))?;
        let progress = |done| self.handle.report(Progress::new(Phase::Uploading, done, 0));
        restic.copy_from(&from, ids, &progress).map_err(|failure| source.blame("copy from", failure))?;
        outcome.snapshots = restic.snapshots()?;
        Ok(())
    }

    fn perform(&self, restic: &Restic) -> Result<Outcome, Failure> {
        let Self { host, handle, runtime, .. } = self;
        let mut outcome = Outcome::default();
        match (&self.task, &self.spool) {
            (Task::Open { init }, _) => {
                outcome.repository_id =
                    if *init { self.open_or_create(restic) } else { self.repository_id(restic) }?;
                if self.known_id.as_ref() != Some(&outcome.repository_id) {
                    outcome.snapshots = restic.snapshots()?;
                }
            }
            (Task::Try, _) => {
                outcome.repository_id = self.open_or_create(restic)?;
                outcome.snapshots = restic.try_lock().and_then(|()| restic.snapshots())?;
            }
            (Task::Copy { ids }, _) => self.copy(restic, ids, &mut outcome)?,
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
