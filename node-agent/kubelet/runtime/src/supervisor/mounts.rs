//! Keeps a pod's mounts in the host's mount table only while one of its containers starts.
//!
//! The OCI runtime reads that table, copies it and unmounts the copy for every container, so each entry slows the start of
//! all other pods. A container that runs has mounts of its own. What cannot be detached stays until the agent removes it.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, UnmountFlags, move_mount, open_tree, unmount};

use crate::ContainerId;
use crate::error::{Context, Result};
use crate::protocol::Setup;

/// The pod's `/dev/shm` while it is mounted nowhere on the host. Its files last as long as this descriptor.
#[derive(Default)]
pub(super) struct Shm(Option<OwnedFd>);

impl Shm {
    /// Mounts it where the configuration of a container expects it.
    pub(super) fn attach(&mut self, setup: &Setup) -> Result<()> {
        if let Some(tree) = &self.0 {
            let path = setup.dir.shm();
            move_mount(tree, "", CWD, &path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
                .at("mount the pod's shared memory at", &path)?;
            self.0 = None;
        }
        Ok(())
    }

    /// Needs Linux 5.2.
    pub(super) fn detach(&mut self, setup: &Setup) {
        if self.0.is_none() && !setup.spec.host_ipc {
            let path = setup.dir.shm();
            let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
            self.0 = open_tree(CWD, &path, flags).ok().filter(|_| detach(&path));
        }
    }
}

/// For a container that has started. The overlay then ends with its last process.
pub(super) fn detach_rootfs(setup: &Setup, id: &ContainerId) {
    detach(&setup.dir.rootfs(id));
}

fn detach(path: &Path) -> bool {
    unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok()
}
