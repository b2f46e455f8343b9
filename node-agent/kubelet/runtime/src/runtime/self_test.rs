//! Chooses the OCI runtime by running one container: this program, with the host's libraries, on an empty image.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Choice, Config, Node};
use crate::error::{Context, Result, RuntimeError, Unavailable};
use crate::layout::{read_json, write_json};
use crate::supervisor::SUBCOMMAND;
use crate::{AppArmor, ContainerConfig, ContainerSpec, Mount, Sandbox, SandboxSpec, logs};

const UID: &str = "self-test";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Where a dynamically linked program may have its libraries.
const LIBRARIES: [&str; 5] = ["/usr", "/lib", "/lib64", "/nix/store", "/etc/ld.so.cache"];

/// A program that has passed.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct OciRuntime {
    pub(super) path: PathBuf,
    /// Such as `crun://1.8.1`.
    pub(super) version: String,
}

/// The result is kept for a boot, so that a restarted agent adopts its pods at once, and also on a full disk.
#[derive(Serialize, Deserialize)]
struct Passed {
    circumstances: String,
    chosen: OciRuntime,
}

/// The installed programs among those allowed, in the order of preference.
pub(super) fn candidates(config: &Config) -> Result<Vec<(&'static str, PathBuf)>, Unavailable> {
    let names: &[&str] = match config.choice {
        Choice::Auto => &["crun", "runc"],
        Choice::Crun => &["crun"],
        Choice::Runc => &["runc"],
    };
    let find = |name: &str| {
        config.search_path.iter().map(|dir| dir.join(name)).find(|path| path.is_absolute() && path.is_file())
    };
    let found: Vec<_> = names.iter().filter_map(|name| Some((*name, find(name)?))).collect();
    if found.is_empty() {
        return Err(Unavailable(format!("no OCI runtime was found: install {}", names.join(" or "))));
    }
    Ok(found)
}

pub(super) async fn choose(
    node: &Arc<Node>,
    candidates: Vec<(&'static str, PathBuf)>,
) -> Result<OciRuntime, Unavailable> {
    // An agent may have died during its test.
    if let Some(leftover) = Sandbox::adopt(node, UID).await? {
        leftover.destroy().await?;
    }
    let identity = |path: &PathBuf| path.metadata().ok().map(|file| (path.clone(), file.ino(), file.ctime()));
    let programs: Vec<_> = candidates.iter().map(|(_, path)| identity(path)).collect();
    let circumstances = format!("{} {programs:?}", node.boot_id);
    if let Some(passed) =
        read_json::<Passed>(&node.state.self_test())?.filter(|passed| passed.circumstances == circumstances)
    {
        return Ok(passed.chosen);
    }
    // No container of a boot runs before this point.
    if let Err(error) = Sandbox::remove_stale_oci_state(node) {
        tracing::warn!(%error, "failed to remove the OCI runtime's state of another boot, continuing");
    }
    let mut failures = Vec::new();
    for (name, path) in candidates {
        match run(node, &path).await {
            Ok(()) => {
                if !failures.is_empty() {
                    tracing::info!(reason = failures.join("; "), "using {name}");
                }
                let version = format!("{name}://{}", version(&path).await);
                let passed = Passed { circumstances, chosen: OciRuntime { path, version } };
                write_json(&node.state.self_test(), &passed)?;
                return Ok(passed.chosen);
            }
            Err(error) => failures.push(format!("{name} cannot run a container: {error}{}", remedy(&error))),
        }
    }
    Err(Unavailable(failures.join("; ")))
}

fn remedy(error: &RuntimeError) -> &'static str {
    let text = error.to_string();
    if text.contains("hybrid") {
        " (install runc, or boot with systemd.unified_cgroup_hierarchy=1)"
    } else if text.contains("eBPF") {
        " (install the distribution's crun, or runc)"
    } else {
        ""
    }
}

async fn run(node: &Arc<Node>, oci_runtime: &Path) -> Result<()> {
    let spec = SandboxSpec { uid: UID.to_owned(), hostname: UID.to_owned(), ..SandboxSpec::default() };
    let sandbox = Sandbox::create(node, spec.into(), oci_runtime).await?;
    let result = tokio::time::timeout(TIMEOUT, run_container(node, &sandbox)).await;
    sandbox.destroy().await?;
    result.context("finish the test container")?
}

async fn run_container(node: &Node, sandbox: &Sandbox) -> Result<()> {
    let bind = |source: &Path, destination: &str| Mount {
        source: source.to_owned(),
        destination: destination.to_owned(),
        read_only: true,
        ..Mount::default()
    };
    let libraries =
        LIBRARIES.iter().filter(|path| fs::metadata(path).is_ok()).map(|path| bind(Path::new(path), path));
    let log_path = node.state.sandbox(UID).path().join("log");
    let spec = ContainerSpec {
        id: UID.into(),
        args: ["/litek8s", SUBCOMMAND, "--self-test"].map(str::to_owned).into(),
        env: vec!["HOME=/".to_owned()],
        mounts: libraries.chain([bind(&node.program, "/litek8s")]).collect(),
        log_path: log_path.clone(),
        ..ContainerSpec::default()
    };
    let container = ContainerConfig { apparmor: AppArmor::Unconfined, ..ContainerConfig::from(spec) };
    sandbox.start_container(container).await.map_err(|error| RuntimeError::Failed(error.to_string()))?;
    let mut status = sandbox.status();
    let ended =
        status.wait_for(|status| status.containers.values().all(|container| container.exit.is_some())).await;
    let exit = ended.ok().and_then(|status| status.containers.values().find_map(|container| container.exit));
    match exit.ok_or(RuntimeError::SandboxDead)?.code {
        0 => Ok(()),
        code => {
            let said = logs::tail(&log_path, 3, 512).await.unwrap_or_default();
            Err(RuntimeError::Failed(format!(
                "it exited with code {code}: {}",
                String::from_utf8_lossy(&said).trim()
            )))
        }
    }
}

/// The third word of `crun version 1.8.1`.
async fn version(path: &Path) -> String {
    let output = tokio::process::Command::new(path).arg("--version").output().await;
    let text = output.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&text).split_whitespace().nth(2).unwrap_or("unknown").to_owned()
}
