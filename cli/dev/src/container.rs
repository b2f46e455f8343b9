//! The container of a cluster, and its two volumes. The volumes hold everything that matters, so the container can be
//! replaced to give it another image or other ports. A container without our label is never touched.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::engine::Engine;
use crate::name::ClusterName;
use crate::relay::RELAY_PORT;

/// The name by which a cluster's container reaches the machine of its engine. Podman adds it to every container.
pub const ENGINE_HOST: &str = "host.containers.internal";
/// The API's port inside the container.
pub(crate) const API_PORT: u16 = 26443;
/// Label of a dev cluster's container: its settings ([`Spec`]), as JSON.
const LABEL: &str = "litek8s.dev/dev-cluster";
const PREFIX: &str = "litek8s-dev-";
/// Where the lab keeps the state of its clusters, and the disks of their nodes.
const STATE: &str = "/run/litek8s/dev";
const DISKS: &str = "/var/lib/litek8s-dev";
/// How long the cluster may take to stop, before the engine kills it.
const STOP_SECONDS: u32 = 30;

/// How a container was created. Later versions read it too, so new fields need defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    /// The version of litek8s in it.
    pub(crate) version: String,
    pub(crate) image: String,
    pub(crate) image_id: String,
    /// The ports on this machine that lead to the API and to the relay.
    pub(crate) api_port: u16,
    pub(crate) relay_port: u16,
    pub(crate) listen_all: bool,
}

impl Spec {
    /// The address on this machine at which the API and the ports of Services are published.
    pub(crate) fn address(&self) -> Ipv4Addr {
        if self.listen_all { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST }
    }

    /// The API's URL on this machine.
    pub(crate) fn server(&self) -> String {
        format!("https://127.0.0.1:{}", self.api_port)
    }
}

/// A container that exists.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) spec: Spec,
    pub(crate) is_running: bool,
}

/// The container of a cluster, whether or not it exists.
#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) engine: Engine,
    pub(crate) cluster: ClusterName,
}

impl Container {
    /// The containers of all clusters in an engine.
    pub(crate) async fn all(engine: Engine) -> Result<Vec<Self>> {
        let filter = format!("label={LABEL}");
        let names = engine.run(&["ps", "--all", "--filter", &filter, "--format", "{{.Names}}"]).await?;
        let clusters = names.lines().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok());
        Ok(clusters.map(|cluster| Self { engine, cluster }).collect())
    }

    pub(crate) fn name(&self) -> String {
        format!("{PREFIX}{}", self.cluster)
    }

    /// The name of each volume, and where it is mounted.
    fn volumes(&self) -> [(String, &'static str); 2] {
        [(format!("{}-state", self.name()), STATE), (format!("{}-disks", self.name()), DISKS)]
    }

    pub(crate) async fn find(&self) -> Result<Option<Found>> {
        let name = self.name();
        let Some(found) = self.engine.inspect("container", &name).await? else { return Ok(None) };
        let spec = found["Config"]["Labels"][LABEL].as_str().and_then(|text| serde_json::from_str(text).ok());
        let spec = spec.with_context(|| {
            format!(
                "{} has a container {name} that litek8s did not create: choose another --name",
                self.engine
            )
        })?;
        Ok(Some(Found { spec, is_running: found["State"]["Running"] == true }))
    }

    /// Those of the cluster's volumes that exist.
    pub(crate) async fn existing_volumes(&self) -> Result<Vec<String>> {
        let all = self.engine.run(&["volume", "ls", "--quiet"]).await?;
        let ours = self.volumes().into_iter().map(|(name, _)| name);
        Ok(ours.filter(|name| all.lines().any(|line| line == name)).collect())
    }

    /// Creates and starts the container. It starts the cluster that its volumes hold, if there is one.
    pub(crate) async fn create(&self, spec: &Spec) -> Result<()> {
        let name = self.name();
        let mut arguments = vec![
            "run".to_owned(),
            format!("--name={name}"),
            format!("--hostname={name}"),
            format!("--label={LABEL}={}", serde_json::to_string(spec)?),
            format!("--publish={}:{}:{API_PORT}", spec.address(), spec.api_port),
            format!("--publish=127.0.0.1:{}:{RELAY_PORT}", spec.relay_port),
            format!("--stop-timeout={STOP_SECONDS}"),
        ];
        arguments.extend(self.volumes().map(|(name, path)| format!("--volume={name}:{path}")));
        match self.engine {
            Engine::Docker => {
                arguments.push(format!("--add-host={ENGINE_HOST}:host-gateway"));
                arguments.push("--restart=unless-stopped".to_owned());
            }
            // After a reboot, podman-restart.service starts only the containers with this policy.
            Engine::Podman => arguments.push("--restart=always".to_owned()),
        }
        let rest = [
            "--detach",
            "--pull=never",
            // The lab creates namespaces, mounts and cgroups, also if the engine maps users by default.
            "--privileged",
            "--userns=host",
            // Podman's default of 2048 would count the threads of all pods.
            "--pids-limit=-1",
            "--tmpfs=/run",
            "--entrypoint=litek8s",
            &spec.image,
            "dev",
            "host",
            "--name",
            self.cluster.as_str(),
        ];
        arguments.extend(rest.map(str::to_owned));
        let started = self.engine.run(&arguments).await;
        if started.is_err() {
            // A container that fails to start still exists. The first error is the one to report.
            let _ = self.remove().await;
        }
        started.map(drop).with_context(|| format!("{} failed to start the container {name}", self.engine))
    }

    /// Stops the cluster in an orderly way.
    pub(crate) async fn stop(&self) -> Result<()> {
        self.engine.run(&["stop", &self.name()]).await.map(drop)
    }

    /// Removes the container and keeps the cluster's volumes. Returns whether there was a container.
    pub(crate) async fn remove(&self) -> Result<bool> {
        if self.find().await?.is_none() {
            return Ok(false);
        }
        // `--volumes` removes only the anonymous volumes that the image asks for.
        self.engine.run(&["rm", "--force", "--volumes", &self.name()]).await?;
        Ok(true)
    }

    /// Removes the container and the cluster's volumes. Returns whether there was any of them.
    pub(crate) async fn remove_with_data(&self) -> Result<bool> {
        let had_container = self.remove().await?;
        let volumes = self.existing_volumes().await?;
        for volume in &volumes {
            self.engine.run(&["volume", "rm", volume]).await?;
        }
        Ok(had_container || !volumes.is_empty())
    }

    /// The command that runs `litek8s ARGUMENTS` in the container, with these flags of `exec`.
    pub(crate) fn litek8s(&self, flags: &[&str], arguments: &[OsString]) -> Command {
        let mut command = self.engine.command();
        command.arg("exec").args(flags).args([&self.name(), "litek8s"]).args(arguments);
        command
    }

    /// Writes a private file where the cluster's nodes can read it, and returns its path there.
    pub(crate) async fn upload(&self, name: &str, content: &[u8]) -> Result<String> {
        const WRITE: &str = r#"umask 077 && mkdir -p "${0%/*}" && cat >"$0.new" && mv "$0.new" "$0""#;
        ensure!(!name.contains('/'), "{name} is not the name of a file");
        // No cluster's name starts with a dot.
        let path = format!("{DISKS}/.files/{name}");
        let mut command = self.engine.command();
        command.args(["exec", "--interactive", &self.name(), "sh", "-c", WRITE, &path]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        let written = child.stdin.take().context("there is no pipe")?.write_all(content).await;
        self.engine.expect_success(&child.wait_with_output().await?)?;
        written.with_context(|| format!("failed to write {path}"))?;
        Ok(path)
    }

    /// The last lines of the logs of the cluster's servers and agents.
    pub(crate) async fn logs(&self) -> Result<String> {
        let logs = format!("{STATE}/{}/logs", self.cluster);
        self.engine.run(&["exec", &self.name(), "sh", "-c", r#"tail -n 200 "$0"/*"#, &logs]).await
    }
}
