//! Unpacks a layer into a folder that overlayfs takes as a `lowerdir`. Nothing outside that folder changes, whatever the
//! layer holds. The `tar` crate only reads the entries.

mod entry;
mod headers;
mod tree;

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::Digest;
use crate::digest::Hasher;
use crate::error::{Result, StoreError, excerpt, verify};
use crate::quota::Quota;
use crate::stream::{BUFFER, Hashing, decompress, unreadable};
use entry::Entry;
use headers::{Recorder, pax_records};
use tree::Tree;

/// Why an entry was not written.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<rustix::io::Errno> for EntryError {
    fn from(errno: rustix::io::Errno) -> Self {
        Self::Io(errno.into())
    }
}

impl EntryError {
    /// Blames the node for what only the node can cause, and the layer for the rest.
    fn at(self, name: &[u8], target: &Path) -> StoreError {
        use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
        let name = format!("entry {:?}", excerpt(String::from_utf8_lossy(name)));
        match self {
            Self::Store(error) => error.within(name),
            Self::Io(error)
                if matches!(
                    error.kind(),
                    PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull
                ) =>
            {
                StoreError::io(&format!("write {name} into"), target, error)
            }
            Self::Io(error) => StoreError::Invalid(format!("{name}: {error}")),
        }
    }
}

/// Unpacks `blob`, a tar archive that may be compressed, into the empty folder `target`. `lower` are the layers below it,
/// lowest first. After an error `target` holds a part of the layer.
pub(crate) fn unpack(
    blob: impl Read,
    diff_id: Digest,
    target: &Path,
    lower: &[PathBuf],
    quota: &mut Quota,
) -> Result<()> {
    let mut hasher = Hasher::default();
    let mut stream = Hashing { inner: decompress(blob).map_err(unreadable)?, hasher: &mut hasher };
    let mut tree = Tree::new(target, lower, quota).map_err(|error| error.at(b"/", target))?;
    let recording = RefCell::new(Some(Vec::new()));
    let mut archive = tar::Archive::new(Recorder { inner: &mut stream, headers: &recording });
    let mut buffer = vec![0; BUFFER];
    for raw in archive.entries().map_err(unreadable)? {
        let mut raw = raw.map_err(unreadable)?;
        let headers = recording.take().unwrap_or_default();
        let name = raw.path_bytes().into_owned();
        let mut write = || -> Result<(), EntryError> {
            tree.quota.charge_entry()?;
            // Ordinary headers are part of what any entry is charged.
            tree.quota.charge(headers.len().saturating_sub(2048) as u64)?;
            tree.quota.expect(raw.size())?;
            if let Some(entry) = Entry::parse(&raw, &pax_records(&headers)?)? {
                tree.apply(&entry, &mut raw, &mut buffer)?;
            }
            // Content where none belongs must not be skipped for free, nor count as the next entry's headers.
            copy(&mut raw, &mut io::sink(), tree.quota, &mut buffer).map(drop)
        };
        write().map_err(|error| error.at(&name, target))?;
        recording.replace(Some(Vec::new()));
    }
    tree.finish().map_err(|error| error.at(b"/", target))?;
    // The digest covers the padding after the last entry.
    copy(&mut stream, &mut io::sink(), quota, &mut buffer).map_err(|error| error.at(b"/", target))?;
    drop(stream);
    verify(hasher.finish(), diff_id)
}

/// Copies to the end of `from`, at the expense of `quota`. Returns the number of bytes.
fn copy(
    from: &mut dyn Read,
    to: &mut dyn Write,
    quota: &mut Quota,
    buffer: &mut [u8],
) -> Result<u64, EntryError> {
    let mut copied = 0;
    loop {
        let read = from.read(buffer).map_err(unreadable)?;
        if read == 0 {
            return Ok(copied);
        }
        quota.charge(read as u64)?;
        to.write_all(&buffer[..read])?;
        copied += read as u64;
    }
}
