//! Removes a node's CSI mounts without calling their drivers, for a node whose agent has exited. No data is deleted.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use litek8s_volume::mount::unmount_all;

use crate::csi::names::Root;
use crate::csi::record::Mount;
use crate::csi::store::Store;
use crate::csi::{disk, volume_data};

/// Whether any volume may be mounted on the node with this state directory. Blocks.
pub fn has_volumes(state_dir: &Path) -> bool {
    let (records, damaged) = Store::new(state_dir).load();
    !records.is_empty() || !damaged.is_empty()
}

/// The UIDs of the pods for which a volume may be mounted. Blocks.
pub fn pods_with_volumes(state_dir: &Path) -> BTreeSet<String> {
    let (records, _) = Store::new(state_dir).load();
    records.into_iter().flat_map(|record| record.mounts).filter_map(|(_, mount)| mount.pod_uid).collect()
}

/// The kubelet's root directory in which the recorded volumes may be mounted. Blocks.
pub fn root_of_volumes(state_dir: &Path) -> Option<PathBuf> {
    let (records, _) = Store::new(state_dir).load();
    let (path, mount) = records.iter().flat_map(|record| &record.mounts).next()?;
    Some(Root::of(path, mount.block && mount.pod_uid.is_some())?.0)
}

/// Unmounts all recorded volumes, and removes their empty directories and the records. For `--cleanup`. Blocks.
///
/// # Errors
/// The first failure. The other volumes are unmounted all the same, and the records stay.
pub fn cleanup(root: &Path, state_dir: &Path) -> io::Result<()> {
    let (root, store) = (Root(root.to_owned()), Store::new(state_dir));
    let (mut records, damaged) = store.load();
    records.extend(volume_data::reconstruct(&root, &damaged));
    let mut mounts: Vec<_> = records.into_iter().flat_map(|record| record.mounts).collect();
    mounts.sort_by_key(|(_, mount)| mount.pod_uid.is_none());
    let results: Vec<_> = mounts.iter().map(|(path, mount)| remove(&root, path, mount)).collect();
    results.into_iter().collect::<io::Result<()>>()?;
    match std::fs::remove_dir_all(&store.directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn remove(root: &Root, path: &Path, mount: &Mount) -> io::Result<()> {
    unmount_all(path).map_err(io::Error::other)?;
    if !path.is_symlink() {
        for entry in path.read_dir().into_iter().flatten() {
            unmount_all(&entry?.path()).map_err(io::Error::other)?;
        }
    }
    disk::remove(root, path, mount)?;
    if let Some(pod_uid) = &mount.pod_uid {
        disk::prune_pod(root, pod_uid);
    }
    Ok(())
}
