//! A private file for a JSON object that changes often. Each version is appended as a line, and the last whole one counts.
//!
//! Replacing a file takes a new inode each time, and ext4 then writes it to the disk at once. Appending does neither.
//! A crash or a full disk can lose the latest versions, but damages no earlier one.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

use serde::de::IgnoredAny;

use crate::files::write_private;
use crate::platform;

/// A file that is this many times as long as a new version is replaced by it.
const MAX_VERSIONS: u64 = 16;

/// Adds a version, which must have no line break, without waiting for the disk. To wait for it, use [`write_private`].
pub fn append(path: &Path, version: &[u8]) -> io::Result<()> {
    let mut file = platform::open_private(path, OpenOptions::new().append(true))?;
    if file.metadata()?.len() > MAX_VERSIONS * version.len() as u64 {
        return write_private(path, version);
    }
    // The line break comes first, because the previous write may have been cut short.
    file.write_all(&[b"\n", version].concat())
}

/// The last whole version; `None` without a file. A file that has none is returned as it is, for its parser to judge.
pub fn read_last(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let content = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let is_whole =
        |line: &&[u8]| line.starts_with(b"{") && serde_json::from_slice::<IgnoredAny>(line).is_ok();
    // Zeros are what a power cut leaves of an unwritten block.
    let last = content.rsplit(|byte| matches!(byte, b'\n' | 0)).find(is_whole);
    Ok(Some(last.unwrap_or(&content).to_vec()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::files::PRIVATE_FILE;

    fn version(number: usize) -> Vec<u8> {
        format!(r#"{{"name":"é","inner":{{"number":{number}}}}}"#).into_bytes()
    }

    #[test]
    fn the_last_version_counts_and_the_file_stays_short_and_private() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        assert_eq!(read_last(&path).unwrap(), None);
        for version in (0..100).map(version) {
            append(&path, &version).unwrap();
            let metadata = path.metadata().unwrap();
            assert!(metadata.len() <= (MAX_VERSIONS + 1) * (version.len() as u64 + 1));
            assert_eq!(metadata.mode() & 0o777, PRIVATE_FILE);
            assert_eq!(read_last(&path).unwrap(), Some(version));
        }
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn a_write_that_is_cut_short_anywhere_loses_only_its_own_version() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        let line = [b"\n", &version(2)[..]].concat();
        for length in 0..line.len() {
            for zeros in [0, line.len() - length] {
                std::fs::write(&path, [&version(1), &line[..length], &vec![0; zeros]].concat()).unwrap();
                assert_eq!(read_last(&path).unwrap(), Some(version(1)), "{length} bytes, {zeros} zeros");
                append(&path, &version(3)).unwrap();
                assert_eq!(read_last(&path).unwrap(), Some(version(3)), "{length} bytes, {zeros} zeros");
            }
        }
    }

    #[test]
    fn a_file_without_a_whole_line_is_returned_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        for content in ["", "{\"a\":", "{\n  \"a\": [\n    {}\n  ]\n}\n"] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(read_last(&path).unwrap().unwrap(), content.as_bytes());
        }
    }
}
