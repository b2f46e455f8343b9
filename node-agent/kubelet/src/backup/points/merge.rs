//! Restores single files into a claim's directory while its pods run. It needs room only for the files that differ. It blocks.

use std::path::Path;

use anyhow::Context;
use litek8s_daemon::files;
use litek8s_protocol::backup::files::{Destination, Event, Summary};
use litek8s_protocol::backup::{Failure, Reason};
use litek8s_volume::tree::Tree;

use super::Events;
use super::changes::{Comparison, replaces};
use super::source::{Source, entry};
use crate::volumes::local_path::Store;

pub(super) struct Merge<'a> {
    pub(super) store: &'a Store,
    pub(super) source: &'a Source,
    pub(super) paths: &'a [String],
    pub(super) destination: &'a Destination,
    /// The claim's directory.
    pub(super) directory: &'a Path,
    pub(super) events: &'a Events,
}

impl Merge<'_> {
    pub(super) fn run(&self) -> anyhow::Result<Summary> {
        let Self { source, paths, destination, events, .. } = *self;
        let workspace = self.store.workspace(&destination.claim.volume, Some(self.directory))?;
        let volume = Tree::open(self.directory)?;
        let comparison = self.compare(&volume)?;
        events.send(&Event::Planned(comparison.changes.clone()))?;
        let (batches, room) =
            comparison.batches(!destination.no_keep, &|it| workspace.check_room(it).is_ok());
        let mut summary = Summary::default();
        if batches.is_empty() {
            return Ok(summary);
        }
        workspace.check_room(room)?;
        if destination.dry_run {
            return Ok(summary);
        }
        let replaced = workspace.replaced(&destination.claim.claim);
        let keep = (!destination.no_keep).then_some(replaced.location.as_path());
        let mut has_replaced = false;
        for batch in batches {
            let staging = workspace.staging()?;
            workspace.check_room(batch.room)?;
            let report = |progress| drop(events.send(&Event::Progress(progress)));
            let (staged, missing) = source.fetch(&batch.paths, staging, batch.room.bytes, &report)?;
            summary.missing.append(missing);
            // Nothing is changed for a command that has been interrupted meanwhile.
            events.send(&Event::Alive)?;
            keep.map(files::private_directory).transpose()?;
            let merged = volume.merge(&staged, keep, &|new, old| {
                replaces(&entry(new.path, &new.metadata), &entry(new.path, old), paths)
            });
            has_replaced |= merged.context("failed to move the files into the volume")?;
        }
        let kept = keep.filter(|_| has_replaced);
        if workspace.has_trash {
            summary.kept = kept.map(|_| replaced.entry.display().to_string());
        } else {
            summary.kept_in = kept.map(|it| it.display().to_string());
        }
        tracing::info!(claim = destination.claim.claim, missing = summary.missing.count, "restored files");
        Ok(summary)
    }

    fn compare(&self, volume: &Tree) -> anyhow::Result<Comparison<'_>> {
        let mut comparison = Comparison::new(self.paths);
        self.source.list(self.paths, true, &mut |new| {
            let path = Path::new(&new.path);
            let existing = volume.metadata(path).map(|found| found.map(|it| entry(path, &it)));
            let added =
                existing.map_err(anyhow::Error::from).and_then(|old| comparison.add(new, old.as_ref()));
            added.map_err(|error| Failure::new(Reason::Failed, format!("{error:#}")))
        })?;
        Ok(comparison)
    }
}
