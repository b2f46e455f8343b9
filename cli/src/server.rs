//! `litek8s server`: the members of the control plane, and its snapshots. `recover` and `reset` work on the files of a
//! stopped server, and send no request to the API.

mod members;
mod snapshot;

use anyhow::Context;
use futures::future::BoxFuture;
use litek8s_command::output::Output;
use tokio_util::sync::CancellationToken;

use crate::asking::Asking;

/// The arguments of `litek8s server`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the API servers, with their role and whether they are alive
    List {
        #[command(flatten)]
        asking: Asking,
        #[command(flatten)]
        output: Output,
    },
    /// Remove a server from the cluster, whether or not it is running
    Remove {
        /// The server's name
        name: String,
        #[command(flatten)]
        asking: Asking,
    },
    /// Make a surviving server a new one-server cluster after the quorum is permanently lost; first
    /// shows what may be lost
    #[cfg(target_os = "linux")]
    Recover(litek8s_cluster::recover::Recover),
    /// Move a stopped server's data aside, so that it can join a cluster or start a new one. The
    /// node's volumes are kept
    #[cfg(target_os = "linux")]
    Reset(litek8s_cluster::reset::Reset),
    /// Save and verify cluster snapshots: encrypted files with the cluster's objects and keys, but
    /// no volumes
    #[command(subcommand)]
    Snapshot(snapshot::Action),
}

impl Command {
    /// Runs the command. `shutdown` ends only the subcommands that write no file.
    ///
    /// # Errors
    /// When a server refuses or does not answer, or a file cannot be used.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            match self.action {
                Action::List { asking, output } => shutdown
                    .run_until_cancelled(members::list(&asking, output.format))
                    .await
                    .context("interrupted")?,
                Action::Remove { name, asking } => shutdown
                    .run_until_cancelled(members::remove(&asking, &name))
                    .await
                    .context("interrupted")?,
                #[cfg(target_os = "linux")]
                Action::Recover(recover) => litek8s_cluster::recover::recover(recover).await,
                #[cfg(target_os = "linux")]
                Action::Reset(reset) => reset.run().await,
                Action::Snapshot(action) => action.run().await,
            }
        })
    }
}
