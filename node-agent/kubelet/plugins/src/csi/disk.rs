//! The directories around a driver's mounts, and the check of what a driver has really done. Nothing is removed
//! recursively. Everything but [`blocking`] blocks.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, symlink};
use std::path::Path;

use litek8s_volume::mount;

use crate::csi::names::Root;
use crate::csi::record::{Mount, State};
use crate::csi::request::Request;
use crate::csi::volume_data;

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|error| Err(error.into())).map_err(|error| error.to_string())
}

fn is_mount_point(path: &Path) -> io::Result<bool> {
    mount::is_mount_point(path).map_err(io::Error::other)
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

fn create(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o750).create(path).map_err(|error| at(path, &error))
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Makes a staging directory, or the parent of the request's target: the target itself is the driver's to make.
pub(crate) fn prepare(path: &Path, request: &Request, node: &str) -> io::Result<()> {
    create(parent(path))?;
    if path != request.target && !is_mount_point(path)? {
        create(path)?;
    }
    if request.block { Ok(()) } else { volume_data::write(path, request, node) }
}

/// The state of `path` after a call that has succeeded.
pub(crate) fn state(path: &Path) -> io::Result<State> {
    Ok(if is_mount_point(path)? { State::Mounted } else { State::Provided })
}

/// Whether `target` shows the very directory that the node made for staging, with nothing on it or in it.
pub(crate) fn shows_empty_staging(target: &Path, staging: &Path) -> io::Result<bool> {
    if is_mount_point(staging)? || !staging.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
        return Ok(false);
    }
    let staging = staging.symlink_metadata()?;
    Ok(target.metadata().is_ok_and(|target| (target.dev(), target.ino()) == (staging.dev(), staging.ino())))
}

/// Checks the target after `NodePublishVolume` has succeeded, and links a device into its pod's directory.
pub(crate) fn accept_target(root: &Root, request: &Request, staging: Option<&Path>) -> io::Result<State> {
    let (target, state) = (&request.target, state(&request.target)?);
    let missing = |what: &str| {
        io::Error::other(format!(
            "the driver reported success, but {} is not {what}; its container must mount {} with mountPropagation: Bidirectional",
            target.display(),
            root.0.display()
        ))
    };
    if request.block {
        if !target.metadata().is_ok_and(|file| file.file_type().is_block_device()) {
            return Err(missing("a block device"));
        }
        let link = root.device_link(&request.pod_uid, &request.name);
        create(parent(&link))?;
        if !link.is_symlink() {
            symlink(target, &link).map_err(|error| at(&link, &error))?;
        }
    } else if state == State::Provided && request.inline {
        // As containerd does. Nothing that is meant to last is written there.
        create(target)?;
    } else if state == State::Provided {
        let is_staged_by_mount = staging.map_or(Ok(false), is_mount_point)?;
        if !target.exists() || (is_staged_by_mount && !target.is_symlink()) {
            return Err(missing("mounted"));
        }
    }
    Ok(state)
}

/// Removes what [`prepare`] and [`accept_target`] made. It fails while something is mounted at `path` or directly in it,
/// where some drivers stage.
pub(crate) fn remove(root: &Root, path: &Path, mount: &Mount) -> io::Result<()> {
    let check = |path: &Path| match is_mount_point(path)? {
        true => Err(io::Error::other(format!("the driver has left a mount at {}", path.display()))),
        false => Ok(()),
    };
    check(path)?;
    let removed = match path.symlink_metadata() {
        Ok(file) if file.is_dir() => {
            for entry in path.read_dir()? {
                let inner = entry?.path();
                check(&inner)?;
                let _ = fs::remove_dir(inner);
            }
            fs::remove_dir(path)
        }
        Ok(file) if file.is_file() && file.len() > 0 => Err(ErrorKind::DirectoryNotEmpty.into()),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {
            tracing::warn!(path = %path.display(), "failed to remove an unmounted path that holds data, leaving it");
            return Ok(());
        }
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(at(path, &error)),
        Ok(()) | Err(_) => {}
    }
    let file = match (mount.block, &mount.pod_uid) {
        (false, _) => path.with_file_name(volume_data::FILE),
        (true, Some(pod_uid)) => root.device_link(pod_uid, &mount.name),
        // All block volumes are staged in the same parent.
        (true, None) => return Ok(()),
    };
    let _ = fs::remove_file(file);
    let _ = fs::remove_dir(parent(path));
    Ok(())
}

/// Removes those of a pod's directories that are empty.
pub(crate) fn prune_pod(root: &Root, pod_uid: &str) {
    for directory in root.pod_directories(pod_uid) {
        let _ = fs::remove_dir(directory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_a_driver_has_left_stay_and_all_else_goes() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        let target = root.target("uid", "pv", false);
        let mount =
            Mount { pod_uid: Some("uid".into()), name: "pv".into(), block: false, state: State::Uncertain };
        create(&target).unwrap();
        fs::write(target.with_file_name(volume_data::FILE), "{}").unwrap();
        fs::write(target.join("rows"), "data").unwrap();
        let clean = || {
            remove(&root, &target, &mount).unwrap();
            prune_pod(&root, "uid");
        };
        clean();
        fs::remove_file(target.join("rows")).expect("the file is still there");
        for _ in 0..2 {
            clean();
            assert_eq!(root.0.join("pods").read_dir().unwrap().count(), 0);
        }
    }
}
