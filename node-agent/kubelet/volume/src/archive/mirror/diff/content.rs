//! The content of the walk's current file.

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;

use prost::Message;
use rustix::fs::{Mode, OFlags, open};

use super::Diff;
use crate::archive::mirror::blocks::{CHUNK, is_zero, next_data};
use crate::archive::mirror::record::{Hashes, Input, Record};
use crate::changes::wait_for_writes;
use crate::walk::proc_path;

impl Diff<'_, '_> {
    /// Reads the chunks that have data, or had some. What the file gains beyond `size` is left to the next pass.
    pub(super) fn compare_content(&mut self, fd: BorrowedFd<'_>, size: u64) -> io::Result<()> {
        let Some(chunk) = self.chunk.take() else { return Ok(()) };
        let flags = OFlags::RDONLY | OFlags::NOATIME | OFlags::CLOEXEC;
        let file = File::from(open(proc_path(fd), flags, Mode::empty())?);
        wait_for_writes(&file);
        let (mut offset, mut next_old) = (0, self.old_hashes()?);
        while offset < size {
            offset = next_data(&file, offset)?.min(next_old.as_ref().map_or(u64::MAX, |old| old.offset));
            if offset >= size {
                break;
            }
            let old = next_old.take_if(|old| old.offset == offset);
            if old.is_some() {
                next_old = self.old_hashes()?;
            }
            let new = chunk.read(&file, offset, size)?;
            let changes = chunk.changes(&old.unwrap_or_default().hashes, &new.hashes);
            if !changes.is_empty() {
                self.send(None)?;
                if let Some(out) = self.observer.changes() {
                    for range in changes {
                        out.data(offset + range.start as u64, &chunk.bytes()[range])?;
                    }
                    out.put(&Record::Hashes(new.clone()))?;
                }
            }
            self.add_hashes(new, size)?;
            offset += CHUNK;
        }
        while self.old_hashes()?.is_some() {}
        self.chunk = Some(chunk);
        Ok(())
    }

    /// For a file that has not changed.
    pub(super) fn keep_content(&mut self, size: u64) -> io::Result<()> {
        while let Some(hashes) = self.old_hashes()? {
            self.add_hashes(hashes, size)?;
        }
        Ok(())
    }

    pub(super) fn old_hashes(&mut self) -> io::Result<Option<Hashes>> {
        self.old().map_or(Ok(None), Input::hashes)
    }

    fn add_hashes(&mut self, hashes: Hashes, size: u64) -> io::Result<()> {
        self.observer.advance(size.saturating_sub(hashes.offset).min(CHUNK))?;
        if is_zero(&hashes.hashes) {
            return Ok(());
        }
        self.content.update(&hashes.encode_length_delimited_to_vec());
        self.observer.index(&Record::Hashes(hashes))
    }
}
