//! One SSH connection to a root shell that runs `machine.sh`, and calls of that script's functions.
//!
//! A request is a line with the size of its input and its quoted words in base64, followed by the input. The reply is the
//! function's output, followed by a line with a random marker, the exit status and the error output. Each side waits for
//! the other, so no program on the machine can read ahead into the next request. Because everything travels on standard
//! input, neither tokens nor the file's values appear in the command line of ssh or sudo.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::future::try_join;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use crate::login::{Ended, Login};
use crate::ssh::{self, Route};
use crate::sudo::{self, Passwords};

const SCRIPT: &str = include_str!("machine.sh");
/// What the root shell starts with. It reads the script from standard input.
const LOADER: &str = r#"printf '\n%s root\n' "$0"; read -r code; script=$(printf %s "$code" | base64 -d); eval "$script"; serve "$0""#;
const MAX_REPLY_BYTES: u64 = 32 << 20;
/// Longer work runs as a job, which is polled.
const REPLY_TIMEOUT: Duration = Duration::from_secs(600);

/// The connection ended, or can no longer be used.
#[derive(Debug, thiserror::Error)]
#[error("the SSH connection was lost")]
pub(crate) struct Lost;

pub(crate) struct Session {
    _process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    marker: String,
    /// False from a request until its reply, so also after a call that was cancelled.
    is_idle: bool,
}

/// What a function printed.
pub(crate) struct Reply {
    pub(crate) output: String,
    pub(crate) errors: String,
}

impl Session {
    /// Connects and becomes root. If ssh fails, the error is a [`ssh::Failure`].
    pub(crate) async fn open(
        route: &Route,
        name: &str,
        passwords: &Passwords,
        may_ask: bool,
    ) -> Result<Self> {
        let mut options = vec!["-o", "ClearAllForwardings=yes"];
        if !may_ask {
            options.extend(["-o", "BatchMode=yes"]);
        }
        let (mut session, mut login) = Self::spawn(route.command(&options).arg("sh"), name)?;
        let is_root = session.greet(&mut login).await.map_err(|ended| route.failure(ended))?;
        login.show();
        session.start(&mut login, is_root, name, passwords).await?;
        Ok(session)
    }

    fn spawn(command: &mut Command, name: &str) -> Result<(Self, Login)> {
        command
            .env_remove(sudo::VARIABLE)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut process = command.kill_on_drop(true).spawn().context(ssh::NOT_INSTALLED)?;
        let (Some(input), Some(output), Some(errors)) =
            (process.stdin.take(), process.stdout.take(), process.stderr.take())
        else {
            bail!("ssh has no pipes");
        };
        let marker = format!("litek8s-{}", uuid::Uuid::new_v4().simple());
        let session =
            Self { _process: process, input, output: BufReader::new(output), marker, is_idle: true };
        Ok((session, Login::new(name, errors)))
    }

    /// Waits for the machine's shell. Returns whether the user is root.
    async fn greet(&mut self, login: &mut Login) -> Result<bool, Ended> {
        // If ssh has ended already, its output says why.
        let _ = self.send(format!("printf '\\n%s %s\\n' {} \"$(id -u)\"\n", self.marker).as_bytes()).await;
        Ok(login.until(&mut self.output, &self.marker).await? == "0")
    }

    async fn start(
        &mut self,
        login: &mut Login,
        is_root: bool,
        name: &str,
        passwords: &Passwords,
    ) -> Result<()> {
        // The password is sent only in answer to this prompt. Otherwise the shell would read it.
        let sudo = join(&["sudo", "-S", "-p", &format!("\n{} password\n", self.marker)])?;
        let sudo = if is_root { "" } else { &sudo };
        let shell = join(&["sh", "-c", LOADER, &self.marker])?;
        self.send(format!("exec 2>&1; exec {sudo} {shell}\n").as_bytes()).await?;
        for refused in 0.. {
            match login.until(&mut self.output, &self.marker).await {
                Ok(word) if word == "password" => {
                    self.send(passwords.next(name, refused).await?.as_bytes()).await?
                }
                Ok(_) => break,
                Err(Ended { reason, mut unshown, .. }) => {
                    unshown.push(reason);
                    bail!(
                        "failed to become root: log in as root, or as a user who may use sudo\n{}",
                        unshown.join("\n")
                    )
                }
            }
        }
        // A checkout on Windows may have other line endings.
        self.send((BASE64_STANDARD.encode(SCRIPT.replace('\r', "")) + "\n").as_bytes()).await?;
        let mut printed = String::new();
        let started = read_until(&mut self.output, &self.marker, &mut printed);
        let started = timeout(REPLY_TIMEOUT, started).await.map_err(|_| Lost)?;
        started.map(drop).map_err(|_| anyhow!("its shell cannot run our commands: {}", printed.trim()))
    }

    /// Calls a function of the script. If it fails, the error is what it printed.
    pub(crate) async fn call(&mut self, words: &[&str], input: &[u8]) -> Result<Reply> {
        ensure!(self.is_idle, Lost);
        let command = BASE64_STANDARD.encode(join(words)?);
        self.is_idle = false;
        let mut output = String::new();
        let header = format!("{} {command}\n", input.len());
        let request = async {
            write(&mut self.input, header.as_bytes()).await?;
            write(&mut self.input, input).await
        };
        // A function may print before it has read all its input, and would then wait for us.
        let exchange = try_join(request, read_until(&mut self.output, &self.marker, &mut output));
        let ((), end) = timeout(REPLY_TIMEOUT, exchange).await.map_err(|_| Lost)??;
        self.is_idle = true;
        let (status, errors) = end.split_once(' ').unwrap_or((&end, ""));
        let errors = String::from_utf8_lossy(&BASE64_STANDARD.decode(errors)?).into_owned();
        if status != "0" {
            let printed = format!("{}\n{}", output.trim(), errors.trim().trim_start_matches("litek8s: "));
            ensure!(!printed.trim().is_empty(), "`{}` failed with status {status}", words[0]);
            bail!("{}", printed.trim());
        }
        Ok(Reply { output, errors })
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        write(&mut self.input, bytes).await
    }
}

async fn write(input: &mut ChildStdin, bytes: &[u8]) -> Result<()> {
    input.write_all(bytes).await.map_err(|_| Lost)?;
    Ok(input.flush().await.map_err(|_| Lost)?)
}

/// Collects output up to the next line with the marker, and returns the rest of that line.
async fn read_until(
    output: &mut BufReader<ChildStdout>,
    marker: &str,
    printed: &mut String,
) -> Result<String> {
    let mut limited = output.take(MAX_REPLY_BYTES);
    loop {
        let mut line = Vec::new();
        ensure!(limited.read_until(b'\n', &mut line).await.is_ok_and(|length| length > 0), Lost);
        let line = String::from_utf8_lossy(&line);
        if let Some(rest) = line.strip_prefix(marker) {
            // This line break only put the marker at the start of a line.
            printed.pop();
            return Ok(rest.trim().to_owned());
        }
        printed.push_str(&line);
    }
}

/// A command for a POSIX shell, with exactly these words. It fails if one has a NUL byte.
pub(crate) fn join(words: &[impl AsRef<str>]) -> Result<String> {
    Ok(shlex::try_join(words.iter().map(AsRef::as_ref))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn local() -> Session {
        let login = "echo 'Welcome to this machine'; printf 'no line break'; exec sh";
        let (mut session, mut login) =
            Session::spawn(Command::new("sh").args(["-c", login]), "local").unwrap();
        session.greet(&mut login).await.unwrap();
        session.start(&mut login, true, "local", &Passwords::new()).await.unwrap();
        session
    }

    #[tokio::test]
    async fn words_and_input_arrive_as_text() {
        let mut session = local().await;
        for word in ["$(exit 3)", "a'b\"c", "`exit 3`; exit 3", "two\nlines\n", "", "*", "Grüße \\"] {
            assert_eq!(session.call(&["printf", "%s", word], b"").await.unwrap().output, word);
        }
        let input = "exit 3\n".repeat(100_000);
        assert_eq!(session.call(&["cat"], input.as_bytes()).await.unwrap().output, input);
        // Input that a function leaves unread is not taken for the next request.
        session.call(&["true"], input.as_bytes()).await.unwrap();
        let failed = session.call(&["sh", "-c", "echo out; echo why >&2; exit 3"], b"").await;
        assert_eq!(failed.err().unwrap().to_string(), "out\nwhy");
        assert_eq!(session.call(&["echo", "still here"], b"").await.unwrap().output, "still here\n");
    }

    #[tokio::test]
    async fn no_call_gets_the_reply_to_a_cancelled_one() {
        let mut session = local().await;
        assert!(timeout(Duration::ZERO, session.call(&["sleep", "1"], b"")).await.is_err());
        assert!(session.call(&["true"], b"").await.err().unwrap().is::<Lost>());
    }
}
