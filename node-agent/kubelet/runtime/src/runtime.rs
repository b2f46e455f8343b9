//! The agent's handle on a node's containers: opens the runtime, and finds and creates sandboxes.

mod cleanup;
mod exec_dir;
mod handlers;
mod node;
mod self_test;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

pub use cleanup::{cleanup, running_sandboxes};
pub use handlers::handler_program;
pub(crate) use node::{Node, lock};

use crate::error::{Result, RuntimeError, Unavailable, uninterrupted};
use crate::layout::names;
use crate::oci::Features;
use crate::spec::is_valid_name;
use crate::{
    MachineLimits, NodeStats, Qos, Resources, Rotation, Sandbox, SandboxConfig, SandboxSpec, unprivileged,
};

/// Which OCI runtime to use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Choice {
    /// crun if it passes the self-test, else runc.
    #[default]
    Auto,
    /// Only crun.
    Crun,
    /// Only runc.
    Runc,
}

/// The settings of a [`Runtime`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The OCI runtime.
    pub choice: Choice,
    /// The node's state directory, in which `runtime/` and `sandboxes/` are ours.
    pub state_dir: PathBuf,
    /// The directories in which crun and runc are looked for.
    pub search_path: Vec<PathBuf>,
    /// A program whose `main` calls [`supervisor::main`](crate::supervisor::main). `None` is the running one.
    pub program: Option<PathBuf>,
    /// The most threads of a pod. `None` is an eighth of the machine's limit, and at least 1024.
    pub pod_pids_limit: Option<u64>,
    /// How much of each container's log is kept.
    pub rotation: Rotation,
}

impl Config {
    /// The defaults, with `PATH` and the usual directories of programs as the search path.
    pub fn new(state_dir: impl Into<PathBuf>) -> Self {
        let mut search_path: Vec<PathBuf> =
            std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect();
        search_path.extend(["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin"].map(PathBuf::from));
        Self {
            choice: Choice::Auto,
            state_dir: state_dir.into(),
            search_path,
            program: None,
            pod_pids_limit: None,
            rotation: Rotation::default(),
        }
    }

    /// Whether the search path has an OCI runtime of the choice. It may still fail to run a container.
    pub fn has_oci_runtime(&self) -> bool {
        self_test::candidates(self).is_ok()
    }
}

/// The place of a pod's sandbox. Its lock orders adoption, replacement and creation.
type Slot = Arc<tokio::sync::Mutex<Option<Sandbox>>>;

/// Runs containers on this node. Dropping it stops none of them.
#[derive(Debug, Clone)]
pub struct Runtime {
    config: Arc<Config>,
    node: Arc<Node>,
    oci_runtime: Arc<self_test::OciRuntime>,
    slots: Arc<Mutex<BTreeMap<String, Slot>>>,
}

impl Runtime {
    /// Connects to the supervisors' parent, which it starts if nobody has, and chooses an OCI runtime that can run a
    /// container here.
    ///
    /// # Errors
    /// When this node cannot run pods.
    pub async fn open(config: Config) -> Result<Self, Unavailable> {
        if !rustix::process::geteuid().is_root() {
            return Err(Unavailable("running pods needs root: start the agent as root".to_owned()));
        }
        let candidates = self_test::candidates(&config)?;
        let node = Node::open(config.clone()).await.map_err(|error| unprivileged::explain(error.into()))?;
        let node = Arc::new(node);
        let oci_runtime =
            Arc::new(self_test::choose(&node, candidates).await.map_err(unprivileged::explain)?);
        let system = rustix::system::uname();
        let features = Features::of(&oci_runtime.version, &system.release().to_string_lossy());
        node.features.get_or_init(|| features);
        Ok(Self { config: Arc::new(config), node, oci_runtime, slots: Arc::default() })
    }

    /// The OCI runtime and its version, such as `crun://1.8.1`.
    pub fn version(&self) -> &str {
        &self.oci_runtime.version
    }

    /// The sandboxes of this boot, alive or not. Those of another boot are cleared away. One whose supervisor does not
    /// answer within 10 s has the state that its files show, until it does.
    ///
    /// # Errors
    /// When the state directory cannot be read. Nothing is changed for that sandbox.
    pub async fn sandboxes(&self) -> Result<Vec<Sandbox>> {
        let uids = names(&self.node.state.sandboxes())?.into_iter().filter(|uid| is_valid_name(uid));
        let found = uids.map(|uid| {
            let (node, slot) = (Arc::clone(&self.node), self.slot(&uid));
            uninterrupted(async move { current(&node, &uid, &mut *slot.lock().await).await })
        });
        futures::future::join_all(found).await.into_iter().filter_map(Result::transpose).collect()
    }

    /// [`Runtime::start_sandbox`] with the defaults of [`SandboxConfig`].
    ///
    /// # Errors
    /// The same.
    pub async fn create_sandbox(&self, spec: SandboxSpec) -> Result<Sandbox> {
        self.start_sandbox(spec.into()).await
    }

    /// Creates the sandbox of a pod. If the pod has one that is alive, that is returned; a dead one is replaced.
    ///
    /// # Errors
    /// When the specification is invalid or the kernel refuses a part. Nothing is left then.
    pub async fn start_sandbox(&self, mut config: SandboxConfig) -> Result<Sandbox> {
        check(&config.spec)?;
        // With version 1, only the host's root may move the pause process once it has changed its user.
        if config.spec.share_pid && unprivileged::applies() && !self.node.cgroups.is_v2() {
            return Err(RuntimeError::Invalid(
                "shareProcessNamespace needs cgroup v2 on a node that runs in a user namespace".to_owned(),
            ));
        }
        if config.user_namespace {
            self.check_user_namespace(&config.spec)?;
        }
        let (this, slot) = (self.clone(), self.slot(&config.spec.uid));
        uninterrupted(async move {
            let mut slot = slot.lock().await;
            match current(&this.node, &config.spec.uid, &mut slot).await? {
                Some(sandbox) if sandbox.is_alive() => return Ok(sandbox),
                Some(dead) => dead.destroy().await?,
                None => {}
            }
            let other = match &config.handler {
                Some(handler) => handlers::find(&this.config, &this.oci_runtime.version, handler)?,
                None => None,
            };
            config.handler.take_if(|_| other.is_none());
            let sandbox =
                Sandbox::create(&this.node, config, other.as_ref().unwrap_or(&this.oci_runtime.path)).await?;
            Ok(slot.insert(sandbox).clone())
        })
        .await
    }

    /// Sets the CPU weight and the limits of all pods together.
    ///
    /// # Errors
    /// When the memory limit is below what is in use, or the kernel refuses a value.
    pub fn set_allocatable(&self, resources: Resources) -> Result<()> {
        self.node.root().class(Qos::Guaranteed).resize(resources)
    }

    /// The limits that the node's container had when this was opened.
    pub fn machine_limits(&self) -> MachineLimits {
        self.node.limits
    }

    /// The use of resources of the machine and of all pods.
    ///
    /// # Errors
    /// When a counter cannot be read.
    pub fn stats(&self) -> Result<NodeStats> {
        Ok(NodeStats {
            node: self.node.limits.usage(&self.node.cgroups)?,
            pods: self.node.root().class(Qos::Guaranteed).usage()?,
        })
    }

    fn check_user_namespace(&self, spec: &SandboxSpec) -> Result<()> {
        let problem = if spec.host_network || spec.host_ipc || spec.host_pid {
            "excludes hostNetwork, hostIPC and hostPID".to_owned()
        } else if !self.node.features.get().is_some_and(|features| features.user_namespaces) {
            format!("needs crun 1.8 or runc 1.1, and the node has {}: install a newer one", self.version())
        } else {
            return Ok(());
        };
        Err(RuntimeError::Invalid(format!("hostUsers: false {problem}")))
    }

    fn slot(&self, uid: &str) -> Slot {
        let mut slots = lock(&self.slots);
        let is_vacant =
            |slot: &Slot| slot.try_lock().is_ok_and(|held| held.as_ref().is_none_or(Sandbox::is_destroyed));
        slots.retain(|_, slot| Arc::strong_count(slot) > 1 || !is_vacant(slot));
        Arc::clone(slots.entry(uid.to_owned()).or_default())
    }
}

/// The sandbox in `slot`, after adopting the one on disk if there is none.
async fn current(node: &Arc<Node>, uid: &str, slot: &mut Option<Sandbox>) -> Result<Option<Sandbox>> {
    if slot.as_ref().is_none_or(Sandbox::is_destroyed) {
        *slot = Sandbox::adopt(node, uid).await?;
    }
    Ok(slot.clone())
}

fn check(spec: &SandboxSpec) -> Result<()> {
    let problem = if !is_valid_name(&spec.uid) {
        format!("pod UID {:?} is not 1 to 120 letters, digits, '-' and '_'", spec.uid)
    } else if spec.hostname.len() > 64 && !spec.host_network {
        format!("host name {:?} is longer than 64 bytes", spec.hostname)
    } else if spec.host_pid && spec.share_pid {
        "hostPID and shareProcessNamespace cannot be used together".to_owned()
    } else {
        return spec.sysctls.keys().try_for_each(|name| crate::sysctl::path(name, spec).map(drop));
    };
    Err(RuntimeError::Invalid(problem))
}
