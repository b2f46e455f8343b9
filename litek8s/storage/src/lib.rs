//! `litek8s volume` and [`litek8s backup`](backup): the `local-path` volumes of all nodes. They need only the API, so nodes may be behind NAT.

mod agent;
pub mod backup;
mod bind;
mod generations;
mod interrupt;
mod inventory;
mod list;
mod other;
mod transfer;

use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use litek8s_client::transport;
use litek8s_daemon::output::Output;
use tokio_util::sync::CancellationToken;

use interrupt::Interrupt;

/// The arguments of `litek8s volume`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[arg(long, value_name = "FILE", global = true, help = litek8s_cli::KUBECONFIG_HELP)]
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
    /// Move a claim's volume to another node; a move that fails is undone
    Move(transfer::Move),
    /// Give a bound claim its newest copy, another directory or a renamed node; nothing is copied or deleted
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
            Action::Restore(restore) => restore.run(&client).await,
            Action::Import(import) => import.run(&client).await,
            Action::Move(transfer) => transfer.run(&client, interrupt).await,
            Action::Rebind(rebind) => rebind.run(&client, interrupt).await,
        };
        finished.map_err(litek8s_cli::advise)
    }
}

async fn connect(kubeconfig: Option<&Path>) -> anyhow::Result<kube::Client> {
    let mut config = litek8s_cli::config(kubeconfig).await?;
    // It would repeat for minutes what a stopped agent or a disruption budget refuses.
    config.default_retry = false;
    transport::command_client(config)
}
