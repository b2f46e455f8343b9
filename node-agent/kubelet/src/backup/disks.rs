//! Finds out whether the failure of one disk would destroy both a volume and the repository with its backups. It follows
//! partitions, stacked block devices such as those of LVM and LUKS, and the devices of Btrfs. Of ZFS it knows only the
//! pool, and it cannot see through a hypervisor.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use litek8s_volume::mount_table::{Mount, share_space};
use rustix::fs::{major, minor};

use crate::disk::entries;

/// False if that cannot be told.
pub(super) fn share_a_disk(first: &Path, second: &Path) -> bool {
    let [firsts, seconds] = [first, second].map(|path| disks_of(path).unwrap_or_default());
    share_space(first, second) || firsts.iter().any(|disk| seconds.contains(disk))
}

/// The whole disks that hold a path.
fn disks_of(path: &Path) -> Option<Vec<PathBuf>> {
    let link = |device| PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
    let devices = match Mount::of(path).ok().filter(|mount| mount.file_system == "btrfs") {
        // Its files have the number of their subvolume, and the mount table names one of its devices.
        Some(mount) => {
            btrfs_devices(Path::new("/sys/fs/btrfs"), link(Path::new(&mount.source).metadata().ok()?.rdev()))
        }
        None => vec![link(path.metadata().ok()?.dev())],
    };
    Some(devices.iter().flat_map(|device| disks_below(device)).collect())
}

/// All devices of the Btrfs file system that has the device `one`, as links to their directories in sysfs.
fn btrfs_devices(file_systems: &Path, one: PathBuf) -> Vec<PathBuf> {
    let wanted = one.canonicalize().ok();
    let all = entries(file_systems).unwrap_or_default().into_iter();
    all.filter_map(|file_system| entries(file_system.join("devices")).ok())
        .find(|devices| devices.iter().any(|device| device.canonicalize().ok() == wanted))
        .unwrap_or_else(|| vec![one])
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
        for (file_system, device) in [("one", "luks"), ("one", "sdb/sdb1"), ("other", "sda/sda1")] {
            let devices = sys.join("btrfs").join(file_system).join("devices");
            fs::create_dir_all(&devices).unwrap();
            symlink(sys.join(device), devices.join(device.replace('/', "-"))).unwrap();
        }
        let devices = btrfs_devices(&sys.join("btrfs"), sys.join("luks"));
        let mut disks = Vec::from_iter(devices.iter().flat_map(|device| disks_below(device)));
        disks.sort();
        assert_eq!(disks, [sys.join("sda"), sys.join("sdb")]);
        assert!(share_a_disk(&sys.join("sda"), &sys.join("sdb")));
        assert!(!share_a_disk(&sys, Path::new("/proc")) && !share_a_disk(&sys, &sys.join("missing")));
    }
}
