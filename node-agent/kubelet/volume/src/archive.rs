//! A directory tree as a stream, for moving a volume to another node.
//!
//! It is not tar, which names files by paths. Here a record has one name in the current directory, every file is
//! created exclusively, and only a directory that was just created is entered. So no stream can write outside of its
//! root, and no depth is too great. Memory does not grow with the data: only with the subdirectories that wait for
//! the walk, and the hard links whose other names are still to come.

pub(crate) mod format;
mod metadata;
mod pack;
pub(crate) mod survey;
pub(crate) mod unpack;

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::usage::Usage;
pub(crate) use format::Metadata;
use format::{Reader, Record, Size, Writer};

/// What a receiver has done, in bytes of content, for another thread to report.
#[derive(Debug, Default)]
pub struct Counters {
    /// The sender's estimate.
    pub total: AtomicU64,
    /// Written.
    pub copied: AtomicU64,
    /// Read back.
    pub verified: AtomicU64,
    /// What has arrived in all passes of a [replica](crate::replica), whose `copied` includes what a pass has found unchanged.
    pub received: AtomicU64,
}

/// Writes the tree at `root`. A failure, such as a change of the tree meanwhile, is also sent to the receiver.
pub fn send(root: &Path, out: &mut dyn Write) -> io::Result<()> {
    let mut writer = Writer::new(out)?;
    let result = send_tree(root, &mut writer);
    writer.put(match &result {
        Ok(digest) => Record::End(digest.clone()),
        Err(error) => Record::Failure(error.to_string()),
    })?;
    writer.flush().and(result.map(drop))
}

fn send_tree(root: &Path, writer: &mut Writer<'_>) -> io::Result<Vec<u8>> {
    let before = survey::run(root, &mut || writer.keep_alive())?;
    writer.put(Record::Size(before.size.clone()))?;
    let digest = pack::run(root, writer, &AtomicU64::default())?;
    before.check_unchanged(root, &mut || writer.keep_alive())?;
    Ok(digest)
}

/// Creates the tree at `root`, whose parent must be an empty directory that nobody else can write. When this succeeds, the
/// tree is synced, and was read back and found equal. `admit` may refuse its size.
pub fn receive(
    input: &mut dyn Read,
    root: &Path,
    admit: &dyn Fn(Usage) -> io::Result<()>,
    counters: &Counters,
) -> io::Result<()> {
    // Opened first: `syncfs(2)` reports the write errors since then.
    let parent = File::open(root.parent().unwrap_or(root))?;
    let mut reader = Reader::new(input)?;
    let Record::Size(Size { allocated, inodes, content }) = reader.record()? else {
        return Err(format::invalid());
    };
    admit(Usage { bytes: allocated, inodes })?;
    counters.total.store(content, Ordering::Relaxed);
    unpack::run(&mut reader, root, &counters.copied)?;
    finish(&mut reader, &parent, root, counters)
}

/// As [`receive`] for a tree that exists already. Nothing is written.
pub fn compare(input: &mut dyn Read, root: &Path, counters: &Counters) -> io::Result<()> {
    let mut reader = Reader::new(input)?;
    loop {
        let record = reader.record()?;
        if let Record::Size(size) = &record {
            counters.total.store(size.content, Ordering::Relaxed);
        } else if let Record::Data(extent) = &record {
            counters.copied.fetch_add(reader.data(extent)?.len() as u64, Ordering::Relaxed);
        } else if let Record::End(digest) = &record {
            return check(digest, &sync_and_read(&File::open(root)?, root, counters)?);
        }
    }
}

fn finish(reader: &mut Reader<'_>, disk: &File, root: &Path, counters: &Counters) -> io::Result<()> {
    // Meanwhile the sender looks for changes.
    let found = sync_and_read(disk, root, counters)?;
    let Record::End(digest) = reader.record()? else { return Err(format::invalid()) };
    check(&digest, &found)
}

fn sync_and_read(disk: &File, root: &Path, counters: &Counters) -> io::Result<Vec<u8>> {
    while_syncing(disk, || pack::run(root, &mut Writer::new(&mut io::sink())?, &counters.verified))
}

pub(crate) fn while_syncing<T>(disk: &File, read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    std::thread::scope(|scope| {
        let sync = std::thread::Builder::new().spawn_scoped(scope, || rustix::fs::syncfs(disk))?;
        let found = read();
        sync.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        found
    })
}

pub(crate) fn check(sent: &[u8], found: &[u8]) -> io::Result<()> {
    if sent == found { Ok(()) } else { Err(io::Error::other("the copy differs from its source")) }
}

#[cfg(test)]
pub(crate) mod tests;
