//! Command lines for the user's own `ssh`, and what its failures mean.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::file::{ClusterFile, Machine};

/// A dead connection is noticed after a minute. Nothing of the user's is forwarded to the machine.
const OPTIONS: &str = "-T -a -x -o ConnectTimeout=15 -o ServerAliveInterval=10 -o ServerAliveCountMax=6 \
                       -o RemoteCommand=none";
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

    /// Interprets what ssh printed before it gave up.
    pub(crate) fn failure(&self, printed: &str) -> Failure {
        let mut lines = printed.lines().map(str::trim).filter(|line| !line.is_empty());
        let reason = lines.clone().find(|line| UNREACHABLE.iter().any(|words| line.contains(words)));
        let last = lines.next_back().unwrap_or("ssh ended without a message");
        let try_it = format!("check that `ssh {}` works", self.destination);
        if printed.contains("IDENTIFICATION HAS CHANGED") {
            // The key may be a jump host's.
            let named = printed.split("Host key for ").nth(1).and_then(|rest| rest.split(' ').next());
            let name = named.unwrap_or(&self.key_name);
            let quote = if name.contains('[') { "\"" } else { "" };
            Failure::Refused(format!(
                "the SSH host key of {name} has changed. If you reinstalled that machine, run `ssh-keygen -R \
                 {quote}{name}{quote}` and try again. Otherwise someone may be intercepting the connection"
            ))
        } else if printed.contains("Host key verification failed") {
            Failure::NeedsTerminal(format!(
                "ssh does not know this machine's host key: run `ssh {}` once, and accept the key",
                self.destination
            ))
        } else if printed.contains("Permission denied (") {
            Failure::NeedsTerminal(format!("ssh could not log in ({last}): {try_it}"))
        } else if let Some(reason) = reason {
            Failure::Unreachable(reason.trim_start_matches("ssh: ").to_owned())
        } else {
            Failure::Refused(format!("{last}: {try_it}"))
        }
    }
}

/// How ssh reports a machine that is off or out of reach, directly or behind a jump host.
const UNREACHABLE: [&str; 5] = [
    "connect to host",
    "Could not resolve hostname",
    "connect failed",
    "timed out",
    "kex_exchange_identification",
];

/// Why there is no session with a machine.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The run goes on without the machine.
    #[error("{0}")]
    Unreachable(String),
    /// It may work if ssh can ask the user.
    #[error("{0}")]
    NeedsTerminal(String),
    #[error("{0}")]
    Refused(String),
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
    async fn only_a_machine_that_does_not_answer_counts_as_switched_off() {
        let (_, route) = routes().await;
        for printed in [
            "ssh: connect to host 192.0.2.7 port 2222: No route to host\r\n",
            "channel 0: open failed: connect failed: Connection refused\nstdio forwarding failed\n",
            "Connection timed out during banner exchange\n",
        ] {
            assert!(matches!(route.failure(printed), Failure::Unreachable(_)), "{printed}");
        }
        let changed = "@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @\nHost key for bastion has changed and \
                       you have requested strict checking.\nHost key verification failed.\nkex_exchange_identification: x";
        assert!(
            matches!(route.failure(changed), Failure::Refused(text) if text.contains("ssh-keygen -R bastion`"))
        );
        let denied =
            "me@bastion: Permission denied (publickey).\nkex_exchange_identification: Connection closed";
        assert!(matches!(route.failure(denied), Failure::NeedsTerminal(_)));
    }
}
