//! The command line. Each subcommand belongs to one library.

use clap::{CommandFactory, Parser, Subcommand};
use litek8s_daemon::logging::LogFormat;
use litek8s_daemon::output::Output;

use crate::parse::with_output;
use crate::{apiserver, client_flags, config, help};

pub(crate) const DEFAULT_LOG: &str =
    "info,openraft=error,kube_client::client::tls=error,kube_client::client::builder=off";

/// A small, highly available Kubernetes cluster, and virtual IPs, gateways, a mesh and network policy for any cluster.
#[derive(Debug, Parser)]
#[command(name = "litek8s", bin_name = "litek8s", version, propagate_version = false)]
pub(crate) struct Cli {
    /// What to log: a level, and other levels for parts, as in `info,litek8s_raft=debug`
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
    /// The flag `-o` of the subcommands that got it from [`with_output`].
    #[arg(skip)]
    pub(crate) output: Output,
    /// What to log about the settings, once the log is set up.
    #[arg(skip)]
    pub(crate) warning: Option<String>,
}

/// The command line with what is added to many commands alike.
pub(crate) fn command() -> clap::Command {
    help::add(client_flags::add(Cli::command()))
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run an API server, with the controllers in it
    #[command(arg = config::flag())]
    Apiserver(Box<apiserver::Arguments>),
    /// Run the node agent: the pods, Services, DNS, network policy, virtual IPs and mesh of this machine
    #[command(arg = config::flag())]
    Agent {
        #[command(flatten)]
        options: litek8s_node_agent::Options,
        #[command(flatten)]
        components: Box<litek8s_node_agent::ComponentOptions>,
    },
    /// Set this machine up as a server or a node under systemd; without a subcommand, upgrade what is installed
    Install(litek8s_install::Install),
    /// Remove the services, pods and network configuration of this machine; data and volumes are kept unless a flag
    /// deletes them
    Uninstall(litek8s_install::Uninstall),
    /// Prepare the move of a k3s cluster to litek8s
    Migrate(litek8s_migrate::Command),
    /// Import, list and remove the container images of this machine
    Image(litek8s_node_agent::ImageCommand),
    /// List, move, rebind, restore and import the local-path volumes of all nodes
    #[command(arg = client_flags::namespace("The namespace of claims; by default that of the context, and all for `list`"))]
    Volume(litek8s_storage::Command),
    /// Run, list, check and restore the backups of volumes and server
    #[command(arg = client_flags::namespace("The namespace of claims; by default that of the context, and all for `list` and `--missing`"))]
    Backup(litek8s_storage::backup::Command),
    /// Let laptops and phones reach pods and Services with the WireGuard app
    Peer(litek8s_peer::Command),
    /// The CNI plugin, for container runtimes; the same as this program under the name litek8s-cni
    Cni,
    /// Carry the packets of a node's WireGuard device; agents start it where the kernel cannot
    #[command(hide = true)]
    Tunnel(litek8s_node_agent::tunnel::Options),
    /// Run a witness: the third vote for two API servers, which keeps only the end of their log
    #[command(arg = config::flag())]
    Witness(litek8s_apiserver::servers::witness::Options),
    /// Run a load balancer: one address for clients in front of several API servers
    #[command(args = [litek8s_lb::https_check_flag(), config::flag()])]
    Lb(litek8s_lb::Options),
    /// Run only the controllers, for a cluster with another API server; of several replicas one is active
    #[command(arg = config::flag())]
    Controllers {
        #[command(flatten)]
        options: litek8s_controllers::Options,
        #[command(flatten)]
        policy: litek8s_controllers::PolicyOptions,
        #[command(flatten)]
        election: litek8s_controllers::ElectionOptions,
        /// Remove the statuses and finalizers of uninstalled controllers and agents, then exit
        #[arg(long)]
        cleanup: bool,
        /// With --cleanup: first stop the chart's Deployment NAME-controllers, and have its DaemonSet NAME-agent clean
        /// the nodes
        #[arg(long, value_name = "NAMESPACE/NAME", requires = "cleanup")]
        release: Option<String>,
    },
    /// Manage API servers: list and remove them, take and restore snapshots, recover from a lost majority
    #[command(subcommand, mut_subcommand("list", with_output))]
    Server(Server),
    /// Show, enable and rotate the encryption of Secrets on the disks of the servers
    #[command(subcommand, mut_subcommand("status", with_output))]
    SecretsEncrypt(litek8s_apiserver::servers::encryption::command::SecretsEncrypt),
    /// Manage the tokens with which machines join: create ones that expire, and rotate the permanent ones
    #[command(subcommand, mut_subcommand("list", with_output))]
    Token(litek8s_apiserver::join::TokenCommand),
    /// Check, rotate and revoke certificates, and replace the CA
    #[command(subcommand, mut_subcommand("check", with_output))]
    Certificate(litek8s_apiserver::pki::CertificateCommand),
    /// Remove a lost server, witness or node, and replace the tokens and keys that it knew; first shows the plan
    RevokeMachine(litek8s_apiserver::revocation::RevokeMachine),
    /// Run a disposable cluster of several nodes on this machine, and inject faults into it
    Dev(litek8s_lab::Options),
    /// Inspect virtual IPs: where they are and why, and what is wrong
    #[command(subcommand, mut_subcommand("diff", with_output))]
    Vip(Vip),
    /// Inspect network policies: whether a connection is allowed, and why
    #[command(subcommand)]
    Policy(Policy),
    /// Query the metrics of servers, nodes and pods with PromQL, as a table or a plot
    Query(litek8s_monitoring::QueryCommand),
    /// Check servers, nodes, pods, the mesh, Services, DNS and VIPs, and show the cause and the fix of each problem
    Doctor(litek8s_doctor::Options),
    /// Show the nodes, why some do not reach each other directly, and the workloads with their pods
    #[command(arg = client_flags::namespace("Show only the workloads and pods of this namespace"))]
    Tree(litek8s_controllers::inspect::Tree),
    /// Open a live, read-only page of the cluster in the browser
    Ui(litek8s_web::Options),
    /// Add a cluster to ~/.kube/config as a context, or remove it again
    #[command(subcommand)]
    Kubeconfig(litek8s_kubeconfig::Command),
    /// Print the completion script of a shell, as for `source <(litek8s completion bash)`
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

#[derive(Debug, Subcommand)]
pub(crate) enum Server {
    /// List the API servers, with their role and whether they are alive
    List(litek8s_apiserver::servers::command::List),
    /// Remove an API server from the cluster, whether it runs or not
    Remove(litek8s_apiserver::servers::command::Remove),
    /// Turn a surviving server into a new cluster after a majority is permanently lost; first shows what may be lost
    Recover(litek8s_apiserver::servers::recover::Recover),
    /// Set a stopped server's files aside, so that it can join or begin a cluster; its node's volumes stay
    Reset(litek8s_apiserver::servers::reset::Reset),
    /// Save the cluster's objects and keys, without volumes, in one encrypted file, and restore them
    #[command(subcommand, mut_subcommand("verify", with_output))]
    Snapshot(Snapshot),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Write all objects and keys of the cluster into a file
    Save(litek8s_apiserver::servers::snapshot::Save),
    /// Check a snapshot, and show what is in it
    Verify(litek8s_apiserver::servers::snapshot::Verify),
    /// Start a new cluster of one server from a snapshot
    #[group(skip)]
    Restore {
        #[command(flatten)]
        flags: litek8s_apiserver::servers::snapshot::Restore,
        /// Set the files of the server that is in the directory aside; its node's volumes stay
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        lost: litek8s_apiserver::servers::snapshot::lost::Lost,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Vip {
    /// Show where each address of a Service is, and why
    Explain(litek8s_controllers::inspect::Explain),
    /// Show which virtual IPs a drain of a node would move, and where to
    Drain(litek8s_controllers::inspect::Drain),
    /// Show problems and risks of virtual IPs and gateways on all nodes
    Doctor(litek8s_controllers::inspect::Doctor),
    /// Show what the agent of this machine would change in its kernel now
    Diff(litek8s_node_agent::DiffOptions),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Show whether a connection is allowed, by which policy and rule, and over which path
    Explain(litek8s_controllers::inspect::ExplainPolicy),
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
    fn a_server_takes_the_flags_of_a_node_only_if_it_is_one() {
        let parses = |line: &str| Cli::try_parse_from(line.split(' ')).is_ok();
        for flag in ["--runtime none", "--service-proxy false"] {
            assert!(parses(&format!("litek8s apiserver --node-dir /node {flag}")), "{flag}");
            assert!(!parses(&format!("litek8s apiserver {flag}")), "{flag}");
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
            "migrate check",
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
        ] {
            for format in ["text", "json"] {
                let line = format!("litek8s {command} -o {format}");
                Cli::try_parse_from(line.split(' ')).expect(&line);
            }
        }
    }

    #[test]
    fn the_controllers_can_be_left_out() {
        let parse = |line: &str| {
            let Command::Apiserver(arguments) = Cli::try_parse_from(line.split(' ')).unwrap().command else {
                panic!("{line}")
            };
            arguments.controllers
        };
        assert!(parse("litek8s apiserver"));
        assert!(!parse("litek8s apiserver --controllers false"));
    }
}
