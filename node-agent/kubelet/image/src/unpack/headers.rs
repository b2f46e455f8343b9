//! The raw headers of a tar entry, and the PAX records in them (POSIX, "pax Extended Header").
//!
//! The `tar` crate splits records at newlines, and so cannot read a binary value that holds one, such as some file
//! capabilities. It also keeps headers of any size in memory.

use std::cell::RefCell;
use std::io::{self, Read};

use crate::error::{Result, StoreError};
use crate::stream::MAX_HEADERS;

const BLOCK: usize = 512;

/// Keeps a copy of what passes through while `headers` is `Some`.
pub(super) struct Recorder<'a, R> {
    pub(super) inner: R,
    pub(super) headers: &'a RefCell<Option<Vec<u8>>>,
}

impl<R: Read> Read for Recorder<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        if let Some(headers) = self.headers.borrow_mut().as_mut() {
            if (headers.len() + read) as u64 > MAX_HEADERS {
                return Err(io::Error::other("the headers of an entry exceed 1 MiB"));
            }
            headers.extend_from_slice(&buffer[..read]);
        }
        Ok(read)
    }
}

/// Keys and values.
pub(super) type Records<'a> = Vec<(&'a [u8], &'a [u8])>;

/// The PAX records in `recorded`, which is all that lies between the content of two entries.
pub(super) fn pax_records(recorded: &[u8]) -> Result<Records<'_>> {
    // It begins with the padding of the previous content.
    let mut rest = &recorded[recorded.len() % BLOCK..];
    while let Some((block, after)) = rest.split_at_checked(BLOCK) {
        let header = tar::Header::from_byte_slice(block);
        let size = header.entry_size().ok().and_then(|size| usize::try_from(size).ok());
        let Some(data) = size.and_then(|size| after.get(..size)) else { break };
        if header.entry_type().is_pax_local_extensions() {
            return parse(data).ok_or_else(|| StoreError::invalid("malformed PAX header"));
        }
        if !header.entry_type().is_gnu_longname() && !header.entry_type().is_gnu_longlink() {
            break;
        }
        rest = after.get(data.len().next_multiple_of(BLOCK)..).unwrap_or_default();
    }
    Ok(Vec::new())
}

/// Each record is `LENGTH KEY=VALUE\n`, where the length counts all of it.
fn parse(mut data: &[u8]) -> Option<Records<'_>> {
    let mut records = Vec::new();
    while data.first().is_some_and(|byte| *byte != 0) {
        let space = data.iter().position(|byte| *byte == b' ')?;
        let (record, rest) = data.split_at_checked(str::from_utf8(&data[..space]).ok()?.parse().ok()?)?;
        let pair = record.get(space + 1..)?.strip_suffix(b"\n")?;
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        records.push((&pair[..equals], &pair[equals + 1..]));
        data = rest;
    }
    Some(records)
}
