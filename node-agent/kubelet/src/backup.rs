//! The node's table of backup jobs ([`litek8s_protocol::backup`]). It is only in memory, like the jobs' credentials: after a restart of
//! the agent, a caller learns that its job is unknown, and starts it again.

mod claims;
mod disks;
mod files;
mod lane;
pub(crate) mod points;
mod tasks;
mod way;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use http::StatusCode;
use litek8s_protocol::backup::{Failure, Job, Progress, Reason, Status, Task};
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;
use tokio_util::io::StreamReader;
use tokio_util::sync::CancellationToken;

use crate::host::Host;
use crate::streams::{ByteStream, Refusal};
use files::Spool;
pub(crate) use files::cleanup;
use lane::Lanes;
pub(crate) use way::probe;

const MAX_ID: usize = 128;
const MAX_REQUEST: u64 = 4 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_RUNNING: usize = 32;
/// How long a result is kept, and how many jobs are.
const RETENTION: Duration = Duration::from_secs(3600);
const MAX_JOBS: usize = 256;

#[derive(Default)]
pub(crate) struct Jobs {
    /// The oldest first.
    table: Mutex<VecDeque<Handle>>,
    lanes: Lanes,
    recovered: OnceCell<()>,
}

/// What a job shares with the table.
#[derive(Clone)]
struct Handle {
    id: String,
    status: watch::Sender<Status>,
    cancel: CancellationToken,
}

impl Handle {
    fn report(&self, progress: Progress) {
        self.status.send_replace(Status::Running(progress));
    }

    fn is_running(&self) -> bool {
        matches!(*self.status.borrow(), Status::Running(_))
    }
}

impl Jobs {
    /// Removes what the jobs of an earlier agent have left. No job begins before that.
    pub(crate) async fn recover(&self, host: &Host) {
        self.recovered.get_or_init(|| files::remove_leftovers(host)).await;
    }

    /// Answers a request whose `path` is what follows [`litek8s_protocol::backup::JOBS_PATH`].
    pub(crate) fn serve(
        self: Arc<Self>,
        host: Arc<Host>,
        path: &str,
        body: ByteStream,
    ) -> Result<ByteStream, Refusal> {
        let path = path.trim_matches('/');
        let (id, verb) = path.split_once('/').unwrap_or((path, ""));
        if !(1..=MAX_ID).contains(&id.len())
            || !id.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
        {
            return Err(Refusal::new(StatusCode::BAD_REQUEST, format!("{id:?} is not the ID of a job")));
        }
        let status = match verb {
            // The head of the response does not wait for a body that a slow line delays.
            "" => self.start(host, id.to_owned(), body).map(|it| it.unwrap_or_else(Status::Failed)).boxed(),
            "status" => poll(self.find(id)).boxed(),
            "cancel" => poll(self.find(id).inspect(|job| job.cancel.cancel())).boxed(),
            _ => return Err(Refusal::no_such_path(path)),
        };
        Ok(status
            .map(|it| serde_json::to_vec(&it).map(Bytes::from).map_err(io::Error::other))
            .into_stream()
            .boxed())
    }

    async fn start(
        self: Arc<Self>,
        host: Arc<Host>,
        id: String,
        body: ByteStream,
    ) -> Result<Status, Failure> {
        let (mut body, mut line) = (StreamReader::new(body), Vec::new());
        // A line that is cut short does not parse. serde's message is left out, because it may quote a credential.
        drop(timeout(REQUEST_TIMEOUT, (&mut body).take(MAX_REQUEST).read_until(b'\n', &mut line)).await);
        let job: Job = serde_json::from_slice(&line).map_err(|_| {
            Failure::new(
                Reason::Failed,
                "the node has received an incomplete job, or a job from a later release",
            )
        })?;
        let mut spool = None;
        if let Task::StoreServer { bytes, .. } = job.task {
            self.recover(&host).await;
            spool = Some(Spool::receive(&host.state_dir, body, bytes).await?);
        }
        let (handle, is_new) = self.insert(id)?;
        let status = handle.status.borrow().clone();
        if is_new {
            tokio::spawn(self.run(host, handle, job, spool));
        }
        Ok(status)
    }

    async fn run(self: Arc<Self>, host: Arc<Host>, handle: Handle, job: Job, spool: Option<Spool>) {
        // The job's thread ends when the runtime drops this task.
        let _cancel = handle.cancel.clone().drop_guard();
        self.recover(&host).await;
        let result = tasks::run(host, &self.lanes, &handle, job, spool).await;
        if let Err(failure) = &result {
            tracing::warn!(job = handle.id, reason = %failure.reason, %failure, "failed to run a backup job, reporting it");
        }
        let Handle { status, .. } = handle;
        status.send_replace(result.map_or_else(Status::Failed, Status::Succeeded));
        tokio::time::sleep(RETENTION).await;
        self.table().retain(|other| !other.status.same_channel(&status));
    }

    /// Returns the job of that ID, and whether it is new.
    fn insert(&self, id: String) -> Result<(Handle, bool), Failure> {
        let mut table = self.table();
        if let Some(known) = table.iter().find(|job| job.id == id) {
            return Ok((known.clone(), false));
        }
        if table.iter().filter(|job| job.is_running()).count() >= MAX_RUNNING {
            return Err(Failure::new(
                Reason::Failed,
                format!("the node is already running {MAX_RUNNING} backup jobs"),
            ));
        }
        if table.len() >= MAX_JOBS
            && let Some(oldest) =
                table.iter().position(|job| !job.is_running()).and_then(|at| table.remove(at))
        {
            oldest.status.send_replace(Status::Unknown);
        }
        let status = watch::Sender::new(Status::Running(Progress::default()));
        let handle = Handle { id, status, cancel: CancellationToken::new() };
        table.push_back(handle.clone());
        Ok((handle, true))
    }

    fn find(&self, id: &str) -> Option<Handle> {
        self.table().iter().find(|job| job.id == id).cloned()
    }

    fn table(&self) -> MutexGuard<'_, VecDeque<Handle>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn poll(job: Option<Handle>) -> Status {
    let Some(job) = job else { return Status::Unknown };
    drop(
        timeout(POLL_TIMEOUT, job.status.subscribe().wait_for(|it| !matches!(it, Status::Running(_)))).await,
    );
    job.status.borrow().clone()
}
