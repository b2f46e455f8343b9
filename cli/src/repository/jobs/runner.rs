//! Runs jobs on nodes ([`litek8s_protocol::backup`]), on one repository.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use k8s_openapi::jiff::Timestamp;
use kube::{Client, ResourceExt};
use litek8s_crds::backup::{BackupConfigStatus, NAME, Place};
use litek8s_daemon::errln;
use litek8s_protocol::backup::files::Stored;
use litek8s_protocol::backup::{JOBS_PATH, Job, Outcome, Repository, Source, Status, Task};
use litek8s_protocol::peer::{GRANT_PATH, Grant};
use tokio::time::timeout;

use super::{check_confirmed, is_ready, nodes, retry};
use crate::agent;
use crate::progress::{Meter, describe};
use crate::repository::reach::nodes_that_reach;

const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node that is not ready may take to answer. The server takes much longer to give up.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(5);
/// How many ended jobs of one name are skipped. A node remembers each for an hour.
const MAX_ATTEMPTS: u32 = 1000;

/// One job of one node.
#[derive(Clone)]
struct Handle {
    client: Client,
    node: String,
    id: String,
}

impl Handle {
    async fn request(&self, action: &str, body: Vec<u8>) -> Result<Status> {
        let path = format!("{}/{}{action}", JOBS_PATH.trim_start_matches('/'), self.id);
        let answer = agent::post(&self.client, &self.node, &path, &[], body.into()).await?;
        Ok(serde_json::from_slice(&answer.collect_bytes().await?)?)
    }

    async fn status(&self) -> Result<Status> {
        self.request("/status", Vec::new()).await
    }
}

/// The last job that the command has started.
#[derive(Clone, Default)]
pub(crate) struct Running(Arc<Mutex<Option<Handle>>>);

impl Running {
    fn replace(&self, handle: Option<Handle>) -> Option<Handle> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), handle)
    }

    pub(crate) async fn cancel(&self) {
        let Some(handle) = self.replace(None) else { return };
        if !matches!(timeout(CANCEL_TIMEOUT, handle.request("/cancel", Vec::new())).await, Ok(Ok(_))) {
            errln!("warning: failed to cancel the job on {}, so it keeps running", handle.node);
        }
    }
}

pub(crate) struct Runner {
    pub(super) client: Client,
    pub(crate) place: Place,
    /// What the leader knows about the repository, if it is in force.
    pub(crate) status: Option<BackupConfigStatus>,
    repository: Repository,
    /// The node that has been found to open it.
    node: OnceLock<String>,
    running: Running,
}

impl Runner {
    pub(crate) fn new(
        client: &Client,
        running: &Running,
        place: Place,
        secret: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
    ) -> Result<Self> {
        let repository = Repository::new(&place.repository, place.node.as_deref(), secret)?;
        let (client, running) = (client.clone(), running.clone());
        Ok(Self { client, place, status: None, repository, node: OnceLock::new(), running })
    }

    /// Opens the repository on `node`, and on no other.
    pub(crate) fn on(self, node: &str) -> Self {
        Self { node: OnceLock::from(node.to_owned()), ..self }
    }

    /// Opens a remote repository on `node` if that answers.
    pub(crate) fn preferring(mut self, node: Option<String>) -> Self {
        if let Some(node) = node.filter(|node| !node.is_empty() && !self.repository.is_folder()) {
            self.repository = self.repository.with_keeper(Some(&node));
        }
        self
    }

    /// The short IDs of the snapshots that are known to have lost data.
    pub(crate) fn damaged(&self) -> &[String] {
        self.status.as_ref().and_then(BackupConfigStatus::current_damage).map_or(&[], |it| &it.snapshots)
    }

    /// Reads the repository's ID and its snapshots.
    pub(crate) async fn list(&self) -> Result<Outcome> {
        self.run_anywhere(Task::Open { init: false }, "reading the repository").await
    }

    /// Runs a task that needs no volume.
    pub(crate) async fn run_anywhere(&self, task: Task, label: &str) -> Result<Outcome> {
        self.run_beside(None, task, label).await
    }

    /// Shows that backups can be stored. A new repository gets the chunker parameters of `source`.
    pub(crate) async fn try_writing(&self, source: Option<&Self>) -> Result<()> {
        self.run_beside(source, Task::Try, "writing to the repository").await.map(drop)
    }

    async fn run_beside(&self, source: Option<&Self>, task: Task, label: &str) -> Result<Outcome> {
        // Even a check writes a lock, which would keep the original cluster from backing up.
        if task != (Task::Open { init: false }) {
            check_confirmed(&self.client).await?;
        }
        let (node, name) =
            (self.choose_node().await?, format!("command-{}", Timestamp::now().as_nanosecond()));
        let outcome = self.run_job(&node, &name, task, source, label).await;
        outcome.with_context(|| format!("{label} on {node} failed"))
    }

    /// Waits for the running job of this name, which an earlier command has left, or else for a new one.
    pub(super) async fn run(&self, node: &str, name: &str, task: Task, label: &str) -> Result<Outcome> {
        self.run_job(node, name, task, None, label).await
    }

    async fn run_job(
        &self,
        node: &str,
        name: &str,
        task: Task,
        source: Option<&Self>,
        label: &str,
    ) -> Result<Outcome> {
        let (handle, mut status) = self.find(node, name).await?;
        self.running.replace(Some(handle.clone()));
        if status == Status::Unknown {
            let Source { repository, ticket } = self.way_from(node).await?;
            let mut job = Job { ticket, ..Job::new(repository, task) };
            if let Some(source) = source {
                job.source = Some(Box::new(source.way_from(node).await?));
            }
            let line = serde_json::to_string(&job)? + "\n";
            status = retry(|| handle.request("", line.clone().into())).await?;
        }
        let mut meter = Meter::new();
        while let Status::Running(progress) = &status {
            meter.show(&describe(
                label,
                &progress.phase.to_string(),
                progress.done_bytes,
                progress.total_bytes,
            ));
            status =
                retry(|| handle.status()).await.context("the job may still be running: run this again")?;
        }
        self.running.replace(None);
        if let Status::Failed(failure) = status {
            return Err(failure.into());
        }
        let Status::Succeeded(outcome) = status else { bail!("its agent has restarted: run this again") };
        Ok(outcome)
    }

    async fn find(&self, node: &str, name: &str) -> Result<(Handle, Status)> {
        for attempt in 0..MAX_ATTEMPTS {
            let handle = Handle {
                client: self.client.clone(),
                node: node.to_owned(),
                id: format!("{name}-{attempt}"),
            };
            if let status @ (Status::Unknown | Status::Running(_)) = handle.status().await? {
                return Ok((handle, status));
            }
        }
        bail!("the job was tried {MAX_ATTEMPTS} times within an hour")
    }

    /// What `node` needs to read the directory `source` of a snapshot.
    pub(super) async fn stored(&self, node: &str, snapshot: String, source: String) -> Result<Box<Stored>> {
        let Source { repository, ticket } = self.way_from(node).await?;
        Ok(Stored::new(repository, ticket, snapshot, source))
    }

    /// What lets `node` read the repository. Without a ticket, it may still reach a remote one by itself.
    async fn way_from(&self, node: &str) -> Result<Source> {
        let repository = self.repository.clone().with_keeper(Some(&self.choose_node().await?));
        let Some((keeper, grant)) = Grant::to_repository(&repository, node, false) else {
            return Ok(Source { repository, ticket: None });
        };
        let ticket = match agent::call(&self.client, keeper, GRANT_PATH, &grant).await {
            Err(_) if !repository.is_folder() => None,
            ticket => Some(ticket.with_context(|| format!("{keeper} does not serve the repository"))?),
        };
        Ok(Source { repository, ticket })
    }

    /// The node in charge. If that does not answer, another one that reaches a remote repository replaces it.
    pub(crate) async fn choose_node(&self) -> Result<String> {
        if let Some(node) = self.node.get() {
            return Ok(node.clone());
        }
        let node = self.find_node().await?;
        Ok(self.node.get_or_init(|| node).clone())
    }

    async fn find_node(&self) -> Result<String> {
        let (nodes, keeper) = (nodes(&self.client).await?, self.repository.keeper());
        if let Some(keeper) = keeper {
            let is_ready = nodes.iter().any(|node| node.name_any() == keeper && is_ready(node));
            let patience = if is_ready { Duration::MAX } else { UNREADY_TIMEOUT };
            let answer = timeout(patience, self.find(keeper, "probe")).await;
            match answer.context("the node is not ready").flatten() {
                Ok(_) => return Ok(keeper.to_owned()),
                Err(error) if self.repository.is_folder() => {
                    return Err(error.context(format!(
                        "the repository is on {keeper}; if another node has that directory now, set that node with \
                         `kubectl edit backupconfig {NAME}`"
                    )));
                }
                Err(error) => errln!("warning: failed to use {keeper}: {error:#}"),
            }
        }
        let others =
            Vec::from_iter(nodes.iter().map(ResourceExt::name_any).filter(|it| Some(&**it) != keeper));
        for name in nodes_that_reach(&self.client, &self.place.repository, &others).await? {
            match self.find(&name, "probe").await {
                Ok(_) => return Ok(name),
                Err(error) => errln!("warning: failed to use {name}: {error:#}"),
            }
        }
        bail!("no node can open the repository: see `litek8s doctor`")
    }
}
