//! The two ends of a move. The target decides on the passes, and needs no journal: nobody uses its copy before the last one.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::ControlFlow::{self, Break, Continue};
use std::path::Path;
use std::sync::atomic::Ordering;

use super::link::Link;
use super::listing::Lister;
use super::patch::{Patch, remove_detached};
use super::receiver::Growth;
use super::record::{End, Record, invalid};
use super::source::{Outlet, Source};
use super::tree::Volume;
use crate::archive::{Counters, check, survey, while_syncing};
use crate::usage::Usage;

/// That of a move's only volume.
const NAME: &str = "";

/// Sends the passes over `root` that a [`Target`] asks for. Returns the error that has ended that, which the target is told
/// too.
///
/// The index is kept on the disk of the directory `scratch`. `writer` names who may still write to the tree.
pub fn serve(
    root: &Path,
    scratch: &Path,
    compress: bool,
    writer: &dyn Fn() -> Option<String>,
    link: (impl Read, impl Write),
) -> io::Error {
    let mut link = Link::new(link, compress, None);
    let Err(error) = passes(root, scratch, writer, &mut link);
    if link.fail(&error) {
        // The target may be writing, and would see a broken connection before the cause.
        while link.take().is_ok() {}
    }
    error
}

fn passes(
    root: &Path,
    scratch: &Path,
    writer: &dyn Fn() -> Option<String>,
    link: &mut Link<'_>,
) -> io::Result<Infallible> {
    let mut source =
        Source::connect(&[Volume { name: NAME.to_owned(), root: root.to_owned() }], scratch, link)?;
    let mut is_first = true;
    loop {
        let Record::Pass(is_last) = link.take()? else { return Err(invalid()) };
        if is_last && let Some(writer) = writer() {
            link.send(&Record::Busy(writer))?;
            continue;
        }
        // The target learns at once that the pass has begun.
        link.send(&Record::Volume(0))?;
        let mut outlet = Outlet::new(link);
        if is_last {
            source.last_pass(&mut outlet)?
        } else {
            source.running_pass(&mut outlet)?
        }
        outlet.link.send(&Record::Progress(outlet.progress))?;
        let digest = if std::mem::take(&mut is_first) { source.digest(&mut outlet)? } else { Vec::new() };
        source.end(End { digest, ..End::default() }, &mut outlet)?;
    }
}

/// A copy that is connected to its [source](serve). After an error it is of no more use.
pub struct Target<'a> {
    root: &'a Path,
    /// Opened first: `syncfs(2)` reports the write errors since then.
    disk: File,
    link: Link<'a>,
    lister: Lister,
    counters: &'a Counters,
    sizes: (Usage, Usage),
    is_first_pass: bool,
}

impl<'a> Target<'a> {
    /// Tells the source what the directory `root` has. Nobody else may reach that directory.
    pub fn open(
        root: &'a Path,
        counters: &'a Counters,
        link: (impl Read + 'a, impl Write + 'a),
    ) -> io::Result<Self> {
        let mut link = Link::new(link, true, Some(&counters.copied));
        let (lister, disk) = (Lister::greeted(&mut link, &[NAME])?, File::open(root)?);
        counters.total.store(lister.size.content, Ordering::Relaxed);
        remove_detached(root)?;
        lister.send(root, &mut link, &counters.verified)?;
        let present = survey::run(root, &mut || link.progress(0))?.size;
        let [whole, present] =
            [&lister.size, &present].map(|it| Usage { bytes: it.allocated, inodes: it.inodes });
        Ok(Self { root, disk, link, lister, counters, sizes: (whole, present), is_first_pass: true })
    }

    /// What the source and the copy took when they were connected.
    pub fn sizes(&self) -> (Usage, Usage) {
        self.sizes
    }

    /// Asks for a pass, which [`Self::write`] or [`Self::compare`] then takes. One that `is_last` fails if the source
    /// changes meanwhile, and does not begin while somebody may write: that one is returned.
    pub fn request(&mut self, is_last: bool) -> io::Result<Option<String>> {
        self.link.send(&Record::Pass(is_last))?;
        self.counters.copied.store(0, Ordering::Relaxed);
        self.counters.verified.store(0, Ordering::Relaxed);
        let answer = self.link.take()?;
        if let Record::Busy(writer) = answer {
            return Ok(Some(writer));
        }
        if answer == Record::Volume(0) { Ok(None) } else { Err(invalid()) }
    }

    /// When this succeeds, the copy is synced, and equal to what the pass has read. All of it is read back after the first
    /// pass; later, the chunks that were written. `check_room` is called as it grows.
    pub fn write(&mut self, check_room: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        let (mut patch, mut growth) = (Patch::open(self.root)?, Growth::default());
        let end = loop {
            let change = match self.change()? {
                Continue(change) => change,
                Break(end) => break end,
            };
            if growth.add(&change) {
                check_room()?;
            }
            patch.apply(&change)?;
            self.counters.received.fetch_add(change.data_length(), Ordering::Relaxed);
            if let (Record::Chunk(chunk), false) = (&change, self.is_first_pass) {
                patch.verify(chunk, &self.lister.key)?;
            }
        };
        remove_detached(self.root)?;
        if self.is_first_pass { self.verify(&end) } else { patch.sync() }
    }

    /// As [`Self::write`] for a copy that must be equal already. Nothing is written.
    pub fn compare(&mut self) -> io::Result<()> {
        loop {
            match self.change()? {
                // It may be only a time that this file system has rounded.
                Continue(_) if self.is_first_pass => {}
                Continue(_) => return Err(io::Error::other("the copy differs from its source")),
                Break(end) if self.is_first_pass => return self.verify(&end),
                Break(_) => return Ok(()),
            }
        }
    }

    /// The next change of the pass, or its end.
    fn change(&mut self) -> io::Result<ControlFlow<End, Record>> {
        loop {
            let record = self.link.take()?;
            if let Record::End(end) = record {
                return Ok(Break(end));
            } else if record != Record::Volume(0) {
                return Ok(Continue(record));
            }
        }
    }

    fn verify(&mut self, end: &End) -> io::Result<()> {
        self.is_first_pass = false;
        let read = || self.lister.digest(self.root, &mut self.link, &self.counters.verified);
        check(&end.digest, &while_syncing(&self.disk, read)?)
    }
}
