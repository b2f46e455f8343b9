//! What the mount table (proc_pid_mountinfo(5)) says about the mount that holds a path. It mounts nothing.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags, open};

/// One line of the mount table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// `MAJOR:MINOR` of the file system. Unlike a file's `st_dev`, it is the same in all Btrfs subvolumes.
    device: String,
    /// The type, such as `btrfs`.
    pub file_system: String,
    /// A block device such as `/dev/sda2`, or a name such as that of a ZFS dataset.
    pub source: String,
    pub(crate) is_shared: bool,
}

impl Mount {
    /// The mount that holds `path`.
    pub fn of(path: &Path) -> io::Result<Self> {
        let file = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        let info = std::fs::read_to_string(format!("/proc/thread-self/fdinfo/{}", file.as_raw_fd()))?;
        let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")).map(str::trim);
        let table = std::fs::read("/proc/thread-self/mountinfo")?;
        let table = String::from_utf8_lossy(&table);
        let line = table.lines().find(|line| line.split(' ').next() == id);
        line.and_then(Self::parse).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The fields are `ID PARENT DEVICE ROOT POINT OPTIONS [TAG...] - TYPE SOURCE OPTIONS`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
        Some(Self {
            device: mount.nth(2)?.to_owned(),
            is_shared: mount.skip(3).any(|tag| tag.starts_with("shared:")),
            file_system: file_system.next()?.to_owned(),
            source: file_system.next()?.to_owned(),
        })
    }

    /// Each ZFS dataset is a file system of its own, but all of them draw on their pool.
    fn zfs_pool(&self) -> Option<&str> {
        self.source.split(['/', '@']).next().filter(|_| self.file_system == "zfs")
    }

    fn shares_space_with(&self, other: &Self) -> bool {
        self.device == other.device || self.zfs_pool().is_some_and(|pool| other.zfs_pool() == Some(pool))
    }
}

/// Whether writing below one path leaves less room below the other. False if either cannot be examined.
///
/// Different device numbers do not rule that out, because each Btrfs subvolume and ZFS dataset has its own.
pub fn share_space(first: &Path, second: &Path) -> bool {
    let compare = || -> io::Result<bool> {
        Ok(first.metadata()?.dev() == second.metadata()?.dev()
            || Mount::of(first)?.shares_space_with(&Mount::of(second)?))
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
        .map(|line| Mount::parse(line).unwrap());
        assert!(root.shares_space_with(&subvolume) && dataset.shares_space_with(&sibling));
        assert!(!root.shares_space_with(&other_btrfs) && !root.shares_space_with(&dataset));
        assert!(!sibling.shares_space_with(&other_pool) && !dataset.shares_space_with(&named_like_pool));
        assert!(root.is_shared && !subvolume.is_shared && !other_btrfs.is_shared);
    }

    #[test]
    fn a_path_is_looked_up_in_the_kernels_table() {
        let directory = tempfile::tempdir().unwrap();
        let (own, proc) = (directory.path(), Path::new("/proc/self"));
        assert_eq!(Mount::of(proc).unwrap().file_system, "proc");
        assert!(share_space(own, own) && !share_space(own, proc) && !share_space(own, &own.join("missing")));
    }
}
