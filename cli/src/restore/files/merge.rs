//! Restores files into their claim. The claim's node does all of it, while the pods keep running.

use anyhow::{Context, Result, anyhow, ensure};
use litek8s_command::output::describe_size;
use litek8s_daemon::{outln, print};
use litek8s_protocol::backup::files::{Action, Changes, Destination, Event, Summary};
use litek8s_protocol::backup::{Failure, Reason, copies};
use litek8s_protocol::local_path::transfer::Location;

use super::Selection;
use crate::bind::Claim;
use crate::progress::{Meter, describe};
use crate::restore::consent::Consent;
use crate::restore::points::Kind;
use crate::restore::{count_files, indented};
use crate::transfer::replace::Bound;

/// The most paths of each kind in a plan, except in a dry run.
const MAX_SHOWN: usize = 20;

struct Merge<'a> {
    selection: &'a Selection<'a>,
    bound: Bound,
    pods: Vec<String>,
    no_keep: bool,
    max_shown: usize,
}

pub(super) async fn run(
    selection: &Selection<'_>,
    claim: &Claim,
    no_keep: bool,
    consent: Consent,
) -> Result<()> {
    let (client, point) = (&selection.sources.client, selection.point);
    let bound = Bound::read(client, claim).await.with_context(|| {
        format!(
            "failed to restore into {claim}; use --to DIR to download the files, or `litek8s restore claim`"
        )
    })?;
    let node = bound.location().node.to_owned();
    ensure!(
        point.kind == Kind::Backup || point.node == node,
        "{claim} is on {node}, so it cannot get single files from the {point}: download them with --to DIR, or pass \
         --point with the ID of a backup"
    );
    let max_shown = if consent.dry_run { usize::MAX } else { MAX_SHOWN };
    let merge = Merge { selection, pods: bound.pod_names(client).await?, bound, no_keep, max_shown };
    // Without a question in between, one request shows the plan and carries it out.
    let asks = consent.dry_run || !consent.yes;
    if asks {
        let (changes, _) = merge.request(true, true).await?;
        if is_empty(&changes) || !consent.ask().await? {
            return Ok(());
        }
    }
    let (changes, summary) = merge.request(false, !asks).await?;
    if !is_empty(&changes) {
        let count = changes.files.saturating_sub(summary.missing.count);
        outln!("Restored {} into {claim}.", count_files(count));
    }
    if let Some(entry) = &summary.kept {
        let id = copies::id(Location::new(&node, entry));
        outln!(
            "To get the replaced files back within 24 hours, run `litek8s restore files {claim} . --point {id}`."
        );
    }
    if let Some(directory) = &summary.kept_in {
        outln!("The replaced files are in {directory} on {node} until you delete them.");
    }
    selection.check_complete(&summary.missing).await
}

fn is_empty(changes: &Changes) -> bool {
    changes.added.is_empty() && changes.replaced.is_empty()
}

impl Merge<'_> {
    async fn request(&self, dry_run: bool, shows_plan: bool) -> Result<(Changes, Summary)> {
        let mut destination = Destination::default();
        (destination.claim, destination.dry_run, destination.no_keep) =
            (self.bound.job_claim(), dry_run, self.no_keep);
        let mut answer =
            self.selection.ask(Some(self.bound.location().node), Action::Restore(destination)).await?;
        let (claim, mut changes, mut meter) = (&self.selection.point.claim, Changes::default(), Meter::new());
        while let Some(event) = answer.next().await.map_err(|error| self.advise(error))? {
            if let Event::Planned(planned) = event {
                changes = planned;
                // Erases the line of progress.
                meter = Meter::new();
                if shows_plan {
                    self.print(&changes);
                }
            } else if let Event::Progress(progress) = event {
                meter.show(&describe(
                    claim,
                    &progress.phase.to_string(),
                    progress.done_bytes,
                    progress.total_bytes,
                ));
            } else if is_empty(&changes) {
                meter.show(&format!("{claim}: comparing the files"));
            }
        }
        Ok((changes, answer.summary))
    }

    fn print(&self, changes: &Changes) {
        let (point, Changes { added, replaced, unchanged, bytes, .. }) = (self.selection.point, changes);
        if is_empty(changes) {
            outln!("{} already has these files as they are in the {point}.", point.claim);
            return;
        }
        outln!(
            "{} will get {} ({}) from the {point}.",
            point.claim,
            count_files(changes.files),
            describe_size(*bytes)
        );
        if !added.is_empty() {
            print!("  Added:\n{}", indented(added, self.max_shown));
        }
        if !replaced.is_empty() {
            let fate = if self.no_keep { "lost" } else { "kept in the trash" };
            print!("  Replaced (the current versions are {fate}):\n{}", indented(replaced, self.max_shown));
        }
        if *unchanged > 0 {
            outln!("  Left alone, with the same size and modification time: {}", count_files(*unchanged));
        }
        if !self.pods.is_empty() {
            outln!(
                "  These pods keep running, so stop them first if they use these files: {}",
                self.pods.join(", ")
            );
        }
    }

    fn advise(&self, error: anyhow::Error) -> anyhow::Error {
        if error.downcast_ref::<Failure>().is_none_or(|failure| failure.reason != Reason::NodeDiskFull) {
            return error;
        }
        let no_keep = if self.no_keep { "" } else { "pass --no-keep, " };
        anyhow!(
            "{error}. Restore fewer files at a time, {no_keep}free space with `litek8s restore discard`, or download the \
             files with --to DIR"
        )
    }
}
