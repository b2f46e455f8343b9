//! What the target has of one tree: its files, their names, and the hashes of their blocks. Any part is found without reading
//! the rest. It never looks at a tree.
//!
//! | key | value |
//! | --- | --- |
//! | `c`, a directory, a name | the file of that name |
//! | `n`, a file, a directory, a name | nothing: the same, from the other side |
//! | `f`, a file | its [`Inode`] |
//! | `i`, an identity at the source | the file |
//! | `h`, a file, an offset | the hashes of that chunk, unless it is all zeros |

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256, digest};
use prost::Message;
use rustix::fs::FileType;

use super::table::Table;
use super::{place, scratch};
use crate::archive::format::{Metadata, Size};

/// The number of a file of any type. None is used twice.
pub(super) type Id = u64;
/// A directory, and a name in it.
pub(super) type Name = (Id, Vec<u8>);
pub(super) const ROOT: Id = 0;
/// The directory of the detached files.
pub(super) const DETACHED: Id = 1;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Inode {
    /// Of the source's file that it is a copy of. Empty for a file of a listing until a pass has found one.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) identity: Vec<u8>,
    /// See [`shape`].
    #[prost(fixed64, tag = "2")]
    pub(super) shape: u64,
    #[prost(bool, tag = "3")]
    pub(super) is_directory: bool,
    #[prost(uint64, tag = "4")]
    pub(super) size: u64,
    /// A hash of all metadata but the times.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) metadata: Vec<u8>,
    #[prost(int64, tag = "6")]
    pub(super) mtime: i64,
    #[prost(int32, tag = "7")]
    pub(super) mtime_nsec: i32,
    /// Differs after any change of the source's file. `None` if that cannot be relied on.
    #[prost(fixed64, optional, tag = "8")]
    pub(super) stamp: Option<u64>,
    /// The last pass that has read it.
    #[prost(uint64, tag = "9")]
    pub(super) pass: u64,
}

impl Inode {
    pub(super) fn new(metadata: &Metadata) -> Self {
        let (kind, shape) = (metadata.kind(), shape(metadata.kind(), metadata.device, &metadata.target));
        Self { shape, is_directory: kind == FileType::Directory, ..Self::default() }
    }

    /// Makes the next scan read the file, and send its metadata.
    pub(super) fn invalidate(&mut self) {
        (self.stamp, self.metadata) = (None, Vec::new());
    }

    /// Returns whether that is a change. Reading a file is none.
    pub(super) fn set_metadata(&mut self, metadata: &Metadata) -> bool {
        let timeless = Metadata { mtime: 0, ..metadata.comparable() }.encode_to_vec();
        let new = (digest(&SHA256, &timeless).as_ref()[..16].to_vec(), metadata.mtime, metadata.mtime_nsec);
        let is_change = (&self.metadata, self.mtime, self.mtime_nsec) != (&new.0, new.1, new.2);
        (self.metadata, self.mtime, self.mtime_nsec) = new;
        is_change
    }
}

/// A hash of what no change can give to an existing file.
pub(super) fn shape(kind: FileType, device: u64, link_target: &[u8]) -> u64 {
    let is_device = matches!(kind, FileType::BlockDevice | FileType::CharacterDevice);
    let mut hasher = DefaultHasher::new();
    (kind.as_raw_mode(), is_device.then_some(device), link_target).hash(&mut hasher);
    hasher.finish()
}

pub(super) struct Index {
    table: Table,
    last_id: Id,
    /// The directories whose metadata the target must get again.
    pub(super) touched: BTreeSet<Id>,
}

impl Index {
    /// Of an empty directory, with room for a tree of that size.
    pub(super) fn new(scratch: &Path, size: &Size) -> io::Result<Self> {
        let (file, limit) = scratch::index_file(scratch, size)?;
        let mut index = Self { table: Table::new(file, limit), last_id: DETACHED, touched: BTreeSet::new() };
        let root = Metadata { mode: FileType::Directory.as_raw_mode(), ..Metadata::default() };
        index.set(ROOT, &Inode::new(&root)).map(|()| index)
    }

    pub(super) fn new_id(&mut self) -> Id {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn get(&mut self, id: Id) -> io::Result<Inode> {
        Inode::decode(self.table.get(&key(b'f', id, &[]))?.ok_or_else(damaged)?).map_err(|_| damaged())
    }

    pub(super) fn set(&mut self, id: Id, inode: &Inode) -> io::Result<()> {
        self.table.put(&key(b'f', id, &[]), &inode.encode_to_vec())
    }

    /// The copy of the source's file with that identity.
    pub(super) fn find(&mut self, identity: &[u8]) -> io::Result<Option<Id>> {
        self.table.get(&[b"i", identity].concat())?.map(number).transpose()
    }

    /// Stores a file as the only copy of the source's file whose identity it has.
    pub(super) fn bind(&mut self, id: Id, inode: &Inode) -> io::Result<()> {
        if let Some(other) = self.find(&inode.identity)? {
            // No file has that identity, so the next look at its name detaches it.
            let orphan = Inode { identity: vec![0], ..self.get(other)? };
            self.set(other, &orphan)?;
        }
        self.table.put(&[b"i", &inode.identity[..]].concat(), &id.to_be_bytes())?;
        self.set(id, inode)
    }

    pub(super) fn child(&mut self, directory: Id, name: &[u8]) -> io::Result<Option<Id>> {
        self.table.get(&key(b'c', directory, name))?.map(number).transpose()
    }

    /// The entry that follows `name`, or the first for an empty one.
    pub(super) fn child_after(&mut self, directory: Id, name: &[u8]) -> io::Result<Option<(Vec<u8>, Id)>> {
        let found = self.table.first(&key(b'c', directory, &[]), &[name, &[0]].concat())?;
        found.map(|(name, id)| Ok((name, number(&id)?))).transpose()
    }

    /// The file's name that follows `previous`.
    fn name_after(&mut self, id: Id, previous: Option<&Name>) -> io::Result<Option<Name>> {
        let from = previous.map(|(directory, name)| [&directory.to_be_bytes(), &name[..], &[0]].concat());
        let found = self.table.first(&key(b'n', id, &[]), &from.unwrap_or_default())?;
        found.map(|(rest, _)| Ok((number(&rest)?, rest[size_of::<Id>()..].to_vec()))).transpose()
    }

    pub(super) fn name(&mut self, id: Id) -> io::Result<Name> {
        self.name_after(id, None)?.ok_or_else(damaged)
    }

    fn has_several_names(&mut self, id: Id) -> io::Result<bool> {
        let first = self.name(id)?;
        Ok(self.name_after(id, Some(&first))?.is_some())
    }

    pub(super) fn add_name(&mut self, directory: Id, name: &[u8], id: Id) -> io::Result<()> {
        self.table.put(&key(b'c', directory, name), &id.to_be_bytes())?;
        self.table.put(&key(b'n', id, &[&directory.to_be_bytes(), name].concat()), &[])
    }

    pub(super) fn remove_name(&mut self, directory: Id, name: &[u8], id: Id) -> io::Result<()> {
        self.table.remove(&key(b'c', directory, name))?;
        self.table.remove(&key(b'n', id, &[&directory.to_be_bytes(), name].concat()))
    }

    /// One of the file's places.
    pub(super) fn place(&mut self, mut id: Id) -> io::Result<Vec<u8>> {
        let mut names = Vec::new();
        while id > DETACHED {
            let (directory, name) = self.name(id)?;
            names.push(name);
            id = directory;
        }
        names.reverse();
        Ok(place::join(if id == ROOT { b"" } else { b"/" }, &names.join(&b'/')))
    }

    /// The first chunk with data from `offset` on, and its hashes.
    pub(super) fn hashes_from(&mut self, id: Id, offset: u64) -> io::Result<Option<(u64, Vec<u8>)>> {
        let found = self.table.first(&key(b'h', id, &[]), &offset.to_be_bytes())?;
        found.map(|(offset, hashes)| Ok((number(&offset)?, hashes))).transpose()
    }

    pub(super) fn set_hashes(&mut self, id: Id, offset: u64, hashes: &[u8]) -> io::Result<()> {
        let key = key(b'h', id, &offset.to_be_bytes());
        if hashes.is_empty() { self.table.remove(&key) } else { self.table.put(&key, hashes) }
    }

    /// Forgets the chunks that begin at or after `size`.
    pub(super) fn truncate(&mut self, id: Id, size: u64) -> io::Result<()> {
        while let Some((offset, _)) = self.hashes_from(id, size)? {
            self.set_hashes(id, offset, &[])?;
        }
        Ok(())
    }

    /// Shows `visit` each name below a directory, in an order that depends only on the names.
    fn walk(
        &mut self,
        directory: Id,
        mut visit: impl FnMut(&mut Self, &Name, Id, Inode) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut pending = vec![directory];
        while let Some(directory) = pending.pop() {
            let mut name = (directory, Vec::new());
            while let Some((next, id)) = self.child_after(directory, &name.1)? {
                let inode = self.get(id)?;
                name.1 = next;
                pending.extend(inode.is_directory.then_some(id));
                visit(self, &name, id, inode)?;
            }
        }
        Ok(())
    }

    /// Forgets the detached files, as the target does at the end of the changes, and frees the cache.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        if self.table.is_resting() {
            return Ok(());
        }
        self.walk(DETACHED, |index, (directory, name), id, inode| {
            index.remove_name(*directory, name, id)?;
            if index.name_after(id, None)?.is_none() {
                index.touched.remove(&id);
                index.truncate(id, 0)?;
                index.table.remove(&[b"i", &inode.identity[..]].concat())?;
                index.table.remove(&key(b'f', id, &[]))?;
            }
            Ok(())
        })?;
        self.table.rest()
    }

    /// SHA-256 of all that a faithful copy keeps. File systems round times, and that of a directory may wait for the next pass.
    pub(super) fn digest(&mut self, mut keep_alive: impl FnMut() -> io::Result<()>) -> io::Result<Vec<u8>> {
        // The directories and the files with several names, by when the walk has first met them.
        let (mut context, mut met) = (Context::new(&SHA256), HashMap::from([(ROOT, 0_u64)]));
        let mut add = |bytes: &[u8]| {
            context.update(&(bytes.len() as u64).to_be_bytes());
            context.update(bytes);
        };
        add(&self.get(ROOT)?.metadata);
        self.walk(ROOT, |index, (directory, name), id, inode| {
            if inode.is_directory || index.has_several_names(id)? {
                let count = met.len() as u64;
                met.entry(id).or_insert(count);
            }
            let mtime = if inode.is_directory { 0 } else { inode.mtime.cast_unsigned() };
            let [directory, file] = [directory, &id].map(|id| met.get(id).copied().unwrap_or(0));
            add(&[directory, file, mtime].map(u64::to_be_bytes).concat());
            add(name);
            add(&inode.metadata);
            let mut from = 0;
            while let Some((offset, hashes)) = index.hashes_from(id, from)? {
                add(&[&offset.to_be_bytes(), &hashes[..]].concat());
                from = offset + 1;
            }
            keep_alive()
        })?;
        Ok(context.finish().as_ref().to_vec())
    }
}

fn key(kind: u8, id: Id, rest: &[u8]) -> Vec<u8> {
    [&[kind][..], &id.to_be_bytes(), rest].concat()
}

fn number(bytes: &[u8]) -> io::Result<u64> {
    bytes.first_chunk().copied().map(u64::from_be_bytes).ok_or_else(damaged)
}

fn damaged() -> io::Error {
    io::Error::other("the index is damaged")
}
