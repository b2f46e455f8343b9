//! Finds a container engine that can run a cluster, and calls its program. It never talks to the engine's socket itself.

use std::ffi::OsStr;
use std::fmt;
use std::io::ErrorKind;
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::process::Command;

/// How long an engine may take to describe itself. Docker Desktop first wakes its virtual machine.
const INFO_TIMEOUT: Duration = Duration::from_secs(60);

/// A container engine, by the name of its program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Engine {
    Docker,
    Podman,
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
        })
    }
}

impl Engine {
    /// In the order in which they are tried.
    pub(crate) const ALL: [Self; 2] = [Self::Docker, Self::Podman];

    /// Checks the wanted engine, or finds the first one that can run a cluster.
    ///
    /// # Errors
    /// With one line for each installed engine, which says why it cannot be used and what to do.
    pub(crate) async fn choose(wanted: Option<Self>) -> Result<Self> {
        let mut complaints = Vec::new();
        for engine in Self::ALL.into_iter().filter(|engine| wanted.is_none_or(|wanted| wanted == *engine)) {
            match engine.check().await {
                Ok(Some(engine)) => return Ok(engine),
                Ok(None) => {}
                Err(error) => complaints.push(format!("{error:#}")),
            }
        }
        ensure!(complaints.is_empty(), "{}", complaints.join("\n"));
        match wanted {
            Some(engine) => {
                bail!("{engine} is not on the PATH: install it, or pass another --engine to `dev up`")
            }
            None => bail!(
                "a dev cluster needs Docker or Podman, and neither is on the PATH: install one of them, or on \
                 Linux run this command as root, for example with sudo"
            ),
        }
    }

    /// The engine that answers to this program, or `None` if the program is not installed.
    async fn check(self) -> Result<Option<Self>> {
        let mut command = self.command();
        let asked = command.args(["info", "--format", "{{json .}}"]).output();
        match tokio::time::timeout(INFO_TIMEOUT, asked).await {
            Err(_) => bail!("{self} did not answer within {} s: restart it", INFO_TIMEOUT.as_secs()),
            Ok(Err(error)) if error.kind() == ErrorKind::NotFound => Ok(None),
            Ok(output) => {
                let output = output.with_context(|| format!("failed to run {self}"))?;
                let info = serde_json::from_slice(&output.stdout).unwrap_or_default();
                self.judge(&info, &last_line(&output.stderr)).map(Some)
            }
        }
    }

    /// Reads the output of `info`. Some systems install Podman under the name `docker`, so its shape decides which
    /// engine it is.
    fn judge(self, info: &Value, complaint: &str) -> Result<Self> {
        if let Some(is_rootless) = info["host"]["security"]["rootless"].as_bool() {
            ensure!(
                !is_rootless,
                "podman runs rootless, and a cluster needs a rootful engine: on macOS or Windows, stop its \
                 machine, run `podman machine set --rootful` and start it again; on Linux, run this command \
                 with sudo"
            );
            return Ok(Self::Podman);
        }
        let Some(system) = info["OSType"].as_str().filter(|system| !system.is_empty()) else {
            let complaint = info["ServerErrors"][0].as_str().unwrap_or(complaint);
            let advice = match self {
                _ if complaint.contains("permission denied") => {
                    "ask for access to its socket (Docker gives it to the group docker), or use sudo"
                }
                Self::Docker => "start Docker Desktop, or on Linux run `sudo systemctl start docker`",
                Self::Podman => "run `podman machine start`, or on Linux use sudo",
            };
            bail!("cannot connect to {self}: {advice}. It says: {complaint}");
        };
        ensure!(system == "linux", "docker runs {system} containers: switch it to Linux containers");
        ensure!(
            !info["SecurityOptions"]
                .as_array()
                .is_some_and(|all| all.iter().any(|one| one == "name=rootless")),
            "docker runs rootless, and a cluster needs a rootful engine: switch to one with `docker context use \
             default`, or run this command with sudo"
        );
        Ok(Self::Docker)
    }

    /// The engine's program, without standard input. It is killed when its future is dropped.
    pub(crate) fn command(self) -> Command {
        let mut command = Command::new(self.to_string());
        // Docker Desktop would append advertisements to a command's output.
        command.env("DOCKER_CLI_HINTS", "false").stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Runs the program, and returns its standard output.
    pub(crate) async fn run<S: AsRef<OsStr>>(self, arguments: &[S]) -> Result<String> {
        let output = self.command().args(arguments).output().await;
        let output = output.with_context(|| format!("failed to run {self}"))?;
        self.expect_success(&output)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Fails with what the program has said, and with advice if the cause is a known one.
    pub(crate) fn expect_success(self, output: &Output) -> Result<()> {
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        let said = said.trim().trim_start_matches("litek8s: ").trim_end_matches('.');
        let says = |words: &str| said.to_lowercase().contains(words);
        Err(if says("no space left on device") {
            anyhow!(
                "{said}\nthe disk of {self} is full: `{self} system df` shows what uses it, and `{self} system \
                 prune` frees space"
            )
        } else if ["address already in use", "port is already allocated", "ports are not available"]
            .into_iter()
            .any(says)
        {
            anyhow!("{said}\nanother program uses that port: choose a free one with --api-port")
        } else if said.is_empty() {
            anyhow!("{self} failed with {}", output.status)
        } else {
            anyhow!("{said}")
        })
    }

    /// What `inspect` says about a `container` or an `image`, or `None` if there is none of that name.
    pub(crate) async fn inspect(self, kind: &str, name: &str) -> Result<Option<Value>> {
        const ABSENT: [&str; 3] = ["no such container", "no such image", "image not known"];
        match self.run(&[kind, "inspect", name]).await {
            Ok(text) => {
                let found: Vec<Value> = serde_json::from_str(&text).with_context(|| {
                    format!("failed to parse the output of `{self} {kind} inspect {name}`")
                })?;
                Ok(found.into_iter().next())
            }
            Err(error) if ABSENT.iter().any(|words| error.to_string().to_lowercase().contains(words)) => {
                Ok(None)
            }
            // If the engine is at fault, the check gives better advice.
            Err(error) => Self::choose(Some(self)).await.and(Err(error)),
        }
    }
}

/// Programs print warnings and general hints first, and the cause last.
fn last_line(output: &[u8]) -> String {
    String::from_utf8_lossy(output).trim().lines().next_back().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn podman_is_recognized_under_either_name() {
        let info = json!({"host": {"security": {"rootless": false}}});
        assert_eq!(Engine::Docker.judge(&info, "").unwrap(), Engine::Podman);
        let info = json!({"OSType": "linux", "SecurityOptions": ["name=seccomp,profile=builtin"]});
        assert_eq!(Engine::Docker.judge(&info, "").unwrap(), Engine::Docker);
    }

    #[test]
    fn an_engine_that_cannot_run_a_cluster_gets_advice() {
        for (engine, info, complaint, advice) in [
            (
                Engine::Docker,
                json!({"OSType": "linux", "SecurityOptions": ["name=rootless"]}),
                "",
                "docker context use",
            ),
            (Engine::Docker, json!({"OSType": "windows"}), "", "Linux containers"),
            (
                Engine::Docker,
                json!({"OSType": "", "ServerErrors": ["Cannot connect"]}),
                "",
                "start Docker Desktop",
            ),
            (Engine::Docker, Value::Null, "connect: permission denied", "group docker"),
            (Engine::Podman, json!({"host": {"security": {"rootless": true}}}), "", "set --rootful"),
            (Engine::Podman, Value::Null, "connection refused", "podman machine start"),
        ] {
            let error = engine.judge(&info, complaint).unwrap_err().to_string();
            assert!(error.contains(advice) && error.contains(complaint), "{error}");
        }
    }
}
