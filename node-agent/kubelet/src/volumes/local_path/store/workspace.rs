//! The place in which single files are unpacked before they are moved into a volume, and the files that they replace.
//!
//! | path in `FOLDER/.trash` | holds |
//! | --- | --- |
//! | `VOLUME.restoring` | the files on their way. It is erased if the agent dies |
//! | `NANOSECONDS/replaced-NANOSECONDS_NAMESPACE_CLAIM` | the replaced files. They expire like a deleted volume, but are none |

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use k8s_openapi::jiff::Timestamp;
use litek8s_daemon::files;
use litek8s_protocol::local_path;
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::usage::Usage;

use super::incoming::{Lock, check_lack};
use super::restored::SUFFIX;
use super::{Store, folder_of, trash};

const REPLACED_PREFIX: &str = "replaced-";

/// Dropping it removes the unpacked files.
pub(crate) struct Workspace {
    _lock: Lock,
    folder: PathBuf,
    staging: PathBuf,
    /// Whether the node empties the trash of `folder`. It does not for the parent of an imported directory.
    pub(crate) has_trash: bool,
}

/// The directory for the files that one restore replaces.
pub(crate) struct Replaced {
    /// Its name as a restore point.
    pub(crate) entry: PathBuf,
    pub(crate) location: PathBuf,
}

impl Store {
    /// A workspace on the file system of a volume's `directory`, or without one in the folder for new volumes.
    pub(crate) fn workspace(&self, volume: &str, directory: Option<&Path>) -> anyhow::Result<Workspace> {
        let name = format!("{volume}{SUFFIX}");
        let lock = self.lock(&name).ok().context("another restore of the volume is running")?;
        let own = self.folders();
        let folder = match directory {
            None => self.folder.clone(),
            Some(directory) => {
                let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
                let is_above =
                    |it: &&PathBuf| it.canonicalize().is_ok_and(|it| folder_of(directory).starts_with(it));
                let folder = own.iter().rfind(is_above).map_or(folder_of(directory), PathBuf::as_path);
                // A file cannot be renamed from one file system to another.
                (device(folder) == device(directory)).then(|| folder.to_owned()).with_context(|| {
                    format!(
                        "{} is a mount point, so its disk has no place for unpacking files outside of the volume: \
                         download the files with --to, and copy them with `kubectl cp`",
                        directory.display()
                    )
                })?
            }
        };
        let staging = trash::directory(&folder).join(name);
        Ok(Workspace { _lock: lock, has_trash: own.contains(&folder), folder, staging })
    }
}

impl Workspace {
    /// Fails with [`io::ErrorKind::StorageFull`] if the disk lacks room. No trash is erased to make some.
    pub(crate) fn check_room(&self, needed: Usage) -> io::Result<()> {
        check_lack(&self.folder, needed, Usage::default())
    }

    /// An empty, private directory. Each call removes what the last one has returned.
    pub(crate) fn staging(&self) -> io::Result<&Path> {
        remove::tree(&self.staging, Mounts::Refuse).map_err(io::Error::other)?;
        files::private_directory(&self.staging)?;
        Ok(&self.staging)
    }

    /// Chooses the directory for the replaced files of the claim `NAMESPACE/NAME`. It is not created yet.
    pub(crate) fn replaced(&self, claim: &str) -> Replaced {
        let (now, (namespace, name)) =
            (Timestamp::now().as_nanosecond(), claim.split_once('/').unwrap_or_default());
        let folder = self.folder.to_string_lossy();
        let entry =
            PathBuf::from(local_path::entry(&folder, &format!("{REPLACED_PREFIX}{now}"), namespace, name));
        let slot = trash::directory(&self.folder).join(now.to_string());
        Replaced { location: slot.join(entry.file_name().unwrap_or_default()), entry }
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        if let Err(error) = remove::tree(&self.staging, Mounts::Refuse) {
            tracing::warn!(%error, "failed to remove a restore's temporary files, so they still use disk space");
        }
        if !self.has_trash {
            // Succeeds only if it is empty.
            fs::remove_dir(trash::directory(&self.folder)).ok();
        }
    }
}

impl Drop for Replaced {
    /// Removes the directory if it is empty.
    fn drop(&mut self) {
        fs::remove_dir(&self.location).and_then(|()| fs::remove_dir(folder_of(&self.location))).ok();
    }
}

/// The claim `NAMESPACE/NAME`, if `entry` is that of its replaced files.
pub(super) fn replaced_in(entry: &Path) -> Option<String> {
    let (_, claim) = entry.file_name()?.to_str()?.strip_prefix(REPLACED_PREFIX)?.split_once('_')?;
    Some(claim.replacen('_', "/", 1))
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn replaced_files_are_a_restore_point_that_expires_and_never_a_volume() {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), None);
        let entry = store.folder.join("pvc-1_ns_data");
        store.open("pvc-1", &entry, true).unwrap();
        let workspace = store.workspace("pvc-1", Some(&entry)).unwrap();
        assert!(workspace.has_trash && store.workspace("pvc-1", Some(&entry)).is_err());
        let replaced = workspace.replaced("ns/data");
        fs::create_dir_all(replaced.location.join("rows")).unwrap();

        let copies = store.describe_copies(&[], Instant::now());
        assert_eq!(copies[0].replaced_in.as_deref(), Some("ns/data"));
        assert!(
            store.list().len() == 1 && store.deleted().is_empty() && store.undelete(&replaced.entry).is_err()
        );
        store.collect_garbage(Timestamp::MAX, |_| false);
        assert!(!replaced.location.exists() && entry.exists());
    }
}
