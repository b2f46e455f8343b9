//! The files in the state directory. Agents and supervisors of different versions share them, so names stay.
//!
//! ```text
//! runtime/parent.{lock,sock}          the supervisors' parent
//! runtime/watchdog.sock               the process that holds the watchdog device
//! runtime/self-test                   what the last successful self-test ran on
//! runtime/oci/                        a tmpfs
//! runtime/oci/UID.ID/                 the OCI runtime's own state
//! runtime/oci/UID.ID.json             what the bundle's config.json links to
//! sandboxes/UID/sandbox.json          boot id, cgroup and specification
//! sandboxes/UID/supervisor.sock
//! sandboxes/UID/netns                 a link to the supervisor's network namespace; earlier supervisors mount it
//! sandboxes/UID/userns                a link to the pod's user namespace, if it has one
//! sandboxes/UID/shm                   a mount point
//! sandboxes/UID/containers/ID/        the bundle: config.json, rootfs (a mount point), upper, work, volumes, status.json
//! ```

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use litek8s_volume::remove::{self, Mounts};
use rustix::io::Errno;
use rustix::mount::UnmountFlags;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::ContainerId;
use crate::error::{Context, Result, RuntimeError, missing_is_ok};

/// A node's state directory, by its canonical path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct StateDir(pub(crate) PathBuf);

impl StateDir {
    /// Creates the directories that are always there.
    pub(crate) fn create(path: &Path) -> Result<Self> {
        create_private_dir(path)?;
        let state = Self(path.canonicalize().at("resolve", path)?);
        create_private_dir(&state.oci())?;
        create_private_dir(&state.sandboxes())?;
        Ok(state)
    }

    pub(crate) fn runtime(&self) -> PathBuf {
        self.0.join("runtime")
    }

    pub(crate) fn parent_socket(&self) -> PathBuf {
        self.runtime().join("parent.sock")
    }

    pub(crate) fn parent_lock(&self) -> PathBuf {
        self.runtime().join("parent.lock")
    }

    pub(crate) fn watchdog_socket(&self) -> PathBuf {
        self.runtime().join("watchdog.sock")
    }

    pub(crate) fn self_test(&self) -> PathBuf {
        self.runtime().join("self-test")
    }

    /// One for all pods, because crun caches compiled seccomp filters in it.
    pub(crate) fn oci(&self) -> PathBuf {
        self.runtime().join("oci")
    }

    pub(crate) fn sandboxes(&self) -> PathBuf {
        self.0.join("sandboxes")
    }

    pub(crate) fn sandbox(&self, uid: &str) -> SandboxDir {
        SandboxDir { state: self.clone(), uid: uid.to_owned() }
    }

    /// The root of our cgroups where systemd delegated none. Agents with different state directories get different ones.
    pub(crate) fn default_cgroup(&self) -> String {
        format!("/litek8s-{:016x}", stable_hash(self.0.as_os_str().as_encoded_bytes()))
    }
}

/// FNV-1a, since the standard library's hash may change with the compiler.
pub(crate) fn stable_hash(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// The directory of a sandbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SandboxDir {
    pub(crate) state: StateDir,
    pub(crate) uid: String,
}

impl SandboxDir {
    pub(crate) fn path(&self) -> PathBuf {
        self.state.sandboxes().join(&self.uid)
    }

    pub(crate) fn record(&self) -> PathBuf {
        self.path().join("sandbox.json")
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.path().join("supervisor.sock")
    }

    pub(crate) fn netns(&self) -> PathBuf {
        self.path().join("netns")
    }

    pub(crate) fn userns(&self) -> PathBuf {
        self.path().join("userns")
    }

    /// A mount point that the root of its user namespace can reach, and so outside of the state directory.
    pub(crate) fn staging(&self) -> PathBuf {
        format!("/run/litek8s-pod-{}", self.uid).into()
    }

    pub(crate) fn shm(&self) -> PathBuf {
        self.path().join("shm")
    }

    /// Where the program is mounted while the pause process starts.
    pub(crate) fn pause(&self) -> PathBuf {
        self.path().join("pause")
    }

    pub(crate) fn containers(&self) -> PathBuf {
        self.path().join("containers")
    }

    pub(crate) fn bundle(&self, id: &ContainerId) -> PathBuf {
        self.containers().join(id.as_str())
    }

    pub(crate) fn config(&self, id: &ContainerId) -> PathBuf {
        self.bundle(id).join("config.json")
    }

    pub(crate) fn config_in_memory(&self, id: &ContainerId) -> PathBuf {
        self.state.oci().join(format!("{}.json", self.oci_name(id)))
    }

    pub(crate) fn rootfs(&self, id: &ContainerId) -> PathBuf {
        self.bundle(id).join("rootfs")
    }

    /// Where idmapped layers are mounted until the overlay is.
    pub(crate) fn mapped_layers(&self, id: &ContainerId) -> PathBuf {
        self.bundle(id).join("layers")
    }

    pub(crate) fn anonymous_volumes(&self, id: &ContainerId) -> PathBuf {
        self.bundle(id).join("volumes")
    }

    pub(crate) fn container_record(&self, id: &ContainerId) -> PathBuf {
        self.bundle(id).join("status.json")
    }

    /// The container's name for the OCI runtime.
    pub(crate) fn oci_name(&self, id: &ContainerId) -> String {
        format!("{}.{id}", self.uid)
    }
}

/// The names in a directory, in order; none if it is missing.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.at("list", dir)?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.at("list", dir)?.file_name().into_string());
    }
    names.sort_unstable();
    Ok(names)
}

pub(crate) fn create_private_dir(path: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).at("create", path)
}

/// Replaces a file so that readers see all of it or nothing. It is not synced: nothing here outlasts a boot.
pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> Result<()> {
    let temporary = path.with_extension("tmp");
    let write = || {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(&serde_json::to_vec(value)?)?;
        fs::rename(&temporary, path)
    };
    write().at("write", path)
}

/// `None` if the file is missing, or torn as after a power cut.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match fs::read(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        bytes => Ok(serde_json::from_slice(&bytes.at("read", path)?).ok()),
    }
}

/// Detaches everything that is mounted at `path`, and removes the empty directory or the file. It never descends, so
/// that no mounted volume can lose data.
pub(crate) fn remove_mount_point(path: &Path) -> Result<()> {
    loop {
        match rustix::mount::unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(()),
            Err(Errno::INVAL) => break,
            Err(error) => return Err(error).at("unmount", path),
        }
    }
    missing_is_ok(if path.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }).at("remove", path)
}

/// Removes a directory without mounts, however deep a container has made it. `fs::remove_dir_all` takes a stack frame and
/// a descriptor for each level, and enters mounts.
pub(crate) fn remove_tree(path: &Path) -> Result<()> {
    remove::tree(path, Mounts::Refuse).map_err(|error| RuntimeError::Failed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_deeper_than_the_stack_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, above) = (dir.path().join("tree"), dir.path().join("above"));
        fs::create_dir(&tree).unwrap();
        // It grows at the top, so that no path is long.
        for _ in 0..2000 {
            fs::create_dir(&above).unwrap();
            fs::rename(&tree, above.join("d")).unwrap();
            fs::rename(&above, &tree).unwrap();
        }
        let remover = std::thread::Builder::new().stack_size(128 << 10).spawn(move || remove_tree(&tree));
        remover.unwrap().join().unwrap().unwrap();
        assert!(names(dir.path()).unwrap().is_empty());
    }
}
