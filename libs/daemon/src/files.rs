//! Writes private files atomically: after a crash a file has either its old or its new content, and it is never
//! readable for other users. On Windows, an access control list takes the place of the modes 0600 and 0700.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::platform;

/// The mode of files that hold a key or a token.
pub const PRIVATE_FILE: u32 = 0o600;
/// The mode of the directories that hold such files.
pub const PRIVATE_DIRECTORY: u32 = 0o700;

/// Creates a directory and its parents with mode 0700. Existing directories keep their mode.
pub fn private_directory(path: &Path) -> io::Result<()> {
    platform::create_private_directory(path)
}

/// Writes a file with mode 0600. After a crash it has either its old or its new content; once this returns, the new
/// content is on disk.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    write_atomically(path, content, PRIVATE_FILE)
}

/// As [`write_private`], with another mode.
pub fn write_atomically(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut draft = Draft::create(path, mode)?;
    draft.write_all(content)?;
    draft.publish()
}

/// The suffix of unfinished files.
pub const DRAFT: &str = ".tmp";

/// A file under construction. It gets its final name only when it is complete; until then an old file of that name
/// stays. Dropping an unpublished draft deletes it.
#[derive(Debug)]
pub struct Draft {
    file: File,
    path: PathBuf,
    /// The final name.
    wanted: PathBuf,
}

impl Draft {
    /// Creates a temporary file that [`publish`](Self::publish) will rename to `path`.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        let mut name = path.file_name().ok_or_else(|| io::Error::other("the path names no file"))?.to_owned();
        name.push(format!(".{}{DRAFT}", std::process::id()));
        let temporary = path.with_file_name(name);
        let file = platform::create_with_mode(&temporary, mode)?;
        Ok(Self { file, path: temporary, wanted: path.to_owned() })
    }

    /// The path of the temporary file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the file to its final name. Content and name are on disk when this returns.
    pub fn publish(self) -> io::Result<()> {
        self.file.sync_all()?;
        std::fs::rename(&self.path, &self.wanted)?;
        let directory = self.wanted.parent().filter(|parent| !parent.as_os_str().is_empty());
        platform::sync_directory(directory.unwrap_or(Path::new(".")))
    }
}

impl Write for Draft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // After `publish` the file no longer has this name. Otherwise an error has been reported already.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Reads a file as text; `None` when there is none.
pub fn read_if_exists(path: &Path) -> io::Result<Option<String>> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_private_file_is_replaced_whole_and_closed_to_others() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("a/b");
        private_directory(&inner).unwrap();
        assert_eq!(std::fs::metadata(&inner).unwrap().permissions().mode() & 0o777, PRIVATE_DIRECTORY);
        let path = inner.join("token");
        std::fs::write(&path, "old and longer").unwrap();
        write_private(&path, b"new").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, PRIVATE_FILE);
        assert_eq!(std::fs::read_dir(&inner).unwrap().count(), 1, "no temporary file stays");
    }

    #[test]
    fn an_absent_file_is_none() {
        assert_eq!(read_if_exists(Path::new("/nonexistent/file")).unwrap(), None);
    }
}
