//! `dev load`: imports an image archive on every node, as `litek8s image import` does on one.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::progress::Progress;
use crate::{ClusterName, Runtime, faults};

/// Imports on all nodes at the same time, and reports every node on which it failed.
pub(crate) fn load(name: &ClusterName, program: &Path, archive: &Path, progress: &Progress) -> Result<()> {
    let (directory, state) = faults::load(name)?;
    ensure!(
        state.runtime != Runtime::None,
        "cluster {name} runs no pods: it was started with --runtime none"
    );
    let metadata = File::open(archive).and_then(|file| file.metadata());
    let kind = metadata.with_context(|| format!("read {}", archive.display()))?.file_type();
    ensure!(kind.is_file() || kind.is_dir(), "{} is no file, and every node must read it", archive.display());
    let archive = std::path::absolute(archive)?;

    let mut imports = Vec::new();
    for node in state.topology().agents() {
        let mut command = Command::new(program);
        command.args(["image", "import", "--state-dir"]).arg(directory.node_data(&node.to_string()));
        command.arg(&archive).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        imports.push((node, command.spawn()));
    }
    let mut failures = Vec::new();
    for (node, import) in imports {
        match import.and_then(std::process::Child::wait_with_output) {
            Ok(output) if output.status.success() => {
                for line in String::from_utf8_lossy(&output.stdout).lines() {
                    progress.say(format!("{node}: {line}"));
                }
            }
            Ok(output) => {
                let complaint = String::from_utf8_lossy(&output.stderr);
                failures.push(format!("{node}: {}", complaint.trim().trim_start_matches("litek8s: ")));
            }
            Err(error) => failures.push(format!("{node}: {error}")),
        }
    }
    if failures.is_empty() { Ok(()) } else { bail!("{}", failures.join("\n")) }
}
