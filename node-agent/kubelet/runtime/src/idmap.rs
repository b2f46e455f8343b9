//! Idmapped mounts (mount_setattr(2)): a file that the disk has as user N belongs to user N of a pod's user namespace.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::error::{Context, Result, RuntimeError};

/// The option of a bind mount in `config.json` that asks for it, as in version 1.2 of the OCI runtime specification.
pub(crate) const OPTION: &str = "idmap";

/// A bind mount of `source` and the mounts below it, which is attached nowhere yet.
pub(crate) fn clone_tree(source: &Path) -> Result<OwnedFd> {
    let flags =
        OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    open_tree(CWD, source, flags).at("bind", source)
}

/// Maps the topmost mount of `tree`, which the error calls `name`.
pub(crate) fn apply(tree: &OwnedFd, user_namespace: BorrowedFd<'_>, name: &str) -> Result<()> {
    let userns_fd = user_namespace.as_raw_fd().cast_unsigned().into();
    let attributes =
        libc::mount_attr { attr_set: libc::MOUNT_ATTR_IDMAP, attr_clr: 0, propagation: 0, userns_fd };
    match set_attributes(tree, &attributes) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ENOSYS)) => {
            Err(RuntimeError::Invalid(format!(
                "hostUsers: false needs idmapped mounts, and the kernel has none for {name}: \
                 use Linux 6.3 or later with ext4, XFS, Btrfs or tmpfs, or remove hostUsers"
            )))
        }
        result => result.context(&format!("map the owners of {name}")),
    }
}

/// Sets flags such as `MOUNT_ATTR_NOEXEC` on the topmost mount of `tree`.
pub(crate) fn restrict(tree: &OwnedFd, flags: u64) -> io::Result<()> {
    set_attributes(tree, &libc::mount_attr { attr_set: flags, attr_clr: 0, propagation: 0, userns_fd: 0 })
}

pub(crate) fn attach(tree: &OwnedFd, target: &Path) -> Result<()> {
    move_mount(tree, "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH).at("attach a mount at", target)
}

#[expect(unsafe_code, reason = "neither rustix nor nix wraps mount_setattr")]
fn set_attributes(tree: &OwnedFd, attributes: &libc::mount_attr) -> io::Result<()> {
    let (pointer, size) = (std::ptr::from_ref(attributes), size_of_val(attributes));
    // SAFETY: the kernel only reads the empty string and `size` bytes at `pointer`, and both outlive the call.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            pointer,
            size,
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
