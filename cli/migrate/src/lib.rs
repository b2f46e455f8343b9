//! `litek8s migrate check`: what of a k3s cluster works here, what needs an edit, and what cannot move. It only reads.
//!
//! ```text
//! files ─► gitops ─────┐
//! cluster ────────► objects ─► k3s: its own parts, and add-ons that need it ─┐
//!                      └─────► server: a temporary one ─► node: the kubelet ─┼► report
//! k3s' unit and config.yaml ─► the daemons' parser ──────────────────────────┘
//! ```
//!
//! Where it can, it asks the code that would run an object. `inert` lists what is accepted and has no effect.

mod cilium_policies;
mod cluster;
mod corefile;
mod counterparts;
mod gitops;
mod inert;
mod item;
mod json;
mod k3s;
mod kubelet_root;
mod labels;
mod load_balancers;
mod longhorn;
mod multus;
mod network;
mod node;
mod objects;
mod operators;
mod report;
mod server;
mod settings;
#[cfg(test)]
mod tests;
mod variables;

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use futures::future::BoxFuture;
use litek8s_command::ClientArgs;
use litek8s_command::output::Output;
use tokio_util::sync::CancellationToken;

use item::Item;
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
    /// Report what works unchanged, what needs editing and what cannot be migrated. Nothing is
    /// modified. Without flags, it checks the k3s on this machine, or the cluster in KUBECONFIG
    Check(Check),
}

#[derive(Debug, clap::Args)]
#[command(mut_arg("kubeconfig", |flag| flag.help("Check the objects of this running cluster, except its Secrets")))]
struct Check {
    #[command(flatten)]
    client: ClientArgs,
    /// Check the manifests in this file or directory, or `-` for standard input; may be repeated.
    /// Kustomizations and charts are rendered with your kubectl and helm
    #[arg(short = 'f', long, value_name = "PATH")]
    filename: Vec<PathBuf>,
    /// Check this config.yaml and its drop-ins
    #[arg(long, value_name = "FILE")]
    k3s_config: Option<PathBuf>,
    /// Check the flags in this systemd unit
    #[arg(long, value_name = "FILE")]
    k3s_unit: Option<PathBuf>,
    /// Render the chart in the directory CHART with the values in FILE, as for the root chart of
    /// Argo CD that you install by hand; may be repeated
    #[arg(long, value_name = "CHART=FILE", requires = "filename", value_parser = chart_and_file)]
    values: Vec<(PathBuf, PathBuf)>,
    /// Do not download charts or remote Kustomize bases
    #[arg(long)]
    offline: bool,
    /// List every finding, also when there are many
    #[arg(long)]
    details: bool,
    /// Report only on this application from the given files
    #[arg(long, value_name = "NAME", requires = "filename")]
    application: Option<String>,
    #[command(flatten)]
    output: Output,
}

fn chart_and_file(text: &str) -> anyhow::Result<(PathBuf, PathBuf)> {
    let (chart, file) =
        text.split_once('=').context("write the chart's directory, `=`, and the file of values")?;
    Ok((chart.into(), file.into()))
}

impl Command {
    /// Prints the report.
    ///
    /// # Errors
    /// When a source cannot be read, something needs an edit, cannot move or was not rendered, or nothing was judged.
    pub fn run(self, parser: Parser, interrupt: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        let Action::Check(check) = self.action;
        Box::pin(async move {
            // On the main thread, each request to the temporary server would wake another thread twice.
            let checked = tokio::spawn(check.run(parser, interrupt)).await?;
            checked.map_err(|error| anyhow!(report::excerpt(&format!("{error:#}"))))
        })
    }
}

impl Check {
    async fn run(mut self, parser: Parser, interrupt: CancellationToken) -> anyhow::Result<()> {
        let mut report = Report::default();
        let names_cluster = self.client.names_cluster();
        let is_bare = self.filename.is_empty()
            && !names_cluster
            && self.k3s_config.is_none()
            && self.k3s_unit.is_none();
        if is_bare {
            (self.k3s_config, self.k3s_unit) = settings::of_this_machine();
            settings::check_files(Path::new(settings::AGENT_DIRECTORY), &mut report);
            let own = Path::new(cluster::K3S_KUBECONFIG);
            self.client.kubeconfig =
                (std::env::var_os("KUBECONFIG").is_none() && own.exists()).then(|| own.to_owned());
        }
        settings::check(self.k3s_config.as_deref(), self.k3s_unit.as_deref(), parser, &mut report)?;
        let mut items = Vec::new();
        if is_bare || names_cluster {
            let listing = cluster::objects(&self.client, &mut report);
            let listed = interrupt.run_until_cancelled(listing).await.context("interrupted")?;
            match listed.map_err(litek8s_command::advise) {
                // An agent's machine has settings, and no kubeconfig.
                Err(error) if is_bare && self.client.kubeconfig.is_none() && !report.sources.is_empty() => {
                    report.add(Finding::new(Verdict::Unchecked, "the cluster", format!("{error:#}")));
                }
                listed => items.extend(listed?),
            }
        }
        if !items.is_empty() || !self.filename.is_empty() {
            let mut server = Server::start().await.context("failed to start a temporary API server")?;
            let checked = self.check_objects(items, &mut server, report, &interrupt).await;
            server.stop().await;
            report = checked?;
        }
        report.is_detailed = self.details;
        if let Some(application) = &self.application {
            report.select(application)?;
        }
        self.output.format.print(&report, &report)?;
        report.ensure_passed()
    }

    /// Checks the objects of the files, and those that were `listed`.
    async fn check_objects(
        &self,
        listed: Vec<Item>,
        server: &mut Server,
        mut report: Report,
        interrupt: &CancellationToken,
    ) -> anyhow::Result<Report> {
        let (paths, values, discovery) =
            (self.filename.clone(), self.values.clone(), server.discovery().await?);
        let programs = gitops::Programs::new(self.offline, interrupt.clone())?;
        let render = move || {
            gitops::render(&paths, &values, programs, discovery, &mut report).map(|items| (items, report))
        };
        let (mut items, mut report) = tokio::task::spawn_blocking(render).await??;
        items.extend(listed);
        interrupt
            .run_until_cancelled(objects::check(items, server, &mut report))
            .await
            .context("interrupted")??;
        Ok(report)
    }
}
