//! Operations on files that may not exist.

use std::io;
use std::path::{Path, PathBuf};

/// The entries of a directory; none if it does not exist.
pub(crate) fn entries(directory: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
    match std::fs::read_dir(directory) {
        Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect(),
        Err(error) => absent(Err(error)).map(|()| Vec::new()),
    }
}

/// The result of a removal, for which a missing file is success.
pub(crate) fn absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
