//! A pod's directory on the node, and the order of work in it.
//!
//! ```text
//! STATE_DIR/projected/        one tmpfs for all pods: each mount of the host slows the start of every container
//!     UID/VOLUME/             ConfigMap, Secret, downward API and projected volumes
//!     UID/secrets.json        the Secrets and tokens that were last fetched from the API
//! STATE_DIR/pods/UID/
//!     projected/VOLUME/       the same on a tmpfs of the pod's own, if an earlier release has mounted one
//!     volumes/VOLUME/         emptyDir, image and NFS volumes
//!     subpaths/CONTAINER/N    the subPath of the container's Nth mount
//!     etc/                    hosts, hostname, resolv.conf
//!     termination/ID          a container's termination message
//!     objects.json            the other objects that were last fetched, and encrypted Secrets for a boot
//! ```

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::{DiskError, mount};
use tokio::sync::{Mutex, RwLock, Semaphore};
use tokio::time::timeout;

use super::MountedVolume;
use super::slow::SLOW;
use crate::root::PublicPodDir;

pub(crate) const PROJECTED: &str = "projected";
const VOLUMES: &str = "volumes";
const SUB_PATHS: &str = "subpaths";
const ETC: &str = "etc";
const TERMINATION: &str = "termination";
const OBJECTS: &str = "objects.json";
/// No volume has a dot in its name.
const SECRETS: &str = "secrets.json";
/// The draft of an earlier release.
const NEW_OBJECTS: &str = "objects.json.tmp";
/// How long a removal waits for work in the pod's volumes.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(2);
/// How many threads may hang in the removal of one pod.
const MAX_REMOVALS: usize = 16;

/// The paths in a pod's directory.
#[derive(Clone, Debug)]
pub(crate) struct Layout(pub(crate) PathBuf);

impl Layout {
    /// The place of the pod's projected volumes, which is on a tmpfs when this returns. Blocks.
    pub(super) fn projected(&self) -> Result<PathBuf, DiskError> {
        /// Two pods that both found no mount would hide each other's files.
        static MOUNTING: std::sync::Mutex<()> = std::sync::Mutex::new(());

        let own = self.0.join(PROJECTED);
        if mount::is_mount_point(&own)? {
            return Ok(own);
        }
        let _alone = MOUNTING.lock().unwrap_or_else(PoisonError::into_inner);
        mount::tmpfs(&self.state_dir().join(PROJECTED), None, 0o700, None)?;
        Ok(self.on_node_tmpfs())
    }

    /// Blocks.
    pub(super) fn projected_volume(&self, name: &str) -> Result<MountedVolume, String> {
        let path = self.projected().map_err(|error| error.to_string())?.join(label(name)?);
        Ok(MountedVolume { path, read_only: true, projected: true, block: false })
    }

    /// The pod's directory on the node's tmpfs.
    pub(crate) fn on_node_tmpfs(&self) -> PathBuf {
        self.state_dir().join(PROJECTED).join(self.0.file_name().unwrap_or_default())
    }

    pub(super) fn volume(&self, name: &str) -> Result<PathBuf, String> {
        Ok(self.0.join(VOLUMES).join(label(name)?))
    }

    /// The file that keeps the pod's Secrets in memory. [`projected`](Self::projected) mounts its tmpfs. Blocks.
    pub(super) fn secrets(&self) -> PathBuf {
        let own = self.0.join(PROJECTED);
        let directory = if mount::is_mount_point(&own).unwrap_or(false) { own } else { self.on_node_tmpfs() };
        directory.join(SECRETS)
    }

    pub(super) fn uid(&self) -> &str {
        self.0.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    pub(super) fn objects(&self) -> Checkpoint {
        Checkpoint::new(&self.0, OBJECTS)
    }

    pub(crate) fn sub_path(&self, container: &str, index: usize) -> Result<PathBuf, String> {
        Ok(self.0.join(SUB_PATHS).join(label(container)?).join(index.to_string()))
    }

    pub(crate) fn etc(&self) -> PathBuf {
        self.0.join(ETC)
    }

    pub(crate) fn termination_messages(&self) -> PathBuf {
        self.0.join(TERMINATION)
    }

    /// The node's `Localhost` seccomp profiles.
    pub(crate) fn seccomp_profiles(&self) -> PathBuf {
        self.state_dir().join("seccomp")
    }

    pub(super) fn state_dir(&self) -> &Path {
        self.0.ancestors().nth(2).unwrap_or(&self.0)
    }

    /// Unmounts the `subPath`s, which keep their volumes busy.
    pub(super) fn remove_sub_paths(&self) -> Result<(), DiskError> {
        remove::tree(&self.0.join(SUB_PATHS), Mounts::Unmount)
    }

    /// Removes what is listed above, going on after a failure. The pod worker's checkpoint is not ours.
    fn remove(&self) -> Result<(), String> {
        let names = [SUB_PATHS, PROJECTED, VOLUMES, ETC, TERMINATION, OBJECTS, NEW_OBJECTS];
        let trees = names.iter().map(|name| self.0.join(name)).chain([self.on_node_tmpfs()]);
        let failures = trees.filter_map(|tree| remove::tree(&tree, Mounts::Unmount).err());
        let failures: Vec<_> = failures.map(|error| error.to_string()).collect();
        let _ = std::fs::remove_dir(&self.0);
        if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
    }
}

/// The API allows only DNS labels as the names of volumes and containers. The node's disk does not rely on that.
fn label(name: &str) -> Result<&str, String> {
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err(format!("the name {name:?} is not a DNS label"));
    }
    Ok(name)
}

/// A pod's directory, in which one thing is done at a time, unless it may hang.
#[derive(Clone, Debug)]
pub(crate) struct PodDir {
    layout: Arc<Layout>,
    shared: Arc<Shared>,
    busy: Arc<Mutex<()>>,
    /// Each [`access`](Self::access) holds it for reading.
    accesses: Arc<RwLock<()>>,
    removals: Arc<Semaphore>,
}

#[derive(Debug)]
struct Shared {
    public: Option<PublicPodDir>,
    is_removed: AtomicBool,
}

impl PodDir {
    pub(super) fn new(path: PathBuf, public: Option<PublicPodDir>) -> Self {
        Self {
            layout: Arc::new(Layout(path)),
            shared: Arc::new(Shared { public, is_removed: AtomicBool::new(false) }),
            busy: Arc::default(),
            accesses: Arc::default(),
            removals: Arc::new(Semaphore::new(MAX_REMOVALS)),
        }
    }

    pub(super) fn uid(&self) -> &str {
        self.layout.uid()
    }

    /// Whether its removal has begun.
    pub(super) fn is_removed(&self) -> bool {
        self.shared.is_removed.load(Ordering::SeqCst)
    }

    /// Begins its use, also after a removal.
    pub(super) fn open(&self) {
        self.shared.is_removed.store(false, Ordering::SeqCst);
    }

    /// Changes the pod's directory in the kubelet's root. Its containers do not depend on that.
    pub(super) async fn publish(
        &self,
        change: impl FnOnce(&PublicPodDir) -> anyhow::Result<()> + Send + 'static,
    ) {
        let Some(public) = self.shared.public.clone() else { return };
        if let Err(error) = self.access(move |_| change(&public)).await {
            tracing::warn!(uid = self.uid(), %error, "failed to show a pod's volumes in the kubelet's root; backup tools that read that directory \
                 miss them");
        }
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Runs blocking work. It keeps the lock when the caller is cancelled, so a removal never overtakes a mount.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce(&Layout) -> T + Send + 'static) -> T {
        let (layout, guard) = (self.layout.clone(), self.busy.clone().lock_owned().await);
        blocking(move || {
            let _guard = guard;
            work(&layout)
        })
        .await
    }

    /// Runs blocking work that enters a volume, whose file system may never answer. A removal overtakes it, so work
    /// that ends late removes what it has made.
    pub(crate) async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Layout) -> T + Send + 'static,
    ) -> T {
        let (dir, guard) = (self.clone(), self.accesses.clone().read_owned().await);
        blocking(move || {
            let (_guard, result) = (guard, work(&dir.layout));
            if dir.is_removed()
                && let Err(error) = dir.remove_now()
            {
                tracing::warn!(
                    uid = dir.uid(),
                    error,
                    retry = true,
                    "failed to remove a pod's volumes, retrying at the next start"
                );
            }
            result
        })
        .await
    }

    /// Removes all but CSI volumes. An unmount that waits for a server has already left the mount table, so the next
    /// attempt gets past it.
    pub(super) async fn remove(&self) -> Result<(), String> {
        self.shared.is_removed.store(true, Ordering::SeqCst);
        drop(timeout(ACCESS_TIMEOUT, self.accesses.write()).await);
        let attempt = async {
            drop(self.busy.lock().await);
            let (dir, permit) = (self.clone(), self.removals.clone().acquire_owned().await);
            blocking(move || {
                let _permit = permit;
                dir.remove_now()
            })
            .await
        };
        timeout(SLOW, attempt).await.unwrap_or_else(|_| {
            Err(format!(
                "the volumes are not removed after {} s: a file system does not answer, or an emptyDir has many files",
                SLOW.as_secs()
            ))
        })
    }

    /// The public directory goes first: only the other one tells a restarted agent of it. Blocks.
    fn remove_now(&self) -> Result<(), String> {
        self.shared.public.iter().try_for_each(PublicPodDir::remove).map_err(|error| error.to_string())?;
        self.layout.remove()
    }
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and will drop the caller.
        Err(Err(_)) => std::future::pending().await,
    }
}
