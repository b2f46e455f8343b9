//! Runs a subcommand in a cluster's container as if it ran here: with this process' standard streams and terminal, its
//! exit code, and Ctrl-C.

use std::io::{self, IsTerminal};
use std::process::{Output, Stdio};

use anyhow::{Context, Result, bail, ensure};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use crate::container::{Container, Spec};
use crate::engine::Engine;
use crate::forwarder;
use crate::image::VERSION;
use crate::name::ClusterName;
use crate::record::Directory;
use crate::words::Words;

/// The variable by which `dev interrupt` finds a command in the container. `exec` passes no signals on.
pub const CALL_VARIABLE: &str = "LITEK8S_DEV_CALL";

/// The container of a cluster, in the engine of its record or else in the first one that works.
pub(crate) async fn locate(name: &ClusterName, directory: &Directory) -> Result<Container> {
    let engine = match directory.load() {
        Some(record) => record.engine,
        None => Engine::choose(None).await?,
    };
    Ok(Container { engine, cluster: name.clone() })
}

/// A cluster whose container is running and understands this version's command lines.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) container: Container,
    pub(crate) directory: Directory,
    pub(crate) spec: Spec,
}

impl Running {
    /// Finds the cluster, and starts its forwarder if that has ended.
    pub(crate) async fn find(name: &ClusterName) -> Result<Self> {
        let directory = Directory::of(name)?;
        let container = locate(name, &directory).await?;
        let up = format!("`litek8s dev up --name {name}`");
        let Some(found) = container.find().await? else {
            bail!(
                "there is no dev cluster {name} in {}: create it with {up}{}",
                container.engine,
                sudo_hint()
            );
        };
        ensure!(
            found.is_running,
            "cluster {name} is stopped: start it with {up} and the flags that created it"
        );
        ensure!(
            found.spec.version == VERSION,
            "cluster {name} runs litek8s {}, but this is litek8s {VERSION}: upgrade it with {up} and the flags \
             that created it",
            found.spec.version
        );
        forwarder::resume(name, &directory).await?;
        Ok(Self { container, directory, spec: found.spec })
    }

    /// Runs a subcommand with this process' output, and returns its exit code.
    pub(crate) async fn pass(&self, words: &Words, stop: &CancellationToken) -> Result<i32> {
        exit_code(self.call(&[], words, stop, |_| ()).await?)
    }

    /// The same for a subcommand that runs the user's program, which also gets the standard input or the terminal.
    pub(crate) async fn attach(&self, words: &Words, stop: &CancellationToken) -> Result<i32> {
        // A terminal merges both outputs and rewrites line breaks, so there is none if any stream is redirected.
        let has_terminal =
            io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
        let flags: &[&str] = if has_terminal { &["--interactive", "--tty"] } else { &["--interactive"] };
        exit_code(self.call(flags, words, stop, |command| _ = command.stdin(Stdio::inherit())).await?)
    }

    /// Runs a subcommand that reads `input`. Its complaint becomes the error.
    pub(crate) async fn feed(&self, words: &Words, input: Stdio, stop: &CancellationToken) -> Result<()> {
        let redirect = |command: &mut Command| _ = command.stdin(input).stderr(Stdio::piped());
        self.container.engine.expect_success(&self.call(&["--interactive"], words, stop, redirect).await?)
    }

    async fn call(
        &self,
        flags: &[&str],
        words: &Words,
        stop: &CancellationToken,
        redirect: impl FnOnce(&mut Command),
    ) -> Result<Output> {
        let id = uuid::Uuid::new_v4().to_string();
        let variable = format!("--env={CALL_VARIABLE}={id}");
        let mut command = self.container.litek8s(&[flags, &[variable.as_str()]].concat(), &words.arguments());
        redirect(&mut command);
        let child = command.spawn().with_context(|| format!("failed to run {}", self.container.engine))?;
        // The command holds a copy of the input, which would keep a pipe's writer waiting after the child has failed.
        drop(command);
        let output = stop.run_until_cancelled(child.wait_with_output()).await;
        // Ctrl-C also ends the engine's program, which may be noticed first.
        if let Some(output) = output.filter(|_| !stop.is_cancelled()) {
            return Ok(output?);
        }
        let mut interrupt = self.container.litek8s(&[], &["dev".into(), "interrupt".into(), id.into()]);
        let interrupted = self.container.engine.expect_success(&interrupt.output().await?);
        interrupted.context("interrupted, but the command may still be running in the container")?;
        bail!("interrupted")
    }
}

fn exit_code(output: Output) -> Result<i32> {
    output.status.code().with_context(|| format!("the engine's program ended with {}", output.status))
}

/// On Linux, the cluster that the user is looking for may be one of root's.
pub(crate) fn sudo_hint() -> &'static str {
    if cfg!(target_os = "linux") {
        ". For a cluster that was started with sudo, use sudo here too"
    } else {
        ""
    }
}
