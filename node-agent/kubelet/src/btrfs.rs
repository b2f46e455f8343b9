//! What sysfs says about a Btrfs file system, whose files name no block device and whose free space lags behind.

use std::path::{Path, PathBuf};

use litek8s_volume::mount_table::mount_of;

use crate::disk::entries;

/// The directory of a mounted file system in `/sys/fs/btrfs`.
#[derive(Clone)]
pub(crate) struct Btrfs(PathBuf);

impl Btrfs {
    /// `None` if the path is on another kind of file system. Blocks.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let mount = mount_of(path).ok().filter(|mount| mount.file_system == "btrfs")?;
        Self::with_device(Path::new("/sys/fs/btrfs"), Path::new(&mount.source))
    }

    fn with_device(file_systems: &Path, device: &Path) -> Option<Self> {
        // `/dev/mapper/root` is a link to `/dev/dm-0`. A container may have neither.
        let device = device.canonicalize().unwrap_or_else(|_| device.to_owned());
        let name = device.file_name()?;
        entries(file_systems).ok()?.into_iter().find(|it| it.join("devices").join(name).exists()).map(Self)
    }

    /// Links to the directories of its block devices in sysfs.
    pub(crate) fn devices(&self) -> Vec<PathBuf> {
        entries(self.0.join("devices")).unwrap_or_default()
    }

    /// The bytes that were written or allocated, but that statvfs(3) reports as free until the next commit, up to 30 s later.
    pub(crate) fn pending_bytes(&self) -> u64 {
        let read = |name| std::fs::read_to_string(self.0.join("allocation/data").join(name)).ok();
        // Bytes move from the second counter to the first, so in this order none is counted twice.
        ["bytes_reserved", "bytes_may_use"]
            .into_iter()
            .filter_map(|name| read(name)?.trim().parse::<u64>().ok())
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_system_is_found_by_any_of_its_devices() {
        let directory = tempfile::tempdir().unwrap();
        let sys = directory.path();
        for path in ["a/devices/sda1", "b/devices/dm-0", "b/devices/sdb", "b/allocation/data", "dev/dm-0"] {
            fs::create_dir_all(sys.join(path)).unwrap();
        }
        std::os::unix::fs::symlink("dm-0", sys.join("dev/root")).unwrap();
        for (name, value) in [("bytes_reserved", "4096\n"), ("bytes_may_use", "100\n"), ("bytes_used", "7\n")]
        {
            fs::write(sys.join("b/allocation/data").join(name), value).unwrap();
        }
        for device in ["dev/root", "dev/sdb"] {
            let found = Btrfs::with_device(sys, &sys.join(device)).unwrap();
            assert_eq!((found.devices().len(), found.pending_bytes()), (2, 4196));
        }
        assert!(Btrfs::with_device(sys, &sys.join("dev/sdc")).is_none());
    }
}
