//! The places by which [records](super::record) name files. A place may be longer than `PATH_MAX`.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::io::Errno;

use crate::changes::open_below;

/// So many names always fit into `PATH_MAX`.
const NAMES_AT_ONCE: usize = 15;

pub(super) fn is_detached(place: &[u8]) -> bool {
    place.starts_with(b"/")
}

pub(super) fn names(place: &[u8]) -> impl Iterator<Item = &[u8]> {
    place.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

pub(super) fn join(directory: &[u8], name: &[u8]) -> Vec<u8> {
    if matches!(directory, b"" | b"/") { [directory, name].concat() } else { [directory, name].join(&b'/') }
}

/// Its directory and its name, which is empty for the root.
pub(super) fn split(place: &[u8]) -> (&[u8], &[u8]) {
    match place.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&place[..slash.max(1)], &place[slash + 1..]),
        None => (b"", place),
    }
}

/// Opens a directory below `base`. It follows no link, and enters no mount.
pub(super) fn open(base: BorrowedFd<'_>, place: &[u8]) -> Result<OwnedFd, Errno> {
    let names = Vec::from_iter(names(place));
    let mut parts = names.chunks(NAMES_AT_ONCE).map(|part| part.join(&b'/'));
    let open = |base: BorrowedFd<'_>, part: Vec<u8>| open_below(base, Path::new(OsStr::from_bytes(&part)));
    let first = open(base, parts.next().unwrap_or_default())?;
    parts.try_fold(first, |directory, part| open(directory.as_fd(), part))
}

/// Says in an error what was done, and to which file.
pub(super) fn explain(error: &io::Error, verb: &str, root: &Path, place: &[u8]) -> io::Error {
    let path = root.join(OsStr::from_bytes(place.strip_prefix(b"/").unwrap_or(place)));
    io::Error::new(error.kind(), format!("failed to {verb} {path:?}: {error}"))
}
