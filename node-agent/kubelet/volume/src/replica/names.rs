//! The names in a directory, sorted, at nine bytes more than their length.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::BorrowedFd;

use rustix::fs::Dir;
use rustix::io::Errno;

#[derive(Default)]
pub(super) struct Names {
    /// Each ends with NUL, so the rest of the buffer from its start sorts like the name.
    buffer: Vec<u8>,
    /// The last name first.
    starts: Vec<usize>,
}

impl Names {
    /// A directory that was removed has none.
    pub(super) fn read(
        directory: BorrowedFd<'_>,
        mut keep_alive: impl FnMut() -> io::Result<()>,
    ) -> io::Result<Self> {
        let entries = match Dir::read_from(directory) {
            Err(Errno::NOENT) => return Ok(Self::default()),
            result => result?,
        };
        let (mut buffer, mut starts) = (Vec::new(), Vec::new());
        for entry in entries {
            let entry = entry?;
            if entry.file_name() != c"." && entry.file_name() != c".." {
                starts.push(buffer.len());
                buffer.extend_from_slice(entry.file_name().to_bytes_with_nul());
            }
            keep_alive()?;
        }
        starts.sort_unstable_by(|a, b| buffer[*b..].cmp(&buffer[*a..]));
        // A name that is removed and made again meanwhile can be listed twice.
        starts.dedup_by_key(|start| CStr::from_bytes_until_nul(&buffer[*start..]).ok());
        Ok(Self { buffer, starts })
    }
}

impl Iterator for Names {
    type Item = CString;

    fn next(&mut self) -> Option<CString> {
        CStr::from_bytes_until_nul(&self.buffer[self.starts.pop()?..]).ok().map(CStr::to_owned)
    }
}
