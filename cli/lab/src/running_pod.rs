//! A pod for a test: runs `dev pod run` as a process, with a responder as its command.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::net::IpAddr;
use std::process::{Child, ChildStderr, Command, Stdio};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::pod::started_address;
use crate::{Lab, Member};

/// A pod that answers HTTP on port 80 with its name. It is removed when dropped.
#[derive(Debug)]
pub struct RunningPod {
    /// Its network namespace.
    pub member: Member,
    /// Its first address.
    pub address: IpAddr,
    child: Child,
    /// Kept open, because the process still writes to the pipe.
    _said: BufReader<ChildStderr>,
}

impl RunningPod {
    /// Starts the pod on a node, and waits until it has its network.
    ///
    /// # Errors
    /// The output of the process, if it fails.
    pub fn start(lab: &Lab, node: &Member, name: &str) -> Result<Self> {
        let program = lab.program().as_os_str();
        let (cluster, node) = (lab.topology().name().as_str(), node.to_string());
        let label = format!("app={name}");
        let mut command = Command::new(program);
        command.args(["dev", "pod", "run", "--name", cluster, "--label", &label, &node, name, "--"]);
        command.args([program, OsStr::new("dev")]).args(["respond", "--name", name, "--port", "80"]);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        let mut said = BufReader::new(child.stderr.take().context("no stderr")?);
        let mut text = String::new();
        loop {
            let start = text.len();
            if said.read_line(&mut text)? == 0 {
                bail!("the pod {name} does not run: {}", text.trim());
            }
            if let Some(address) = started_address(&text[start..]) {
                return Ok(Self { member: Member::Pod(name.to_owned()), address, child, _said: said });
            }
        }
    }

    /// Stops the pod, and waits until everything of it is removed.
    ///
    /// # Errors
    /// When something is left.
    pub fn stop(mut self) -> Result<()> {
        let ended = self.end()?;
        if ended.success() { Ok(()) } else { bail!("the pod exited with {ended}") }
    }

    fn end(&mut self) -> Result<std::process::ExitStatus> {
        if let Some(ended) = self.child.try_wait()? {
            return Ok(ended);
        }
        kill(Pid::from_raw(i32::try_from(self.child.id())?), Signal::SIGTERM)?;
        Ok(self.child.wait()?)
    }
}

impl Drop for RunningPod {
    fn drop(&mut self) {
        let _ = self.end();
    }
}
