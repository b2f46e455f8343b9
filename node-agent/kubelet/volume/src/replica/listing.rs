//! How a connection begins: the target reads what it has, and the source makes its index from that. The source does not trust
//! the listing, but a wrong one harms only the copy.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::blocks::{Key, check_bounds};
use super::content::Sink;
use super::index::{Id, Index, Inode, ROOT};
use super::link::Link;
use super::record::{End, Entry, Open, Places, Record, invalid};
use super::tree::{Mode, Tree};
use super::{pass, place};
use crate::archive::format::Size;
use crate::changes::{Changed, Unsettled};

/// The target's end of a connection, which reads its own trees.
pub(super) struct Lister {
    pub(super) key: Key,
    /// Of the source's trees.
    pub(super) size: Size,
}

impl Lister {
    /// Waits for the source, which must offer exactly those volumes.
    pub(super) fn greeted(link: &mut Link<'_>, volumes: &[&str]) -> io::Result<Self> {
        let Record::Hello(hello) = link.take()? else { return Err(invalid()) };
        if hello.volumes != volumes {
            return Err(io::Error::other("the two nodes do not agree on the volumes yet"));
        }
        Ok(Self { key: Key::new(&hello.key)?, size: hello.size })
    }

    /// Sends the listing of one tree. `read` counts its content.
    pub(super) fn send(&self, root: &Path, link: &mut Link<'_>, read: &AtomicU64) -> io::Result<()> {
        self.index(root, &mut Reading { link, read, is_listing: true })?;
        link.send(&Record::End(End::default()))
    }

    /// Reads a tree, and returns the [digest](Index::digest) of its index.
    pub(super) fn digest(&self, root: &Path, link: &mut Link<'_>, read: &AtomicU64) -> io::Result<Vec<u8>> {
        let mut reading = Reading { link, read, is_listing: false };
        self.index(root, &mut reading)?.digest(|| reading.advance(0))
    }

    fn index(&self, root: &Path, reading: &mut Reading<'_, '_>) -> io::Result<Index> {
        let mut tree = Tree::new(root.to_owned(), Index::new(root.parent().unwrap_or(root), &self.size)?);
        pass::run(
            &mut tree,
            (&Changed::Everything, &Unsettled::everything()),
            Mode::Stopped,
            &self.key,
            reading,
        )?;
        Ok(tree.index)
    }
}

struct Reading<'r, 'a> {
    link: &'r mut Link<'a>,
    read: &'r AtomicU64,
    is_listing: bool,
}

impl Sink for Reading<'_, '_> {
    fn put(&mut self, mut change: Record) -> io::Result<()> {
        if let Record::Chunk(chunk) = &mut change {
            chunk.writes.clear();
        }
        if self.is_listing { self.link.put(&change) } else { Ok(()) }
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.link.progress(self.read.fetch_add(bytes, Ordering::Relaxed))
    }
}

/// Fills an empty index with the listing of one tree.
pub(super) fn receive(index: &mut Index, link: &mut Link<'_>) -> io::Result<()> {
    let mut open = None;
    loop {
        match link.take()? {
            Record::Create(Entry { place, metadata }) => {
                let id = index.new_id();
                index.set(id, &Inode::new(&metadata))?;
                add_name(index, &place, id)?;
            }
            Record::Link(Places { from, to }) => match resolve(index, &from)? {
                (id, inode) if !inode.is_directory => add_name(index, &to, id)?,
                _ => return Err(invalid()),
            },
            Record::Open(Open { place, size }) => {
                let (id, mut inode) = resolve(index, &place)?;
                inode.size = size;
                index.set(id, &inode)?;
                open = Some((id, size));
            }
            Record::Chunk(chunk) => {
                let (id, size) = open.ok_or_else(invalid)?;
                check_bounds(&chunk, size)?;
                index.set_hashes(id, chunk.offset, &chunk.hashes)?;
            }
            Record::Metadata(Entry { place, metadata }) => {
                let (id, mut inode) = resolve(index, &place)?;
                inode.set_metadata(&metadata);
                index.set(id, &inode)?;
            }
            Record::End(_) => return Ok(()),
            Record::Detach(_) => return Err(io::Error::other("a program changes the copy at the target")),
            Record::Hello(_) | Record::Pass(_) | Record::Busy(_) | Record::Volume(_) => return Err(invalid()),
            Record::Done(()) | Record::Progress(_) | Record::Failure(_) => return Err(invalid()),
        }
    }
}

fn resolve(index: &mut Index, place: &[u8]) -> io::Result<(Id, Inode)> {
    let id = place::names(place).try_fold(ROOT, |id, name| index.child(id, name)?.ok_or_else(invalid))?;
    Ok((id, index.get(id)?))
}

fn add_name(index: &mut Index, place: &[u8], id: Id) -> io::Result<()> {
    let (directory, name) = place::split(place);
    let (directory, inode) = resolve(index, directory)?;
    if !inode.is_directory || index.child(directory, name)?.is_some() {
        return Err(invalid());
    }
    index.add_name(directory, name, id)
}
