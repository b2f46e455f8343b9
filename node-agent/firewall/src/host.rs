//! The programs and files of the machine whose firewall is meant.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Searched after `PATH`, which may lack them.
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// A machine.
pub trait Host {
    /// Runs a program with this standard input, and returns its standard output.
    ///
    /// # Errors
    /// When it fails. The error of a program that cannot be started is a [`std::io::Error`].
    fn output(&self, program: &str, arguments: &[&str], input: &str) -> anyhow::Result<String>;

    /// Where a file of the machine is for this process.
    fn file(&self, path: &str) -> PathBuf;
}

/// The machine and the network namespace of this process.
#[derive(Debug, Default)]
pub struct ThisHost {}

impl Host for ThisHost {
    fn output(&self, program: &str, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let path =
            std::env::var("PATH").map_or(SYSTEM_PATH.to_owned(), |path| format!("{path}:{SYSTEM_PATH}"));
        let mut command = Command::new(program);
        command.args(arguments).env("PATH", path).env("LC_ALL", "C");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("failed to start {program}"))?;
        if let Some(mut stdin) = child.stdin.take() {
            // A program that ends before it has read everything says why.
            let _ = stdin.write_all(input.as_bytes());
        }
        let output = child.wait_with_output()?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        let complaint = complaint.lines().find(|line| !line.starts_with('#')).unwrap_or_default();
        ensure!(output.status.success(), "{program} failed: {complaint}");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn file(&self, path: &str) -> PathBuf {
        path.into()
    }
}

/// A program's output; `None` if it is not installed.
pub(crate) fn if_installed(
    host: &dyn Host,
    program: &str,
    arguments: &[&str],
) -> anyhow::Result<Option<String>> {
    let is_missing = |error: &std::io::Error| error.kind() == std::io::ErrorKind::NotFound;
    match host.output(program, arguments, "") {
        Err(error) if error.downcast_ref().is_some_and(is_missing) => Ok(None),
        output => output.map(Some),
    }
}
