//! A pod's directory on the node, and the order of work in it.
//!
//! ```text
//! STATE_DIR/projected/        one tmpfs for all pods: each mount of the host slows the start of every container
//!     UID/VOLUME/             ConfigMap, Secret, downward API and projected volumes
//! STATE_DIR/pods/UID/
//!     projected/VOLUME/       the same on a tmpfs of the pod's own, if an earlier release has mounted one
//!     volumes/VOLUME/         emptyDir, image and NFS volumes
//!     subpaths/CONTAINER/N    the subPath of the container's Nth mount
//!     etc/                    hosts, hostname, resolv.conf
//!     termination/ID          a container's termination message
//!     objects.json            what was last fetched from the API
//! ```

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::{DiskError, mount};
use tokio::sync::Mutex;

use super::MountedVolume;

pub(crate) const PROJECTED: &str = "projected";
const VOLUMES: &str = "volumes";
const SUB_PATHS: &str = "subpaths";
const ETC: &str = "etc";
const TERMINATION: &str = "termination";
const OBJECTS: &str = "objects.json";
/// The draft of an earlier release.
const NEW_OBJECTS: &str = "objects.json.tmp";

/// The paths in a pod's directory.
#[derive(Clone, Debug)]
pub(crate) struct Layout(pub(crate) PathBuf);

impl Layout {
    /// The place of the pod's projected volumes, which is on a tmpfs when this returns. Blocks.
    fn projected(&self) -> Result<PathBuf, DiskError> {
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

    /// Removes what is listed above, going on after a failure. The pod worker's checkpoint is not ours.
    pub(super) fn remove(&self) -> Result<(), String> {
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

/// A pod's directory, in which one thing is done at a time.
#[derive(Clone, Debug)]
pub(crate) struct PodDir {
    layout: Arc<Layout>,
    busy: Arc<Mutex<()>>,
}

impl PodDir {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { layout: Arc::new(Layout(path)), busy: Arc::default() }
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
}

pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and will drop the caller.
        Err(Err(_)) => std::future::pending().await,
    }
}
