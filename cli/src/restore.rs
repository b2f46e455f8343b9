//! `litek8s restore`: one list of restore points for each claim, and the ways to get data back from them.
//!
//! The nodes do the work, so the command needs only the API. Each subcommand makes a plan that changes nothing, shows it, asks,
//! and then applies it.

mod alternatives;
mod claim;
#[cfg(target_os = "linux")]
mod cluster;
mod confirm;
pub(crate) mod consent;
mod discard;
mod empty;
mod failover;
mod files;
mod list;
mod lost;
mod namespace;
mod placement;
mod plan;
mod points;
pub mod rebuild;
mod reuse;
mod sources;
mod target;
mod when;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use kube::Client;
use litek8s_command::output::printable;
use litek8s_protocol::backup::files::Paths;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::claim_args::ClaimArgs;
use crate::repository::jobs::Running;
use sources::Sources;

/// The arguments of `litek8s restore`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[command(flatten)]
    args: ClaimArgs,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show the restore points of PersistentVolumeClaims (PVCs): backups, standbys, the trash, and
    /// copies on nodes. This is the default
    #[command(visible_alias = "ls")]
    List(list::List),
    /// Put PVCs back to a restore point, or start them from their standbys if their node is lost.
    /// Their current data is kept as another restore point
    #[command(visible_alias = "pvc")]
    Claim(claim::RestoreClaims),
    /// Restore single files or directories into their PVC or onto this computer, or list them
    Files(files::Files),
    /// Put a namespace's objects and PVCs back, without changing the rest of the cluster
    #[command(visible_alias = "ns")]
    Namespace(namespace::RestoreNamespace),
    /// Restore the whole cluster from its backups or from a snapshot, with this machine as its server
    #[cfg(target_os = "linux")]
    Cluster(Box<cluster::Cluster>),
    /// Confirm that a restored cluster is the live one, so that it resumes its backups
    Confirm(confirm::Confirm),
    /// Remove restore points that you no longer want
    Discard(discard::Discard),
}

impl Command {
    /// Runs the command. `shutdown` also cancels the job that a node runs for it.
    ///
    /// # Errors
    /// When a request or a node's job fails, or when not everything could be restored.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let running = Running::default();
            let consequence = match self.action {
                None | Some(Action::List(_)) => "",
                Some(_) => "; run this again to finish",
            };
            let result = shutdown.run_until_cancelled(self.dispatch(running.clone())).await;
            if result.is_none() {
                running.cancel().await;
            }
            result.with_context(|| format!("interrupted{consequence}"))?.map_err(litek8s_command::advise)
        })
    }

    async fn dispatch(self, running: Running) -> Result<()> {
        let client = self.args.connect();
        match self.action.unwrap_or_else(|| Action::List(list::List::default())) {
            Action::List(list) => list.run(&client.await?, self.args.namespace(), running).await,
            Action::Claim(claims) => claims.run(&client.await?, self.args.namespace(), running).await,
            Action::Files(files) => files.run(&Sources::read(&client.await?, running).await?).await,
            Action::Namespace(namespace) => namespace.run(&client.await?, running).await,
            #[cfg(target_os = "linux")]
            Action::Cluster(cluster) => cluster.run().await,
            Action::Confirm(confirm) => confirm.run(&client.await?, &running).await,
            Action::Discard(discard) => discard.run(&Sources::read(&client.await?, running).await?).await,
        }
    }
}

/// The restore points of all claims, for the web UI: `points` as in `litek8s restore list -o json`, and the `gaps` in that list.
///
/// # Errors
/// When the nodes or the volumes cannot be listed.
pub fn list_points(client: Client) -> BoxFuture<'static, Result<Value>> {
    Box::pin(async move {
        let sources = Sources::read(&client, Running::default()).await?;
        Ok(json!({"points": Vec::from_iter(sources.listed()), "gaps": sources.gaps()}))
    })
}

/// The first `limit` paths on indented lines, and the number of the others.
fn indented(paths: &Paths, limit: usize) -> String {
    let shown = &paths.named[..paths.named.len().min(limit)];
    let more = paths.count.saturating_sub(shown.len() as u64);
    let lines = shown.iter().map(|path| printable(path).into_owned());
    lines.chain((more > 0).then(|| format!("and {more} more"))).map(|line| format!("    {line}\n")).collect()
}

/// As in `1 file` and `2 files`.
fn count_files(count: u64) -> String {
    format!("{count} file{}", if count == 1 { "" } else { "s" })
}
