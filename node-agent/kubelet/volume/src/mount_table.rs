//! What the mount table (proc_pid_mountinfo(5)) says about the mount that holds a path. It mounts nothing.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use litek8s_daemon::mountinfo::{self, Mount};
use rustix::fs::{Mode, OFlags, open};

/// The mount that holds `path`.
pub fn mount_of(path: &Path) -> io::Result<Mount> {
    let file = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let info = std::fs::read_to_string(format!("/proc/thread-self/fdinfo/{}", file.as_raw_fd()))?;
    let id: Option<u64> = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    let table = mountinfo::parse(std::fs::read("/proc/thread-self/mountinfo")?);
    table.into_iter().find(|mount| Some(mount.id) == id).ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Each ZFS dataset is a file system of its own, but all of them draw on their pool.
fn zfs_pool(mount: &Mount) -> Option<&str> {
    mount.source.split(['/', '@']).next().filter(|_| mount.file_system == "zfs")
}

fn same_pool(first: &Mount, second: &Mount) -> bool {
    first.device == second.device || zfs_pool(first).is_some_and(|pool| zfs_pool(second) == Some(pool))
}

/// Whether writing below one path leaves less room below the other. False if either cannot be examined.
///
/// Different device numbers do not rule that out, because each Btrfs subvolume and ZFS dataset has its own.
pub fn share_space(first: &Path, second: &Path) -> bool {
    let compare = || -> io::Result<bool> {
        Ok(first.metadata()?.dev() == second.metadata()?.dev()
            || same_pool(&mount_of(first)?, &mount_of(second)?))
    };
    compare().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subvolumes_and_the_datasets_of_a_pool_share_their_space() {
        let [root, subvolume, other_btrfs, dataset, sibling, other_pool, named_like_pool] = [
            "1 0 0:31 /@ / rw shared:1 - btrfs /dev/sda2 rw,subvol=/@",
            "2 1 0:31 /@volumes /srv rw - btrfs /dev/sda2 rw,subvol=/@volumes",
            "3 1 0:40 / /mnt rw master:2 - btrfs /dev/sdb rw",
            "4 1 0:50 / /tank rw - zfs tank rw",
            "5 4 0:51 / /tank/my\\040data rw - zfs tank/k8s/data rw",
            "6 1 0:52 / /tank2 rw - zfs tank2/k8s rw",
            "7 1 0:53 / /run rw - tmpfs tank rw",
        ]
        .map(|line| mountinfo::parse(line).remove(0));
        assert!(same_pool(&root, &subvolume) && same_pool(&dataset, &sibling));
        assert!(!same_pool(&root, &other_btrfs) && !same_pool(&root, &dataset));
        assert!(!same_pool(&sibling, &other_pool) && !same_pool(&dataset, &named_like_pool));
        assert!(root.is_shared && !subvolume.is_shared && !other_btrfs.is_shared);
    }

    #[test]
    fn a_path_is_looked_up_in_the_kernels_table() {
        let directory = tempfile::tempdir().unwrap();
        let (own, proc) = (directory.path(), Path::new("/proc/self"));
        assert_eq!(mount_of(proc).unwrap().file_system, "proc");
        assert!(share_space(own, own) && !share_space(own, proc) && !share_space(own, &own.join("missing")));
    }
}
