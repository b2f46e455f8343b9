//! Directories and plain files with exact modes. Nothing here is synced.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::error::{Context, DiskError};
use crate::fs_group::FsGroup;

/// Creates a directory and its parents for root alone. It keeps the host's users away from the volumes below it,
/// which are open to everybody.
pub fn private(path: &Path) -> Result<(), DiskError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).context("create", path)
}

/// Creates the root of a volume, below private parents. One that exists stays as its pod left it.
pub fn volume(path: &Path, mode: u32, group: Option<FsGroup>) -> Result<(), DiskError> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().ok_or(Errno::INVAL).context("create", path)?;
    private(parent)?;
    // It gets its name last: an agent killed in between must not leave a volume with the wrong mode.
    let draft = parent.join(format!(".new-{}", jiff::Timestamp::now().as_nanosecond()));
    create(&draft, mode, group).context("create", path)?;
    rename(&draft, path)
        .or_else(|error| {
            let _ = fs::remove_dir(&draft);
            if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() { Ok(()) } else { Err(error) }
        })
        .context("create", path)
}

/// Renames a directory without replacing any data.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // NFS lacks the flag. A directory replaces only an empty one.
        Err(Errno::INVAL) => fs::rename(from, to),
        result => Ok(result?),
    }
}

pub(crate) fn create(path: &Path, mode: u32, group: Option<FsGroup>) -> io::Result<()> {
    fs::create_dir(path)?;
    chown(path, None, group.map(|group| group.gid))?;
    fs::set_permissions(path, Permissions::from_mode(group.map_or(mode, |group| group.directory_mode(mode))))
}

/// Writes a file that containers mount, below private parents. It keeps its inode, which is what they have mounted.
pub fn write_file(path: &Path, content: &[u8], mode: u32) -> Result<(), DiskError> {
    path.parent().map_or(Ok(()), private)?;
    let write = || {
        let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        // Cut afterwards: a running container never reads an empty file.
        file.write_all(content)?;
        file.set_len(content.len() as u64)
    };
    write().context("write", path)
}
