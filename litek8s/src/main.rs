//! The litek8s binary: parses flags and calls the `run` function of one library. It has no behaviour of its own.

#[cfg(target_os = "linux")]
mod apiserver;
mod cli;
#[cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "k3s' settings are those of servers and agents")
)]
mod config;
mod help;
#[cfg(target_os = "linux")]
mod in_cluster_port;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
mod memory;
#[cfg(target_os = "linux")]
mod monitoring;
mod parse;
mod reference;
mod vip_drain;

use std::pin::Pin;
use std::process::ExitCode;

use cli::{Cli, Command, Kubeconfig, Policy, Vip};
use litek8s_command::output::{Format, indented};
use litek8s_daemon::eprintln;
use litek8s_doctor::inspect;

type Running = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>>;

/// The commit of a release's build. scripts/dist.sh sets it.
const COMMIT: Option<&str> = option_env!("LITEK8S_GIT_COMMIT");

fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
    if let Some(code) = linux::prepare() {
        return code;
    }
    litek8s_daemon::platform::enable_terminal_escapes();
    // Installed before any use of TLS, so that all libraries find the same provider.
    if rustls::crypto::aws_lc_rs::default_provider().install_default().is_err() {
        return fail(&anyhow::anyhow!("a TLS provider was installed before"));
    }
    let arguments = std::env::args_os().collect();
    #[cfg(target_os = "linux")]
    let arguments = linux::as_plugin(arguments);
    match parse::cli(arguments).and_then(start) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

/// Prints an error, which may quote objects and files.
fn fail(error: &anyhow::Error) -> ExitCode {
    eprintln!("litek8s: {}", indented(&litek8s_daemon::message::readable(&format!("{error:#}")), 2));
    ExitCode::FAILURE
}

fn start(cli: Cli) -> anyhow::Result<()> {
    let is_quiet = cli.command.is_quiet() && cli.log == cli::DEFAULT_LOG;
    litek8s_daemon::logging::init(cli.log_format, if is_quiet { "off" } else { &cli.log })?;
    if let Some(warning) = &cli.warning {
        warning.lines().for_each(|line| tracing::warn!("{line}"));
    }
    if let Err(error) = litek8s_daemon::join_token::hide_in_arguments() {
        tracing::warn!(%error, "--token stays visible to other users: use --token-file");
    }
    if cli.command.is_daemon() {
        litek8s_daemon::open_files::raise_limit();
    }
    #[cfg(target_os = "linux")]
    let runtime = linux::runtime(&cli.command)?;
    #[cfg(not(target_os = "linux"))]
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let shutdown = litek8s_daemon::shutdown::on_signals()?;
        // For the commands that only send requests, and have nothing to tidy up.
        let interruptible = async |command: Running| {
            shutdown.run_until_cancelled(command).await.unwrap_or_else(|| anyhow::bail!("interrupted"))
        };
        match cli.command {
            #[cfg(target_os = "linux")]
            Command::Linux(command) => linux::run(*command, shutdown).await,
            Command::Cluster(command) => command.run(shutdown).await,
            Command::Volume(command) => command.run(shutdown).await,
            Command::Backup(command) => command.run(shutdown).await,
            Command::Restore(command) => command.run(shutdown).await,
            Command::Notify(command) => interruptible(command.run()).await,
            Command::Peer(command) => command.run(shutdown).await,
            Command::Lb(options) => litek8s_lb::run(options, shutdown).await,
            Command::Server(command) => command.run(shutdown).await,
            Command::SecretsEncrypt(command) => command.run(shutdown).await,
            Command::Certificate(command) => interruptible(command.run()).await,
            Command::RevokeMachine(command) => interruptible(command.run()).await,
            Command::Token(command) => interruptible(command.run()).await,
            #[cfg(target_os = "linux")]
            Command::Dev(options) => litek8s_lab::run(options, shutdown).await,
            #[cfg(not(target_os = "linux"))]
            Command::Dev(options) => litek8s_dev::run(options, shutdown).await,
            Command::Vip(Vip::Explain(options)) => interruptible(inspect::explain(options)).await,
            Command::Vip(Vip::Drain { options, undo }) => {
                interruptible(Box::pin(vip_drain::run(options, undo))).await
            }
            Command::Vip(Vip::Doctor(options)) => interruptible(inspect::doctor(options)).await,
            #[cfg(target_os = "linux")]
            Command::Vip(Vip::Diff(options)) => interruptible(litek8s_node_agent::diff(options)).await,
            Command::Policy(Policy::Explain(options)) => {
                interruptible(inspect::explain_policy(options)).await
            }
            Command::Query(command) => interruptible(command.run()).await,
            Command::Doctor(options) => interruptible(litek8s_doctor::run(options)).await,
            Command::Tree(options) => interruptible(inspect::tree(options)).await,
            Command::Ui(options) => litek8s_web::run(options, shutdown).await,
            Command::Kubeconfig(Kubeconfig::Own(command)) => command.run(),
            Command::Kubeconfig(Kubeconfig::OfOthers(command)) => interruptible(command.run()).await,
            Command::Completion { shell } => reference::print_completion(shell),
            Command::Reference => reference::print_markdown(),
            Command::Version(output) => print_version(output.format),
        }
    })
}

fn print_version(format: Format) -> anyhow::Result<()> {
    let (version, kubernetes) = (env!("CARGO_PKG_VERSION"), litek8s_cluster::version::git_version());
    let json = serde_json::json!({"version": version, "kubernetes": kubernetes, "commit": COMMIT});
    let commit = COMMIT.map(|commit| format!("commit {commit}\n")).unwrap_or_default();
    Ok(format.print(format!("litek8s {version} (Kubernetes {kubernetes})\n{commit}"), &json)?)
}
