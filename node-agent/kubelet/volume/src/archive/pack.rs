//! Reads a tree into records, and computes its digest.
//!
//! File systems differ in the order of a directory's entries, and in which zeros they store. So the digest is the XOR of
//! one SHA-256 for each path, and blocks of zeros are left out of it.

use std::collections::HashMap;
use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::digest::{Context, Digest, SHA256};
use prost::Message;
use rustix::fs::{FileType, Mode, OFlags, SeekFrom, fstat, open, seek};
use rustix::io::Errno;

use super::format::{MAX_DATA, Metadata, Name, Record, Writer};
use crate::walk::{Entry, Visitor, is_directory, open_child, open_directory, proc_path, walk};

const BLOCK: usize = 4096;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// Writes the records of the directory `root`, and returns its digest. `read` counts the content.
pub(super) fn run(root: &Path, writer: &mut Writer<'_>, read: &AtomicU64) -> io::Result<Vec<u8>> {
    let directory = open_directory(root)?;
    let (path, linked, buffer) = (PathBuf::new(), HashMap::new(), vec![0; MAX_DATA]);
    let mut packer = Packer { writer, read, path, linked, files: 0, digest: [0; 32], buffer };
    walk(directory.as_fd(), &mut packer).and_then(|()| packer.close_directory(directory.as_fd())).map_err(
        |error| io::Error::other(format!("failed to read {:?}: {error}", root.join(&packer.path))),
    )?;
    packer.writer.flush()?;
    // The number of files tells hard links from copies.
    Ok([&packer.digest[..], &packer.files.to_be_bytes()[..]].concat())
}

struct Packer<'a, 'w> {
    writer: &'a mut Writer<'w>,
    read: &'a AtomicU64,
    /// Of the current file, below the root.
    path: PathBuf,
    /// By device and inode.
    linked: HashMap<(u64, u64), Linked>,
    files: u64,
    digest: [u8; 32],
    buffer: Vec<u8>,
}

/// A file of which the walk has not seen all names.
struct Linked {
    number: u64,
    names_left: usize,
    content: Digest,
}

impl Visitor for Packer<'_, '_> {
    fn visit(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        if is_directory(entry.stat) {
            return self.writer.keep_alive();
        }
        let (name, inode) = (entry.name.to_bytes(), (entry.stat.st_dev, entry.stat.st_ino));
        self.path.push(OsStr::from_bytes(name));
        let metadata = Metadata::read(entry.fd, entry.stat)?;
        let mut file = match self.linked.remove(&inode) {
            Some(file) => {
                self.writer.put(Record::Link(Name {
                    name: name.to_vec(),
                    link: Some(file.number),
                    special: None,
                }))?;
                file
            }
            None => self.file(entry, &metadata)?,
        };
        self.add_to_digest(&metadata, file.content.as_ref());
        if file.names_left > 1 {
            file.names_left -= 1;
            self.linked.insert(inode, file);
        }
        self.path.pop();
        Ok(())
    }

    fn enter(&mut self, name: &CStr) -> io::Result<()> {
        self.path.push(OsStr::from_bytes(name.to_bytes()));
        self.writer.put(Record::Enter(name.to_bytes().to_vec()))
    }

    fn leave(&mut self, parent: BorrowedFd<'_>, name: &CStr) -> io::Result<()> {
        self.close_directory(open_child(parent, name, OFlags::PATH)?.as_fd())?;
        self.path.pop();
        Ok(())
    }
}

impl Packer<'_, '_> {
    fn file(&mut self, entry: &Entry<'_>, metadata: &Metadata) -> io::Result<Linked> {
        self.files += 1;
        let (number, names_left) = (self.files, usize::try_from(entry.stat.st_nlink).unwrap_or(usize::MAX));
        let is_regular = metadata.kind() == FileType::RegularFile;
        self.writer.put(Record::File(Name {
            name: entry.name.to_bytes().to_vec(),
            link: (names_left > 1).then_some(number),
            special: (!is_regular).then(|| metadata.clone()),
        }))?;
        let mut content = Context::new(&SHA256);
        if is_regular {
            let flags = OFlags::RDONLY | OFlags::NOATIME | OFlags::CLOEXEC;
            let file = File::from(open(proc_path(entry.fd), flags, Mode::empty())?);
            self.content(&file, metadata.size, &mut content)?;
            self.writer.put(Record::Close(metadata.clone()))?;
        }
        Ok(Linked { number, names_left, content: content.finish() })
    }

    fn content(&mut self, file: &File, size: u64, hash: &mut Context) -> io::Result<()> {
        let mut end = 0;
        while end < size {
            let data = match seek(file, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => break,
                result => result?,
            };
            end = seek(file, SeekFrom::Hole(data))?.next_multiple_of(BLOCK as u64).min(size);
            for offset in (data - data % BLOCK as u64..end).step_by(MAX_DATA) {
                let bytes =
                    &mut self.buffer[..usize::try_from(end - offset).unwrap_or(MAX_DATA).min(MAX_DATA)];
                file.read_exact_at(bytes, offset)?;
                for (block, number) in bytes.chunks(BLOCK).zip(offset / BLOCK as u64..) {
                    if *block != ZEROS[..block.len()] {
                        hash.update(&number.to_be_bytes());
                        hash.update(block);
                    }
                }
                self.writer.data(offset, bytes)?;
                self.read.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    /// After its content, which would change its time and inherit its default ACL.
    fn close_directory(&mut self, fd: BorrowedFd<'_>) -> io::Result<()> {
        let metadata = Metadata::read(fd, &fstat(fd)?)?;
        self.add_to_digest(&metadata, &[]);
        self.writer.put(Record::Close(metadata))
    }

    fn add_to_digest(&mut self, metadata: &Metadata, content: &[u8]) {
        let mut hash = Context::new(&SHA256);
        hash.update(&metadata.comparable().encode_length_delimited_to_vec());
        hash.update(content);
        hash.update(self.path.as_os_str().as_bytes());
        self.digest.iter_mut().zip(hash.finish().as_ref()).for_each(|(sum, byte)| *sum ^= byte);
    }
}
