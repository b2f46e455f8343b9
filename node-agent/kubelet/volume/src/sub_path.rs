//! Paths inside a volume that a container may have changed.
//!
//! A runtime that was given `VOLUME/SUBPATH` would follow a link that a container put there, and mount any file of the
//! host (CVE-2017-1002101, CVE-2021-25741). So the path is opened here, and the *descriptor* is mounted at a place that
//! no container can reach. The runtime gets that place.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, chmod, fstat, mkdirat, openat2};
use rustix::io::Errno;
use rustix::mount::mount_bind;

use crate::directory;
use crate::error::{Context, DiskError};
use crate::remove::{self, Mounts};
use crate::walk::{is_directory, open_directory, proc_path};

/// Checks that `path` is relative and has no `..`.
pub fn validate(path: &str) -> Result<(), DiskError> {
    let rule = if path.starts_with('/') {
        "must not be an absolute path"
    } else if Path::new(path).components().any(|component| component == Component::ParentDir) {
        "must not contain '..'"
    } else {
        return Ok(());
    };
    Err(DiskError::InvalidPath { path: path.to_owned(), rule })
}

/// Mounts `sub_path` of `volume` at `target`, in place of what was there. Missing components become directories with
/// the volume's mode.
pub fn bind(volume: &Path, sub_path: &str, target: &Path) -> Result<(), DiskError> {
    let source = open_or_create(volume, sub_path)?;
    remove::tree(target, Mounts::Unmount)?;
    if is_directory(&fstat(&source).context("look at", volume)?) {
        directory::private(target)?;
    } else {
        directory::write_file(target, b"", 0o600)?;
    }
    mount_bind(proc_path(source.as_fd()), target).context("mount a subPath at", target)
}

/// Reads the regular file `sub_path` of `volume`, if it is there. One of over `limit` bytes is an error.
pub fn read(volume: &Path, sub_path: &str, limit: u64) -> Result<Option<Vec<u8>>, DiskError> {
    let (fd, missing) = open_existing(volume, sub_path)?;
    if missing.components().next().is_some() {
        return Ok(None);
    }
    let read = || {
        // Opening a FIFO would wait for ever, and a device is the host's.
        if FileType::from_raw_mode(fstat(&fd)?.st_mode) != FileType::RegularFile {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut content = Vec::new();
        File::open(proc_path(fd.as_fd()))?.take(limit + 1).read_to_end(&mut content)?;
        if content.len() as u64 > limit {
            return Err(io::Error::other(format!("it is larger than {limit} bytes")));
        }
        Ok(Some(content))
    };
    read().context("read", &volume.join(sub_path))
}

/// Makes a place in `volume` for another mount. A runtime cannot, once it has mounted the volume read-only.
/// The place for a file is an empty one without permissions.
pub fn create_mount_point(volume: &Path, sub_path: &str, for_directory: bool) -> Result<(), DiskError> {
    let path = Path::new(sub_path);
    let (Some(parent), Some(name), false) = (path.parent(), path.file_name(), for_directory) else {
        return open_or_create(volume, sub_path).map(drop);
    };
    let parent = open_or_create(volume, &parent.to_string_lossy())?;
    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    match openat2(parent, name, flags, Mode::empty(), ResolveFlags::BENEATH) {
        Ok(_) | Err(Errno::EXIST) => Ok(()),
        Err(errno) => Err(errno).context("create", &volume.join(sub_path)),
    }
}

fn open_or_create(volume: &Path, sub_path: &str) -> Result<OwnedFd, DiskError> {
    let (existing, missing) = open_existing(volume, sub_path)?;
    let mode = Mode::from_raw_mode(rustix::fs::stat(volume).context("look at", volume)?.st_mode);
    let create = |parent: OwnedFd, name: Component<'_>| {
        let created = match mkdirat(&parent, name.as_os_str(), mode) {
            Err(Errno::EXIST) => false,
            result => result.map(|()| true)?,
        };
        let child = open_without_links(&parent, name.as_ref(), OFlags::DIRECTORY)?;
        if created {
            chmod(proc_path(child.as_fd()), mode)?;
        }
        Ok::<_, Errno>(child)
    };
    missing.components().try_fold(existing, create).context("create", &volume.join(sub_path))
}

/// Opens the longest part of `sub_path` that exists, and returns the rest with it.
///
/// Links are resolved by name first, since those of a `hostPath` may be absolute. That result is only a proposal: it is
/// opened from the volume's root with all links forbidden.
fn open_existing(volume: &Path, sub_path: &str) -> Result<(OwnedFd, PathBuf), DiskError> {
    validate(sub_path)?;
    let root = fs::canonicalize(volume).context("resolve", volume)?;
    let full = root.join(sub_path);
    let existing = full.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(&root);
    let resolved = fs::canonicalize(existing).context("resolve", existing)?;
    let (Ok(inside), Ok(missing)) = (resolved.strip_prefix(&root), full.strip_prefix(existing)) else {
        return Err(DiskError::OutsideVolume(sub_path.to_owned()));
    };
    let root = open_directory(&root).context("open", volume)?;
    let fd =
        open_without_links(&root, &Path::new(".").join(inside), OFlags::empty()).context("open", &full)?;
    Ok((fd, missing.to_owned()))
}

fn open_without_links(parent: &OwnedFd, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    openat2(parent, path, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)
}
