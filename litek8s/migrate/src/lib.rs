//! `litek8s migrate check`: what of a k3s cluster works here, what needs an edit, and what cannot move. It only reads.
//!
//! ```text
//! cluster, files ─► objects ─► k3s: its own parts, and add-ons that need it ─┐
//!                      └─────► server: a temporary one ─► node: the kubelet ─┼► report
//! k3s' unit and config.yaml ─► the daemons' parser ──────────────────────────┘
//! ```
//!
//! It has no list of what is supported: the code that would run an object says so.

mod cluster;
mod k3s;
mod labels;
mod load_balancers;
mod network;
mod node;
mod objects;
mod report;
mod server;
mod settings;
mod templates;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use futures::future::BoxFuture;
use litek8s_daemon::output::Output;
use tokio_util::sync::CancellationToken;

use report::Report;
pub use report::{Finding, Verdict};
use server::Server;
pub use settings::Parser;

/// The arguments of `litek8s migrate`.
#[derive(Debug, clap::Args)]
pub struct Command {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show what works as it is, what needs an edit and what cannot move; nothing is changed. Without flags it reads this
    /// machine's k3s, or the cluster of KUBECONFIG
    Check(Check),
}

#[derive(Debug, clap::Args)]
struct Check {
    /// Check the objects of this running cluster, except its Secrets
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Check the manifests in this file or folder, or with `-` on standard input; may be repeated
    #[arg(short = 'f', long, value_name = "PATH")]
    filename: Vec<PathBuf>,
    /// Check this config.yaml and its drop-ins
    #[arg(long, value_name = "FILE")]
    k3s_config: Option<PathBuf>,
    /// Check the flags in this systemd unit
    #[arg(long, value_name = "FILE")]
    k3s_unit: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

impl Command {
    /// Prints the report.
    ///
    /// # Errors
    /// When a source cannot be read, or something needs an edit or cannot move.
    pub fn run(self, parser: Parser, interrupt: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let Action::Check(check) = self.action;
        Box::pin(check.run(parser, interrupt))
    }
}

impl Check {
    async fn run(mut self, parser: Parser, interrupt: CancellationToken) -> anyhow::Result<()> {
        let mut report = Report::default();
        let names_cluster = self.kubeconfig.is_some() || litek8s_cli::Overrides::get().context.is_some();
        let is_bare = self.filename.is_empty()
            && !names_cluster
            && self.k3s_config.is_none()
            && self.k3s_unit.is_none();
        if is_bare {
            (self.k3s_config, self.k3s_unit) = settings::of_this_machine();
            settings::check_files(Path::new(settings::AGENT_DIRECTORY), &mut report);
            let own = Path::new(cluster::K3S_KUBECONFIG);
            self.kubeconfig =
                (std::env::var_os("KUBECONFIG").is_none() && own.exists()).then(|| own.to_owned());
        }
        settings::check(self.k3s_config.as_deref(), self.k3s_unit.as_deref(), parser, &mut report)?;
        let mut items = Vec::new();
        for path in &self.filename {
            items.extend(objects::of_files(path, &mut report)?);
        }
        if is_bare || names_cluster {
            let listing = cluster::objects(self.kubeconfig.as_deref(), &mut report);
            let listed = interrupt.run_until_cancelled(listing).await.context("interrupted")?;
            match listed.map_err(litek8s_cli::advise) {
                // An agent's machine has settings, and no kubeconfig.
                Err(error) if is_bare && self.kubeconfig.is_none() && !report.sources.is_empty() => {
                    report.add(Finding::new(Verdict::Unchecked, "the cluster", format!("{error:#}")));
                }
                listed => items.extend(listed?.into_iter().map(|object| (object, None))),
            }
        }
        if !items.is_empty() {
            let mut server = Server::start().await.context("failed to start a temporary API server")?;
            let checked =
                interrupt.run_until_cancelled(objects::check(items, &mut server, &mut report)).await;
            server.stop().await;
            checked.context("interrupted")??;
        }
        self.output.format.print(&report, &report)?;
        ensure!(report.is_clear(), "not everything can move as it is: see docs/how-to/migration.md");
        Ok(())
    }
}
