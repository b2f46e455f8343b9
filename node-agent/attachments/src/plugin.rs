//! Finds and runs CNI plugins for one pod, with limits on time and output.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use crate::attachment::Attachment;
use crate::error::{AttachmentError, Result};

/// In the agent's data directory. It is searched first.
const OWN_DIRECTORY: &str = "cni-plugins";
/// Those of upstream's archive, of Debian, and of Fedora and Alpine.
const DIRECTORIES: [&str; 3] = ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"];
/// Plugins call iptables and nft.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const ADD_TIMEOUT: Duration = Duration::from_secs(30);
const DEL_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_OUTPUT_BYTES: u64 = 256 * 1024;
const MAX_MESSAGE_CHARS: usize = 500;

#[derive(Clone)]
pub(crate) struct Plugins {
    pub(crate) state_dir: PathBuf,
    /// The pod's directory, and the plugins' working directory.
    pub(crate) directory: PathBuf,
    /// `None` when the sandbox is gone.
    pub(crate) netns: Option<Arc<File>>,
}

/// A child that leads a process group. Dropping it before its end kills the group, and so its IPAM plugin too.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

impl Plugins {
    /// The path by which other processes open the namespace; empty without one.
    pub(crate) fn netns_path(&self) -> PathBuf {
        let path = |file: &Arc<File>| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        self.netns.as_ref().map(path).unwrap_or_default().into()
    }

    pub(crate) fn command(&self, name: &str) -> Result<Command> {
        let own = std::path::absolute(self.state_dir.join(OWN_DIRECTORY)).ok();
        let all: Vec<PathBuf> = own.into_iter().chain(DIRECTORIES.map(PathBuf::from)).collect();
        let searched = all.iter().map(|one| one.display().to_string()).collect::<Vec<_>>().join(":");
        let Some(program) = all.iter().map(|one| one.join(name)).find(|path| path.is_file()) else {
            return Err(AttachmentError::NoPlugin { name: name.to_owned(), searched });
        };
        let mut command = Command::new(program);
        // The agent's variables may hold its join token.
        command.env_clear().env("PATH", PATH).env("CNI_PATH", searched);
        command.current_dir(&self.directory).process_group(0);
        Ok(command)
    }

    pub(crate) async fn add(&self, name: &str, attachment: &Attachment, input: &Value) -> Result<Value> {
        let output = self.call("ADD", ADD_TIMEOUT, name, attachment, input).await?;
        let result = serde_json::from_slice::<Value>(&output).ok().filter(Value::is_object);
        result.ok_or_else(|| {
            AttachmentError::Plugin(name.to_owned(), "its result is not a JSON object".to_owned())
        })
    }

    pub(crate) async fn delete(&self, name: &str, attachment: &Attachment, input: &Value) -> Result<()> {
        self.call("DEL", DEL_TIMEOUT, name, attachment, input).await.map(drop)
    }

    async fn call(
        &self,
        verb: &str,
        limit: Duration,
        name: &str,
        attachment: &Attachment,
        input: &Value,
    ) -> Result<Vec<u8>> {
        let mut command = self.command(name)?;
        command.env("CNI_COMMAND", verb).env("CNI_CONTAINERID", &attachment.container_id);
        command.env("CNI_NETNS", self.netns_path()).env("CNI_IFNAME", &attachment.interface);
        command.env("CNI_ARGS", &attachment.arguments);
        let finished = tokio::time::timeout(limit, run(command, input.to_string())).await;
        let finished = finished.map_err(|_| AttachmentError::Timeout(name.to_owned(), limit.as_secs()))?;
        finished.map_err(|error| AttachmentError::Plugin(name.to_owned(), error.to_string()))
    }
}

async fn run(mut command: Command, input: String) -> io::Result<Vec<u8>> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut group = ProcessGroup(command.spawn()?);
    let (stdin, stdout, stderr) = (group.0.stdin.take(), group.0.stdout.take(), group.0.stderr.take());
    let write = async move {
        if let Some(mut stdin) = stdin {
            // A plugin that ends without reading says why.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        io::Result::Ok(())
    };
    let ((), output, errors) = tokio::try_join!(write, read(stdout), read(stderr))?;
    let status = group.0.wait().await?;
    if status.success() {
        return Ok(output);
    }
    let failure: Value = serde_json::from_slice(&output).unwrap_or_default();
    let message = match failure["msg"].as_str() {
        Some(message) => format!("{message} {}", failure["details"].as_str().unwrap_or_default()),
        None => format!("{status}: {}", String::from_utf8_lossy(&errors)),
    };
    let printable = message.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    Err(io::Error::other(printable.take(MAX_MESSAGE_CHARS).collect::<String>()))
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let (mut pipe, mut bytes) = (pipe.ok_or(io::ErrorKind::BrokenPipe)?.take(MAX_OUTPUT_BYTES), Vec::new());
    pipe.read_to_end(&mut bytes).await?;
    if pipe.limit() == 0 {
        return Err(io::Error::other(format!(
            "its output has reached the limit of {MAX_OUTPUT_BYTES} bytes"
        )));
    }
    Ok(bytes)
}
