//! The state of a cluster on this machine, in a directory of its own. It is written before each step, so that `down`
//! can clean up after an `up` that was killed at any point.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use litek8s_dev::{Naming, Reach, Setup};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

use crate::{ClusterName, Layout, Member, Process, Role, Running, Runtime, Topology};

/// The parent of all clusters' directories. Like the namespaces, it disappears at the next boot.
const ROOT: &str = "/run/litek8s/dev";
/// How long a command waits for another one that works on the same cluster.
const LOCK_PATIENCE: Duration = Duration::from_secs(10);

/// The file that is locked while a command works on a cluster.
const LOCK: &str = "lock";

/// The progress of `up`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    /// `up` has not finished: any part may or may not exist.
    Starting,
    /// `up` has finished once.
    Up,
    /// `up` has finished once, but now only the cluster's files can be relied on.
    Stopped,
}

/// The stored state of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct State {
    pub(crate) name: ClusterName,
    pub(crate) layout: Layout,
    /// Whether controllers and agents run.
    pub(crate) suite: bool,
    #[serde(default = "no_runtime")]
    pub(crate) runtime: Runtime,
    /// The `registries.yaml` of the agents, in place of the machine's.
    pub(crate) private_registry: Option<PathBuf>,
    /// Whether a power cut loses the writes that were not synced.
    #[serde(default)]
    pub(crate) lossy_disks: bool,
    /// The servers' `--api-vip`.
    #[serde(default)]
    pub(crate) api_vip: Vec<std::net::IpAddr>,
    /// Whether the servers after the first are in homes.
    #[serde(default)]
    pub(crate) sites: bool,
    #[serde(default)]
    pub(crate) naming: Naming,
    #[serde(default)]
    pub(crate) setup: Setup,
    #[serde(default)]
    pub(crate) reach: Reach,
    /// The members without power.
    #[serde(default)]
    pub(crate) off: BTreeSet<String>,
    /// The members that are paused.
    #[serde(default)]
    pub(crate) paused: BTreeSet<String>,
    /// The nodes whose agent is another binary than the cluster's.
    #[serde(default)]
    pub(crate) agent_programs: BTreeMap<String, PathBuf>,
    /// Whether the lab's router leads to the host's networks.
    #[serde(default)]
    pub(crate) egress: bool,
    /// The slirp4netns that connects it.
    pub(crate) slirp: Option<Running>,
    /// The proxy through which nodes pull images.
    pub(crate) proxy: Option<Running>,
    /// The process that publishes the ports of Services on the host's loopback.
    pub(crate) publisher: Option<Running>,
    pub(crate) phase: Phase,
    /// The port on the host's 127.0.0.1; 0 until it is bound.
    pub(crate) port: u16,
    /// The file to which `--kubeconfig` requested a copy.
    pub(crate) kubeconfig_copy: Option<PathBuf>,
    pub(crate) processes: Vec<Process>,
    /// Identifies the running build. A different build replaces the processes.
    pub(crate) build: String,
}

/// The nodes of a cluster that was started before there were pods are only network namespaces.
fn no_runtime() -> Runtime {
    Runtime::None
}

impl State {
    pub(crate) fn topology(&self) -> Topology {
        Topology::new(self.name.clone(), self.layout.clone())
            .in_sites(self.sites)
            .with_naming(self.naming.clone())
            .with_setup(self.setup)
    }

    /// The process with a role in a member, dead or alive.
    pub(crate) fn process(&self, role: Role, member: &str) -> Option<&Process> {
        let role = self.topology().process_role(role, member);
        self.processes.iter().find(|process| process.role == role && process.member == member)
    }

    /// The identities of all processes.
    pub(crate) fn running(&self) -> Vec<Running> {
        self.processes.iter().map(|process| process.running).collect()
    }

    /// Stores a process. It replaces the previous one with the same role in that member.
    pub(crate) fn remember(&mut self, process: Process) {
        self.processes.retain(|old| (old.role, &old.member) != (process.role, &process.member));
        self.processes.push(process);
    }
}

/// A cluster's directory.
#[derive(Debug, Clone)]
pub(crate) struct Directory {
    path: PathBuf,
}

impl Directory {
    pub(crate) fn of(name: &ClusterName) -> Self {
        Self { path: Path::new(ROOT).join(name.as_str()) }
    }

    /// The directories of all clusters, by name.
    pub(crate) fn all() -> BTreeMap<ClusterName, Self> {
        let entries = fs::read_dir(ROOT).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| {
                Some((entry.file_name().to_str()?.parse().ok()?, Self { path: entry.path() }))
            })
            .collect()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.path.join("kubeconfig")
    }

    /// The data directory of a server. The first one's, `server`, also holds the join tokens.
    pub(crate) fn server_data(&self, member: &Member) -> PathBuf {
        self.path.join(member.to_string())
    }

    /// The configuration file of a server or a node, with `--like-installer`.
    pub(crate) fn config(&self, member: &Member) -> PathBuf {
        self.path.join(format!("{member}.yaml"))
    }

    /// The state directory of a node's agent.
    pub(crate) fn node_data(&self, member: &str) -> PathBuf {
        let link = self.node_link(member);
        fs::read_link(&link).unwrap_or(link)
    }

    /// The state directory of a node's agent, or a link to it if the node has a disk.
    pub(crate) fn node_link(&self, member: &str) -> PathBuf {
        self.path.join("nodes").join(member)
    }

    /// Has a directory for each node that runs pods.
    pub(crate) fn machines(&self) -> PathBuf {
        self.path.join("machines")
    }

    /// The random password in the file of this name, which is created if it is missing.
    pub(crate) fn password(&self, file: &str) -> Result<String> {
        let path = self.path.join(file);
        if !path.exists() {
            write_private(&path, fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim().as_bytes())?;
        }
        fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))
    }

    pub(crate) fn log(&self, role: Role, member: &str) -> PathBuf {
        let file = match role {
            Role::Apiserver if member == Member::Server.to_string() => "apiserver.log".to_owned(),
            Role::Apiserver => format!("apiserver-{member}.log"),
            Role::Lb => "lb.log".to_owned(),
            Role::Witness => "witness.log".to_owned(),
            Role::Agent => format!("agent-{member}.log"),
        };
        self.path.join("logs").join(file)
    }

    /// Creates the directory and its subdirectories. Only root can read them, because they contain keys and tokens.
    pub(crate) fn create(&self) -> Result<()> {
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        for part in ["logs", "nodes", "server"] {
            let path = self.path.join(part);
            // Another cluster's `down` may delete the parent directory at the same moment, so a failure is followed by
            // a second attempt.
            let made = builder.create(&path).or_else(|_| builder.create(&path));
            made.with_context(|| format!("make {}", path.display()))?;
        }
        Ok(())
    }

    /// Locks the cluster against other `up` and `down` commands for as long as the returned value exists.
    pub(crate) fn lock(&self) -> Result<Flock<File>> {
        self.lock_within(LOCK_PATIENCE)
    }

    /// The same with another time limit.
    pub(crate) fn lock_within(&self, patience: Duration) -> Result<Flock<File>> {
        let path = self.path.join(LOCK);
        let started = Instant::now();
        let open = || File::options().create(true).truncate(false).write(true).mode(0o600).open(&path);
        let mut file = open().with_context(|| format!("open {}", path.display()))?;
        loop {
            match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                Ok(lock) => return Ok(lock),
                Err((_, errno)) if started.elapsed() > patience => {
                    bail!("{}: another command is working on this cluster ({errno})", path.display())
                }
                Err((back, _)) => file = back,
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Reads the state; `None` when there is no cluster of that name.
    pub(crate) fn load(&self) -> Result<Option<State>> {
        let path = self.path.join("state.json");
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("read {}", path.display())),
        };
        serde_json::from_slice(&text).map(Some).with_context(|| format!("failed to parse {}", path.display()))
    }

    /// Replaces the state atomically, so that a crash leaves either the old one or the new one.
    pub(crate) fn save(&self, state: &State) -> Result<()> {
        let text = serde_json::to_vec_pretty(state)?;
        write_private(&self.path.join("state.json"), &text)
    }

    /// Removes the contents of the directory, except the lock that is held.
    pub(crate) fn clear(&self) -> Result<()> {
        for entry in fs::read_dir(&self.path)?.flatten() {
            let path = entry.path();
            if path.is_dir() {
                fs::remove_dir_all(&path).with_context(|| format!("remove {}", path.display()))?;
            } else if entry.file_name() != LOCK {
                fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
            }
        }
        Ok(())
    }

    /// Removes the directory, and its parents if no other cluster uses them.
    pub(crate) fn remove(&self) -> std::io::Result<()> {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        // An error means that the directory is not empty or does not exist, and both are fine.
        let _ = fs::remove_dir(ROOT);
        if let Some(parent) = Path::new(ROOT).parent() {
            let _ = fs::remove_dir(parent);
        }
        Ok(())
    }
}

/// Prevents the commands for other clusters from choosing shared resources, such as ports, while the lock is held. The
/// cluster's own directory must exist, so that nobody deletes its parent.
pub(crate) fn lock_all() -> Result<Flock<File>> {
    let root = File::open(ROOT).with_context(|| format!("open {ROOT}"))?;
    Flock::lock(root, FlockArg::LockExclusive)
        .map_err(|(_, errno)| errno)
        .with_context(|| format!("lock {ROOT}"))
}

/// The host ports of all clusters, including those whose server is dead and will need its port again.
pub(crate) fn ports() -> BTreeSet<u16> {
    // A cluster with an unreadable state has no server that could return.
    let states = Directory::all().into_values().filter_map(|directory| directory.load().ok().flatten());
    states.map(|state| state.port).collect()
}

/// Writes a file that only root can read, atomically.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    let temporary = PathBuf::from(name);
    let write = || -> std::io::Result<()> {
        let mut file =
            File::options().create(true).truncate(true).write(true).mode(0o600).open(&temporary)?;
        file.write_all(content)?;
        fs::rename(&temporary, path)
    };
    write().with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> State {
        State {
            name: "demo".parse().unwrap(),
            layout: Layout::homes(),
            suite: true,
            runtime: Runtime::Auto,
            private_registry: None,
            lossy_disks: false,
            api_vip: Vec::new(),
            sites: false,
            naming: Naming::default(),
            setup: Setup::default(),
            reach: Reach::default(),
            off: BTreeSet::new(),
            paused: BTreeSet::new(),
            agent_programs: BTreeMap::new(),
            egress: false,
            slirp: None,
            proxy: None,
            publisher: None,
            phase: Phase::Starting,
            port: 0,
            kubeconfig_copy: None,
            processes: Vec::new(),
            build: String::new(),
        }
    }

    #[test]
    fn a_saved_state_reads_back_and_a_missing_one_is_none() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = Directory { path: temporary.path().join("demo") };
        assert_eq!(directory.load().unwrap(), None);
        directory.create().unwrap();
        let mut state = state();
        state.remember(Process {
            role: Role::Agent,
            member: "node-1".to_owned(),
            running: Running { pid: 7, started: 8 },
        });
        directory.save(&state).unwrap();
        assert_eq!(directory.load().unwrap(), Some(state));
    }

    #[test]
    fn a_restarted_process_replaces_the_old_one() {
        let mut state = state();
        for pid in [7, 9] {
            state.remember(Process {
                role: Role::Agent,
                member: "node-1".to_owned(),
                running: Running { pid, started: 1 },
            });
        }
        assert_eq!(state.processes.len(), 1);
        assert_eq!(state.process(Role::Agent, "node-1").unwrap().running.pid, 9);
    }
}
