//! The command line. Each subcommand belongs to one library.

#[cfg(target_os = "linux")]
pub(crate) mod linux;

use clap::{CommandFactory, Parser, Subcommand};
use litek8s_command::output::Output;
use litek8s_daemon::logging::LogFormat;

use crate::{config, help};

pub(crate) const DEFAULT_LOG: &str =
    "info,openraft=error,kube_client::client::tls=error,kube_client::client::builder=off";

/// A small, highly available Kubernetes cluster, and virtual IPs, gateways, a mesh and network policy for any cluster.
#[derive(Debug, Parser)]
#[command(name = "litek8s", bin_name = "litek8s", version, propagate_version = false)]
pub(crate) struct Cli {
    /// The log level, with optional levels for individual modules, as in `info,litek8s_raft=debug`
    #[arg(
        long,
        global = true,
        help_heading = "Logging",
        value_name = "FILTER",
        env = "LITEK8S_LOG",
        default_value = DEFAULT_LOG
    )]
    pub(crate) log: String,
    /// Format of log lines: text or json
    #[arg(
        long,
        global = true,
        help_heading = "Logging",
        value_name = "FORMAT",
        env = "LITEK8S_LOG_FORMAT",
        default_value = "text"
    )]
    pub(crate) log_format: LogFormat,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// What to log about the settings, once the log is set up.
    #[arg(skip)]
    pub(crate) warning: Option<String>,
}

/// The command line with its help.
pub(crate) fn command() -> clap::Command {
    help::add(Cli::command())
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    Linux(Box<linux::Command>),
    /// Install, change, upgrade and rebuild a cluster over SSH, from one file that lists its machines
    Cluster(litek8s_cluster_file::Command),
    /// List, move, rebind and import the local-path volumes of all nodes
    Volume(litek8s_cli::volume::Command),
    /// Set up, run and check backups of volumes and cluster state
    Backup(litek8s_cli::backup::Command),
    /// List restore points, and restore files, PVCs, a namespace or the whole cluster
    Restore(litek8s_cli::restore::Command),
    /// Get a message when something breaks: add receivers, send a test message, and silence problems
    Notify(litek8s_notify::Command),
    /// Let laptops and phones reach pods and Services with the WireGuard app
    Peer(litek8s_cli::peer::Command),
    /// Run a load balancer that gives clients one address for several API servers
    #[command(args = [litek8s_lb::https_check_flag(), config::flag()])]
    Lb(litek8s_lb::Options),
    /// List and remove servers, save cluster snapshots, and recover from a lost quorum
    Server(litek8s_cli::server::Command),
    /// Show the encryption of Secrets at rest, and rotate its keys
    #[command(subcommand)]
    SecretsEncrypt(litek8s_cli::secrets_encrypt::Command),
    /// Manage join tokens: create temporary tokens, and rotate the permanent ones
    #[command(subcommand)]
    Token(litek8s_cli::token::Command),
    /// Check, rotate and revoke certificates, and replace the CA
    #[command(subcommand)]
    Certificate(litek8s_cli::certificate::Command),
    /// Remove a lost or stolen machine, and replace the tokens and keys that it had; shows the plan
    /// first
    RevokeMachine(litek8s_cli::revoke_machine::Command),
    /// Run a disposable multi-node cluster on this machine, and simulate failures in it
    Dev(litek8s_dev::Options),
    /// Inspect virtual IPs: which node holds each one, and why
    #[command(subcommand)]
    Vip(Vip),
    /// Inspect network policies: whether a connection is allowed, and why
    #[command(subcommand)]
    Policy(Policy),
    /// Query the metrics of servers, nodes and pods with PromQL, as a table or a plot
    Query(litek8s_cli::query::Command),
    /// Check servers, nodes, pods, the mesh, Services, DNS and VIPs, and show the cause and the fix of each problem
    Doctor(litek8s_doctor::Options),
    /// Show the nodes, the connections between them, and the workloads with their pods
    Tree(litek8s_doctor::inspect::Tree),
    /// Open a live, read-only view of the cluster in the browser
    Ui(litek8s_web::Options),
    /// Add a cluster to ~/.kube/config, or create and revoke kubeconfigs for other people
    #[command(subcommand)]
    Kubeconfig(Kubeconfig),
    /// Print a shell completion script, for example for `source <(litek8s completion bash)`
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print docs/reference/cli.md
    #[command(hide = true)]
    Reference,
    /// Print the version
    Version(Output),
}

impl Command {
    /// Whether it runs until it is stopped. The others leave the limit of open files to their children as it is.
    pub(crate) fn is_daemon(&self) -> bool {
        #[cfg(target_os = "linux")]
        if let Self::Linux(command) = self {
            use linux::Command::{Agent, Apiserver, Controllers, Tunnel, Witness};
            return matches!(
                **command,
                Apiserver(_) | Agent { .. } | Tunnel(_) | Witness(_) | Controllers { .. }
            );
        }
        matches!(self, Self::Lb(_))
    }

    /// Whether it logs nothing by default. The log of `migrate`'s temporary server would read like that of the user's
    /// cluster.
    pub(crate) fn is_quiet(&self) -> bool {
        #[cfg(target_os = "linux")]
        if let Self::Linux(command) = self {
            return matches!(**command, linux::Command::Migrate(_));
        }
        false
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Vip {
    /// Show which node holds each virtual IP of a Service, and why
    #[command(visible_alias = "list")]
    Explain(litek8s_doctor::inspect::Explain),
    /// Move all virtual IPs off a node, and keep them off it. Its pods keep running
    #[group(skip)]
    Drain {
        #[command(flatten)]
        options: litek8s_doctor::inspect::Drain,
        /// Let the node hold virtual IPs again
        #[arg(long, conflicts_with = "dry_run")]
        undo: bool,
    },
    /// Show problems and risks of virtual IPs and gateways on all nodes
    Doctor(litek8s_doctor::inspect::Doctor),
    /// Show the kernel changes that this machine's agent would make now
    #[cfg(target_os = "linux")]
    Diff(litek8s_node_agent::DiffOptions),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Kubeconfig {
    #[command(flatten)]
    Own(litek8s_command::contexts::Command),
    #[command(flatten)]
    OfOthers(litek8s_cli::users::Command),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Show whether a connection is allowed, by which policy and rule, and over which path
    Explain(litek8s_doctor::inspect::ExplainPolicy),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn the_help_has_every_command_and_its_examples_are_understood() {
        let help = command().render_help().to_string();
        for inner in command().get_subcommands().filter(|inner| !inner.is_hide_set()) {
            assert!(help.contains(&format!("\n  {} ", inner.get_name())), "{inner} is in no group");
        }
        for line in help::EXAMPLES.lines() {
            command().no_binary_name(true).try_get_matches_from(line.split(' ')).expect(line);
        }
    }

    #[test]
    fn flags_that_choose_different_clusters_or_namespaces_conflict() {
        for line in [
            "server list --server https://a --token-file f --context a",
            "token list --server https://a --token-file f --kubeconfig f",
            "vip diff node --server https://a --context a",
            "vip diff node --server https://a --kubeconfig f",
            "doctor --local --context a",
            "doctor -A svc/a",
            "tree -A -n a",
            "vip explain -A a",
            "volume list -A -n a",
            "backup list -A a",
        ] {
            let error = command().no_binary_name(true).try_get_matches_from(line.split(' ')).expect_err(line);
            assert_eq!(error.kind(), clap::error::ErrorKind::ArgumentConflict, "{line}");
        }
    }

    #[test]
    fn every_command_that_only_reports_prints_json() {
        for command in [
            "backup list",
            "certificate check",
            "dev status",
            "doctor",
            "image list",
            "kubeconfig list",
            "migrate check",
            "notify status",
            "policy explain a b 80",
            "query up",
            "secrets-encrypt status",
            "server list",
            "server snapshot verify file --passphrase-file file",
            "token list",
            "tree",
            "version",
            "vip diff node",
            "vip doctor",
            "vip drain node --dry-run",
            "vip explain",
            "volume list",
            "restore list",
            "restore files data --list",
        ] {
            for format in ["text", "json"] {
                let line = format!("litek8s {command} -o {format}");
                Cli::try_parse_from(line.split(' ')).expect(&line);
            }
        }
    }
}
