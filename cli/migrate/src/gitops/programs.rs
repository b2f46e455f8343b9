//! Runs the user's `kubectl` and `helm` in a temporary directory, without a cluster, plugins or prompts.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use futures::future::try_join;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::time::error::Elapsed;
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = Duration::from_secs(120);
const MAX_OUTPUT_BYTES: u64 = 64 << 20;
/// The memory of one program. A few lines of a template or a patch can ask for any amount.
const MAX_PROGRAM_BYTES: u64 = 1 << 30;
const MEMORY_INTERVAL: Duration = Duration::from_millis(50);
/// What one chart or one kustomization may copy, with all that it includes.
const MAX_COPIED_BYTES: usize = 128 << 20;
/// What a file takes on a disk at least.
const BLOCK_BYTES: usize = 4096;
const MAX_MESSAGE_CHARS: usize = 400;

/// Counts the copies for one run of a program. Includes and links can name one file any number of times.
#[derive(Default)]
pub(super) struct Copies(usize);

impl Copies {
    pub(super) fn add(&mut self, bytes: usize) -> anyhow::Result<()> {
        self.0 += bytes.max(BLOCK_BYTES);
        self.ensure_room()
    }

    pub(super) fn ensure_room(&self) -> anyhow::Result<()> {
        ensure!(
            self.0 <= MAX_COPIED_BYTES,
            "with all that it includes, it is larger than {} MiB",
            MAX_COPIED_BYTES >> 20
        );
        Ok(())
    }

    pub(super) fn write(&mut self, file: &Path, content: &[u8]) -> anyhow::Result<()> {
        self.add(content.len())?;
        write(file, content)
    }
}

pub(crate) struct Programs {
    directory: TempDir,
    runtime: Handle,
    interrupt: CancellationToken,
    is_offline: bool,
    /// Where each download is, or why it failed.
    downloads: BTreeMap<String, Result<PathBuf, String>>,
    /// These have timed out, and are not asked again.
    silent_hosts: BTreeSet<String>,
}

impl Programs {
    /// To be made within the runtime, and used on a thread that may block.
    pub(crate) fn new(is_offline: bool, interrupt: CancellationToken) -> anyhow::Result<Self> {
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix("litek8s-render.").permissions(private).tempdir();
        Ok(Self {
            directory: directory.context("failed to create a temporary directory")?,
            runtime: Handle::current(),
            interrupt,
            is_offline,
            downloads: BTreeMap::new(),
            silent_hosts: BTreeSet::new(),
        })
    }

    pub(super) fn ensure_running(&self) -> anyhow::Result<()> {
        ensure!(!self.interrupt.is_cancelled(), "interrupted");
        Ok(())
    }

    /// An empty folder.
    pub(super) fn folder(&self) -> anyhow::Result<TempDir> {
        Ok(tempfile::Builder::new().prefix("copy.").tempdir_in(self.directory.path())?)
    }

    /// Has `fetch` fill a folder, once for each `url` and `item`.
    pub(super) fn download(
        &mut self,
        url: &str,
        item: &str,
        fetch: impl FnOnce(&Self, &Path) -> anyhow::Result<PathBuf>,
    ) -> anyhow::Result<PathBuf> {
        ensure!(!self.is_offline, "it must be downloaded, and --offline forbids that");
        let key = format!("{url} {item}");
        if let Some(known) = self.downloads.get(&key) {
            return known.clone().map_err(|why| anyhow!(why));
        }
        let host = url.split_once("://").map_or(url, |(_, rest)| rest).split('/').next().unwrap_or(url);
        ensure!(!self.silent_hosts.contains(host), "an earlier download from its host has timed out");
        if std::io::stderr().is_terminal() {
            litek8s_daemon::errln!("Downloading {}", without_credentials(&key));
        }
        let fetched = fetch(self, &self.folder()?.keep());
        if fetched
            .as_ref()
            .is_err_and(|error| error.is::<Elapsed>() || error.to_string().contains("i/o timeout"))
        {
            self.silent_hosts.insert(host.to_owned());
        }
        self.downloads.insert(key, fetched.as_ref().cloned().map_err(|error| format!("{error:#}")));
        fetched
    }

    /// Builds a kustomization in `folder`. By default Kustomize runs no plugin, and reads no file outside it.
    pub(super) fn kustomize(&self, folder: &Path, kustomization: &Value) -> anyhow::Result<String> {
        write(&folder.join("kustomization.yaml"), kustomization.to_string())?;
        self.run("kubectl", &["kustomize".to_owned(), folder.display().to_string()])
    }

    /// What the program prints.
    pub(super) fn run(&self, program: &str, arguments: &[String]) -> anyhow::Result<String> {
        let (mut command, own) = (Command::new(program), self.directory.path());
        command.args(arguments).current_dir(own).kill_on_drop(true).env("TMPDIR", own);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        for name in [
            "KUBECONFIG",
            "HELM_PLUGINS",
            "HELM_CACHE_HOME",
            "HELM_REPOSITORY_CACHE",
            "HELM_REPOSITORY_CONFIG",
        ] {
            command.env(name, own.join(name));
        }
        // A kuberc can add flags, and Git has transports that are programs.
        command.envs([
            ("KUBERC", "off"),
            ("GIT_ALLOW_PROTOCOL", "http:https:ssh"),
            ("GIT_TERMINAL_PROMPT", "0"),
        ]);
        // Go would otherwise let its heap grow to twice what is in use.
        command.env("GOMEMLIMIT", (MAX_PROGRAM_BYTES / 2).to_string());
        self.runtime.block_on(async {
            let limited = tokio::time::timeout(TIMEOUT, output(program, command));
            let ended = self.interrupt.run_until_cancelled(limited).await.context("interrupted")?;
            ended.with_context(|| format!("{program} did not finish within {} s", TIMEOUT.as_secs()))?
        })
    }
}

async fn output(program: &str, mut command: Command) -> anyhow::Result<String> {
    let mut child = match command.spawn() {
        Err(error) if error.kind() == ErrorKind::NotFound => bail!("{program} is not in PATH: install it"),
        child => child.with_context(|| format!("failed to start {program}"))?,
    };
    let pipes = try_join(read(child.stdout.take()), read(child.stderr.take()));
    let (printed, said) = tokio::select! {
        texts = pipes => texts?,
        () = uses_too_much(child.id()) => bail!("{program} needs more than {} MiB of memory", MAX_PROGRAM_BYTES >> 20),
    };
    let status = child.wait().await?;
    if status.success() {
        return Ok(printed);
    }
    // Warnings come before the error, and an empty line ends it.
    let mut lines = said.lines();
    let first = lines.find_map(|line| line.strip_prefix("Error: ").or(line.strip_prefix("error: ")));
    let mut error = first.map_or_else(|| status.to_string(), str::to_owned);
    error.extend(lines.take_while(|line| !line.is_empty()).flat_map(|line| [" ", line.trim()]));
    let error = without_credentials(&error);
    // Go puts the cause last.
    let excess = error.chars().count().saturating_sub(MAX_MESSAGE_CHARS);
    bail!(
        "{program}: {}{}",
        if excess > 0 { "…" } else { "" },
        error.chars().skip(excess).collect::<String>()
    )
}

/// Returns once a process is over its limit. `RLIMIT_DATA` would let one allocation of any size pass, because Go maps
/// its heap over addresses that it has reserved.
async fn uses_too_much(pid: Option<u32>) {
    let resident_kib = || -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", pid?)).ok()?;
        status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()
    };
    while resident_kib().is_none_or(|kib| kib <= MAX_PROGRAM_BYTES >> 10) {
        tokio::time::sleep(MEMORY_INTERVAL).await;
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    pipe.context("there is no pipe")?.take(MAX_OUTPUT_BYTES + 1).read_to_end(&mut bytes).await?;
    ensure!(
        bytes.len() as u64 <= MAX_OUTPUT_BYTES,
        "its output is larger than {} MiB",
        MAX_OUTPUT_BYTES >> 20
    );
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Writes a file, and the folders above it.
pub(super) fn write(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    std::fs::create_dir_all(file.parent().unwrap_or(file))?;
    std::fs::write(file, content).with_context(|| format!("failed to write {}", file.display()))
}

/// The text without the users and passwords of its URLs.
pub(super) fn without_credentials(text: &str) -> String {
    let parts = text.split("://").enumerate().map(|(index, part)| {
        let authority = part.split(['/', ' ']).next().filter(|_| index > 0);
        authority.and_then(|it| it.rfind('@')).map_or(part, |at| &part[at + 1..])
    });
    parts.collect::<Vec<_>>().join("://")
}
