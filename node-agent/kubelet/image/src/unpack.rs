//! Unpacks a layer into a folder that overlayfs takes as a `lowerdir`. Nothing outside that folder changes, whatever the
//! layer holds.

mod decoded;
mod entry;
mod tree;

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use crate::Digest;
use crate::error::{Result, StoreError, excerpt};
use crate::quota::Quota;
use crate::stream::{BUFFER, unreadable};
use crate::tar::Reader;
use decoded::{Decoded, with_decoded};
use entry::Entry;
use tree::Tree;

/// Waits until the layers below are unpacked, and returns their folders, lowest first.
pub(crate) type Lower<'a> = &'a dyn Fn() -> Result<Vec<PathBuf>>;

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

/// Unpacks `blob`, a tar archive that may be compressed, into the empty folder `target`. It asks for `lower` at the first
/// entry that depends on the layers below, or else at the end. After an error `target` holds a part of the layer.
pub(crate) fn unpack(
    blob: impl Read + Send,
    diff_id: Digest,
    target: &Path,
    lower: Lower<'_>,
    quota: &mut Quota,
) -> Result<()> {
    with_decoded(blob, diff_id, |stream| write_entries(stream, target, lower, quota))
}

fn write_entries(stream: &mut Decoded, target: &Path, lower: Lower<'_>, quota: &mut Quota) -> Result<()> {
    let mut tree = Tree::new(target, lower, quota).map_err(|error| error.at(b"/", target))?;
    let mut archive = Reader::new(&mut *stream);
    let mut buffer = vec![0; BUFFER];
    while let Some(header) = archive.next_entry().map_err(unreadable)? {
        let mut write = || -> Result<(), EntryError> {
            tree.quota.charge_entry()?;
            // Ordinary headers are part of what any entry is charged.
            tree.quota.charge(archive.header_bytes().saturating_sub(2048))?;
            tree.quota.expect(header.size)?;
            if let Some(entry) = Entry::parse(&header)? {
                tree.apply(&entry, &mut archive, &mut buffer)?;
            }
            // Content where none belongs must not be skipped for free.
            copy(&mut archive, &mut io::sink(), tree.quota, &mut buffer).map(drop)
        };
        write().map_err(|error| error.at(&header.path, target))?;
    }
    tree.finish().map_err(|error| error.at(b"/", target))?;
    // The digest covers the padding after the last entry.
    copy(stream, &mut io::sink(), quota, &mut buffer).map(drop).map_err(|error| error.at(b"/", target))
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
