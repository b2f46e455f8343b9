//! `litek8s cluster`: makes the machines in one YAML file into a cluster, over the user's own `ssh`.
//!
//! ```text
//! the file ─┬► survey ─► probes ─► plan ─► checks ─► the owner agrees ─► installs ─► Nodes ─► objects ─► kubeconfig
//! release ──┘  └──────── changes nothing ────────┘                        └ one `litek8s install` each
//! ```
//!
//! There is no state on the laptop. Each run asks the machines and the cluster what they are, and `plan` decides from
//! that alone, so a run can be interrupted anywhere and repeated. `machine.sh` is all the code that runs on a machine
//! besides the installer.

mod api;
mod apply;
mod arguments;
mod checks;
mod context;
mod facts;
mod file;
mod health;
mod host;
mod init;
mod left_out;
mod login;
mod nodes;
mod objects;
mod plan;
mod probe;
mod reboot;
mod record;
mod recovery;
mod release;
mod remove;
mod session;
mod signature;
mod ssh;
mod state;
mod steps;
mod sudo;
mod survey;
mod tokens;
mod upgrade_from_0_4;

use std::path::PathBuf;

use anyhow::{Result, bail};
use futures::future::LocalBoxFuture;
use litek8s_cli::Consent;
use tokio_util::sync::CancellationToken;

/// The arguments of `litek8s cluster`.
#[derive(Debug, clap::Args)]
pub struct Command {
    /// The cluster file
    #[arg(short, long, global = true, value_name = "FILE", default_value = file::DEFAULT_PATH)]
    file: PathBuf,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Write a commented cluster file for you to edit
    Init {
        /// The machines, as you would name them to ssh, such as root@192.0.2.10. The first becomes the
        /// server. Write NAME=DESTINATION to choose a node's name
        #[arg(value_name = "DESTINATION")]
        destinations: Vec<String>,
    },
    /// Make the machines match the file: install, change, upgrade or rebuild them. Shows the plan
    /// first
    Apply(Apply),
    /// Reboot the machines one at a time, and move their pods and VIPs away meanwhile. Shows the
    /// plan first
    Reboot(reboot::Options),
    /// Take a machine out of the cluster and uninstall litek8s from it. Its data is kept
    Remove {
        /// The machine's name
        name: String,
        #[command(flatten)]
        consent: Consent,
        /// If the context in this kubeconfig uses that machine, point it at another server. By
        /// default the first file in KUBECONFIG, or ~/.kube/config
        #[arg(long, value_name = "FILE")]
        kubeconfig: Option<PathBuf>,
    },
}

#[derive(Debug, clap::Args)]
struct Apply {
    #[command(flatten)]
    consent: Consent,
    /// Rebuild reinstalled machines from the backups, with the file that `litek8s backup init` wrote
    #[arg(long, value_name = "FILE")]
    recovery_file: Option<PathBuf>,
    /// Read the cluster's snapshot only from this repository: one in the recovery file, or the place to
    /// which the first one has moved. Write a directory as MACHINE:/PATH
    #[arg(long, value_name = "LOCATION", requires = "recovery_file")]
    repository: Option<String>,
    /// Install this release even on machines that run a newer one
    #[arg(long)]
    allow_downgrade: bool,
    /// Add this machine again after `litek8s cluster remove`; may be repeated
    #[arg(long, value_name = "NAME")]
    rejoin: Vec<String>,
    /// The kubeconfig that gets the cluster's context; by default the first file in KUBECONFIG, or
    /// ~/.kube/config
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl Command {
    /// Runs the command until it is done, or until `interrupt`.
    ///
    /// # Errors
    /// When the file is not valid, a check or a step fails, a machine was left out, or a rebuild could not
    /// restore everything.
    pub fn run(self, interrupt: CancellationToken) -> LocalBoxFuture<'static, Result<()>> {
        let work = async move {
            match self.action {
                Action::Init { destinations } => init::run(&self.file, &destinations),
                Action::Apply(options) => apply::run(&self.file, &options).await,
                Action::Reboot(options) => reboot::run(&self.file, &options).await,
                Action::Remove { name, consent, kubeconfig } => {
                    remove::run(&self.file, &name, consent, kubeconfig.as_deref()).await
                }
            }
        };
        Box::pin(async move {
            match interrupt.run_until_cancelled(work).await {
                Some(result) => result,
                None => bail!(
                    "interrupted. A machine finishes a step that it has begun; run the command again to do the rest"
                ),
            }
        })
    }
}
