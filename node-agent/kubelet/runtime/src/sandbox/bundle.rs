//! A container's bundle: its root file system, an overlay of the image's layers, and its `config.json`.

use std::collections::HashSet;
use std::ffi::CString;
use std::fs::{self, Permissions};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::MountFlags;

use super::user_namespace::map_layers;
use crate::error::{Context, Result, RuntimeError, missing_is_ok};
use crate::layout::{SandboxDir, create_private_dir, remove_mount_point, remove_tree};
use crate::oci::UserNamespace;
use crate::{ContainerId, DiskUsage};

/// So many names of descriptors fit in the 4 KiB of mount options. Docker builds at most 127 layers.
const MAX_LAYERS: usize = 160;

pub(super) fn create(
    dir: &SandboxDir,
    id: &ContainerId,
    layers: &[PathBuf],
    user_namespace: Option<&UserNamespace>,
) -> Result<()> {
    let bundle = dir.bundle(id);
    let (rootfs, upper, work) = (dir.rootfs(id), bundle.join("upper"), bundle.join("work"));
    [&rootfs, &upper, &work].into_iter().try_for_each(|dir| create_private_dir(dir))?;
    // This is the mode of the container's `/`.
    fs::set_permissions(&upper, Permissions::from_mode(0o755)).at("set the mode of", &upper)?;

    // Topmost first. The kernel refuses a directory twice, and only its upper occurrence has any effect.
    let mut seen = HashSet::new();
    let mut lower: Vec<&PathBuf> = layers.iter().rev().filter(|layer| seen.insert(*layer)).collect();
    if lower.len() > MAX_LAYERS {
        return Err(RuntimeError::Invalid(format!(
            "the image has {} layers, and the limit is {MAX_LAYERS}",
            lower.len()
        )));
    }
    let empty = bundle.join("empty");
    if lower.is_empty() {
        create_private_dir(&empty)?;
        lower.push(&empty);
    }
    let Some(namespace) = user_namespace else {
        let lower = lower.iter().map(|path| open(path)).collect::<Result<Vec<_>>>()?;
        return mount_overlay(&lower, &upper, &work, &rootfs);
    };
    let (root, mapped) = (Some(namespace.range.first), dir.mapped_layers(id));
    chown(&upper, root, root).at("set the owner of", &upper)?;
    mount_overlay(&map_layers(&lower, namespace, &mapped)?, &upper, &work, &rootfs)?;
    remove_mount_point(&mapped)
}

fn open(path: &Path) -> Result<OwnedFd> {
    rustix::fs::open(path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).at("open", path)
}

/// Directories are named by descriptors, so that neither the length of their paths nor a comma in them matters.
fn mount_overlay(lower: &[OwnedFd], upper: &Path, work: &Path, target: &Path) -> Result<()> {
    let name = |fd: &OwnedFd| format!("/proc/self/fd/{}", fd.as_raw_fd());
    let (upper, work) = (open(upper)?, open(work)?);
    let names: Vec<String> = lower.iter().map(name).collect();
    let mut options =
        format!("lowerdir={},upperdir={},workdir={},index=off", names.join(":"), name(&upper), name(&work));
    if crate::unprivileged::applies() {
        // Otherwise overlayfs could neither read nor write its marks of replaced directories.
        options.push_str(",userxattr");
    }
    let mount = |more: &str| {
        let options = CString::new(format!("{options}{more}")).map_err(|_| Errno::INVAL)?;
        rustix::mount::mount("overlay", target, "overlay", MountFlags::empty(), options.as_c_str())
    };
    // `volatile` (Linux 5.10) spares the unmount a sync of the whole file system. An upper layer is never mounted twice.
    match mount(",volatile").or_else(|error| if error == Errno::INVAL { mount("") } else { Err(error) }) {
        Err(Errno::NODEV) => Err(RuntimeError::Invalid(
            "the kernel has no overlay file system: run `modprobe overlay`".to_owned(),
        )),
        Err(Errno::INVAL) => Err(RuntimeError::Invalid(format!(
            "the kernel refused an overlay at {}: put the state directory on ext4, XFS or Btrfs, not on overlayfs or NFS",
            target.display()
        ))),
        result => result.at("mount an overlay at", target),
    }
}

/// Removes a bundle whose processes are gone, and the OCI runtime's state of it. That is all its `delete` would do.
pub(super) fn remove(dir: &SandboxDir, id: &ContainerId) -> Result<()> {
    let (bundle, state) = (dir.bundle(id), dir.state.oci().join(dir.oci_name(id)));
    remove_mount_point(&dir.rootfs(id))?;
    remove_mount_point(&dir.mapped_layers(id))?;
    remove_tree(&state)?;
    let config = dir.config_in_memory(id);
    missing_is_ok(fs::remove_file(&config)).at("remove", &config)?;
    remove_tree(&bundle)
}

/// The size of the writable layer and the anonymous volumes, as `du` counts it. Blocks.
pub(super) fn writable_layer(dir: &SandboxDir, id: &ContainerId) -> Result<DiskUsage> {
    let upper = dir.bundle(id).join("upper");
    fs::metadata(&upper).at("read", &upper)?;
    let (mut usage, mut linked, mut pending) =
        (DiskUsage::default(), HashSet::new(), vec![upper, dir.anonymous_volumes(id)]);
    while let Some(dir) = pending.pop() {
        // The container adds and removes files meanwhile.
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                pending.push(entry.path());
            } else if metadata.nlink() > 1 && !linked.insert(metadata.ino()) {
                continue;
            }
            usage.bytes += metadata.blocks() * 512;
            usage.inodes += 1;
        }
    }
    Ok(usage)
}
