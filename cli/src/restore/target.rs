//! Where a backup goes: a new directory on a node, for the claim's volume or for a new one.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Api, Client};
use litek8s_daemon::{eprint, errln};
use litek8s_protocol::backup::copies::PARTIAL_SUFFIX;
use litek8s_protocol::backup::files::Paths;
use litek8s_protocol::backup::{Failure, Reason, Snapshot};
use litek8s_protocol::local_path::inventory::GENERATION;
use litek8s_protocol::local_path::transfer::Location;
use litek8s_protocol::local_path::{self, CREATED, IMPORTED_PREFIX};
use serde_json::json;

use super::placement::{Placement, highest_generation};
use super::plan::Request;
use super::{count_files, indented};
use crate::bind::{self, Claim};
use crate::generations::Generations;
use crate::inventory::Volume;
use crate::repository::catalog::describe;
use crate::repository::damage;
use crate::repository::jobs::Jobs;
use crate::transfer::replace::Bound;

/// How often, and how far apart, an unreachable repository is tried. A node that has just joined has no path to it yet.
const MAX_ATTEMPTS: u32 = 6;
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Target<'a> {
    pub(super) claim: Claim,
    pub(super) backup: &'a Snapshot,
    /// `None` if the claim has no volume, or does not exist.
    pub(super) bound: Option<Bound>,
    volume: String,
    node: String,
    entry: String,
    /// The directory instead of `entry` if the backup turns out to be damaged.
    partial_entry: String,
    is_partial: AtomicBool,
    /// The volume's highest. It is in the entry's name, so a directory that has been in use is never taken for a new one.
    generation: u64,
}

impl<'a> Target<'a> {
    /// Changes nothing. `all` are the cluster's volumes.
    pub(super) async fn plan(
        client: &Client,
        all: &[Volume],
        claim: Claim,
        backup: &'a Snapshot,
        placement: &Placement,
    ) -> Result<Self> {
        let generations = Generations::read(client).await?;
        let highest = |name: &str| highest_generation(&generations, all, name);
        let exists = |name: &str| all.iter().any(|it| it.name == name && it.phase.is_some());
        let found = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &claim.namespace)
            .get_opt(&claim.name)
            .await?;
        let volume = found.and_then(|claim| claim.spec?.volume_name).filter(|name| !name.is_empty());
        let bound = if volume.is_some() { Some(Bound::read(client, &claim).await?) } else { None };
        let mut new_names =
            (1..=u32::MAX).map(|number| format!("{IMPORTED_PREFIX}{:.8}-{number}", backup.id));
        let volume = volume
            .or_else(|| new_names.find(|name| !exists(name) && highest(name).is_none()))
            .context("failed to find an unused volume name")?;

        let own = bound.as_ref().map_or(backup.tags.node.as_str(), |bound| bound.location().node);
        let node = placement.node.as_deref().unwrap_or(own).to_owned();
        // The volume of a deleted claim may still be listed, for example in the trash.
        let key = claim.to_string();
        let earlier = all.iter().find(|it| it.name == backup.tags.volume && it.claim.as_ref() == Some(&key));
        let earlier =
            earlier.and_then(|it| Some((it.name.as_str(), Location::new(&it.node, it.path.to_str()?))));
        let former = bound.as_ref().map(|bound| (bound.volume_name(), bound.location())).or(earlier);
        let folder =
            placement.folder(client, &claim, former, bound.as_ref().and_then(Bound::class), &node).await?;
        let stored = bound.as_ref().map_or(0, Bound::generation);
        let generation = highest(&volume).unwrap_or(0).max(stored);
        let [entry, partial_entry] = ["", PARTIAL_SUFFIX].map(|suffix| {
            let id = format!("{:.8}-{generation}{suffix}", backup.id);
            local_path::restored_entry(&folder, &volume, &claim.namespace, &claim.name, &id)
        });
        bind::check_path(Path::new(&entry))?;
        if bound.is_none() {
            claim.check_free(client, all, None, (&node, Path::new(&entry))).await?;
        }
        Ok(Self {
            claim,
            backup,
            bound,
            volume,
            node,
            entry,
            partial_entry,
            is_partial: AtomicBool::new(false),
            generation,
        })
    }

    pub(super) fn location(&self) -> Location<'_> {
        let is_partial = self.is_partial.load(Ordering::Relaxed);
        Location::new(&self.node, if is_partial { &self.partial_entry } else { &self.entry })
    }

    /// Has the node unpack the backup. No pod and no object is touched. If files are damaged, they are listed, and only a
    /// `partial` request goes on.
    pub(super) async fn unpack(&self, jobs: &Jobs, request: &Request) -> Result<()> {
        let Self { claim, backup, node, .. } = self;
        errln!("{claim}: unpacking {} on {node}", describe(backup));
        let missing = match self.run_job(jobs, request.partial).await {
            Ok(missing) if missing.is_empty() => return Ok(()),
            Ok(missing) => missing,
            Err(error) => {
                if let Some(failure) = damage::of(&error) {
                    damage::report_backup(jobs, &backup.id, &backup.tags.claim, failure).await;
                }
                let advice = self.advice(&error);
                bail!("{claim} is unchanged: failed to unpack its backup on {node}: {error:#}{advice}");
            }
        };
        eprint!(
            "These files of {claim} are damaged in the backup, and cannot be restored:\n{}",
            indented(&missing, usize::MAX)
        );
        damage::report_missing(jobs, backup, &missing).await;
        ensure!(
            request.partial,
            "{claim} is unchanged, because its backup is damaged and lacks {}. The other files are intact, and wait on {node}: \
             to restore them, run this again with --partial. Earlier backups have the same damage unless those files have \
             changed since",
            count_files(missing.count)
        );
        self.is_partial.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the files that are missing.
    async fn run_job(&self, jobs: &Jobs, reuse_partial: bool) -> Result<Paths> {
        let Self { claim, backup, volume, node, entry, partial_entry, generation, .. } = self;
        let mut task = litek8s_protocol::backup::Restore::default();
        (task.snapshot, task.source) = (backup.id.clone(), backup.path());
        (task.volume, task.entry, task.generation) = (volume.clone(), entry.clone(), *generation);
        (task.bytes, task.inodes) = (backup.tags.bytes, backup.tags.inodes);
        (task.partial_entry, task.reuse_partial) = (partial_entry.clone(), reuse_partial);
        let name = format!("unpack-{:.32}", litek8s_daemon::pki::sha256_fingerprint(entry.as_bytes()));
        let mut attempts = 0;
        loop {
            attempts += 1;
            match jobs.restore(node, &name, &task, &claim.to_string()).await {
                Err(error) if reason(&error) == Some(Reason::Unreachable) && attempts < MAX_ATTEMPTS => {
                    errln!("warning: {error}; retrying");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                result => return Ok(result?.missing),
            }
        }
    }

    fn advice(&self, error: &anyhow::Error) -> String {
        let claim = &self.backup.tags.claim;
        if reason(error) == Some(Reason::NodeDiskFull) {
            format!(
                ". A whole PVC is restored beside its current data. To restore only the files that are missing or changed, run \
                 `litek8s restore files {claim} PATH`. You can also choose another disk with --node or --folder, or free \
                 space with `litek8s restore discard`"
            )
        } else if reason(error) == Some(Reason::Damaged) {
            format!(". Another restore point may be intact: see `litek8s restore list {claim}`")
        } else {
            String::new()
        }
    }

    /// Makes the directory a new volume, which waits for the claim.
    pub(super) async fn reserve(&self, client: &Client, all: &[Volume]) -> Result<()> {
        let (Self { claim, volume, node, generation, .. }, entry) = (self, self.location().path);
        // The claim may have got an empty volume meanwhile.
        claim.check_free(client, all, None, (node, Path::new(entry))).await?;
        let generation = Generations::read(client).await?.next(volume, *generation).to_string();
        let metadata = json!({"name": volume, "annotations": {GENERATION: generation, CREATED: "true"}});
        claim.announce(&bind::create(client, metadata, node, Path::new(entry), claim).await?);
        Ok(())
    }
}

fn reason(error: &anyhow::Error) -> Option<Reason> {
    error.downcast_ref::<Failure>().map(|failure| failure.reason)
}
