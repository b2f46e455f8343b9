//! The `type` of a `hostPath` volume. Links are followed: the path is the host's, and so are they.

use std::fs::{self, File, FileType, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use crate::directory;
use crate::error::{Context, DiskError};

/// What must be at a host's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostPathType {
    /// Anything. A missing path becomes a directory, as containerd and CRI-O make it one.
    Unset,
    /// A directory, made with its parents if missing (0755).
    DirectoryOrCreate,
    /// A directory.
    Directory,
    /// A file, made without its parents if missing (0644).
    FileOrCreate,
    /// A regular file.
    File,
    /// A Unix socket.
    Socket,
    /// A character device.
    CharDevice,
    /// A block device.
    BlockDevice,
}

impl HostPathType {
    /// Reads the API's name of a type.
    pub fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "" => Self::Unset,
            "DirectoryOrCreate" => Self::DirectoryOrCreate,
            "Directory" => Self::Directory,
            "FileOrCreate" => Self::FileOrCreate,
            "File" => Self::File,
            "Socket" => Self::Socket,
            "CharDevice" => Self::CharDevice,
            "BlockDevice" => Self::BlockDevice,
            _ => return None,
        })
    }

    /// Creates `path` if the type says so, and checks that it is of the type.
    pub fn ensure(self, path: &Path) -> Result<(), DiskError> {
        let (expected, matches): (_, fn(&FileType) -> bool) = match self {
            Self::Unset => ("file or directory", |_| true),
            Self::DirectoryOrCreate | Self::Directory => ("directory", FileType::is_dir),
            Self::FileOrCreate | Self::File => ("file", FileType::is_file),
            Self::Socket => ("socket file", FileType::is_socket),
            Self::CharDevice => ("character device", FileType::is_char_device),
            Self::BlockDevice => ("block device", FileType::is_block_device),
        };
        if matches!(self, Self::Unset | Self::DirectoryOrCreate) {
            create_directories(path).context("create", path)?;
        } else if self == Self::FileOrCreate && !path.exists() {
            let file = File::options().append(true).create(true).open(path).context("create", path)?;
            file.set_permissions(Permissions::from_mode(0o644)).context("create", path)?;
        }
        if fs::metadata(path).is_ok_and(|metadata| matches(&metadata.file_type())) {
            return Ok(());
        }
        Err(DiskError::WrongType { path: path.to_owned(), expected })
    }
}

fn create_directories(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    missing.into_iter().rev().try_for_each(|path| match directory::create(path, 0o755, None) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    })
}
