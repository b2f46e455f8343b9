//! Prepares a mounted root file system in which nothing runs yet: mount points behind links, and anonymous volumes.
//!
//! The image is untrusted. Its links are resolved here, as after `chroot`, and the kernel never follows one.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsString;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};

use crate::error::{Context, Result, RuntimeError};
use crate::layout::SandboxDir;
use crate::{ContainerConfig, Mount};

/// As the kernel's `MAXSYMLINKS`.
const MAX_LINKS: usize = 40;
/// The most bytes of an extended attribute, and of the list of their names.
const MAX_XATTR: usize = 64 << 10;
/// Where the OCI runtime mounts the kernel's file systems.
const KERNEL_MOUNTS: [&str; 3] = ["dev", "proc", "sys"];

/// Returns the mounts of the anonymous volumes. Blocks.
pub(super) fn prepare(dir: &SandboxDir, container: &ContainerConfig) -> Result<Vec<Mount>> {
    let root = dir.rootfs(&container.spec.id);
    let mut covered: Vec<PathBuf> = KERNEL_MOUNTS.map(PathBuf::from).into();
    covered.extend(KERNEL_MOUNTS.iter().filter_map(|path| resolve(&root, path)));
    for mount in &container.spec.mounts {
        let Some(target) = resolve(&root, &mount.destination) else { continue };
        if target != Path::new(mount.destination.trim_start_matches('/')) {
            // The OCI runtime reports whatever fails here.
            let _ = create_behind_link(&root, mount, &target);
        }
        covered.push(target);
    }
    // Parents come first, and cover their children.
    let wanted: BTreeSet<PathBuf> =
        container.anonymous_volumes.iter().filter_map(|path| resolve(&root, path)).collect();
    let (volumes, mut mounts) = (dir.anonymous_volumes(&container.spec.id), Vec::new());
    for path in wanted {
        // Below a volume of the pod, it would take the data that is meant for that volume.
        if path.as_os_str().is_empty() || covered.iter().any(|mount| path.starts_with(mount)) {
            continue;
        }
        let (source, destination) = (volumes.join(mounts.len().to_string()), Path::new("/").join(&path));
        // The OCI configuration is text, and any other name may be a link to anywhere.
        let name = destination.to_str().ok_or_else(|| {
            RuntimeError::Invalid(format!(
                "a VOLUME of the image leads to {destination:?}, which is not UTF-8"
            ))
        })?;
        create_dirs(&root, &path)
            .and_then(|()| fs::create_dir_all(&volumes))
            .and_then(|()| copy(&root.join(&path), &source, &mut HashMap::new()))
            .at("copy the image's VOLUME", &destination)?;
        mounts.push(Mount { source, destination: name.to_owned(), ..Mount::default() });
        covered.push(path);
    }
    Ok(mounts)
}

/// Creates the directories for a mount whose destination leads to `target`. crun 1.8 makes none behind a dangling link.
fn create_behind_link(root: &Path, mount: &Mount, target: &Path) -> Option<()> {
    let (parent, name) = mount.destination.rsplit_once('/')?;
    let is_dangling = resolve(root, parent)?.join(name) != target && !root.join(target).exists();
    create_dirs(root, if is_dangling && mount.source.is_dir() { target } else { target.parent()? }).ok()
}

/// `path` relative to `root` and without links. It need not exist. `None` for a loop of links, or too long a path.
fn resolve(root: &Path, path: &str) -> Option<PathBuf> {
    use io::ErrorKind::{InvalidInput, NotADirectory, NotFound};
    let reversed = |path: &Path| path.iter().rev().map(OsString::from).collect::<Vec<_>>();
    let (mut resolved, mut pending, mut links) = (PathBuf::new(), reversed(Path::new(path)), 0);
    while let Some(name) = pending.pop() {
        if name == "/" {
            resolved.clear();
        } else if name == ".." {
            resolved.pop();
        } else if name != "." {
            match root.join(&resolved).join(&name).read_link() {
                Ok(target) if links < MAX_LINKS => {
                    links += 1;
                    pending.extend(reversed(&target));
                }
                Err(error) if matches!(error.kind(), InvalidInput | NotADirectory | NotFound) => {
                    resolved.push(name)
                }
                Ok(_) | Err(_) => return None,
            }
        }
    }
    Some(resolved)
}

/// Creates what is missing of a resolved path, whatever the umask. It belongs to the container's root, as `/` does.
fn create_dirs(root: &Path, path: &Path) -> io::Result<()> {
    let (mut dir, owner) = (root.to_owned(), root.metadata()?);
    for name in path {
        dir.push(name);
        match fs::create_dir(&dir) {
            Ok(()) => {
                lchown(&dir, Some(owner.uid()), Some(owner.gid()))?;
                fs::set_permissions(&dir, Permissions::from_mode(0o755))?;
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// As `cp --archive`. `linked` has the first copy of each inode with several names. An image is at most 128 folders deep.
fn copy(from: &Path, to: &Path, linked: &mut HashMap<(u64, u64), PathBuf>) -> io::Result<()> {
    let metadata = from.symlink_metadata()?;
    if !metadata.is_dir() && metadata.nlink() > 1 {
        let first = linked.entry((metadata.dev(), metadata.ino())).or_insert_with(|| to.to_owned());
        if first.as_path() != to {
            return fs::hard_link(first, to);
        }
    }
    if metadata.is_dir() {
        fs::create_dir(to)?;
        for entry in from.read_dir()? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name), linked)?;
        }
    } else if metadata.is_file() {
        fs::copy(from, to)?;
    } else if metadata.is_symlink() {
        symlink(from.read_link()?, to)?;
    } else {
        rustix::fs::mknodat(
            CWD,
            to,
            FileType::from_raw_mode(metadata.mode()),
            Mode::empty(),
            metadata.rdev(),
        )?;
    }
    copy_attributes(from, to, &metadata)
}

/// In this order, since a change of owner clears the set-user-ID bit and `security.capability`.
fn copy_attributes(from: &Path, to: &Path, metadata: &Metadata) -> io::Result<()> {
    lchown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    if !metadata.is_symlink() {
        fs::set_permissions(to, metadata.permissions())?;
    }
    let mut names = vec![0_u8; MAX_XATTR];
    let length = rustix::fs::llistxattr(from, &mut names[..])?;
    for name in
        names[..length].split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | b"security.selinux"))
    {
        let mut value = vec![0_u8; MAX_XATTR];
        let length = rustix::fs::lgetxattr(from, name, &mut value[..])?;
        rustix::fs::lsetxattr(to, name, &value[..length], XattrFlags::empty())?;
    }
    let time = Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, to, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}
