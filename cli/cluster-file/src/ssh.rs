//! Command lines for the user's own `ssh`, and the advice for its failures.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::file::{ClusterFile, Machine};
use crate::login::Ended;

/// A dead connection is noticed after a minute. Nothing of the user's is forwarded to the machine. A lower log level
/// would hide banners, and why a connection failed.
const OPTIONS: &str = "-T -a -x -o ConnectTimeout=15 -o ServerAliveInterval=10 -o ServerAliveCountMax=6 \
                       -o RemoteCommand=none -o LogLevel=INFO";
/// The `ConnectTimeout` of [`OPTIONS`], less a margin for timers that are not exact.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(14);
pub(crate) const NOT_INSTALLED: &str = "failed to run ssh: install OpenSSH's client";

/// The way to one machine.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    config: Option<PathBuf>,
    destination: String,
    jump: Option<String>,
    /// An address to connect to instead of the destination's.
    detour: Option<String>,
    /// The destination's host after the user's configuration is applied.
    pub(crate) host: String,
    /// The name under which `known_hosts` has its key.
    key_name: String,
    /// Whether another ssh runs on the way, which may ask questions of its own.
    pub(crate) has_proxy: bool,
}

impl Route {
    /// Asks ssh what the user's configuration says about a machine. This connects to nothing.
    pub(crate) async fn to(machine: &Machine, file: &ClusterFile) -> Result<Self> {
        let mut route = Self {
            config: file.ssh_config.clone(),
            destination: machine.ssh.clone(),
            jump: machine.jump.clone(),
            detour: None,
            host: String::new(),
            key_name: String::new(),
            has_proxy: false,
        };
        let output = route.command(&["-G"]).stdin(Stdio::null()).output().await.context(NOT_INSTALLED)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        let text = String::from_utf8_lossy(&output.stdout);
        let option = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        option("hostname").context("`ssh -G` printed no host name")?.clone_into(&mut route.host);
        route.key_name = match (option("hostkeyalias"), option("port")) {
            (Some(alias), _) => alias.to_owned(),
            (None, Some("22") | None) => route.host.clone(),
            (None, Some(port)) => format!("[{}]:{port}", route.host),
        };
        route.has_proxy = option("proxyjump").or(option("proxycommand")).is_some();
        Ok(route)
    }

    /// The way to the same machine at its address in the mesh, with a server as the jump host. The machine must show
    /// the same host key there.
    pub(crate) fn through(&self, server: &Self, mesh_address: String) -> Self {
        let hops: Vec<&str> = server.jump.as_deref().into_iter().chain([&*server.destination]).collect();
        Self { jump: Some(hops.join(",")), detour: Some(mesh_address), has_proxy: true, ..self.clone() }
    }

    pub(crate) fn is_detour(&self) -> bool {
        self.detour.is_some()
    }

    /// `ssh` with these further options. The caller adds the remote command.
    pub(crate) fn command(&self, options: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        command.args(OPTIONS.split(' ')).args(options).kill_on_drop(true);
        if let Some(config) = &self.config {
            command.arg("-F").arg(config);
        }
        if let Some(jump) = &self.jump {
            command.args(["-J", jump]);
        }
        if let Some(address) = &self.detour {
            command.args([format!("-oHostName={address}"), format!("-oHostKeyAlias={}", self.key_name)]);
        }
        command.args(["--", &self.destination]);
        command
    }

    /// Adds advice to a failed login. Whatever ssh has printed, the run treats the machine in the same way.
    pub(crate) fn failure(&self, ended: Ended) -> Failure {
        // The key may be a jump host's.
        let changed =
            ended.earlier.iter().find_map(|line| line.strip_prefix("Host key for ")?.split(' ').next());
        let advice = match changed {
            Some(name) => format!(
                "If you reinstalled that machine, run `ssh-keygen -R \"{name}\"`. Otherwise someone may be \
                 intercepting the connection"
            ),
            None => format!("Check that `ssh {}` gives you a shell", self.destination),
        };
        Failure {
            message: format!("{}. {advice}", ended.reason.trim_end_matches('.')),
            earlier_lines: ended.unshown,
            has_timed_out: ended.waited >= CONNECT_TIMEOUT,
        }
    }
}

/// Why there is no session with a machine. The run goes on without it.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Failure {
    message: String,
    /// What was printed before the message, and has not been shown.
    pub(crate) earlier_lines: Vec<String>,
    /// Otherwise the login may work if ssh can ask the user.
    pub(crate) has_timed_out: bool,
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    async fn routes() -> (Route, Route) {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("config"), "Host pi\n HostName 192.0.2.7\n Port 2222\n")
            .unwrap();
        let text = "{name: a, release: b, sshConfig: config, machines: [
            {name: vm, ssh: root@192.0.2.1, jump: bastion, role: server}, {name: pi, ssh: pi, role: agent}]}";
        let file = ClusterFile::parse(text, Path::new(directory.path())).unwrap();
        let (server, agent) = (Route::to(&file.machines[0], &file), Route::to(&file.machines[1], &file));
        (server.await.unwrap(), agent.await.unwrap())
    }

    #[tokio::test]
    async fn a_detour_expects_the_host_key_of_the_configured_address() {
        let (server, agent) = routes().await;
        assert_eq!((server.has_proxy, agent.has_proxy, agent.host.as_str()), (true, false, "192.0.2.7"));
        let command = agent.through(&server, "10.42.1.1".to_owned()).command(&[]);
        let words: Vec<_> = command.as_std().get_args().map(|word| word.to_str().unwrap()).collect();
        let end = "-J bastion,root@192.0.2.1 -oHostName=10.42.1.1 -oHostKeyAlias=[192.0.2.7]:2222 -- pi";
        assert!(words.join(" ").ends_with(end), "{words:?}");
    }

    #[tokio::test]
    async fn a_failure_quotes_ssh_and_says_what_to_do() {
        let (_, route) = routes().await;
        let failure = |earlier: &str, seconds| {
            let (reason, earlier) = ("It failed.".to_owned(), vec![earlier.to_owned()]);
            route.failure(Ended {
                reason,
                unshown: Vec::new(),
                earlier,
                waited: Duration::from_secs(seconds),
            })
        };
        assert_eq!(failure("", 0).to_string(), "It failed. Check that `ssh pi` gives you a shell");
        assert!(failure("Host key for bastion has changed", 0).to_string().contains("-R \"bastion\"`"));
        assert_eq!([1, 15].map(|seconds| failure("", seconds).has_timed_out), [false, true]);
    }
}
