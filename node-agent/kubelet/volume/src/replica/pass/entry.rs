//! What a sweep does with one name.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{FileType, Stat};

use super::found::{self, Found};
use super::{Child, Directory, Pass, Sweep};
use crate::archive::format::Metadata;
use crate::changes::{reopen, wait_for_writes};
use crate::replica::index::{DETACHED, Id, Inode};
use crate::replica::place;
use crate::replica::record::{Entry, Places, Record};
use crate::usage::BLOCK;
use crate::walk::is_directory;

impl Pass<'_> {
    /// A file that `is_reported` is read whatever its stamp says. Returns the directory that has the name, if any.
    pub(super) fn entry(
        &mut self,
        parent: &Directory,
        name: &CStr,
        sweep: Sweep,
        is_reported: bool,
    ) -> io::Result<Option<Child>> {
        self.sink.advance(0)?;
        self.place = place::join(&parent.place, name.to_bytes());
        let mut known = self.tree.index.child(parent.id, name.to_bytes())?;
        if sweep == Sweep::Detach && known.is_none() {
            return Ok(None);
        }
        let found = Found::look(parent.fd.as_fd(), name)?;
        if let Some(id) = known
            && !self.is_copy_of(id, found.as_ref())?
        {
            self.detach(parent.id, name.to_bytes(), id)?;
            known = None;
        }
        let Some(found) = found else { return Ok(None) };
        match known {
            Some(id) if is_directory(&found.stat) => return Ok(Some(Child { id, is_new: false })),
            _ if sweep == Sweep::Detach => return Ok(None),
            Some(id) if self.is_current(id, &found.stat, is_reported)? => return Ok(None),
            Some(_) | None => {}
        }
        let Some((fd, stat)) = found.open(parent.fd.as_fd(), name)? else {
            self.is_overtaken = true;
            return Ok(None);
        };
        let entry = Entry { place: self.place.clone(), metadata: found::metadata(fd.as_fd(), &stat)? };
        let id = known.map_or_else(|| self.add(parent.id, &entry, found.identity), Ok)?;
        if is_directory(&stat) {
            return Ok(Some(Child { id, is_new: true }));
        }
        self.read(id, entry, &fd, &stat).map(|()| None)
    }

    /// A file of a listing becomes the copy of the first file of its shape that is found under one of its names.
    pub(super) fn is_copy_of(&mut self, id: Id, found: Option<&Found>) -> io::Result<bool> {
        let (Some(found), inode) = (found, self.tree.index.get(id)?) else { return Ok(false) };
        if !inode.identity.is_empty() {
            return Ok(inode.identity == found.identity);
        }
        if inode.shape != found.shape || self.tree.index.find(&found.identity)?.is_some() {
            return Ok(false);
        }
        self.tree.index.bind(id, &Inode { identity: found.identity.clone(), ..inode }).map(|()| true)
    }

    fn is_current(&mut self, id: Id, stat: &Stat, is_reported: bool) -> io::Result<bool> {
        let inode = self.tree.index.get(id)?;
        if inode.pass == self.tree.pass {
            return Ok(true);
        }
        if is_reported || inode.stamp != Some(found::stamp(stat)) {
            return Ok(false);
        }
        self.sink.advance(inode.size.min(u64::try_from(stat.st_blocks).unwrap_or(0) * BLOCK)).map(|()| true)
    }

    fn detach(&mut self, parent: Id, name: &[u8], id: Id) -> io::Result<()> {
        let index = &mut self.tree.index;
        let number = index.new_id().to_string().into_bytes();
        index.remove_name(parent, name, id)?;
        index.add_name(DETACHED, &number, id)?;
        index.touched.insert(parent);
        self.sink.put(Record::Detach(Places { from: self.place.clone(), to: place::join(b"/", &number) }))
    }

    /// Gives the target a new name: of a file that it has, if possible.
    fn add(&mut self, parent: Id, entry: &Entry, identity: Vec<u8>) -> io::Result<Id> {
        let (index, name) = (&mut self.tree.index, place::split(&entry.place).1);
        let mut inode = Inode { identity, ..Inode::new(&entry.metadata) };
        index.touched.insert(parent);
        if let Some(id) = index.find(&inode.identity)?
            && let from = index.place(id)?
            // A directory that is still in the tree has moved during the pass, and may even be above this one.
            && (!inode.is_directory || place::is_detached(&from))
        {
            if inode.is_directory {
                let (old_parent, old_name) = index.name(id)?;
                index.remove_name(old_parent, &old_name, id)?;
                index.touched.extend((old_parent != DETACHED).then_some(old_parent));
            }
            index.add_name(parent, name, id)?;
            self.sink.put(Record::Link(Places { from, to: entry.place.clone() }))?;
            // The first sweep did not reach what is below it.
            return if inode.is_directory { self.scan(id, Sweep::Detach).map(|()| id) } else { Ok(id) };
        }
        let (id, Metadata { mode, device, target, .. }) = (index.new_id(), entry.metadata.clone());
        let metadata = Metadata { mode, device, target, ..Metadata::default() };
        self.sink.put(Record::Create(Entry { place: entry.place.clone(), metadata }))?;
        if inode.is_directory {
            inode.set_metadata(&entry.metadata);
            self.sink.put(Record::Metadata(entry.clone()))?;
        }
        index.bind(id, &inode)?;
        index.add_name(parent, name, id).map(|()| id)
    }

    /// Of anything but a directory.
    fn read(&mut self, id: Id, entry: Entry, fd: &OwnedFd, stat: &Stat) -> io::Result<()> {
        let mut inode = self.tree.index.get(id)?;
        if inode.pass == self.tree.pass {
            return Ok(());
        }
        inode.pass = self.tree.pass;
        inode.stamp = (!self.unsettled.contains(stat)).then(|| found::stamp(stat));
        if entry.metadata.kind() != FileType::RegularFile {
            if inode.set_metadata(&entry.metadata) {
                self.sink.put(Record::Metadata(entry))?;
            }
            return self.tree.index.set(id, &inode);
        }
        self.tree.index.set(id, &inode)?;
        let file = reopen(fd.as_fd())?;
        wait_for_writes(&file);
        self.tree.send_file((id, entry, &file), self.mode, self.key, self.sink)
    }
}
