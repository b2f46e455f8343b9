//! Finds out whether the failure of one disk would destroy both a volume and the repository with its backups. It follows
//! partitions, stacked block devices such as those of LVM and LUKS, and the devices of Btrfs. Of ZFS it knows only the
//! pool, and it cannot see through a hypervisor.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use litek8s_volume::mount_table::share_space;
use rustix::fs::{major, minor};

use crate::btrfs::Btrfs;
use crate::disk::entries;

/// False if that cannot be told.
pub(super) fn share_a_disk(first: &Path, second: &Path) -> bool {
    let [firsts, seconds] = [first, second].map(|path| disks_of(path).unwrap_or_default());
    share_space(first, second) || firsts.iter().any(|disk| seconds.contains(disk))
}

/// The whole disks that hold a path.
fn disks_of(path: &Path) -> Option<Vec<PathBuf>> {
    let device = path.metadata().ok()?.dev();
    let own = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
    let devices = Btrfs::of(path).map_or_else(|| vec![own], |btrfs| btrfs.devices());
    Some(devices.iter().flat_map(|device| disks_below(device)).collect())
}

/// The whole disks that hold a block device, which is given by a link to its directory in sysfs.
fn disks_below(link: &Path) -> Vec<PathBuf> {
    let Ok(mut device) = link.canonicalize() else { return Vec::new() };
    if device.join("partition").exists() {
        device.pop();
    }
    let lower = entries(device.join("slaves")).unwrap_or_default();
    if lower.is_empty() { vec![device] } else { lower.iter().flat_map(|it| disks_below(it)).collect() }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_logical_volume_is_on_the_disks_of_its_partitions() {
        let directory = tempfile::tempdir().unwrap();
        let sys = directory.path().canonicalize().unwrap();
        for partition in ["sda/sda1", "sda/sda2", "sdb/sdb1"] {
            fs::create_dir_all(sys.join(partition)).unwrap();
            fs::write(sys.join(partition).join("partition"), "1").unwrap();
        }
        for (upper, lower) in [("luks", "sda/sda2"), ("lvm", "luks")] {
            fs::create_dir_all(sys.join(upper).join("slaves")).unwrap();
            symlink(sys.join(lower), sys.join(upper).join("slaves/0")).unwrap();
        }
        for (device, disk) in [("lvm", "sda"), ("sda/sda1", "sda"), ("sdb/sdb1", "sdb")] {
            assert_eq!(disks_below(&sys.join(device)), [sys.join(disk)]);
        }
        assert!(share_a_disk(&sys.join("sda"), &sys.join("sdb")));
        assert!(!share_a_disk(&sys, Path::new("/proc")) && !share_a_disk(&sys, &sys.join("missing")));
    }
}
