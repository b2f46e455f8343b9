//! `litek8s backup`. The nodes run restic, so the command needs only the API, and no file of a volume passes through it.

mod check;
mod init;
mod list;
mod run;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use kube::Client;
use tokio_util::sync::CancellationToken;

use crate::claim_args::ClaimArgs;
use crate::repository::jobs::{self, Jobs};

/// The arguments of `litek8s backup`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[command(flatten)]
    args: ClaimArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Turn backups on or change where they go, and write the recovery file
    Init(init::Init),
    /// Back up now, and wait for the result
    Run(run::Run),
    /// Show the complete backups in the repositories
    #[command(visible_alias = "ls")]
    List(list::List),
    /// Check each repository for damage. Backups cannot run during the check
    Check {
        /// Also read all data, which downloads the whole repository to a node
        #[arg(long)]
        read_data: bool,
    },
}

impl Command {
    /// Runs the command. `shutdown` also cancels the job that a node runs for it.
    ///
    /// # Errors
    /// When backups are not set up, or a request or a node's job fails.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let running = jobs::Running::default();
            let consequence = match self.action {
                Action::Init(_) => "; run this again to finish",
                Action::Run(_) => "; the backup continues in the background",
                Action::List(_) | Action::Check { .. } => "",
            };
            let result = shutdown.run_until_cancelled(self.dispatch(&running)).await;
            if result.is_none() {
                running.cancel().await;
            }
            result.with_context(|| format!("interrupted{consequence}"))?.map_err(litek8s_command::advise)
        })
    }

    async fn dispatch(self, running: &jobs::Running) -> Result<()> {
        let client = self.args.connect();
        let jobs = |client: Client| Jobs::new(client, running.clone());
        match self.action {
            Action::Init(init) => init.run(&client.await?, running).await,
            Action::Run(run) => run.run(&client.await?).await,
            Action::List(list) => list.run(&jobs(client.await?).await?, self.args.namespace()).await,
            Action::Check { read_data } => check::check(&jobs(client.await?).await?, read_data).await,
        }
    }
}
