//! Operations on files that may not exist.

use std::io;
use std::path::{Path, PathBuf};

use litek8s_daemon::files;
use serde::Serialize;
use serde::de::DeserializeOwned;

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

/// The value in a file of [`write_json`]; `None` if the file does not exist. An error names the file.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let read = || Ok(files::read_if_exists(path)?.map(|text| serde_json::from_str(&text)).transpose()?);
    read().map_err(|error| failed("read", path, &error))
}

/// Replaces a private file atomically and durably, and creates its directory. An error names the file.
pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let write = || {
        path.parent().map_or(Ok(()), files::private_directory)?;
        files::write_private(path, &serde_json::to_vec(value)?)
    };
    write().map_err(|error| failed("write", path, &error))
}

fn failed(verb: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("failed to {verb} {}: {error}", path.display()))
}
