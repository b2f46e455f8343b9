//! `litek8s controllers` on a node, as a pod of the chart runs there: it dies with the node, and is cut off with it.

use std::fs::{self, File};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{Lab, Member};

/// The port of the API servers.
const PORT: u16 = 6443;

/// A replica of the controllers. It is killed when the handle is dropped.
#[derive(Debug)]
pub struct Replica {
    child: Child,
    log: PathBuf,
}

impl Replica {
    /// Starts a replica that talks to the first API server.
    ///
    /// # Errors
    /// When there is no such node, or the process cannot be started.
    pub fn start(lab: &Lab, node: &Member) -> Result<Self> {
        let admin = lab.kubeconfig();
        let file = |ending: &str| admin.with_file_name(format!("controllers-{node}.{ending}"));
        let (kubeconfig, log) = (file("kubeconfig"), file("log"));
        let text = fs::read_to_string(&admin).with_context(|| format!("read {}", admin.display()))?;
        let (before, port) =
            text.split_once("https://127.0.0.1:").context("the kubeconfig names no server")?;
        let after = port.trim_start_matches(|digit: char| digit.is_ascii_digit());
        let server = SocketAddr::new(lab.topology().server_address(&Member::Server), PORT);
        let mut copy =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&kubeconfig)?;
        write!(copy, "{before}https://{server}{after}")?;

        let output = File::create(&log)?;
        let mut command = lab.command(node, &lab.program().display().to_string())?;
        command.args(["controllers", "--no-definitions", "--node-name", &node.to_string(), "--kubeconfig"]);
        command.arg(kubeconfig).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        Ok(Self { child: command.spawn().context("start the controllers")?, log })
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// When it cannot be sent.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(i32::try_from(self.child.id())?), signal)?)
    }

    /// What the process has logged.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
