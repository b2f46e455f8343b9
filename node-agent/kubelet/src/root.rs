//! The kubelet's root directory, `/var/lib/kubelet`, where CSI drivers and backup programs expect a node's volumes.
//!
//! ```text
//! plugins_registry/, plugins/       the sockets of drivers, and staged volumes
//! device-plugins/                   kubelet.sock, and the sockets of device plugins
//! pod-resources/                    kubelet.sock, for exporters
//! pods/UID/volumes/PLUGIN/NAME      a CSI volume, or a bind mount of a volume whose files are elsewhere
//! ```
//!
//! Another kubelet may have files there. So the state directory says what is ours, and no tree is removed: only mounts,
//! sockets and empty directories. Everything here blocks.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use litek8s_daemon::checkpoint::{Checkpoint, LoadError};
use litek8s_volume::{directory, mount, remove};
use serde::{Deserialize, Serialize};

use crate::disk;

pub(crate) const DEFAULT: &str = "/var/lib/kubelet";
const FILE: &str = "kubelet-root.json";
const VERSION: u32 = 1;
const PODS: &str = "pods";
const VOLUMES: &str = "volumes";
const SOCKET_DIRS: [&str; 4] = [
    "plugins",
    "plugins_registry",
    litek8s_plugins::devices::DIRECTORY,
    litek8s_plugins::devices::POD_RESOURCES,
];
/// A file that upstream's kubelet writes into its root at every start.
const OTHER_KUBELET: &str = "cpu_manager_state";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Upstream's volume plugins whose volumes are bound into the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plugin {
    EmptyDir,
    Local,
    Nfs,
}

impl Plugin {
    const ALL: [Self; 3] = [Self::EmptyDir, Self::Local, Self::Nfs];

    fn directory(self) -> &'static str {
        match self {
            Self::EmptyDir => "kubernetes.io~empty-dir",
            Self::Local => "kubernetes.io~local-volume",
            Self::Nfs => "kubernetes.io~nfs",
        }
    }
}

/// A root directory, and what the agent has done to it: the content of `kubelet-root.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Root {
    version: u32,
    pub(crate) path: PathBuf,
    /// The directories that did not exist, parents first.
    created: Vec<PathBuf>,
    /// The boot in which it was mounted on itself.
    bound_in: Option<String>,
}

impl Root {
    /// The root that was last used with this state directory. Without a usable file, the records of CSI volumes name it.
    pub(crate) fn last_used(state_dir: &Path) -> anyhow::Result<Option<Self>> {
        let saved = match Self::load(state_dir) {
            Err(error) if error.is::<LoadError>() => {
                tracing::warn!(%error, "failed to load {FILE}, continuing without it");
                None
            }
            loaded => loaded?,
        };
        Ok(saved.or_else(|| litek8s_plugins::csi::root_of_volumes(state_dir).map(Self::new)))
    }

    fn new(path: PathBuf) -> Self {
        Self { version: VERSION, path, ..Self::default() }
    }

    /// The content of the file.
    pub(crate) fn load(state_dir: &Path) -> anyhow::Result<Option<Self>> {
        let file = Checkpoint::new(state_dir, FILE);
        match file.load::<Self>()? {
            Some(Self { version, .. }) if version > VERSION => {
                bail!(
                    "{} has format version {version}, and this release reads up to {VERSION}",
                    file.path().display()
                )
            }
            loaded => Ok(loaded),
        }
    }

    /// Makes `path` a shared mount that has the directories which drivers mount. The caller saves the result.
    pub(crate) fn open(state_dir: &Path, path: &Path) -> anyhow::Result<Self> {
        ensure!(
            path.canonicalize().ok() != Some(state_dir.canonicalize()?),
            "it is the agent's state directory"
        );
        let mut saved = Self::last_used(state_dir)?;
        if let Some(former) = saved.take_if(|saved| saved.path != path) {
            if litek8s_plugins::csi::has_volumes(state_dir) {
                tracing::warn!(
                    root = %former.path.display(),
                    "failed to change the kubelet's root directory, which has CSI volumes: drain the node and restart the agent"
                );
                return Self::open(state_dir, &former.path);
            }
            former.remove(state_dir)?;
        }
        let mut root = saved.unwrap_or_else(|| Self::new(path.to_owned()));
        let directories = SOCKET_DIRS.iter().chain(&[PODS]).map(|name| path.join(name));
        for missing in [path.to_owned()].into_iter().chain(directories).filter(|one| !one.exists()) {
            let created = DirBuilder::new().recursive(true).mode(0o750).create(&missing);
            created.with_context(|| format!("failed to create {}", missing.display()))?;
            if !root.created.contains(&missing) {
                root.created.push(missing);
            }
        }
        if mount::make_shared(path)? {
            root.bound_in = Some(boot_id()?);
        }
        Ok(root)
    }

    /// Writes the file, unless it is current.
    pub(crate) fn save(&self, state_dir: &Path) -> anyhow::Result<()> {
        if Self::load(state_dir).is_ok_and(|saved| saved.as_ref() == Some(self)) {
            return Ok(());
        }
        let file = Checkpoint::new(state_dir, FILE);
        file.save(self).with_context(|| file.path().display().to_string())
    }

    pub(crate) fn pod(&self, uid: impl AsRef<Path>) -> PublicPodDir {
        PublicPodDir(self.path.join(PODS).join(uid))
    }

    /// Removes what this agent has put there. No pod may use a CSI volume any more.
    pub(crate) fn remove(self, state_dir: &Path) -> anyhow::Result<()> {
        litek8s_plugins::csi::cleanup(&self.path, state_dir).context("failed to unmount the CSI volumes")?;
        for pod_dir in disk::entries(state_dir.join(PODS))? {
            self.pod(pod_dir.file_name().unwrap_or_default()).remove()?;
        }
        litek8s_plugins::devices::remove_socket(&self.path)
            .context("failed to remove the socket for device plugins")?;
        // Other pods mean another kubelet, which needs the directories and may have drivers.
        if disk::entries(self.path.join(PODS))?.is_empty() {
            let directories = SOCKET_DIRS.iter().map(|name| self.path.join(name));
            directories.filter(|one| self.created.contains(one)).try_for_each(|one| remove::sockets(&one))?;
            if self.bound_in == Some(boot_id()?) {
                // It stays if something is mounted below it.
                let _ = rustix::mount::unmount(&self.path, rustix::mount::UnmountFlags::empty());
            }
            self.created.iter().rev().for_each(|directory| remove_if_empty(directory));
        }
        Ok(disk::absent(Checkpoint::new(state_dir, FILE).remove())?)
    }
}

/// `ROOT/pods/UID`. Velero's node agent exits unless each running pod has one.
#[derive(Clone, Debug)]
pub(crate) struct PublicPodDir(PathBuf);

impl PublicPodDir {
    pub(crate) fn create(&self) -> anyhow::Result<()> {
        Ok(directory::private(&self.0)?)
    }

    /// Shows the volume at `source` under `name`: that of its PersistentVolume, or else its name in the pod. A link would
    /// not do, because a container that mounts `pods` lacks its target.
    pub(crate) fn bind(&self, plugin: Plugin, name: &str, source: &Path) -> anyhow::Result<()> {
        ensure!(Path::new(name).file_name() == Some(name.as_ref()), "{name:?} is not a file name");
        // A kubelet unmounts the other volumes of a pod that it does not know, but erases this kind.
        let marker = self.0.parent().unwrap_or(&self.0).with_file_name(OTHER_KUBELET);
        ensure!(
            plugin != Plugin::EmptyDir || !marker.exists(),
            "{} belongs to another kubelet: remove the file if that kubelet has been uninstalled, or else \
             set --kubelet-root-dir",
            marker.display()
        );
        Ok(mount::bind(source, &self.0.join(VOLUMES).join(plugin.directory()).join(name))?)
    }

    /// Undoes the two. The directory stays while it has CSI volumes.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        let volumes = self.0.join(VOLUMES);
        for directory in Plugin::ALL.map(|plugin| volumes.join(plugin.directory())) {
            for mount_point in disk::entries(&directory)? {
                mount::unmount_all(&mount_point)?;
                remove_if_empty(&mount_point);
            }
            remove_if_empty(&directory);
        }
        remove_if_empty(&volumes);
        remove_if_empty(&self.0);
        Ok(())
    }
}

fn remove_if_empty(directory: &Path) {
    let _ = fs::remove_dir(directory);
}

pub(crate) fn boot_id() -> anyhow::Result<String> {
    Ok(fs::read_to_string(BOOT_ID).context(BOOT_ID)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_empty_dir_is_bound_where_another_kubelet_would_erase_it() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root { path: directory.path().to_owned(), ..Root::default() };
        fs::write(root.path.join(OTHER_KUBELET), "").unwrap();
        let error = root.pod("uid").bind(Plugin::EmptyDir, "cache", &root.path.join("absent")).unwrap_err();
        assert!(error.to_string().contains("another kubelet"), "{error}");
    }

    #[test]
    fn a_file_of_version_1_is_read() {
        let releases = concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases");
        let root = Root::load(releases.as_ref()).unwrap().unwrap();
        assert_eq!(
            (root.path.to_str(), root.created.len(), root.bound_in.is_some()),
            (Some(DEFAULT), 4, true)
        );
    }
}
