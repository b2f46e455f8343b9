//! Brings an index up to date with some paths of its tree, and gives the changes. The tree may change meanwhile: the index then
//! describes what was read.
//!
//! A first sweep detaches every name that no longer leads to its file. A second one adds the new names, and reads content. So
//! a renamed file or directory is found again among the detached ones, and the target seldom alternates between the two kinds
//! of change, which costs its [journal](super::journal) a sync each time.

mod entry;
mod found;

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rustix::fs::fstat;

use super::blocks::Key;
use super::content::Sink;
use super::index::{Id, ROOT};
use super::names::Names;
use super::place;
use super::record::{Entry, Record};
use super::tree::{Mode, Tree};
use crate::changes::{Change, Changed, Unsettled};
use crate::walk::open_directory;
use found::{Found, unless_gone};

/// Returns whether the tree was seen to change under the pass, which leaves that change to the next one. After an error of
/// [`Sink::advance`], the index still describes what the sink has got, and a pass over everything finds the rest.
pub(super) fn run(
    tree: &mut Tree,
    (changed, unsettled): (&Changed, &Unsettled),
    mode: Mode,
    key: &Key,
    sink: &mut dyn Sink,
) -> io::Result<bool> {
    tree.pass += 1;
    let root =
        open_directory(&tree.root).map_err(|errno| place::explain(&errno.into(), "open", &tree.root, b""))?;
    let mut pass = Pass { tree, key, sink, mode, root, unsettled, place: Vec::new(), is_overtaken: false };
    let result = match changed {
        Changed::Everything => pass.run(&[Change { path: PathBuf::new(), is_subtree: true }]),
        Changed::Paths(changes) => pass.run(changes),
    };
    result.map_err(|error| place::explain(&error, "copy", &pass.tree.root, &pass.place))?;
    Ok(pass.is_overtaken)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sweep {
    Detach,
    Add,
}

struct Pass<'p> {
    tree: &'p mut Tree,
    key: &'p Key,
    sink: &'p mut dyn Sink,
    mode: Mode,
    root: OwnedFd,
    unsettled: &'p Unsettled,
    /// Of the current file.
    place: Vec<u8>,
    is_overtaken: bool,
}

/// A directory of the tree that the index has too.
struct Directory {
    id: Id,
    fd: OwnedFd,
    place: Vec<u8>,
}

/// A directory that a sweep has met.
struct Child {
    id: Id,
    /// Whether the index did not have it at that place.
    is_new: bool,
}

impl Pass<'_> {
    fn run(&mut self, changes: &[Change]) -> io::Result<()> {
        self.check_root()?;
        for sweep in [Sweep::Detach, Sweep::Add] {
            let mut parent = None;
            for change in changes {
                self.visit(change, sweep, &mut parent)?;
            }
        }
        for id in self.tree.index.touched.clone() {
            if let Some(Directory { fd, place, .. }) = self.open(id)? {
                let (metadata, mut inode) =
                    (found::metadata(fd.as_fd(), &fstat(&fd)?)?, self.tree.index.get(id)?);
                inode.set_metadata(&metadata);
                self.tree.index.set(id, &inode)?;
                self.tree.index.touched.remove(&id);
                self.sink.put(Record::Metadata(Entry { place, metadata }))?;
            }
            self.sink.advance(0)?;
        }
        Ok(())
    }

    /// An empty directory in the place of a volume must not empty its copy.
    fn check_root(&mut self) -> io::Result<()> {
        let found = Found::look(self.root.as_fd(), c"")?;
        if self.is_copy_of(ROOT, found.as_ref())? {
            return Ok(());
        }
        Err(io::Error::other("another directory has taken its place"))
    }

    /// Within a subtree, only the files whose stamps have changed are read. `parent` keeps a directory for the next change.
    fn visit(&mut self, change: &Change, sweep: Sweep, parent: &mut Option<Directory>) -> io::Result<()> {
        let (place, name) = place::split(change.path.as_os_str().as_bytes());
        if parent.as_ref().is_none_or(|parent| parent.place != place) {
            *parent = self.descend(place, sweep)?;
        }
        let Some(directory) = parent else { return Ok(()) };
        let child = match name {
            b"" => Some(Child { id: ROOT, is_new: false }),
            name => self.entry(directory, &CString::new(name)?, sweep, !change.is_subtree)?,
        };
        match child {
            Some(child) if child.is_new || change.is_subtree => self.scan(child.id, sweep),
            Some(child) if sweep == Sweep::Add => {
                self.open(child.id)?.map_or(Ok(()), |it| self.check_metadata(&it))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Sweeps the directories on the way to `place`, and opens the last one.
    fn descend(&mut self, place: &[u8], sweep: Sweep) -> io::Result<Option<Directory>> {
        let mut directory = self.open(ROOT)?;
        for name in place::names(place) {
            let Some(parent) = directory else { break };
            let Some(child) = self.entry(&parent, &CString::new(name)?, sweep, false)? else {
                return Ok(None);
            };
            if child.is_new {
                self.scan(child.id, sweep)?;
            }
            directory = self.open(child.id)?;
        }
        if let (Some(directory), Sweep::Add) = (&directory, sweep) {
            self.check_metadata(directory)?;
        }
        Ok(directory)
    }

    /// Sweeps all that is below a directory.
    fn scan(&mut self, id: Id, sweep: Sweep) -> io::Result<()> {
        let mut pending = vec![id];
        while let Some(id) = pending.pop() {
            let Some(directory) = self.open(id)? else { continue };
            if sweep == Sweep::Add {
                self.check_metadata(&directory)?;
                for name in Names::read(directory.fd.as_fd(), || self.sink.advance(0))? {
                    pending.extend(self.entry(&directory, &name, sweep, false)?.map(|child| child.id));
                }
            } else {
                let mut name = CString::default();
                while let Some((next, _)) = self.tree.index.child_after(id, name.as_bytes())? {
                    name = CString::new(next)?;
                    pending.extend(self.entry(&directory, &name, sweep, false)?.map(|child| child.id));
                }
            }
        }
        Ok(())
    }

    /// `None` for a directory that is detached, or that is no longer where the index has it.
    fn open(&mut self, id: Id) -> io::Result<Option<Directory>> {
        let place = self.tree.index.place(id)?;
        if place::is_detached(&place) {
            return Ok(None);
        }
        self.place.clone_from(&place);
        if let Some(fd) = unless_gone(place::open(self.root.as_fd(), &place))?
            && self.is_copy_of(id, Found::look(fd.as_fd(), c"")?.as_ref())?
        {
            return Ok(Some(Directory { id, fd, place }));
        }
        self.is_overtaken = true;
        Ok(None)
    }

    /// A directory gets its metadata last, because a change of its entries changes its time.
    fn check_metadata(&mut self, directory: &Directory) -> io::Result<()> {
        let metadata = found::metadata(directory.fd.as_fd(), &fstat(&directory.fd)?)?;
        if self.tree.index.get(directory.id)?.set_metadata(&metadata) {
            self.tree.index.touched.insert(directory.id);
        }
        Ok(())
    }
}
