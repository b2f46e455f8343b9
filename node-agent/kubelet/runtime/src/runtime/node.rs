//! What all sandboxes of a node share: the state directory, the cgroups above the pods, and the supervisors' parent.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::{Instant, sleep, timeout};

use super::Config;
use super::exec_dir::ExecDir;
use crate::apparmor::Profiles;
use crate::cgroup::Cgroup;
use crate::channel::Call;
use crate::error::{Context, Result, RuntimeError};
use crate::layout::StateDir;
use crate::oci::Features;
use crate::protocol::{ParentInfo, ParentRequest, Reply};
use crate::supervisor::SUBCOMMAND;
use crate::{MachineLimits, Qos, Resources, Rotation};

/// The time for the parent to start and answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for it to execute a new program. Another parent is not started meanwhile.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The most to which this process raises its own limit of open files.
const OPEN_FILES: u64 = 1 << 20;

/// Locks data that is consistent after every statement.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) state: StateDir,
    pub(crate) exec_dir: ExecDir,
    pub(crate) boot_id: String,
    pub(crate) program: PathBuf,
    pub(crate) rotation: Rotation,
    pub(crate) pod_pids_limit: u64,
    pub(crate) apparmor: Arc<Profiles>,
    /// Set when the OCI runtime is chosen.
    pub(crate) features: OnceLock<Features>,
    /// The root of the cgroup namespace.
    pub(crate) cgroups: Cgroup,
    pub(crate) limits: MachineLimits,
    /// Held while a pod is put under the watchdog, so that one process is started for the device.
    pub(crate) watchdog: tokio::sync::Mutex<()>,
    /// The most threads of the machine.
    machine_pids_limit: u64,
    /// The connection that keeps the parent alive.
    connection: tokio::sync::Mutex<Call>,
    parent: Mutex<ParentInfo>,
    /// The CPU requests of the burstable pods by their UIDs.
    burstable: Mutex<BTreeMap<String, u64>>,
}

impl Node {
    pub(super) async fn open(config: Config) -> Result<Self> {
        raise_open_files_limit();
        let cgroups = Cgroup::namespace_root()?;
        let state = StateDir::create(&config.state_dir)?;
        crate::in_memory::mount(&state)?;
        let program = config
            .program
            .map_or_else(std::env::current_exe, fs::canonicalize)
            .context("find this program")?;
        let (connection, parent) = connect(&state, &program).await?;
        let limit = |name: &str| sysctl(name).map(|text| text.parse().unwrap_or(u64::from(u16::MAX)));
        let limits = MachineLimits::read(&cgroups);
        let machine_pids_limit =
            limit("pid_max")?.min(limit("threads-max")?).min(limits.pids.unwrap_or(u64::MAX));
        let node = Self {
            state,
            exec_dir: ExecDir::new(),
            apparmor: Arc::new(Profiles::new(&config.search_path)),
            features: OnceLock::new(),
            boot_id: sysctl("random/boot_id")?,
            program,
            rotation: config.rotation,
            pod_pids_limit: config.pod_pids_limit.unwrap_or((machine_pids_limit / 8).max(1024)),
            cgroups,
            limits,
            watchdog: tokio::sync::Mutex::default(),
            machine_pids_limit,
            connection: connection.into(),
            parent: parent.into(),
            burstable: Mutex::default(),
        };
        node.limit_classes()?;
        Ok(node)
    }

    pub(crate) fn parent(&self) -> ParentInfo {
        lock(&self.parent).clone()
    }

    /// The root of our cgroups.
    pub(crate) fn root(&self) -> Cgroup {
        self.cgroups.at(&lock(&self.parent).cgroup)
    }

    /// Starts a new parent if the last one is gone.
    pub(crate) async fn ensure_parent(&self) -> Result<()> {
        let mut connection = self.connection.lock().await;
        if connection.is_closed() {
            let (new, parent) = connect(&self.state, &self.program).await?;
            (*connection, *lock(&self.parent)) = (new, parent);
            self.limit_classes()?;
        }
        Ok(())
    }

    fn limit_classes(&self) -> Result<()> {
        let root = self.root();
        // Many fork bombs together still leave the host a quarter of its process ids.
        root.class(Qos::Guaranteed).set_max_pids(self.machine_pids_limit / 4 * 3)?;
        root.class(Qos::BestEffort).set(Resources::default())
    }

    /// Notes the CPU request of a burstable pod, or with `None` that it has none. Their class weighs as much as they do.
    pub(crate) fn set_burstable(&self, uid: &str, millis: Option<u64>) {
        let mut requests = lock(&self.burstable);
        let before = match millis {
            Some(millis) => requests.insert(uid.to_owned(), millis),
            None => requests.remove(uid),
        };
        let sum = requests.values().copied().fold(0, u64::saturating_add);
        let resources = Resources { cpu_request_millis: Some(sum), ..Resources::default() };
        if before != millis
            && let Err(error) = self.root().class(Qos::Burstable).set(resources)
        {
            tracing::warn!(%error, "failed to set the CPU weight of burstable pods, continuing");
        }
    }
}

/// systemd's soft limit is 1,024. Each pod takes several descriptors, and a starting container one for each layer.
fn raise_open_files_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(OPEN_FILES).min(OPEN_FILES);
    if current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        tracing::warn!(%error, "failed to raise the limit of open files, keeping the current one");
    }
}

fn sysctl(name: &str) -> Result<String> {
    let path = Path::new("/proc/sys/kernel").join(name);
    Ok(fs::read_to_string(&path).at("read", &path)?.trim().to_owned())
}

/// Connects to a parent that runs `program`.
async fn connect(state: &StateDir, program: &Path) -> Result<(Call, ParentInfo)> {
    let socket = state.parent_socket();
    let attempts = async {
        let mut upgrade_to = Some(program.to_owned());
        let mut start_after = Instant::now();
        loop {
            let hello = ParentRequest::Hello { upgrade_to: upgrade_to.clone() };
            if let Some(call) = Call::send(&socket, &hello).at("connect to", &socket)? {
                match call.next().await.at("read from", &socket)? {
                    Some((Reply::Parent(parent), _)) => return Ok((call, parent)),
                    Some((Reply::Upgrading, _)) => {
                        (upgrade_to, start_after) = (None, Instant::now() + UPGRADE_TIMEOUT)
                    }
                    Some((other, _)) => {
                        return Err(RuntimeError::Failed(format!("the pod-supervisor answered {other:?}")));
                    }
                    None => {}
                }
            } else if Instant::now() >= start_after {
                start_parent(state, program).await?;
                start_after = Instant::now() + RETRY_INTERVAL;
                continue;
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    let (call, parent) =
        timeout(CONNECT_TIMEOUT, attempts).await.at("reach the pod-supervisor at", &socket)??;
    if fs::metadata("/proc/self/ns/mnt").context("read the mount namespace")?.ino() != parent.mount_namespace
    {
        return Err(RuntimeError::Invalid(
            "the agent and its pod-supervisor are in different mount namespaces, so pods would not see their volumes: \
             remove PrivateTmp, ProtectSystem and the like from their units"
                .to_owned(),
        ));
    }
    Ok((call, parent))
}

/// Returns when a parent listens, or when another one holds the lock.
async fn start_parent(state: &StateDir, program: &Path) -> Result<()> {
    let mut command = tokio::process::Command::new(program);
    // The agent's environment may hold its token.
    command.args([SUBCOMMAND, "--state-dir"]).arg(&state.0).arg("--detach").env_clear().stdin(Stdio::null());
    let output = command.output().await.at("run", program)?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(RuntimeError::Failed(format!(
        "failed to start the pod-supervisor: {}",
        said.trim().trim_start_matches("litek8s: ")
    )))
}
