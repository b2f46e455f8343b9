//! Keeps containers' configurations off the disk. Their variables and arguments have the values of Secrets.
//!
//! The OCI runtime's state directory is a tmpfs, because crun copies `config.json` into it. The bundle's own `config.json`
//! is a symbolic link to a file there.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use litek8s_volume::{DiskError, mount};
use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};
use rustix::mount::UnmountFlags;
use serde_json::Value;

use crate::ContainerId;
use crate::error::{Context, Result, RuntimeError, missing_is_ok};
use crate::layout::{SandboxDir, StateDir, write_json};

/// Mounts the tmpfs unless it is there. What an agent of 0.4.0 has left on the disk moves into it, because the OCI runtime
/// needs that state to run commands in the containers.
pub(crate) fn mount(state: &StateDir) -> Result<()> {
    let (oci, failed) = (state.oci(), |error: DiskError| RuntimeError::Failed(error.to_string()));
    let covered = File::open(&oci).at("open", &oci)?;
    if mount::is_mount_point(&oci).map_err(failed)? {
        if fstatfs(&covered).at("read", &oci)?.filesystem_type() == TMPFS_MAGIC {
            return Ok(());
        }
        // The bind mount that 0.4.0 made for an old crun.
        rustix::mount::unmount(&oci, UnmountFlags::DETACH).at("unmount", &oci)?;
    }
    mount::tmpfs(&oci, None, 0o700, None).map_err(failed)?;
    if let Err(error) = move_files(&PathBuf::from(format!("/proc/self/fd/{}/", covered.as_raw_fd())), &oci) {
        tracing::warn!(%error, "failed to move the OCI runtime's state into memory; exec may fail until a container restarts");
    }
    Ok(())
}

/// Empties `from`. It goes on after a failure, and returns the last one.
fn move_files(from: &Path, to: &Path) -> io::Result<()> {
    let move_entry = |entry: fs::DirEntry| {
        let (source, target, metadata) = (entry.path(), to.join(entry.file_name()), entry.metadata()?);
        if metadata.is_dir() {
            fs::create_dir_all(&target)?;
            fs::set_permissions(&target, metadata.permissions())?;
            move_files(&source, &target)?;
            return fs::remove_dir(source);
        }
        // A FIFO or socket serves only a container's start.
        if metadata.is_file() {
            fs::copy(&source, target)?;
        }
        fs::remove_file(source)
    };
    let mut result = Ok(());
    for entry in fs::read_dir(from)? {
        result = entry.and_then(move_entry).and(result);
    }
    result
}

/// Gives a new bundle its `config.json`.
pub(crate) fn write_config(dir: &SandboxDir, id: &ContainerId, config: &Value) -> Result<()> {
    let (link, file) = (dir.config(id), dir.config_in_memory(id));
    write_json(&file, config)?;
    symlink(file, &link).at("create", &link)
}

/// Moves a bundle's `config.json` into memory if it is a file. An agent of 0.4.0 has written one, and its supervisors
/// replace the link for a pod with a user namespace.
pub(crate) fn move_config(dir: &SandboxDir, id: &ContainerId) {
    let (path, file) = (dir.config(id), dir.config_in_memory(id));
    if !path.symlink_metadata().is_ok_and(|found| found.is_file()) {
        return;
    }
    let link = path.with_extension("tmp");
    let moved = fs::copy(&path, &file)
        .and_then(|_| missing_is_ok(fs::remove_file(&link)))
        .and_then(|()| symlink(&file, &link))
        .and_then(|()| fs::rename(&link, &path));
    if let Err(error) = moved {
        tracing::warn!(path = %path.display(), %error, "failed to move a container's environment into memory; it stays on the disk until the container ends");
    }
}
