//! The end that has the trees, for a move and for a standby. It writes nothing there.

use std::io;
use std::path::Path;
use std::time::Instant;

use super::blocks::{KEY_LENGTH, Key};
use super::content::Sink;
use super::index::Index;
use super::link::Link;
use super::record::{End, Hello, Record};
use super::scratch::Spool;
use super::tree::{Mode, Tree, Volume};
use super::{listing, pass, place};
use crate::archive::format::Size;
use crate::archive::survey;
use crate::changes::{Changed, Subscription, Watch, Writers};

pub(super) struct Source {
    key: Key,
    trees: Vec<(Tree, Subscription)>,
}

/// Where the changes of some passes go.
pub(super) struct Outlet<'o, 'a> {
    pub(super) link: &'o mut Link<'a>,
    /// Takes the changes instead of the link.
    pub(super) spool: Option<Spool<'o>>,
    /// When a freeze must end. Nothing waits for the link while it is set.
    pub(super) deadline: Option<Instant>,
    /// Whether a pass has failed because of that.
    pub(super) is_late: bool,
    /// How many changes it has got.
    pub(super) changes: u64,
    /// The content in them.
    pub(super) written: u64,
    /// The content that the passes have got through.
    pub(super) progress: u64,
    /// The volume of the next change, if the target has yet to be told.
    volume: Option<u32>,
}

impl<'o, 'a> Outlet<'o, 'a> {
    pub(super) fn new(link: &'o mut Link<'a>) -> Self {
        Self {
            link,
            spool: None,
            deadline: None,
            is_late: false,
            changes: 0,
            written: 0,
            progress: 0,
            volume: None,
        }
    }

    /// Later changes go to the link.
    pub(super) fn send_spool(&mut self) -> io::Result<()> {
        self.spool.take().map_or(Ok(()), |spool| spool.send(&mut self.link.output))
    }
}

impl Sink for Outlet<'_, '_> {
    fn put(&mut self, change: Record) -> io::Result<()> {
        self.changes += 1;
        self.written += change.data_length();
        let mut records = self.volume.take().map(Record::Volume).into_iter().chain([change]);
        records.try_for_each(|record| match &mut self.spool {
            Some(spool) => spool.put(&record, self.deadline.is_none().then_some(&mut self.link.output)),
            None => self.link.put(&record),
        })
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.progress += bytes;
        let Some(deadline) = self.deadline else { return self.link.progress(self.progress) };
        self.is_late = Instant::now() >= deadline;
        if self.is_late { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}

impl Source {
    /// Returns when it knows what the target has. The indexes are kept on the disk of the directory `scratch`.
    pub(super) fn connect(volumes: &[Volume], scratch: &Path, link: &mut Link<'_>) -> io::Result<Self> {
        let mut key = vec![0; KEY_LENGTH];
        aws_lc_rs::rand::fill(&mut key).map_err(|_| io::Error::other("no random numbers"))?;
        let (mut source, mut total) = (Self { key: Key::new(&key)?, trees: Vec::new() }, Size::default());
        for Volume { root, .. } in volumes {
            let survey = survey::run(root, &mut || link.progress(0));
            let size = survey.map_err(|error| place::explain(&error, "read", root, b""))?.size;
            let tree = Tree::new(root.clone(), Index::new(scratch, &size)?);
            source.trees.push((tree, Watch::shared(root)?.subscribe()));
            total.allocated += size.allocated;
            total.inodes += size.inodes;
            total.content += size.content;
        }
        let volumes = volumes.iter().map(|volume| volume.name.clone()).collect();
        link.send(&Record::Hello(Hello { key, volumes, size: total }))?;
        source.trees.iter_mut().try_for_each(|(tree, _)| listing::receive(&mut tree.index, link))?;
        Ok(source)
    }

    /// What may have changed in each tree. [`Self::pass`] or [`Self::reset`] must follow.
    pub(super) fn take(&mut self, writers: Writers) -> io::Result<Vec<Changed>> {
        let take = |(tree, subscription): &mut (Tree, Subscription)| {
            subscription.take(writers).map_err(|error| place::explain(&error, "watch", &tree.root, b""))
        };
        self.trees.iter_mut().map(take).collect()
    }

    /// Returns whether a tree was seen to change under the pass.
    pub(super) fn pass(
        &mut self,
        changed: &[Changed],
        mode: Mode,
        outlet: &mut Outlet<'_, '_>,
    ) -> io::Result<bool> {
        let mut is_overtaken = false;
        for (((tree, subscription), changed), number) in self.trees.iter_mut().zip(changed).zip(0..) {
            if !changed.is_empty() || !tree.index.touched.is_empty() {
                outlet.volume = Some(number);
                is_overtaken |=
                    pass::run(tree, (changed, subscription.unsettled()), mode, &self.key, outlet)?;
            }
        }
        Ok(is_overtaken)
    }

    /// A pass while the application runs.
    pub(super) fn running_pass(&mut self, outlet: &mut Outlet<'_, '_>) -> io::Result<()> {
        let changed = self.take(Writers::Running)?;
        self.pass(&changed, Mode::Running, outlet).map(drop)
    }

    /// A pass after the application has ended. It fails if something still writes.
    pub(super) fn last_pass(&mut self, outlet: &mut Outlet<'_, '_>) -> io::Result<()> {
        let changed = self.take(Writers::Stopped)?;
        self.pass(&changed, Mode::Stopped, outlet)?;
        // The target writes the last changes while the trees are examined again.
        outlet.link.send(&Record::Progress(outlet.progress))?;
        let (changes, changed) = (outlet.changes, self.take(Writers::Stopped)?);
        if !self.pass(&changed, Mode::Stopped, outlet)? && outlet.changes == changes {
            return Ok(());
        }
        Err(io::Error::other(
            "the volume has changed during the last pass: stop the program that writes to it",
        ))
    }

    /// Completes a frozen pass.
    pub(super) fn send_clones(&mut self, outlet: &mut Outlet<'_, '_>) -> io::Result<()> {
        for ((tree, _), number) in self.trees.iter_mut().zip(0..) {
            outlet.volume = Some(number);
            tree.send_clones(&self.key, outlet)?;
        }
        Ok(())
    }

    /// Makes the next pass one over everything, after one that was given up.
    pub(super) fn reset(&mut self) {
        self.trees.iter_mut().for_each(|(_, subscription)| subscription.reset());
    }

    /// Of all indexes.
    pub(super) fn digest(&mut self, outlet: &mut Outlet<'_, '_>) -> io::Result<Vec<u8>> {
        let digests = self.trees.iter_mut().map(|(tree, _)| tree.index.digest(|| outlet.advance(0)));
        Ok(digests.collect::<io::Result<Vec<_>>>()?.concat())
    }

    /// Ends the changes.
    pub(super) fn end(&mut self, end: End, outlet: &mut Outlet<'_, '_>) -> io::Result<()> {
        outlet.link.send(&Record::End(end))?;
        self.trees.iter_mut().try_for_each(|(tree, _)| tree.index.finish())
    }
}
