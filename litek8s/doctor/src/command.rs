//! `litek8s doctor`: its flags, its output and its exit status.

use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use futures::future::BoxFuture;
use litek8s_daemon::output::{Format, Output, print_json};

use crate::{Mode, Severity, examine};

/// Flags of `litek8s doctor`.
#[derive(Debug, Clone, Args)]
#[non_exhaustive]
pub struct Options {
    /// The kubeconfig to use; KUBECONFIG, ~/.kube/config or the pod's ServiceAccount by default
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The namespace of the agents' Leases; by default all namespaces are searched
    #[arg(long, value_name = "NAME")]
    pub agent_namespace: Option<String>,
    /// Only read the API; do not have the nodes probe Services, DNS and their VIPs
    #[arg(long)]
    pub no_probes: bool,
    /// Also connect from this machine to the TCP ports of all VIPs, as a client does
    #[arg(long, conflicts_with = "no_probes")]
    pub connect: bool,
    /// How to print
    #[command(flatten)]
    pub output: Output,
}

/// Prints the diagnosis of the kubeconfig's cluster.
///
/// # Errors
/// When there is no kubeconfig, or something is wrong. Warnings and checks that could not be made are no error.
pub fn run(options: Options) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let mode = match (options.no_probes, options.connect) {
            (true, _) => Mode::ReadOnly,
            (false, false) => Mode::Probe,
            (false, true) => Mode::Connect,
        };
        let client = litek8s_controllers::inspect::client(options.kubeconfig).await?;
        let report = examine(client, mode, options.agent_namespace).await;
        let printed = match options.output.format {
            Format::Text => write!(std::io::stdout(), "{report}"),
            Format::Json => print_json(&report),
        };
        printed.or_else(|error| if error.kind() == ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })?;
        match report.count(Severity::Error) {
            0 => Ok(()),
            1 => bail!("one thing is wrong"),
            count => bail!("{count} things are wrong"),
        }
    })
}
