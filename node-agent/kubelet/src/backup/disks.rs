//! Finds out whether the failure of one disk would destroy both a volume and the repository with its backups. It follows
//! partitions and stacked block devices, such as those of LVM and LUKS, and knows the subvolumes of Btrfs and the datasets
//! of ZFS. It cannot see through a hypervisor.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use litek8s_daemon::mounts;
use rustix::fs::{major, minor};

use crate::disk::entries;

/// False if that cannot be told.
pub(super) fn share_a_disk(first: &Path, second: &Path) -> bool {
    let table = std::fs::read("/proc/self/mounts").unwrap_or_default();
    let [firsts, seconds] = [first, second].map(|path| holders(path, &String::from_utf8_lossy(&table)));
    firsts.iter().any(|holder| seconds.contains(holder))
}

/// Something whose failure destroys a path.
#[derive(PartialEq)]
enum Holder {
    FileSystem(u64),
    Disk(PathBuf),
    Pool(String),
}

/// `table` is the mount table. Each subvolume and dataset has a device number of its own, which names no block device.
fn holders(path: &Path, table: &str) -> Vec<Holder> {
    let (Ok(found), Ok(path)) = (path.metadata(), path.canonicalize()) else { return Vec::new() };
    let mounted =
        table.lines().filter_map(|line| Some((line.split(' ').next()?, mounts::parse(line).next()?)));
    let above = mounted.filter(|(_, (point, _))| path.starts_with(point));
    let mut all = vec![Holder::FileSystem(found.dev())];
    let mut device = found.dev();
    match above.max_by_key(|(_, (point, _))| point.as_os_str().len()) {
        Some((source, (_, "zfs"))) => {
            all.extend(source.split('/').next().map(|it| Holder::Pool(it.to_owned())))
        }
        Some((source, (_, "btrfs"))) => device = Path::new(source).metadata().map_or(device, |it| it.rdev()),
        _ => {}
    }
    let disks = disks_below(Path::new(&format!("/sys/dev/block/{}:{}", major(device), minor(device))));
    all.extend(disks.into_iter().map(Holder::Disk));
    all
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

    #[test]
    fn the_datasets_of_one_pool_share_its_disks() {
        let share = |table: &str| {
            let [firsts, seconds] = ["/proc", "/dev"].map(|path| holders(Path::new(path), table));
            firsts.iter().any(|holder| seconds.contains(holder))
        };
        assert!(share("tank/data /proc zfs rw 0 0\ntank/backups /dev zfs rw 0 0\n"));
        assert!(!share("tank /proc zfs rw 0 0\ntank / zfs rw 0 0\nusb/backups /dev zfs rw 0 0\n"));
    }
}
