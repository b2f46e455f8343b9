//! The file with a node's own key, and the calls of `systemd-creds` that seal it with the TPM.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::Key;

const FILE: &str = "secrets.key";
const PROGRAM: &str = "systemd-creds";
/// Nothing is measured into PCR 16, so an update of the firmware or the boot loader does not lock the key away. Without
/// any PCR, systemd 252 seals a credential that it cannot unseal.
const SEAL: [&str; 3] = ["encrypt", "--with-key=tpm2", "--tpm2-pcrs=16"];
/// A slow TPM takes seconds to derive its primary key.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Tells a TPM that fails from a machine without one.
const DEVICE: &str = "/dev/tpmrm0";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Content {
    /// The key in base64.
    Plain(String),
    /// That text as an encrypted credential of systemd.
    Sealed(String),
}

/// What protects the key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Place {
    Tpm,
    /// Nothing does, for this reason.
    Disk(String),
}

#[derive(Clone)]
pub(super) struct KeyFile {
    file: Checkpoint,
    pub(super) program: PathBuf,
    pub(super) device: PathBuf,
}

impl KeyFile {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self { file: Checkpoint::new(state_dir, FILE), program: PROGRAM.into(), device: DEVICE.into() }
    }

    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Blocks.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.file.remove()
    }

    /// The key, and whether it is sealed. `None` without a file.
    pub(super) async fn load(&self) -> Result<Option<(Key, bool)>, String> {
        // The parser's message may quote the file.
        let damaged = || "the file is damaged or cannot be read".to_owned();
        let (text, is_sealed) = match self.file.load().map_err(|_| damaged())? {
            None => return Ok(None),
            Some(Content::Plain(text)) => (text, false),
            Some(Content::Sealed(credential)) => {
                let unsealed = self.call(&["decrypt"], &credential).await.map_err(|said| {
                    format!(
                        "the TPM does not unseal the key, so it may have been cleared or replaced ({said})"
                    )
                })?;
                (unsealed, true)
            }
        };
        let key = BASE64_STANDARD.decode(text.trim()).ok().and_then(|bytes| bytes.try_into().ok());
        Ok(Some((Key(key.ok_or_else(damaged)?), is_sealed)))
    }

    /// Replaces the file with a new key. While the machine has a TPM, only a sealed key replaces a sealed one.
    pub(super) async fn create(&self) -> io::Result<(Key, Place)> {
        let key = Key::generate()?;
        let place = self.seal(key).await;
        if let Place::Disk(why) = &place {
            if self.device.exists() && matches!(self.file.load(), Ok(Some(Content::Sealed(_)))) {
                return Err(io::Error::other(format!("{why}; delete the file to go on without the TPM")));
            }
            self.file.save(&Content::Plain(BASE64_STANDARD.encode(key.0)))?;
        }
        Ok((key, place))
    }

    /// Replaces the file with the sealed key once that was unsealed again, or leaves it as it is.
    pub(super) async fn seal(&self, key: Key) -> Place {
        let text = BASE64_STANDARD.encode(key.0);
        let sealed = async {
            let credential = self.call(&SEAL, &text).await?;
            let is_intact = self.call(&["decrypt"], &credential).await?.trim() == text;
            if is_intact { Ok(credential) } else { Err(format!("{PROGRAM} has unsealed another key")) }
        };
        let saved = match sealed.await {
            Ok(credential) => self.file.save(&Content::Sealed(credential)).map_err(|error| error.to_string()),
            Err(_) if !self.device.exists() => return Place::Disk("the machine has no TPM".to_owned()),
            Err(said) => Err(said),
        };
        saved.map_or_else(
            |said| Place::Disk(format!("sealing it with the TPM has failed ({said})")),
            |()| Place::Tpm,
        )
    }

    /// Returns the program's output, or what it has said about its failure.
    async fn call(&self, arguments: &[&str], input: &str) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        command.args(arguments).args(["--name=litek8s-node-key", "-", "-"]);
        // systemd's programs report their exit to a service manager that they find there.
        command.env_remove("NOTIFY_SOCKET").kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let run = async {
            let mut child = command.spawn()?;
            if let Some(mut stdin) = child.stdin.take() {
                // A program that fails at once has closed the pipe, and says why.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let output = tokio::time::timeout(TIMEOUT, run)
            .await
            .map_err(|_| format!("{PROGRAM} did not finish within {} s", TIMEOUT.as_secs()))?
            .map_err(|error| format!("failed to run {PROGRAM}: {error}"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(format!(
            "{PROGRAM}: {}",
            said.lines().last().map_or_else(|| output.status.to_string(), str::to_owned)
        ))
    }
}
