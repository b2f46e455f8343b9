//! Reads and sets all of a file but its content. Neither follows a link.

use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use super::format::{Attribute, Metadata};
use crate::walk::{open_child, proc_path};

/// Extended attributes that a host or its file system gives to every file by itself.
const HOST_ATTRIBUTES: [&str; 7] = [
    "security.selinux",
    "security.SMACK64",
    "security.ima",
    "security.evm",
    "trusted.SGI_",
    "btrfs.",
    "system.nfs4",
];

impl Metadata {
    /// `fd` may have `O_PATH`.
    pub(crate) fn read(fd: BorrowedFd<'_>, stat: &Stat) -> io::Result<Self> {
        let kind = FileType::from_raw_mode(stat.st_mode);
        let is_device = matches!(kind, FileType::BlockDevice | FileType::CharacterDevice);
        Ok(Self {
            mode: stat.st_mode,
            uid: stat.st_uid,
            gid: stat.st_gid,
            mtime: stat.st_mtime,
            mtime_nsec: stat.st_mtime_nsec.try_into().unwrap_or(0),
            atime: stat.st_atime,
            atime_nsec: stat.st_atime_nsec.try_into().unwrap_or(0),
            size: if kind == FileType::RegularFile { stat.st_size.cast_unsigned() } else { 0 },
            device: if is_device { stat.st_rdev } else { 0 },
            target: if kind == FileType::Symlink {
                fs::readlinkat(fd, c"", Vec::new())?.into_bytes()
            } else {
                Vec::new()
            },
            attributes: attributes(fd)?,
        })
    }

    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    /// Whether new files in this directory would inherit an ACL.
    pub(crate) fn has_default_acl(&self) -> bool {
        self.attributes.iter().any(|attribute| attribute.name == b"system.posix_acl_default")
    }

    /// Without what differs in a faithful copy: reading changes the access time, and file systems round times.
    pub(crate) fn comparable(&self) -> Self {
        Self { mtime_nsec: 0, atime: 0, atime_nsec: 0, ..self.clone() }
    }

    /// Sets it on a file that is a symbolic link only if this says so.
    pub(crate) fn apply(&self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        // First, because it clears set-user-ID bits and capabilities.
        let (uid, gid) = (Uid::from_raw_unchecked(self.uid), Gid::from_raw_unchecked(self.gid));
        match fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::INVAL) => {
                let owner = format!("{}:{}", self.uid, self.gid);
                return Err(io::Error::other(format!(
                    "the owner {owner} does not exist in this node's user namespace"
                )));
            }
            result => result?,
        }
        for Attribute { name: key, value } in &self.attributes {
            let path = proc_path(parent).join(OsStr::from_bytes(name.to_bytes()));
            fs::lsetxattr(path, key.as_slice(), value, XattrFlags::empty()).map_err(|errno| {
                io::Error::other(format!("the attribute {}: {errno}", key.escape_ascii()))
            })?;
        }
        if self.kind() != FileType::Symlink {
            fs::chmodat(parent, name, Mode::from_raw_mode(self.mode), AtFlags::empty())?;
        }
        let times = Timestamps {
            last_access: Timespec { tv_sec: self.atime, tv_nsec: self.atime_nsec.into() },
            last_modification: Timespec { tv_sec: self.mtime, tv_nsec: self.mtime_nsec.into() },
        };
        Ok(fs::utimensat(parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// As [`Self::apply`] for a file that may have other attributes, also by a default ACL.
    pub(crate) fn replace(&self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        let file = open_child(parent, name, OFlags::PATH)?;
        for Attribute { name, .. } in attributes(file.as_fd())? {
            fs::removexattr(proc_path(file.as_fd()), name.as_slice())?;
        }
        self.apply(parent, name)
    }
}

fn attributes(fd: BorrowedFd<'_>) -> io::Result<Vec<Attribute>> {
    let path = proc_path(fd);
    let mut list = match fs::listxattr_query(&path) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        length => vec![0_u8; length?],
    };
    fs::listxattr(&path, &mut list[..])?;
    let mut names: Vec<&[u8]> = list.split(|byte| *byte == 0).collect();
    names
        .retain(|name| !name.is_empty() && !HOST_ATTRIBUTES.iter().any(|it| name.starts_with(it.as_bytes())));
    names.sort_unstable();
    let read = |name: &[u8]| -> io::Result<Attribute> {
        let mut value = vec![0_u8; fs::getxattr_query(&path, name)?.max(1)];
        let length = fs::getxattr(&path, name, &mut value[..])?;
        value.truncate(length);
        Ok(Attribute { name: name.to_vec(), value })
    };
    names.into_iter().map(read).collect()
}
