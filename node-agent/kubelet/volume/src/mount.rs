//! The mounts of a pod's directory. Each function leaves a mount that is already there alone, so an agent that has
//! restarted can call it again under running containers.

use std::ffi::CString;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive, mount_change,
};

use crate::directory;
use crate::error::{Context, DiskError};
use crate::fs_group::FsGroup;
use crate::mount_table::mount_of;
use crate::walk::{open_child, open_directory, open_parent, proc_path};

/// Whether something is mounted at `path`. It does not ask that file system, whose server may be away.
pub fn is_mount_point(path: &Path) -> Result<bool, DiskError> {
    let check = || match open_parent(path) {
        Ok((parent, name)) => match open_child(parent.as_fd(), &name, OFlags::PATH) {
            Ok(_) | Err(Errno::NOENT) => Ok(false),
            Err(Errno::XDEV) => Ok(true),
            Err(errno) => Err(errno.into()),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    };
    check().context("look at", path)
}

/// Mounts a tmpfs of at most `size` bytes at `path`; without a size, of half the machine's memory.
pub fn tmpfs(path: &Path, size: Option<u64>, mode: u32, group: Option<FsGroup>) -> Result<(), DiskError> {
    if is_mount_point(path)? {
        return Ok(());
    }
    directory::private(path)?;
    let options = memory_options(size, mode, group);
    // `noswap` keeps secrets off the disk. Linux knows it since 6.4.
    mount_with("tmpfs", path, MountFlags::empty(), format!("{options},noswap"))
        .or_else(|_| mount_with("tmpfs", path, MountFlags::empty(), options))
        .context("mount a tmpfs at", path)
}

/// Mounts a hugetlbfs with pages of `page_size` bytes, and of at most `size` bytes, at `path`.
pub fn hugetlbfs(
    path: &Path,
    page_size: u64,
    size: Option<u64>,
    mode: u32,
    group: Option<FsGroup>,
) -> Result<(), DiskError> {
    if is_mount_point(path)? {
        return Ok(());
    }
    directory::private(path)?;
    let options = format!("{},pagesize={page_size}", memory_options(size, mode, group));
    mount_with("hugetlbfs", path, MountFlags::empty(), options).context("mount a hugetlbfs at", path)
}

fn memory_options(size: Option<u64>, mode: u32, group: Option<FsGroup>) -> String {
    let mut options = match group {
        Some(group) => format!("mode={:o},gid={}", group.directory_mode(mode), group.gid),
        None => format!("mode={mode:o}"),
    };
    // A size of 0 is no limit.
    if let Some(size) = size.filter(|&size| size > 0) {
        options += &format!(",size={size}");
    }
    options
}

/// Mounts the unpacked layers of an image, lowest first, read-only at `path`.
pub fn image(path: &Path, layers: &[PathBuf]) -> Result<(), DiskError> {
    overlay(path, layers, "")
}

/// [`image`], for layers that were unpacked in a user namespace, where overlayfs keeps its marks in `user.*` attributes.
pub fn image_in_user_namespace(path: &Path, layers: &[PathBuf]) -> Result<(), DiskError> {
    overlay(path, layers, ",userxattr")
}

fn overlay(path: &Path, layers: &[PathBuf], options: &str) -> Result<(), DiskError> {
    if is_mount_point(path)? {
        return Ok(());
    }
    directory::volume(path, 0o755, None)?;
    if layers.is_empty() {
        return Ok(());
    }
    // An overlay without an upper directory needs two lower ones, so the empty mount point is the lowest.
    let lower = layers.iter().rev().map(PathBuf::as_path).chain([path]);
    let lower = lower.map(|layer| open_directory(layer).context("open", layer));
    let lower = lower.collect::<Result<Vec<_>, _>>()?;
    // Mount options end at 4 KiB. A descriptor's name is short, and has no character that needs escaping.
    let names: Vec<_> = lower.iter().map(|fd| proc_path(fd.as_fd()).display().to_string()).collect();
    let flags = MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSUID;
    mount_with("overlay", path, flags, format!("lowerdir={}{options}", names.join(":")))
        .context("mount an image at", path)
}

/// Mounts the directory `source` at `path` too.
pub fn bind(source: &Path, path: &Path) -> Result<(), DiskError> {
    if is_mount_point(path)? {
        return Ok(());
    }
    directory::private(path)?;
    mount_bind(source, path).context("bind a volume at", path)
}

/// Unmounts whatever is mounted at `path`. The mount point stays.
pub fn unmount_all(path: &Path) -> Result<(), DiskError> {
    while is_mount_point(path)? {
        unmount(path).context("unmount", path)?;
    }
    Ok(())
}

/// Lets mounts below the directory `path` propagate to and from containers (mount_namespaces(7)). Returns whether it had
/// to become a mount point for that: the mount that holds it is not ours to change.
pub fn make_shared(path: &Path) -> Result<bool, DiskError> {
    let path = &path.canonicalize().context("resolve", path)?;
    if is_shared(path).context("read the propagation of", path)? {
        return Ok(false);
    }
    let binds = !is_mount_point(path)?;
    if binds {
        mount_bind_recursive(path, path).context("bind", path)?;
    }
    mount_change(path, MountPropagationFlags::SHARED).context("share", path)?;
    Ok(binds)
}

fn is_shared(path: &Path) -> io::Result<bool> {
    match mount_of(path) {
        // The table leaves out the mount that holds the root of a chroot.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => Ok(found?.is_shared),
    }
}

fn mount_with(file_system: &str, path: &Path, flags: MountFlags, options: String) -> io::Result<()> {
    Ok(mount(file_system, path, file_system, flags, CString::new(options)?.as_c_str())?)
}

/// Removes the topmost mount at `path`, and all mounts below it.
pub(crate) fn unmount(path: &Path) -> io::Result<()> {
    match rustix::mount::unmount(path, UnmountFlags::NOFOLLOW) {
        Err(Errno::BUSY) => {
            // A bind mount is a peer of its source: detaching the mounts below it would unmount the host's too.
            mount_change(path, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
            Ok(rustix::mount::unmount(path, UnmountFlags::NOFOLLOW | UnmountFlags::DETACH)?)
        }
        result => Ok(result?),
    }
}
