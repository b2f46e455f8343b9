//! The repositories of the BackupConfig, and the jobs that read a backup from whichever of them has it.

mod report;
mod runner;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Namespace, Node, Secret};
use kube::{Api, Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_crds::backup::{BackupConfig, BackupConfigStatus, NAME, Place, SECRET_NAMESPACE};
use litek8s_daemon::errln;
use litek8s_protocol::backup::files::Stored;
use litek8s_protocol::backup::{Failure, Outcome, Reason, Restore, Task, timeline};
use litek8s_protocol::local_path::DIRECTORY;
use tokio::time::{Instant, sleep, timeout};

pub(crate) use runner::{Runner, Running};

/// How long a server or a node that is working for the command may stay silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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

/// The nodes that can run jobs.
pub(crate) async fn nodes(client: &Client) -> Result<Vec<Node>> {
    let nodes = litek8s_client::list::<Node>(client, Selector::all()).await;
    let mut nodes = nodes.context("failed to list the nodes")?;
    nodes.retain(|node| node.annotations().contains_key(DIRECTORY));
    Ok(nodes)
}

pub(crate) fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "Ready" && it.status == "True")
}

/// A repository that has a backup.
#[derive(Clone)]
pub(crate) struct Holder {
    /// The index in [`Jobs::runners`].
    pub(crate) runner: usize,
    /// The backup's ID there.
    pub(crate) id: String,
}

pub(crate) struct Jobs {
    pub(crate) client: Client,
    pub(crate) config: BackupConfig,
    /// The first and the second repository, then any that are being tried, and then the former ones.
    pub(crate) runners: Vec<Runner>,
    /// By the ID in the catalog: the repositories that have not failed for that backup, the best first.
    holders: Mutex<BTreeMap<String, Vec<Holder>>>,
}

impl Jobs {
    /// Fails only if no repository has valid settings.
    pub(crate) async fn new(client: Client, running: Running) -> Result<Self> {
        let config = config(&client).await?;
        let mut status = config.status.clone().unwrap_or_default();
        let (copy, former) = (status.copy.take().unwrap_or_default(), status.former.clone());
        let in_force = [(config.place(), Some(status))]
            .into_iter()
            .chain(config.copy_place().map(|it| (it, Some(*copy))));
        // A restored cluster tries nothing, so its repository may be where only the spec says.
        let wanted =
            [config.spec.place()].into_iter().chain(config.spec.copy.as_ref().map(|it| it.place.clone()));
        let places = Vec::from_iter(in_force.chain(wanted.chain(former).map(|place| (place, None))));
        let (mut seen, mut runners, mut errors) = (BTreeSet::new(), Vec::new(), Vec::new());
        for (place, status) in places {
            if seen.insert(place.location()) {
                match read_runner(&client, &running, place, status).await {
                    Ok(runner) => runners.push(runner),
                    Err(error) => errors.push(error),
                }
            }
        }
        if runners.is_empty() {
            return Err(errors.swap_remove(0));
        }
        errors.iter().for_each(|error| errln!("warning: {error:#}"));
        Ok(Self { client, config, runners, holders: Mutex::default() })
    }

    pub(super) fn holders(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Holder>>> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The repository from which the backup `id` of the catalog is read, and its ID there.
    pub(super) fn holder(&self, id: &str) -> Result<(&Runner, String)> {
        let holder = self.holders().get(id).and_then(|holders| holders.first().cloned());
        let Holder { runner, id } =
            holder.with_context(|| format!("no repository has the backup {id:.8}"))?;
        Ok((&self.runners[runner], id))
    }

    /// A node that can read the backup `id`.
    pub(crate) async fn node_for(&self, id: &str) -> Result<String> {
        self.holder(id)?.0.choose_node().await
    }

    /// What `node` needs to read the directory `source` of the backup `id`.
    pub(crate) async fn stored(&self, node: &str, id: String, source: String) -> Result<Box<Stored>> {
        let (runner, id) = self.holder(&id)?;
        runner.stored(node, id, source).await
    }

    /// Unpacks a backup on `node`, from the next repository if one fails or lacks files. It waits for the running job of this
    /// name, if an earlier command has left one.
    pub(crate) async fn restore(
        &self,
        node: &str,
        name: &str,
        task: &Restore,
        label: &str,
    ) -> Result<Outcome> {
        loop {
            let (runner, id) = self.holder(&task.snapshot)?;
            let own = Task::Restore(Restore { snapshot: id.clone(), ..task.clone() });
            let result = runner.run(node, name, own, label).await;
            let Some(failure) = fault_of_repository(&result).filter(|_| self.drop_holder(&task.snapshot))
            else {
                return result;
            };
            let message = format!("failed to restore the backup {:.8} of {label}: {failure}", task.snapshot);
            errln!("warning: {}: {message}; trying the next repository", runner.place.location());
            if failure.reason == Reason::Damaged {
                runner.report_snapshot(&id, &message).await;
            }
        }
    }

    /// Returns false, and keeps the holder, if it is the last one. Otherwise its repository also becomes the last choice for
    /// all other backups, because restic may take minutes to give up on each.
    fn drop_holder(&self, id: &str) -> bool {
        let mut all = self.holders();
        let Some(holders) = all.get_mut(id).filter(|holders| holders.len() > 1) else { return false };
        let failed = holders.remove(0).runner;
        all.values_mut().for_each(|holders| holders.sort_by_key(|it| it.runner == failed));
        true
    }

    /// Removes the backup `id` from every repository that has it.
    pub(crate) async fn forget(&self, id: &str) -> Result<()> {
        let holders = self.holders().get(id).cloned().unwrap_or_default();
        for Holder { runner, id } in holders {
            let task = Task::Forget { ids: vec![id], prune: false };
            self.runners[runner].run_anywhere(task, "removing the backup").await?;
        }
        Ok(())
    }
}

async fn read_runner(
    client: &Client,
    running: &Running,
    place: Place,
    status: Option<BackupConfigStatus>,
) -> Result<Runner> {
    let name = format!("the Secret {SECRET_NAMESPACE}/{}", place.secret_name);
    let secret = Api::<Secret>::namespaced(client.clone(), SECRET_NAMESPACE).get(&place.secret_name).await;
    let data = secret.with_context(|| format!("failed to read {name}"))?.data.unwrap_or_default();
    let runner = Runner::new(client, running, place, data.iter().map(|(key, value)| (key, &value.0)));
    let runner = runner.with_context(|| format!("correct the BackupConfig or {name}"))?;
    let mut runner = runner.preferring(status.as_ref().map(|status| status.node.clone()));
    runner.status = status;
    Ok(runner)
}

/// Why a restore may succeed from another repository.
fn fault_of_repository(result: &Result<Outcome>) -> Option<Failure> {
    match result {
        Ok(outcome) if outcome.missing.is_empty() => None,
        Ok(Outcome { missing, .. }) => {
            let message = format!("the repository is damaged: {} of the files cannot be read", missing.count);
            Some(Failure::new(Reason::Damaged, message))
        }
        Err(error) => {
            let failure = error.downcast_ref().cloned();
            let failure = failure.unwrap_or_else(|| Failure::new(Reason::Failed, format!("{error:#}")));
            let of_the_node = [Reason::NodeDiskFull, Reason::VolumeUnavailable, Reason::Cancelled];
            Some(failure).filter(|failure| !of_the_node.contains(&failure.reason))
        }
    }
}
