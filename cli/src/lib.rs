//! `litek8s volume`, [`litek8s backup`](backup) and [`litek8s restore`](restore): the `local-path` volumes of all nodes.
//! They need only the API, so nodes may be behind NAT.

mod agent;
pub mod backup;
mod bind;
mod generations;
mod interrupt;
mod inventory;
mod list;
mod other;
pub mod peer;
mod repository;
pub mod restore;
mod transfer;
pub mod users;

use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use litek8s_client::transport;
use litek8s_command::output::Output;
use tokio_util::sync::CancellationToken;

use interrupt::Interrupt;
pub use repository::recovery_file::RecoveryFile;
pub use restore::consent::Consent;

/// The arguments of `litek8s volume`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[arg(long, value_name = "FILE", global = true, help = litek8s_command::KUBECONFIG_HELP)]
    kubeconfig: Option<PathBuf>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show each volume's node and disk usage, including orphaned volumes and those in the trash
    #[command(visible_alias = "ls")]
    List(Output),
    /// Use an existing directory on a node as a PVC's volume. The directory is not moved, and is
    /// never deleted
    Import(bind::Import),
    /// Move a PVC's volume to another node. A failed move is rolled back
    Move(transfer::Move),
    /// Point a bound PVC at its newest copy, another directory or a renamed node. Nothing is copied
    /// or deleted
    Rebind(transfer::Rebind),
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    /// When a request fails, or the volume or the claim is in use.
    pub fn run(self) -> BoxFuture<'static, anyhow::Result<()>> {
        self.run_until(CancellationToken::new())
    }

    /// The same until `shutdown`. A move first lets its claim's pods start again.
    pub fn run_until(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let interrupt = Interrupt::new(shutdown);
        Box::pin(async move { interrupt.run(self.dispatch(&interrupt)).await })
    }

    async fn dispatch(self, interrupt: &Interrupt) -> anyhow::Result<()> {
        let client = connect(self.kubeconfig.as_deref()).await?;
        let finished = match self.action {
            Action::List(output) => list::print(&client, output.format).await,
            Action::Import(import) => import.run(&client).await,
            Action::Move(transfer) => transfer.run(&client, interrupt).await,
            Action::Rebind(rebind) => rebind.run(&client, interrupt).await,
        };
        finished.map_err(litek8s_command::advise)
    }
}

async fn connect(kubeconfig: Option<&Path>) -> anyhow::Result<kube::Client> {
    let mut config = litek8s_command::config(kubeconfig).await?;
    // It would repeat for minutes what a stopped agent or a disruption budget refuses.
    config.default_retry = false;
    transport::command_client(config)
}
