//! A cluster that lives as long as a process: `dev up --foreground`, and the init process of a cluster's container. Its
//! data outlasts that process.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_dev::{CALL_VARIABLE, Progress};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio_util::sync::CancellationToken;

use crate::state::Directory;
use crate::{ClusterName, Running, down, eventually};

/// The interval at which ended processes are collected.
const TICK: Duration = Duration::from_secs(1);

/// Waits until `stop` is cancelled, and then stops the cluster. It returns early once `is_over` holds.
pub(crate) async fn wait(
    name: &ClusterName,
    stop: &CancellationToken,
    is_over: impl Fn() -> bool,
) -> Result<()> {
    while stop.run_until_cancelled(tokio::time::sleep(TICK)).await.is_some() {
        // As process 1, this one also inherits every process whose parent has ended.
        while waitpid(None::<Pid>, Some(WaitPidFlag::WNOHANG)).is_ok_and(|it| it != WaitStatus::StillAlive) {}
        if is_over() {
            return Ok(());
        }
    }
    let (directory, progress) = (Directory::of(name), Progress::start());
    if directory.path().exists() {
        let _lock = directory.lock()?;
        if let Some(mut state) = directory.load()? {
            down::halt(&directory, &mut state)?;
            progress.say(format!("cluster {name} has stopped"));
        }
    }
    Ok(())
}

/// `dev interrupt`: sends SIGTERM to a command that the engine has started in this container, and to its process group,
/// and waits until it has ended.
pub(crate) fn interrupt(call: &str) -> Result<()> {
    let variable = format!("{CALL_VARIABLE}={call}");
    for entry in fs::read_dir("/proc")?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else {
            continue;
        };
        let read = |file: &str| fs::read(entry.path().join(file)).unwrap_or_default();
        // Servers and agents inherit the variable from `dev start`. Only the command has its parent outside.
        let is_from_outside = String::from_utf8_lossy(&read("status")).contains("\nPPid:\t0\n");
        if is_from_outside && read("environ").split(|byte| *byte == 0).any(|it| it == variable.as_bytes()) {
            let command = Running::of(pid.unsigned_abs());
            if killpg(Pid::from_raw(pid), Signal::SIGTERM).is_err() {
                command.signal(Signal::SIGTERM)?;
            }
            eventually("the command to end", || {
                ensure!(!command.alive(), "it ignores SIGTERM");
                Ok(())
            })?;
        }
    }
    Ok(())
}
