//! What the host's mount table (proc_pid_mountinfo(5)) says about the sources of a container's mounts.

use std::path::{Component, Path, PathBuf};

use litek8s_daemon::mountinfo;
use rustix::mount::{MountPropagationFlags, mount_change};

use crate::error::{Context, Result, RuntimeError};
use crate::{Mount, Propagation};

/// The kernel would accept a mount that cannot propagate, and nothing would ever arrive.
pub(super) fn ensure_propagation(mount: &Mount) -> Result<()> {
    if mount.propagation == Propagation::None {
        return Ok(());
    }
    let (source, table) = (mount.source.canonicalize().at("resolve", &mount.source)?, read()?);
    let around = nearest(&table, &source);
    if around.is_some_and(|around| around.is_shared) {
        return Ok(());
    }
    // The root of a container is a slave. It passes on the mounts of the container's host, but the node's own mounts
    // only once it is shared too. That sends nothing back to the host.
    if mount.propagation == Propagation::HostToContainer
        && let Some(mountinfo::Mount { point, is_slave: true, .. }) = around
    {
        return mount_change(point, MountPropagationFlags::SHARED).at("share", point);
    }
    Err(RuntimeError::Invalid(format!(
        "mounts cannot propagate from {}, which is not on a shared mount: run `mount --make-rshared /` on the node",
        source.display()
    )))
}

/// A read-only mount for each one below a source that is recursively read-only: what `rro` does, for hosts without it.
pub(super) fn read_only_submounts(mounts: &[Mount]) -> Result<Vec<Mount>> {
    let mut submounts = Vec::new();
    for mount in mounts.iter().filter(|mount| mount.read_only && mount.recursive_read_only) {
        let (source, top) =
            (mount.source.canonicalize().at("resolve", &mount.source)?, normalize(&mount.destination));
        let nested = mounts.iter().map(|other| normalize(&other.destination));
        let nested: Vec<PathBuf> = nested.filter(|other| other.starts_with(&top) && *other != top).collect();
        for mountinfo::Mount { point, .. } in read()? {
            let Ok(destination) = point.strip_prefix(&source).map(|relative| top.join(relative)) else {
                continue;
            };
            // A later mount may hide it, and have nothing or a link at its path.
            let is_visible = || point.canonicalize().is_ok_and(|resolved| resolved == point);
            if point != source && !nested.iter().any(|other| destination.starts_with(other)) && is_visible() {
                submounts.push(Mount {
                    source: point,
                    destination: destination.display().to_string(),
                    ..mount.clone()
                });
            }
        }
    }
    Ok(submounts)
}

fn read() -> Result<Vec<mountinfo::Mount>> {
    std::fs::read("/proc/self/mountinfo").map(mountinfo::parse).context("read the mount table")
}

/// The mount that contains `path`.
fn nearest<'a>(table: &'a [mountinfo::Mount], path: &Path) -> Option<&'a mountinfo::Mount> {
    table
        .iter()
        .filter(|mount| path.starts_with(&mount.point))
        .max_by_key(|mount| mount.point.as_os_str().len())
}

/// An absolute path without `.` and `..`.
pub(super) fn normalize(destination: &str) -> PathBuf {
    let mut path = PathBuf::from("/");
    for component in Path::new(destination).components() {
        match component {
            Component::Normal(name) => path.push(name),
            Component::ParentDir => drop(path.pop()),
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_mount_decides_about_propagation() {
        let table =
            "1 0 8:1 / / rw shared:1 - ext4 /dev/a rw\n2 1 8:2 / /my\\040data rw - ext4 shared:x rw\n";
        let table = mountinfo::parse(table);
        let found = |path| nearest(&table, Path::new(path)).map(|mount| (mount.id, mount.is_shared));
        assert_eq!(found("/my database"), Some((1, true)));
        assert_eq!(found("/my data/x"), Some((2, false)));
    }
}
