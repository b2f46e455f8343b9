//! What a caller asks for: sandboxes, containers and commands. Plain data, without Kubernetes types.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The name of a container, chosen by the caller and unique in its sandbox. It names a directory and a cgroup, so it has
/// 1 to 120 ASCII letters, digits, `-` and `_`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ContainerId(pub String);

impl ContainerId {
    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<String> for ContainerId {
    fn from(name: String) -> Self {
        Self(name)
    }
}

impl From<&str> for ContainerId {
    fn from(name: &str) -> Self {
        Self(name.to_owned())
    }
}

/// Whether a pod's UID or a container's id can name a directory and a cgroup. It has no dots, so that a dot can
/// join the two.
pub(crate) fn is_valid_name(name: &str) -> bool {
    (1..=120).contains(&name.len())
        && !name.starts_with('-')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// The quality of service class, which selects the parent of the pod's cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Qos {
    /// Directly below the root of the pods' cgroups.
    Guaranteed,
    /// Below `burstable`.
    Burstable,
    /// Below `besteffort`.
    #[default]
    BestEffort,
}

/// The CPU and memory of a container or a pod. `None` is no request, or no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// The CPU request in thousandths of a core: the weight under contention.
    pub cpu_request_millis: Option<u64>,
    /// The CPU limit in thousandths of a core.
    pub cpu_limit_millis: Option<u64>,
    /// The memory limit in bytes. There is no swap beyond it.
    pub memory_limit_bytes: Option<u64>,
}

/// A pod's sandbox: its namespaces, its cgroup and its `/dev/shm`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxSpec {
    /// The pod's UID; the characters of a [`ContainerId`].
    pub uid: String,
    /// The host name, of at most 64 bytes. Unused with `host_network`, which also shares the host's UTS namespace.
    pub hostname: String,
    /// Whether containers use the agent's network namespace.
    pub host_network: bool,
    /// Whether containers use the agent's IPC namespace and `/dev/shm`.
    pub host_ipc: bool,
    /// Whether containers use the agent's PID namespace.
    pub host_pid: bool,
    /// Whether containers share one PID namespace of their own.
    pub share_pid: bool,
    /// The class.
    pub qos: Qos,
    /// The requests and limits of the whole pod.
    pub resources: Resources,
    /// Sysctls of the pod's network and IPC namespaces, by their names with dots or slashes. Others are refused.
    pub sysctls: BTreeMap<String, String>,
}

/// The identity of a container's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The user id.
    pub uid: u32,
    /// The primary group id.
    pub gid: u32,
    /// The supplementary groups.
    pub additional_gids: Vec<u32>,
}

/// How later mounts below a [`Mount`] pass between host and container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Not at all (`rprivate`).
    #[default]
    None,
    /// From the host into the container (`rslave`). The source must be on a shared or slave mount.
    HostToContainer,
    /// Both ways (`rshared`). The source must be on a shared mount.
    Bidirectional,
}

/// A bind mount. Parents are mounted before their children, in whatever order they are given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mount {
    /// A file or directory of the host.
    pub source: PathBuf,
    /// The path in the container. It replaces a default mount at the same path, such as `/dev/shm`.
    pub destination: String,
    /// Whether the container cannot write to it.
    pub read_only: bool,
    /// Whether `read_only` also applies to the mounts below the source (Linux 5.12).
    pub recursive_read_only: bool,
    /// The propagation.
    pub propagation: Propagation,
}

/// Changes to the default capabilities, by names such as `NET_ADMIN` or `ALL`, in any case and with or without `CAP_`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// Added after `ALL` was added or dropped.
    pub add: Vec<String>,
    /// Dropped last.
    pub drop: Vec<String>,
}

/// The system call filter. A privileged container has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Seccomp {
    /// No filter.
    #[default]
    Unconfined,
    /// The built-in list of allowed calls, extended by what the container's capabilities are for.
    RuntimeDefault,
    /// A file of at most 1 MiB with the `seccomp` object of the OCI runtime specification.
    Localhost(PathBuf),
}

/// A container. It runs once: a restart is a new container with another id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerSpec {
    /// The name.
    pub id: ContainerId,
    /// The directories of the image's layers in overlayfs' format, lowest first.
    pub layers: Vec<PathBuf>,
    /// The program and its arguments.
    pub args: Vec<String>,
    /// The complete environment as `NAME=value`, with `PATH` and `HOME`.
    pub env: Vec<String>,
    /// The working directory; empty is `/`.
    pub cwd: String,
    /// The identity.
    pub user: User,
    /// Volumes, and files such as `/etc/hosts`.
    pub mounts: Vec<Mount>,
    /// Whether the root file system is read-only.
    pub read_only_root: bool,
    /// All capabilities of the agent, the host's devices, a writable `/sys`, nothing masked and no seccomp filter.
    pub privileged: bool,
    /// Changes to the default capabilities. Those that the agent lacks are left out.
    pub capabilities: Capabilities,
    /// Whether `no_new_privs` is set.
    pub no_new_privileges: bool,
    /// The system call filter.
    pub seccomp: Seccomp,
    /// From -1000 to 1000. Without `CAP_SYS_RESOURCE` it is at least the agent's own.
    pub oom_score_adj: i32,
    /// Requests and limits.
    pub resources: Resources,
    /// Whether the process gets a terminal.
    pub tty: bool,
    /// Whether standard input stays open for attached clients. Otherwise it is empty.
    pub stdin: bool,
    /// Whether standard input is closed when the first client that had it detaches.
    pub stdin_once: bool,
    /// The log file. Its directory is created.
    pub log_path: PathBuf,
    /// A container of the sandbox whose PID namespace this one joins: the target of an ephemeral container.
    pub pid_namespace_of: Option<ContainerId>,
    /// The signal that the supervisor sends when it is told to stop, as at the machine's shutdown. `None` is `SIGTERM`.
    pub stop_signal: Option<Signal>,
    /// The time from that signal to `SIGKILL`. `None` is 30 seconds.
    pub grace_period: Option<Duration>,
}

/// A command to run in a container, with the identity, environment and limits of its main process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecSpec {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Whether it gets a terminal.
    pub tty: bool,
}

/// A signal, by its number on Linux.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal(pub i32);

impl Signal {
    /// `SIGTERM`.
    pub const TERM: Self = Self(libc::SIGTERM);
    /// `SIGKILL`, which ends all processes of a container.
    pub const KILL: Self = Self(libc::SIGKILL);

    /// Reads an image's `StopSignal`: `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`.
    pub fn parse(text: &str) -> Option<Self> {
        // glibc's numbers, which images mean: it keeps 32 and 33 for itself.
        const RTMIN: i32 = 34;
        const RTMAX: i32 = 64;
        let upper = text.to_ascii_uppercase();
        let name = upper.strip_prefix("SIG").unwrap_or(&upper);
        let offset =
            |text: &str| if text.is_empty() { Some(0) } else { text.parse::<i8>().ok().map(i32::from) };
        let number = if let Some(rest) = name.strip_prefix("RTMIN") {
            RTMIN + offset(rest).filter(|offset| *offset >= 0)?
        } else if let Some(rest) = name.strip_prefix("RTMAX") {
            RTMAX + offset(rest)?
        } else if let Ok(number) = upper.parse() {
            number
        } else {
            format!("SIG{name}").parse::<nix::sys::signal::Signal>().ok()? as i32
        };
        (1..=RTMAX).contains(&number).then_some(Self(number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_are_read_as_images_write_them() {
        for (text, number) in [("SIGQUIT", 3), ("quit", 3), ("15", 15), ("SIGRTMIN+3", 37), ("RTMAX-1", 63)] {
            assert_eq!(Signal::parse(text), Some(Signal(number)), "{text}");
        }
        for text in ["", "0", "65", "-9", "SIGFOO", "SIGRTMAX+1", "SIGRTMIN-20"] {
            assert_eq!(Signal::parse(text), None, "{text}");
        }
    }

    #[test]
    fn names_cannot_leave_their_directory_or_be_an_option() {
        assert!(is_valid_name("0b1c-web_2"));
        for name in ["", "..", "a/b", "-f", "cgroup.procs", &"a".repeat(121)] {
            assert!(!is_valid_name(name), "{name}");
        }
    }
}
