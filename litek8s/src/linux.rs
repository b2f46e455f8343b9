//! What the binary does only on Linux: it runs servers and nodes, and sets its process up for them.

mod daemon_flags;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use litek8s_daemon::serve::Readiness;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use crate::cli::linux::Command;
use crate::{apiserver, cli, memory};

/// The fewest threads that serve requests, since one of them may be busy with a long list.
const LEAST_THREADS: usize = 2;

/// The first steps of the process. Returns its exit code if it was a pod's supervisor.
pub(crate) fn prepare() -> Option<ExitCode> {
    reset_sigchld();
    // Before any set-up: supervisors are forked, so their parent has one thread, and every pod pays for what it has set up.
    if let Some(code) = litek8s_runtime::supervisor::main() {
        return Some(code);
    }
    litek8s_apiserver::version::set_commit(crate::COMMIT.unwrap_or_default());
    None
}

/// An ignored SIGCHLD is inherited through `execve`. The kernel then discards every child's exit status (wait(2)).
#[expect(unsafe_code, reason = "the standard library sets no signal dispositions")]
fn reset_sigchld() {
    // SAFETY: this installs no handler, and no other thread exists yet.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
}

/// Container runtimes run a CNI plugin by its file name and without arguments.
pub(crate) fn as_plugin(arguments: Vec<OsString>) -> Vec<OsString> {
    let called = arguments.first().and_then(|program| Path::new(program).file_name());
    if called == Some(OsStr::new(litek8s_node_agent::PLUGIN)) {
        vec!["litek8s".into(), "cni".into()]
    } else {
        arguments
    }
}

/// The runtime for a command, with the tasks that look after the process.
pub(crate) fn runtime(command: &cli::Command) -> anyhow::Result<Runtime> {
    if runs_node(command) {
        // It may fork, so it comes before the runtime's threads.
        litek8s_runtime::main_process::boot()?;
    }
    let runtime = memory::configure(&mut Builder::new_multi_thread())
        .worker_threads(threads(command))
        .enable_all()
        .build()?;
    drop(runtime.spawn(memory::forget_start()));
    if command.is_daemon() {
        drop(runtime.spawn(exit_when_replaced()));
    }
    Ok(runtime)
}

/// Whether the command makes this machine a node. The chart's agent only assists a kubelet.
fn runs_node(command: &cli::Command) -> bool {
    let cli::Command::Linux(role) = command else { return false };
    matches!(&**role, Command::Apiserver(arguments) if arguments.has_node())
        || matches!(&**role, Command::Agent { options, .. } if !options.in_cluster && !options.cleanup)
}

/// The number of worker threads. Each takes memory of its own, so the roles that have little to do do not get one per
/// core. The tunnel's tasks hand each packet on: on one thread they work in batches, on two they wake each other.
fn threads(command: &cli::Command) -> usize {
    let role = if let cli::Command::Linux(role) = command { Some(&**role) } else { None };
    match role {
        Some(Command::Witness(_) | Command::Tunnel(_)) => 1,
        Some(Command::Agent { .. }) => LEAST_THREADS,
        _ => std::thread::available_parallelism().map_or(1, usize::from).max(LEAST_THREADS),
    }
}

/// A clean shutdown would write this process' state over that of the other disk.
async fn exit_when_replaced() {
    match litek8s_daemon::lock::replaced().await {
        Ok(directory) => {
            let _ = crate::fail(&anyhow::anyhow!(
                "a file system was mounted over {}; restart litek8s to use it",
                directory.display()
            ));
            std::process::exit(1);
        }
        Err(error) => tracing::warn!(%error, "failed to watch the mounts, continuing"),
    }
}

pub(crate) async fn run(command: Command, shutdown: CancellationToken) -> anyhow::Result<()> {
    match command {
        Command::Apiserver(arguments) => apiserver::run(*arguments, shutdown).await,
        Command::Agent { options, components } => {
            let readiness = Readiness::new("the agent is starting");
            let reported = readiness.clone();
            drop(tokio::spawn(litek8s_install::report_readiness(move || reported.result())));
            litek8s_node_agent::Builder::new(options)
                .components(*components)
                .readiness(readiness)
                .run(shutdown)
                .await
        }
        Command::Install(install) => install.run(&daemon_flags::program(), &shutdown),
        Command::Uninstall(uninstall) => uninstall.run(&daemon_flags::program()),
        Command::Migrate(command) => command.run(daemon_flags::findings, shutdown).await,
        Command::Image(command) => command.run(shutdown).await,
        Command::Cni => litek8s_node_agent::plugin(),
        Command::Tunnel(options) => litek8s_node_agent::tunnel::run(options, shutdown).await,
        Command::Witness(options) => {
            let readiness = Readiness::new("the witness is starting");
            let reported = readiness.clone();
            drop(tokio::spawn(litek8s_install::report_readiness(move || reported.result())));
            litek8s_cluster::witness::run(options, readiness, shutdown).await
        }
        Command::Controllers { options, policy, release: Some(release), .. } => {
            litek8s_controllers::uninstall(options, policy, release, shutdown).await
        }
        Command::Controllers { options, policy, cleanup: true, .. } => {
            litek8s_controllers::cleanup(options, policy, shutdown).await
        }
        Command::Controllers { options, policy, election, cleanup: false, .. } => {
            litek8s_controllers::Builder::replica(options, election).policy(policy).run(shutdown).await
        }
    }
}
