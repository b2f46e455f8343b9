//! Runs jobs on nodes ([`litek8s_protocol::backup`]), with the repository of the BackupConfig and its Secret.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Namespace, Node, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_crds::backup::{BackupConfig, NAME, SECRET_NAMESPACE};
use litek8s_daemon::errln;
use litek8s_protocol::backup::files::Stored;
use litek8s_protocol::backup::{JOBS_PATH, Job, Outcome, Repository, Status, Task, timeline};
use litek8s_protocol::local_path::DIRECTORY;
use litek8s_protocol::peer::{GRANT_PATH, Grant, Purpose, Ticket};
use tokio::time::{Instant, sleep, timeout};

use crate::agent;
use crate::progress::{Meter, describe};

/// How long a server or a node that is working for the command may stay silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
/// How many ended jobs of one name are skipped. A node remembers each for an hour.
const MAX_ATTEMPTS: u32 = 1000;

pub(crate) async fn config(client: &Client) -> Result<BackupConfig> {
    match Api::all(client.clone()).get(NAME).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            bail!("backups are not set up: run `litek8s backup init REPOSITORY`")
        }
        result => result.context("failed to read the BackupConfig"),
    }
}

/// Fails on a restored cluster that must not write to the repository yet.
pub(crate) async fn check_confirmed(client: &Client) -> Result<()> {
    let system = Api::<Namespace>::all(client.clone()).get(SECRET_NAMESPACE).await?;
    let status = Api::<BackupConfig>::all(client.clone()).get_opt(NAME).await?.and_then(|it| it.status);
    let restored = system.annotations().get(timeline::UNCONFIRMED).map(String::as_str);
    ensure!(
        !timeline::is_unconfirmed(restored, status.and_then(|it| Some(it.last_schedule_time?.0))),
        "this cluster was restored, and changes nothing in a repository until you confirm that it is the live \
         one: run `litek8s restore confirm`"
    );
    Ok(())
}

/// Repeats a request that may be repeated, until it succeeds or [`SILENCE_TIMEOUT`] has passed.
pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(request: impl Fn() -> F) -> Result<T> {
    let (deadline, mut has_warned) = (Instant::now() + SILENCE_TIMEOUT, false);
    loop {
        match timeout(SILENCE_TIMEOUT, request()).await.context("no answer")? {
            Err(error) if Instant::now() < deadline => {
                if !std::mem::replace(&mut has_warned, true) {
                    errln!("warning: {error:#}; retrying for {} s", SILENCE_TIMEOUT.as_secs());
                }
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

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

pub(crate) struct Jobs {
    pub(crate) client: Client,
    repository: Repository,
    /// The node on which the leader opens the repository.
    preferred: String,
    running: Running,
}

impl Jobs {
    pub(crate) async fn new(client: Client, running: Running) -> Result<Self> {
        let BackupConfig { spec, status, .. } = config(&client).await?;
        let name = format!("the Secret {SECRET_NAMESPACE}/{}", spec.secret_name);
        let secret = Api::<Secret>::namespaced(client.clone(), SECRET_NAMESPACE).get(&spec.secret_name).await;
        let data = secret.with_context(|| format!("failed to read {name}"))?.data.unwrap_or_default();
        let pairs = data.iter().map(|(key, value)| (key, &value.0));
        let repository = Repository::new(&spec.repository, spec.node.as_deref(), pairs)
            .with_context(|| format!("correct the BackupConfig or {name}"))?;
        Ok(Self { client, repository, preferred: status.unwrap_or_default().node, running })
    }

    /// For a repository that no BackupConfig names yet. It is opened on the `preferred` node if that one answers.
    pub(crate) fn with_repository(
        client: Client,
        repository: Repository,
        preferred: String,
        running: Running,
    ) -> Self {
        Self { client, repository, preferred, running }
    }

    /// Runs a task that needs no volume.
    pub(crate) async fn run_anywhere(&self, task: Task, label: &str) -> Result<Outcome> {
        // Even a check writes a lock, which would keep the original cluster from backing up.
        if task != (Task::Open { init: false }) {
            check_confirmed(&self.client).await?;
        }
        let (node, name) =
            (self.choose_node().await?, format!("command-{}", Timestamp::now().as_nanosecond()));
        self.run(&node, &name, task, label).await.with_context(|| format!("{label} on {node} failed"))
    }

    /// Waits for the running job of this name, which an earlier command has left, or else for a new one.
    pub(crate) async fn run(&self, node: &str, name: &str, task: Task, label: &str) -> Result<Outcome> {
        let (handle, mut status) = self.find(node, name).await?;
        self.running.replace(Some(handle.clone()));
        if status == Status::Unknown {
            let mut job = Job::new(self.repository.clone(), task);
            job.ticket = self.ticket(node).await?;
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
    pub(crate) async fn stored(&self, node: &str, snapshot: String, source: String) -> Result<Box<Stored>> {
        Ok(Stored::new(self.repository.clone(), self.ticket(node).await?, snapshot, source))
    }

    /// What lets `node` read a folder of another node.
    async fn ticket(&self, node: &str) -> Result<Option<Ticket>> {
        let Some(owner) = self.repository.node.as_deref().filter(|owner| *owner != node) else {
            return Ok(None);
        };
        let grant = Grant::new(node, Purpose::ReadRepository { path: self.repository.location.clone() });
        let answer =
            agent::post(&self.client, owner, GRANT_PATH, &[], serde_json::to_vec(&grant)?.into()).await;
        let answer = answer.with_context(|| format!("{owner} does not serve the repository"))?;
        Ok(Some(serde_json::from_slice(&answer.collect_bytes().await?)?))
    }

    /// The folder's node, or else any that answers.
    pub(crate) async fn choose_node(&self) -> Result<String> {
        if let Some(owner) = &self.repository.node {
            self.find(owner, "probe").await.with_context(|| {
                format!(
                    "the repository is on {owner}; if another node has that directory now, set that \
                     node with `kubectl edit backupconfig {NAME}`"
                )
            })?;
            return Ok(owner.clone());
        }
        let mut nodes = litek8s_client::list::<Node>(&self.client, Selector::all())
            .await
            .context("failed to list the nodes")?;
        nodes.retain(|node| node.annotations().contains_key(DIRECTORY));
        let mut names: Vec<String> = nodes.iter().map(Node::name_any).collect();
        names.sort_by_key(|name| *name != self.preferred);
        for name in names {
            match self.find(&name, "probe").await {
                Ok(_) => return Ok(name),
                Err(error) => errln!("warning: failed to use {name}: {error:#}"),
            }
        }
        bail!("no node can open the repository: see `litek8s doctor`")
    }
}
