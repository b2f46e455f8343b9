//! The standby copies of one group on their node's disks. Everything here blocks.
//!
//! | path | holds |
//! | --- | --- |
//! | `FOLDER/.standby/GROUP/VOLUME` | a copy, until it gets its name. Neither the trash nor a list of volumes looks there |
//! | `FOLDER/.standby/GROUP/.state` | the moment and the journal, in one of the folders |
//! | `STATE_DIR/standbys/GROUP.copies` | the record, which tells a missing disk from a new standby |
//!
//! A directory that has a volume's name is touched only if it is the very one that this module has named, or one that a
//! handover has left. It is never deleted here.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use k8s_openapi::jiff::Timestamp;
use litek8s_daemon::files;
use litek8s_protocol::local_path::standby::node::{Assignment, Member, Step};
use litek8s_protocol::local_path::{is_absolute, provisioned_for};
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::replica::{self, Stored, Volume};
use litek8s_volume::usage::Usage;
use serde::{Deserialize, Serialize};

use super::incoming::give_up_older_copies;
use super::{CHANGED, Store, folder_of, linked, trash};
use crate::disk::{absent, entries, read_json, write_json};

const VERSION: u32 = 1;
const HIDDEN: &str = ".standby";
const STATE: &str = ".state";

/// What a moment is a moment of. It is stored with each one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    pub(crate) source: String,
    pub(crate) volumes: Vec<Member>,
}

/// What the disks have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Found {
    /// That of the moment, or else that of the unfinished first copy.
    pub(crate) label: Label,
    pub(crate) moment: Option<Timestamp>,
    /// The step for which the copies have got their names, or some of them.
    pub(crate) named: Option<Step>,
}

/// Where rounds go.
pub(crate) struct Place {
    pub(crate) volumes: Vec<Volume>,
    pub(crate) state: PathBuf,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    version: u32,
    /// That of the last assignment.
    label: Label,
    state: PathBuf,
    /// Those that have had a copy.
    folders: BTreeSet<PathBuf>,
    named: Option<Step>,
    /// A stored moment, and a later one until which nothing had changed.
    idle: Option<(Timestamp, Timestamp)>,
}

/// Only one caller at a time changes them.
#[derive(Clone)]
pub(crate) struct StandbyCopies {
    store: Store,
    group: String,
    record: PathBuf,
}

impl Label {
    pub(crate) fn of(assignment: &Assignment) -> Self {
        Self { source: assignment.source.clone(), volumes: assignment.volumes.clone() }
    }

    fn has(&self, member: &Member) -> bool {
        self.volumes.iter().any(|it| (&it.name, it.generation) == (&member.name, member.generation))
    }
}

impl Store {
    /// [`Store::make_room`] for a directory of a standby, or any other one that exists.
    pub(crate) fn make_room_in(&self, directory: &Path, needed: Usage) -> io::Result<()> {
        let in_folder = directory.ancestors().find(|path| path.ends_with(HIDDEN));
        self.make_room(&in_folder.map_or_else(|| directory.join(HIDDEN), Path::to_owned), needed)
    }
}

impl StandbyCopies {
    pub(crate) fn new(store: Store, group: &str, record: PathBuf) -> Self {
        Self { store, group: group.to_owned(), record }
    }

    /// Finishes or drops an interrupted round. `None` if the node has nothing of the group.
    pub(crate) fn inspect(&self) -> anyhow::Result<Option<Found>> {
        let Some(record) = self.read()? else { return Ok(None) };
        let held = self.held(&record)?;
        let moment = held.as_ref().map(|(_, stored)| match record.idle {
            Some((since, until)) if since == stored.moment => until,
            Some(_) | None => stored.moment,
        });
        let label = held.filter(|_| record.named.is_none()).map_or(record.label, |(label, _)| label);
        Ok(Some(Found { label, moment, named: record.named }))
    }

    /// Reads only the record, so it may be called during a round.
    pub(crate) fn named(&self) -> io::Result<Option<Step>> {
        Ok(self.read()?.and_then(|record| record.named))
    }

    /// Makes the directories ready for rounds. Those that a handover has left become the copies, and have its moment if that
    /// is known.
    pub(crate) fn prepare(&self, label: &Label, handover: Option<Timestamp>) -> anyhow::Result<Place> {
        let (before, first) =
            (self.read()?.unwrap_or_default(), label.volumes.first().context("the group is empty")?);
        label.volumes.iter().try_for_each(|member| self.check_place(member, &before))?;
        let held = self.held(&before)?.map(|(held, _)| held);
        let is_returning = |it: &&Member| it.is_returned && !held.as_ref().is_some_and(|held| held.has(it));
        let (returning, mut record) =
            (Vec::from_iter(label.volumes.iter().filter(is_returning)), before.clone());
        if held.is_none() {
            record.state = self.directory(folder(first)).join(STATE);
        }
        record.folders.extend(label.volumes.iter().map(|member| folder(member).to_owned()));
        (record.version, record.label) = (VERSION, label.clone());
        for member in &label.volumes {
            files::private_directory(&trash::directory(folder(member)))?;
            files::private_directory(&self.directory(folder(member)))?;
        }
        if record != before {
            write_json(&self.record, &record)?;
        }
        let is_adopted = returning.iter().any(|member| Path::new(&member.target_path).is_dir());
        // A new directory could get the inode of a lost one.
        if (held.is_none() || is_adopted) && before.state.is_absolute() {
            remove::tree(&before.state, Mounts::Refuse)?;
        }
        let mut adopted = 0;
        for member in returning {
            adopted += usize::from(self.adopt(member)?);
        }
        let place =
            Place { volumes: label.volumes.iter().map(|it| self.hidden(it)).collect(), state: record.state };
        for directory in place.volumes.iter().map(|volume| &volume.root).chain([&place.state]) {
            if !directory.is_dir() {
                files::private_directory(directory)?;
                directory.ancestors().skip(1).take(3).try_for_each(|above| File::open(above)?.sync_all())?;
            }
        }
        if let Some(moment) = handover.filter(|_| adopted == label.volumes.len()) {
            replica::adopt(&place.state, &place.volumes, &serde_json::to_string(label)?, moment)?;
        }
        // Otherwise this would show only in a failover.
        label.volumes.iter().try_for_each(check_vacant)?;
        Ok(place)
    }

    /// Gives the copies their names. It can be repeated, also for another step.
    pub(crate) fn name(&self, label: &Label, step: &Step) -> anyhow::Result<()> {
        let mut record = self.read()?.unwrap_or_default();
        label.volumes.iter().try_for_each(|member| self.check_place(member, &record))?;
        let (held, stored) = self.held(&record)?.context("the standby has no complete copy")?;
        let mut hidden = Vec::new();
        for member in &label.volumes {
            let is_hidden = stored.covers(&self.hidden(member));
            let is_complete = held.has(member) && (is_hidden || stored.covers(&visible(member)));
            ensure!(is_complete, "the standby has no complete copy of {}", member.claim);
            if is_hidden {
                check_vacant(member)?;
                hidden.push(member);
            }
        }
        (record.label, record.named) = (label.clone(), Some(step.clone()));
        write_json(&self.record, &record)?;
        for member in hidden {
            give_up_older_copies(Path::new(&member.target_path))?;
            trash::rename(&self.hidden(member).root, Path::new(&member.target_path))?;
        }
        Ok(label.volumes.iter().try_for_each(|it| self.store.record(&it.name, Path::new(&it.target_path)))?)
    }

    /// Undoes [`Self::name`].
    pub(crate) fn hide(&self) -> anyhow::Result<()> {
        let Some(mut record) = self.read()? else { return Ok(()) };
        record.label.volumes.iter().try_for_each(|member| self.check_place(member, &record))?;
        let stored = self.stored(&record)?;
        for member in &record.label.volumes {
            if stored.as_ref().is_some_and(|stored| stored.covers(&visible(member))) {
                trash::rename(&visible(member).root, &self.hidden(member).root)?;
            }
            self.unlist(member)?;
        }
        record.named = None;
        Ok(write_json(&self.record, &record)?)
    }

    /// Deletes the hidden copies, the record and the group's other `files`. `assigned` helps if the record is damaged.
    pub(crate) fn erase(&self, assigned: &Label, files: &[PathBuf]) -> anyhow::Result<()> {
        let mut record = self.read().ok().flatten().unwrap_or_default();
        // First, so that no power cut leaves a part of a copy with a moment.
        if record.state.is_dir() {
            remove::tree(&record.state, Mounts::Refuse)?;
            File::open(folder_of(&record.state))?.sync_all()?;
        }
        let valid = assigned.volumes.iter().filter(|member| is_absolute(&member.target_path));
        record.folders.extend(valid.map(|member| folder(member).to_owned()));
        for folder in &record.folders {
            remove::tree(&self.directory(folder), Mounts::Refuse)?;
            // Succeeds only if no other group is left.
            fs::remove_dir(folder.join(HIDDEN)).ok();
        }
        for Member { name, .. } in &record.label.volumes {
            // As for a copy that has expired in the trash. A node's inventory has room for only so many generations.
            if self.store.list().iter().all(|directory| directory.volume != *name) {
                absent(fs::remove_file(self.store.generation_file(name)))?;
                CHANGED.notify_one();
            }
        }
        Ok(files.iter().chain([&self.record]).try_for_each(|file| absent(fs::remove_file(file)))?)
    }

    /// Deletes the copies of the volumes that have left the group. The moment must no longer depend on them.
    pub(crate) fn prune(&self, place: &Place) -> anyhow::Result<()> {
        for folder in self.read()?.unwrap_or_default().folders {
            let mut left = entries(self.directory(&folder))?;
            left.retain(|path| {
                *path != place.state && place.volumes.iter().all(|volume| volume.root != *path)
            });
            left.iter().try_for_each(|path| remove::tree(path, Mounts::Refuse))?;
        }
        Ok(())
    }

    /// Stores that nothing had changed from the `stored` moment until a later one.
    pub(crate) fn record_idle(&self, stored: Timestamp, until: Timestamp) -> io::Result<()> {
        let Some(record) = self.read()? else { return Ok(()) };
        write_json(&self.record, &Record { idle: Some((stored, until)), ..record })
    }

    fn read(&self) -> io::Result<Option<Record>> {
        let record = read_json::<Record>(&self.record)?;
        if record.as_ref().is_some_and(|record| record.version > VERSION) {
            return Err(io::Error::other(format!(
                "{} is of a later release of litek8s",
                self.record.display()
            )));
        }
        Ok(record)
    }

    fn stored(&self, record: &Record) -> anyhow::Result<Option<Stored>> {
        if !record.state.is_dir() {
            return Ok(None);
        }
        replica::recover(&record.state)
            .with_context(|| format!("failed to read the standby in {}", record.state.display()))
    }

    /// The last round, if all of its copies are still there.
    fn held(&self, record: &Record) -> anyhow::Result<Option<(Label, Stored)>> {
        let Some(stored) = self.stored(record)? else { return Ok(None) };
        let label: Label = serde_json::from_str(&stored.label)?;
        let is_named = |member: &Member| {
            let mut named = record.label.volumes.iter().filter(|_| record.named.is_some());
            named.any(|it| it.name == member.name && stored.covers(&visible(it)))
        };
        let is_whole = label.volumes.iter().all(|it| stored.covers(&self.hidden(it)) || is_named(it));
        Ok(is_whole.then_some((label, stored)))
    }

    fn check_place(&self, member: &Member, record: &Record) -> anyhow::Result<()> {
        let Member { name, target_path, .. } = member;
        let is_valid = is_absolute(target_path) && provisioned_for(Path::new(target_path)) == Some(name);
        ensure!(is_valid, "{target_path} is not a valid directory for {name}");
        self.store.check_disk_of(folder(member), record.folders.contains(folder(member)))
    }

    /// Hides the directory that a handover has left. Returns whether there was one.
    fn adopt(&self, member: &Member) -> anyhow::Result<bool> {
        let (entry, hidden) = (Path::new(&member.target_path), self.hidden(member).root);
        let owned = linked::owned(entry);
        // A link to a directory that was there before the volume is only removed.
        let is_own = owned.symlink_metadata().is_ok_and(|found| found.is_dir());
        if is_own {
            remove::tree(&hidden, Mounts::Refuse)?;
            trash::rename(&owned, &hidden).with_context(|| format!("failed to hide {}", owned.display()))?;
        }
        if entry.is_symlink() {
            fs::remove_file(entry)?;
        }
        self.unlist(member)?;
        Ok(is_own)
    }

    /// Keeps a hidden copy from being listed as a missing volume. Its generation stays recorded.
    fn unlist(&self, member: &Member) -> io::Result<()> {
        let (link, entry) = (self.store.records.join(&member.name), Path::new(&member.target_path));
        if !entry.exists() && link.read_link().is_ok_and(|target| target == entry) {
            fs::remove_file(link)?;
            CHANGED.notify_one();
        }
        Ok(())
    }

    fn directory(&self, folder: &Path) -> PathBuf {
        folder.join(HIDDEN).join(&self.group)
    }

    fn hidden(&self, member: &Member) -> Volume {
        Volume { name: member.name.clone(), root: self.directory(folder(member)).join(&member.name) }
    }
}

fn visible(member: &Member) -> Volume {
    Volume { name: member.name.clone(), root: member.target_path.clone().into() }
}

fn folder(member: &Member) -> &Path {
    folder_of(Path::new(&member.target_path))
}

fn check_vacant(Member { target_path, .. }: &Member) -> anyhow::Result<()> {
    let is_vacant = Path::new(target_path).symlink_metadata().is_err();
    ensure!(is_vacant, "{target_path} exists, and may contain data: move it out of its parent directory");
    Ok(())
}

#[cfg(test)]
mod tests;
