//! The processes of a cluster. Each is started in a network namespace, identified by pid and start time, and can be
//! found again by its namespace.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use litek8s_kernel::Netns;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

/// The role of a process in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The API server.
    Apiserver,
    /// A node's agent.
    Agent,
    /// The witness, the third voter of two API servers.
    Witness,
    /// The load balancer by which the host reaches several API servers. It runs in the default router's namespace.
    Lb,
}

/// The identity of a process. The start time distinguishes it from a later process with the same pid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Running {
    /// Its pid.
    pub pid: u32,
    /// The start time, in clock ticks since the machine's boot.
    pub started: u64,
}

/// A process of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Process {
    /// Its role.
    pub role: Role,
    /// The member it runs in.
    pub member: String,
    /// The process itself.
    #[serde(flatten)]
    pub running: Running,
}

impl Running {
    /// The process that has this pid now. One that has ended already is not [`Running::alive`].
    pub(crate) fn of(pid: u32) -> Self {
        Self { pid, started: Stat::read(pid).map_or(0, |stat| stat.started) }
    }

    /// Whether it is still running or has open files. A zombie has neither, once its last thread has ended.
    pub fn alive(&self) -> bool {
        Stat::read(self.pid)
            .is_some_and(|stat| stat.started == self.started && (!stat.zombie || self.has_threads()))
    }

    /// Whether it has threads other than the main one: a killed process keeps its sockets until they have ended.
    fn has_threads(&self) -> bool {
        fs::read_dir(format!("/proc/{}/task", self.pid)).is_ok_and(|tasks| tasks.count() > 1)
    }

    /// Sends a signal. Does nothing if the process is gone.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        if !self.alive() {
            return Ok(());
        }
        let Ok(pid) = i32::try_from(self.pid) else { return Ok(()) };
        match kill(Pid::from_raw(pid), signal) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }
}

impl Process {
    /// Whether it is still running.
    pub fn alive(&self) -> bool {
        self.running.alive()
    }
}

/// The parameters for starting a program.
#[derive(Debug)]
pub(crate) struct Launch<'a> {
    pub(crate) program: &'a Path,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Vec<(&'static str, String)>,
    pub(crate) log: PathBuf,
    /// A listening socket for the process, passed as systemd does (`LISTEN_FDS`).
    pub(crate) listener: Option<TcpListener>,
}

/// Starts a program in a namespace, in a process group of its own, and writes its output to a log.
pub(crate) fn launch(namespace: &Netns, launch: Launch<'_>) -> Result<Running> {
    let open = || File::options().create(true).append(true).open(&launch.log);
    let log = open().with_context(|| format!("open {}", launch.log.display()))?;
    let errors = log.try_clone()?;
    let mut command = match launch.listener {
        None => {
            let mut command = namespace.command(launch.program)?;
            command.stdin(Stdio::null());
            command
        }
        Some(listener) => {
            // `LISTEN_PID` must be the pid after the fork, which only the child knows. The shell sets it and then
            // replaces itself by `exec`.
            let mut command = namespace.command("/bin/sh")?;
            let shim = r#"export LISTEN_FDS=1 LISTEN_PID=$$; exec "$@" 3<&0 </dev/null"#;
            command.args(["-c", shim, "sh"]).arg(launch.program);
            command.stdin(Stdio::from(OwnedFd::from(listener)));
            command
        }
    };
    // It is meant for an agent of this machine, and a server that is no node would refuse it.
    command.env_remove("LITEK8S_RESOLV_CONF").envs(launch.environment);
    command.args(&launch.arguments).stdout(log).stderr(errors).current_dir("/").process_group(0);
    let child = command.spawn().with_context(|| format!("start {}", launch.program.display()))?;
    // A process that has ended already is noticed by the caller, which waits for its effect.
    Ok(Running::of(child.id()))
}

/// All processes whose main thread is in the namespace of this file, except the calling one.
pub(crate) fn in_namespace(path: &Path) -> io::Result<Vec<Running>> {
    let inode = fs::metadata(path)?;
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")?.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        if pid == std::process::id() {
            continue;
        }
        let same = fs::metadata(entry.path().join("ns/net"))
            .is_ok_and(|meta| meta.ino() == inode.ino() && meta.dev() == inode.dev());
        if let Some(stat) = Stat::read(pid).filter(|stat| same && !stat.zombie) {
            found.push(Running { pid, started: stat.started });
        }
    }
    Ok(found)
}

/// The relevant fields of `/proc/PID/stat`.
#[derive(Debug)]
struct Stat {
    zombie: bool,
    started: u64,
}

/// The position of the start time, counted from the state field behind the command's closing bracket (proc(5)).
const START_TIME_FIELD: usize = 19;

impl Stat {
    fn read(pid: u32) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        Self::parse(&text)
    }

    fn parse(text: &str) -> Option<Self> {
        // The command may contain brackets and spaces, so the last bracket ends it.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let zombie = matches!(*fields.first()?, "Z" | "X");
        Some(Self { zombie, started: fields.get(START_TIME_FIELD)?.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_with_brackets_does_not_move_the_fields() {
        let tail = "S 1 7 7 0 -1 4194304 0 0 0 0 0 0 0 0 20 0 1 0 4711 0 0";
        let stat = Stat::parse(&format!("7 (a) b (c)) {tail}")).unwrap();
        assert_eq!((stat.zombie, stat.started), (false, 4711));
        assert!(Stat::parse("7 (x) Z 1").is_none());
    }

    #[test]
    fn a_reused_pid_is_not_the_process() {
        let own = Stat::read(std::process::id()).unwrap();
        let mut process = Running { pid: std::process::id(), started: own.started };
        assert!(process.alive());
        process.started += 1;
        assert!(!process.alive());
    }
}
