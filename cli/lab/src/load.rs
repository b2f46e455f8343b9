//! `dev load`: imports an image archive on every node, as `litek8s image import` does on one.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use litek8s_dev::{Export, Progress, is_image, open_archive};

use crate::{ClusterName, Runtime, faults};

/// Imports an archive, or an image of Docker or Podman.
pub(crate) async fn load_any(
    name: &ClusterName,
    program: &Path,
    source: &Path,
    tag: Option<&str>,
    progress: &Progress,
) -> Result<()> {
    let Some(image) = source.to_str().filter(|_| is_image(source)) else {
        return load(name, program, source, tag, progress);
    };
    let (export, archive) = Export::start(image).await?;
    let stream = Some(OwnedFd::from(archive).into());
    export.finish(import(name, program, source, stream, tag.or(Export::tag(image)), progress)).await
}

/// Imports an archive. `-` is standard input.
pub(crate) fn load(
    name: &ClusterName,
    program: &Path,
    archive: &Path,
    tag: Option<&str>,
    progress: &Progress,
) -> Result<()> {
    let stream = as_stream(archive).with_context(|| format!("read {}", archive.display()))?;
    import(name, program, archive, stream, tag, progress)
}

/// Imports `stream`, or else the file `archive`, on all nodes at the same time. The error has each different complaint
/// once, with the nodes that made it.
fn import(
    name: &ClusterName,
    program: &Path,
    archive: &Path,
    stream: Option<File>,
    tag: Option<&str>,
    progress: &Progress,
) -> Result<()> {
    let (directory, state) = faults::load(name)?;
    ensure!(
        state.runtime != Runtime::None,
        "cluster {name} runs no pods: it was started with --runtime none"
    );
    let source = if stream.is_some() { "-".into() } else { std::path::absolute(archive)? };

    let mut imports = Vec::new();
    for node in state.topology().agents() {
        let mut command = Command::new(program);
        command.args(["image", "import", "--state-dir"]).arg(directory.node_data(&node.to_string()));
        command.args(tag.map(|tag| format!("--tag={tag}"))).arg(&source);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        imports.push((node, command.spawn()));
    }
    let inputs = imports.iter_mut().filter_map(|(_, import)| import.as_mut().ok()?.stdin.take()).collect();
    let copied = stream.map_or(Ok(()), |stream| copy_to_all(stream, inputs));

    let mut failures: Vec<(Vec<String>, String)> = Vec::new();
    for (node, import) in imports {
        let complaint = match import.and_then(Child::wait_with_output) {
            Ok(output) if output.status.success() => {
                for line in String::from_utf8_lossy(&output.stdout).lines() {
                    progress.say(format!("{node}: {line}"));
                }
                continue;
            }
            Ok(output) => {
                String::from_utf8_lossy(&output.stderr).trim().trim_start_matches("litek8s: ").to_owned()
            }
            Err(error) => error.to_string(),
        };
        match failures.iter_mut().find(|(_, known)| *known == complaint) {
            Some((nodes, _)) => nodes.push(node.to_string()),
            None => failures.push((vec![node.to_string()], complaint)),
        }
    }
    copied.with_context(|| format!("read {}", archive.display()))?;
    let lines: Vec<_> = failures.iter().map(|(nodes, why)| format!("{}: {why}", nodes.join(", "))).collect();
    if lines.is_empty() { Ok(()) } else { bail!("{}", lines.join("\n")) }
}

/// The archive, if it can be read only once and so not by each node.
fn as_stream(archive: &Path) -> Result<Option<File>> {
    let Some(file) = open_archive(archive)? else {
        return Ok(Some(io::stdin().as_fd().try_clone_to_owned()?.into()));
    };
    // To a child, /dev/stdin and /dev/fd/N would be its own descriptors.
    Ok((!file.metadata()?.is_file() || archive.starts_with("/dev")).then_some(file))
}

/// An import that has stopped reading is left out; it says why itself.
fn copy_to_all(mut stream: File, mut inputs: Vec<ChildStdin>) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while !inputs.is_empty() {
        match stream.read(&mut buffer) {
            Ok(0) => break,
            Ok(read) => inputs.retain_mut(|input| input.write_all(&buffer[..read]).is_ok()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
