//! `litek8s volume`: the `local-path` volumes of all nodes. It needs only the API, so nodes may be behind NAT.

mod bind;
mod inventory;
mod list;

use std::path::PathBuf;

use futures::future::BoxFuture;
use litek8s_daemon::output::Output;

/// The arguments of `litek8s volume`.
#[derive(Debug, clap::Args)]
pub struct Command {
    /// The kubeconfig to use; KUBECONFIG, ~/.kube/config or the pod's ServiceAccount by default
    #[arg(long, value_name = "FILE", global = true)]
    kubeconfig: Option<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show where each volume is and how full, with orphans and the trash
    #[command(visible_alias = "ls")]
    List(Output),
    /// Give a deleted, orphaned or released volume a claim again
    Restore(bind::Restore),
    /// Make a directory of a node the volume of a claim; it stays where it is, and is never deleted
    Import(bind::Import),
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    /// When a request fails, or the volume or the claim is in use.
    pub fn run(self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let client = litek8s_controllers::inspect::client(self.kubeconfig).await?;
            match self.action {
                Action::List(output) => list::print(&client, output.format).await,
                Action::Restore(restore) => restore.run(&client).await,
                Action::Import(import) => import.run(&client).await,
            }
        })
    }
}
