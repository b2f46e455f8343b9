//! The end that gets the copy, and decides on the passes.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::Stat;

use super::blocks::Chunk;
use super::diff::{self, Observer};
use super::patch::Patch;
use super::record::{Digests, Hello, Input, Output, Record};
use crate::archive::format::invalid;
use crate::archive::{Counters, check, while_syncing};
use crate::usage::Usage;

/// A copy that is connected to its [source](super::serve). After an error it is of no more use.
pub struct Target<'a> {
    root: &'a Path,
    /// Opened first: `syncfs(2)` reports the write errors since then.
    disk: File,
    input: Input<'a>,
    out: Output<'a>,
    chunk: Chunk,
    counters: &'a Counters,
    sizes: (Usage, Usage),
    is_first_pass: bool,
}

impl<'a> Target<'a> {
    /// Tells the source what the directory `root` has. Nobody else may reach that directory.
    pub fn open(
        root: &'a Path,
        counters: &'a Counters,
        (input, output): (impl Read + 'a, impl Write + 'a),
    ) -> io::Result<Self> {
        let mut input = Input::with_progress(input, |bytes| counters.copied.store(bytes, Ordering::Relaxed));
        let Record::Hello(Hello { key, size }) = input.take()? else { return Err(invalid()) };
        counters.total.store(size.content, Ordering::Relaxed);
        let (disk, mut out, mut chunk) = (File::open(root)?, Output::new(output), Chunk::new(&key)?);
        let mut reading = Reading { out: &mut out, bytes: &counters.verified, sends_index: true };
        let (_, present) = diff::run(root, None, Some(&mut chunk), &mut reading)?;
        let [whole, present] =
            [size, present.size].map(|it| Usage { bytes: it.allocated, inodes: it.inodes });
        Ok(Self { root, disk, input, out, chunk, counters, sizes: (whole, present), is_first_pass: true })
    }

    /// What the source and the copy took when they were connected.
    pub fn sizes(&self) -> (Usage, Usage) {
        self.sizes
    }

    /// Asks for a pass, which [`Self::write`] or [`Self::compare`] then takes. One that `is_last` fails if the source
    /// changes meanwhile, and does not begin while somebody may write: that one is returned.
    pub fn request(&mut self, is_last: bool) -> io::Result<Option<String>> {
        self.out.send(&Record::Pass(is_last))?;
        self.counters.copied.store(0, Ordering::Relaxed);
        self.counters.verified.store(0, Ordering::Relaxed);
        let Record::Busy(writer) = self.input.peek()?.clone() else { return Ok(None) };
        self.input.take().map(|_| Some(writer))
    }

    /// When this succeeds, the copy is synced, and equal to what the pass has read. All of it is read back after the first
    /// pass; later, all metadata and the chunks that were written. `check_room` is called as it grows.
    pub fn write(&mut self, check_room: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        let is_first = std::mem::take(&mut self.is_first_pass);
        let chunk = (!is_first).then_some(&mut self.chunk);
        Patch::run(self.root, &mut self.input, chunk, &self.counters.received, check_room)?;
        self.verify(is_first)
    }

    /// As [`Self::write`] for a copy that must be equal already. Nothing is written.
    pub fn compare(&mut self) -> io::Result<()> {
        self.input.take()?;
        self.input.rest_of_directory(|_| Ok(()))?;
        self.verify(true)
    }

    fn verify(&mut self, reads_content: bool) -> io::Result<()> {
        let mut reading = Reading { out: &mut self.out, bytes: &self.counters.verified, sends_index: false };
        let chunk = reads_content.then_some(&mut self.chunk);
        let (found, _) = while_syncing(&self.disk, || diff::run(self.root, None, chunk, &mut reading))?;
        let Record::End(Digests { entries, content }) = self.input.take()? else { return Err(invalid()) };
        check(&entries, &found.entries)?;
        if reads_content { check(&content, &found.content) } else { Ok(()) }
    }
}

/// A walk over the copy.
struct Reading<'r, 'a> {
    out: &'r mut Output<'a>,
    bytes: &'r AtomicU64,
    sends_index: bool,
}

impl<'a> Observer<'a> for Reading<'_, 'a> {
    fn index(&mut self, record: &Record) -> io::Result<()> {
        if self.sends_index { self.out.put(record) } else { Ok(()) }
    }

    fn changes(&mut self) -> Option<&mut Output<'a>> {
        None
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.out.progress(self.bytes.fetch_add(bytes, Ordering::Relaxed))
    }

    fn is_settled(&self, _: &Stat) -> bool {
        false
    }
}
