//! The file that says which moment a group of standbys has. Replacing it is what commits a round, for all volumes together.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use jiff::Timestamp;
use litek8s_daemon::files;
use prost::Message;

use super::tree::Volume;

/// Of this file, and of the records in a journal.
const VERSION: u32 = 1;
const FILE: &str = "moment";

#[derive(Clone, PartialEq, Message)]
pub(super) struct State {
    #[prost(uint32, tag = "1")]
    version: u32,
    /// In nanoseconds since 1970.
    #[prost(int64, tag = "2")]
    moment: i64,
    #[prost(string, tag = "3")]
    label: String,
    /// In the order by which the journal names them.
    #[prost(message, repeated, tag = "4")]
    pub(super) copies: Vec<StoredCopy>,
    /// How many records the journal has that the copies need for the moment.
    #[prost(uint64, tag = "5")]
    pub(super) records: u64,
    /// How many of them are durably applied.
    #[prost(uint64, tag = "6")]
    pub(super) applied: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct StoredCopy {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "vec", tag = "2")]
    root: Vec<u8>,
    /// With the next field, it tells the directory from one that has taken its place. A device's number can change at a boot.
    #[prost(uint64, tag = "3")]
    inode: u64,
    /// In nanoseconds since 1970, if the file system knows it.
    #[prost(uint64, tag = "4")]
    created: u64,
}

/// What the disk has of a group of standbys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Of the last round that was not idle.
    pub moment: Timestamp,
    /// What the receiver of that round was opened with.
    pub label: String,
    copies: Vec<StoredCopy>,
}

impl Stored {
    /// Whether that volume has the moment in that very directory, which may have been renamed since.
    #[must_use]
    pub fn covers(&self, volume: &Volume) -> bool {
        self.copies.iter().any(|copy| copy.name == volume.name && copy.is_at(&volume.root))
    }
}

impl StoredCopy {
    pub(super) fn root(&self) -> PathBuf {
        OsStr::from_bytes(&self.root).into()
    }

    pub(super) fn is_at(&self, root: &Path) -> bool {
        identity(root).is_ok_and(|found| found == (self.inode, self.created))
    }
}

fn identity(root: &Path) -> io::Result<(u64, u64)> {
    let metadata = root.metadata()?;
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok((metadata.ino(), created.and_then(|time| time.as_nanos().try_into().ok()).unwrap_or(0)))
}

impl State {
    /// Without a moment yet.
    pub(super) fn new(volumes: &[Volume], label: &str) -> io::Result<Self> {
        let copy = |Volume { name, root }: &Volume| {
            let (inode, created) = identity(root).map_err(|error| explain(&error, "open", root))?;
            Ok(StoredCopy { name: name.clone(), root: root.as_os_str().as_bytes().to_vec(), inode, created })
        };
        let copies = volumes.iter().map(copy).collect::<io::Result<_>>()?;
        Ok(Self { version: VERSION, label: label.to_owned(), copies, ..Self::default() })
    }

    pub(super) fn at(&self, moment: Timestamp) -> io::Result<Self> {
        Ok(Self { moment: moment.as_nanosecond().try_into().map_err(io::Error::other)?, ..self.clone() })
    }

    pub(super) fn read(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(FILE);
        let state = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes.and_then(|bytes| Self::decode(bytes.as_slice()).map_err(io::Error::other)),
        };
        match state.map_err(|error| explain(&error, "read", &path))? {
            state @ Self { version: VERSION, .. } => Ok(Some(state)),
            Self { version, .. } => Err(io::Error::other(format!(
                "{} has version {version}, and this node reads {VERSION}",
                path.display()
            ))),
        }
    }

    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        let path = directory.join(FILE);
        files::write_private(&path, &self.encode_to_vec()).map_err(|error| explain(&error, "write", &path))
    }

    pub(super) fn stored(self) -> io::Result<Stored> {
        let moment = Timestamp::from_nanosecond(self.moment.into()).map_err(io::Error::other)?;
        Ok(Stored { moment, label: self.label, copies: self.copies })
    }
}

pub(super) fn explain(error: &io::Error, verb: &str, path: &Path) -> io::Error {
    io::Error::new(error.kind(), format!("failed to {verb} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_moment_of_a_release_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let released = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../compat/releases/standby-moment.bin");
        std::fs::copy(released, directory.path().join("moment")).unwrap();
        let copy = |name: &str, inode, created| {
            let root = format!("/srv/.standby/group/{name}").into_bytes();
            StoredCopy { name: name.to_owned(), root, inode, created }
        };
        let expected = Stored {
            moment: "2027-01-01T00:00:00.5Z".parse().unwrap(),
            label: "label".to_owned(),
            copies: vec![copy("a", 11, 1000), copy("b", 12, 2000)],
        };
        assert_eq!(State::read(directory.path()).unwrap().unwrap().stored().unwrap(), expected);
    }
}
