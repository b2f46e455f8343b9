//! The end that has the tree. It writes nothing there.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use rustix::fs::{MemfdFlags, Mode, OFlags, Stat, memfd_create, open, statvfs};

use super::blocks::{Chunk, KEY_LENGTH};
use super::diff::{self, Observer};
use super::record::{Hello, Input, Output, Record};
use crate::archive::format::{Size, invalid};
use crate::archive::survey;
use crate::changes::Unsettled;

/// Sends the passes over `root` that a [`Target`](super::Target) asks for. Returns the error that has ended that, which
/// the target is told too.
///
/// The index is kept on the disk of the directory `scratch`. `writer` names who may still write to the tree.
pub fn serve(
    root: &Path,
    scratch: &Path,
    writer: &dyn Fn() -> Option<String>,
    (input, output): (impl Read, impl Write),
) -> io::Error {
    let (mut input, mut out) = (Input::new(input), Output::new(output));
    let Err(error) = passes(root, scratch, writer, &mut input, &mut out);
    if out.send(&Record::Failure(error.to_string())).is_ok() {
        // The target may be writing, and would see a broken connection before the cause.
        while input.take().is_ok() {}
    }
    error
}

fn passes(
    root: &Path,
    scratch: &Path,
    writer: &dyn Fn() -> Option<String>,
    input: &mut Input<'_>,
    out: &mut Output<'_>,
) -> io::Result<std::convert::Infallible> {
    let mut key = vec![0; KEY_LENGTH];
    aws_lc_rs::rand::fill(&mut key).map_err(|_| io::Error::other("no random numbers"))?;
    let (mut chunk, size) = (Chunk::new(&key)?, survey::run(root, &mut || out.progress(0))?.size);
    let mut index = Index::create(scratch, &size)?;
    out.send(&Record::Hello(Hello { key, size: size.clone() }))?;
    index.put(&input.take()?)?;
    input.rest_of_directory(|record| index.put(record))?;
    loop {
        let Record::Pass(is_last) = input.take()? else { return Err(invalid()) };
        if is_last && let Some(writer) = writer() {
            out.send(&Record::Busy(writer))?;
            continue;
        }
        let old = std::mem::replace(&mut index, Index::create(scratch, &size)?).read()?;
        let mut pass = Pass { out, index: &mut index, unsettled: Unsettled::observe(root)?, bytes: 0 };
        let (digests, seen) = diff::run(root, Some(old), Some(&mut chunk), &mut pass)?;
        let bytes = pass.bytes;
        // The target verifies while the tree is examined again.
        out.send(&Record::Progress(bytes))?;
        if is_last {
            seen.check_unchanged(root, &mut || out.progress(bytes))?;
        }
        out.send(&Record::End(digests))?;
    }
}

struct Pass<'p, 'a> {
    out: &'p mut Output<'a>,
    index: &'p mut Index,
    unsettled: Unsettled,
    bytes: u64,
}

impl<'a> Observer<'a> for Pass<'_, 'a> {
    fn index(&mut self, record: &Record) -> io::Result<()> {
        self.index.put(record)
    }

    fn changes(&mut self) -> Option<&mut Output<'a>> {
        Some(self.out)
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.bytes += bytes;
        self.out.progress(self.bytes)
    }

    fn is_settled(&self, stat: &Stat) -> bool {
        !self.unsettled.contains(stat)
    }
}

/// What the target has.
struct Index {
    file: File,
    out: Output<'static>,
}

impl Index {
    /// In memory if the disk has no room, which is a reason to move a volume.
    fn create(scratch: &Path, tree: &Size) -> io::Result<Self> {
        let ample = tree.content / 256 + tree.inodes * 512 + (64 << 20);
        let has_room = statvfs(scratch).is_ok_and(|disk| disk.f_bfree.saturating_mul(disk.f_frsize) > ample);
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let on_disk = has_room.then(|| open(scratch, flags, Mode::RUSR).ok()).flatten();
        let file = File::from(on_disk.map_or_else(|| memfd_create(c"index", MemfdFlags::CLOEXEC), Ok)?);
        Ok(Self { out: Output::new(file.try_clone()?), file })
    }

    fn put(&mut self, record: &Record) -> io::Result<()> {
        self.out.put(record).map_err(|error| io::Error::other(format!("failed to write the index: {error}")))
    }

    /// From the record after that of the root.
    fn read(mut self) -> io::Result<Input<'static>> {
        self.out.flush().and_then(|()| self.file.rewind())?;
        let mut input = Input::new(self.file);
        input.take().map(|_| input)
    }
}
