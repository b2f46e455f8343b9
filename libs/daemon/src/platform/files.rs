//! Private files and their owners. Unix has permission bits for that, and Windows has access control lists.

use std::fs::{File, Metadata, OpenOptions};
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

#[cfg(windows)]
use super::win32;

/// The mode of files that hold a key or a token.
#[cfg(unix)]
const PRIVATE: u32 = 0o600;

/// Creates a file that only this user can open, and opens it for reading and writing. To replace a file, use
/// [`write_private`](crate::files::write_private).
///
/// # Errors
/// With [`io::ErrorKind::AlreadyExists`] if the name is taken.
pub fn create_private(path: &Path) -> io::Result<File> {
    #[cfg(unix)]
    return File::options().read(true).write(true).create_new(true).mode(PRIVATE).open(path);
    #[cfg(windows)]
    return win32::create_private_file(path);
}

/// Opens a file with `options`. If it is missing, it is created as by [`create_private`].
pub(crate) fn open_private(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    #[cfg(unix)]
    return options.create(true).mode(PRIVATE).open(path);
    #[cfg(windows)]
    return match create_private(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => options.open(path),
    };
}

/// Creates or empties a file, with exactly this mode. On Windows, a mode without bits for the group and for others
/// makes it private, and any other mode leaves it the permissions of its directory.
pub(crate) fn create_with_mode(path: &Path, mode: u32) -> io::Result<File> {
    #[cfg(unix)]
    {
        let file = File::options().write(true).create(true).truncate(true).mode(mode).open(path)?;
        // `OpenOptions::mode` applies only to a new file, and is restricted by the umask.
        file.set_permissions(std::fs::Permissions::from_mode(mode)).inspect_err(|_| {
            // The first error is the one to report.
            let _ = std::fs::remove_file(path);
        })?;
        Ok(file)
    }
    #[cfg(windows)]
    {
        if mode & 0o077 != 0 {
            return File::create(path);
        }
        // An existing file would keep its permissions. If it cannot be removed, the next call fails.
        let _ = std::fs::remove_file(path);
        create_private(path)
    }
}

/// Creates a directory and its missing parents, all of them private.
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    return std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    #[cfg(windows)]
    {
        let path = std::path::absolute(path)?;
        let missing: Vec<&Path> = path.ancestors().take_while(|path| !path.is_dir()).collect();
        missing.into_iter().rev().try_for_each(|directory| match win32::create_private_directory(directory) {
            Err(_) if directory.is_dir() => Ok(()),
            created => created,
        })
    }
}

/// Writes a directory's entries to the disk. Windows has no such call, and journals them.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

/// Whether `path` still leads to the open `file`.
pub(crate) fn is_same_file(path: &Path, file: &File) -> io::Result<bool> {
    #[cfg(unix)]
    return Ok(path.metadata().map(|named| named.ino()).ok() == Some(file.metadata()?.ino()));
    #[cfg(windows)]
    return Ok(File::open(path).and_then(|named| win32::file_id(&named)).ok() == Some(win32::file_id(file)?));
}

/// The regular file to which standard output is redirected. Only Linux tells its path, so elsewhere it is found only in
/// the current directory.
pub(crate) fn stdout_file() -> Option<PathBuf> {
    #[cfg(unix)]
    let stdout = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned();
    #[cfg(windows)]
    let stdout = std::os::windows::io::AsHandle::as_handle(&io::stdout()).try_clone_to_owned();
    let stdout = File::from(stdout.ok()?);
    stdout.metadata().ok().filter(Metadata::is_file)?;
    let nearby = std::fs::read_dir(".").into_iter().flatten().flatten();
    let nearby =
        nearby.filter(|entry| entry.file_type().is_ok_and(|it| it.is_file())).map(|entry| entry.path());
    let mut candidates = std::fs::read_link("/proc/self/fd/1").into_iter().chain(nearby);
    candidates.find(|path| is_same_file(path, &stdout).unwrap_or(false))
}

/// Whether the permission bits let other users at the file. Always false on Windows, which has none.
#[cfg_attr(windows, expect(unused_variables, reason = "Windows has no such bits"))]
pub fn is_readable_by_others(file: &Metadata) -> bool {
    #[cfg(unix)]
    return file.mode() & 0o077 != 0;
    #[cfg(windows)]
    return false;
}

/// Whether two files are on one file system. Always true on Windows, where a mount point is a kind of link.
#[cfg_attr(windows, expect(unused_variables, reason = "only Unix has device numbers"))]
pub fn is_same_device(one: &Metadata, other: &Metadata) -> bool {
    #[cfg(unix)]
    return one.dev() == other.dev();
    #[cfg(windows)]
    return true;
}

/// Who gets the files that are created at a path. Under sudo, what is made in a user's home belongs to that user.
#[derive(Debug, Clone, Copy)]
pub struct Owner {
    /// The user and the group, if this process is root's.
    #[cfg(unix)]
    ids: Option<(u32, u32)>,
}

#[cfg(unix)]
impl Owner {
    /// The owner of `path`, or of the nearest directory above it that exists.
    pub fn of(path: &Path) -> Self {
        let nearest = path.ancestors().find_map(|path| path.metadata().ok());
        let is_root = rustix::process::geteuid().is_root();
        Self { ids: nearest.filter(|_| is_root).map(|found| (found.uid(), found.gid())) }
    }

    /// Gives a file or a directory to this owner. It does nothing unless this process is root's.
    ///
    /// # Errors
    /// When the file system refuses.
    pub fn give(self, path: &Path) -> io::Result<()> {
        self.ids.map_or(Ok(()), |(user, group)| std::os::unix::fs::chown(path, Some(user), Some(group)))
    }
}

#[cfg(windows)]
impl Owner {
    /// The user of this process, because an elevated process keeps its user.
    pub fn of(_: &Path) -> Self {
        Self {}
    }

    /// Does nothing.
    ///
    /// # Errors
    /// Never.
    pub fn give(self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_file_is_new_and_is_told_from_its_replacement() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a").join("b").join("key");
        create_private_directory(path.parent().unwrap()).unwrap();
        let first = create_private(&path).unwrap();
        assert!(!is_readable_by_others(&first.metadata().unwrap()));
        assert_eq!(create_private(&path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert!(is_same_file(&path, &first).unwrap());

        std::fs::rename(&path, path.with_extension("old")).unwrap();
        assert!(!is_same_file(&path, &first).unwrap());
        let second = open_private(&path, File::options().write(true)).unwrap();
        assert!(is_same_file(&path, &second).unwrap() && !is_same_file(&path, &first).unwrap());
    }
}
