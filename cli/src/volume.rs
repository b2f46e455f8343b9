//! `litek8s volume`: the `local-path` volumes of all nodes. It needs only the API, so nodes may be behind NAT.

mod import;
mod list;
mod other;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::claim_args::ClaimArgs;
use crate::interrupt::Interrupt;
use crate::transfer;

/// The arguments of `litek8s volume`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[command(flatten)]
    args: ClaimArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show each volume's node, size, disk usage and standby, including orphaned volumes and those in
    /// the trash
    #[command(visible_alias = "ls")]
    List(list::List),
    /// Use an existing directory on a node as a PVC's volume. The directory is not moved, and is
    /// never deleted
    Import(import::Import),
    /// Move a PVC's volume to another node. A failed move is rolled back. A move to the node of its
    /// standby copies only the last changes
    Move(transfer::Move),
    /// Point a bound PVC at its newest copy, another directory or a renamed node. Nothing is copied
    /// or deleted
    Rebind(transfer::Rebind),
}

impl Command {
    /// Runs the command. After `shutdown`, a move first lets its claim's pods start again.
    ///
    /// # Errors
    /// When a request fails, or the volume or the claim is in use.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let interrupt = Interrupt::new(shutdown);
        Box::pin(async move { interrupt.run(self.dispatch(&interrupt)).await })
    }

    async fn dispatch(self, interrupt: &Interrupt) -> anyhow::Result<()> {
        let client = self.args.connect().await?;
        let finished = match self.action {
            Action::List(list) => list.run(&client, self.args.namespace()).await,
            Action::Import(import) => import.run(&client).await,
            Action::Move(transfer) => transfer.run(&client, interrupt).await,
            Action::Rebind(rebind) => rebind.run(&client, interrupt).await,
        };
        finished.map_err(litek8s_command::advise)
    }
}
