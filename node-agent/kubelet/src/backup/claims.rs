//! The backup of a pod's claims: their directories, and the freeze of their pods. It blocks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use litek8s_protocol::backup::{Backup, Claim, Failure, Progress, Reason, Saved};
use litek8s_restic::{Parents, Restic, Source, WhileFrozen, Workload};
use tokio::runtime;

use super::{Handle, disks, files};
use crate::freeze::{self, FreezeError};
use crate::host::Host;

/// For the agent's lifetime, like the digests in it.
static PARENTS: LazyLock<Parents> = LazyLock::new(Parents::default);

pub(super) struct Claims<'a> {
    pub(super) host: &'a Host,
    pub(super) job: &'a Handle,
    pub(super) request: &'a Backup,
    pub(super) runtime: &'a runtime::Handle,
}

impl Claims<'_> {
    /// `folder` is the repository's, if this node has it.
    pub(super) fn back_up(&self, restic: &Restic, folder: Option<&Path>) -> Result<Vec<Saved>, Failure> {
        let sources = self.request.claims.iter().map(|claim| self.source(claim, folder));
        let mut all = restic.back_up(&sources.collect::<Result<Vec<_>, _>>()?, &PARENTS, self)?;
        for (saved, claim) in all.iter_mut().zip(&self.request.claims) {
            saved.on_same_disk =
                folder.is_some_and(|folder| disks::share_a_disk(folder, Path::new(&claim.path)));
        }
        for Saved { claim, snapshot, bytes, freeze_milliseconds, .. } in &all {
            tracing::info!(claim, snapshot, bytes, freeze_milliseconds, "backed up a claim");
        }
        Ok(all)
    }

    fn source(&self, claim: &Claim, folder: Option<&Path>) -> Result<Source, Failure> {
        let is_name = |name: &str| name.starts_with(char::is_alphanumeric) && !name.contains('/');
        if !claim
            .claim
            .split_once('/')
            .is_some_and(|(namespace, name)| [namespace, name, &claim.volume].into_iter().all(is_name))
        {
            return Err(Failure::new(
                Reason::Failed,
                format!("{:?} and {:?} are not valid PVC and volume names", claim.claim, claim.volume),
            ));
        }
        let directory = self.directory(claim)?;
        if folder.and_then(|it| it.canonicalize().ok()).is_some_and(|it| it.starts_with(&directory)) {
            let message = format!(
                "the repository is inside the volume of {}: move the repository, or exclude that PVC from backups",
                claim.claim
            );
            return Err(Failure::new(Reason::InvalidConfig, message));
        }
        let scratch = self.host.local_volumes.mirror(&claim.volume, &directory);
        let scratch = scratch.unwrap_or_else(|| files::scratch(&self.host.state_dir).join(&claim.volume));
        if scratch.starts_with(&directory) {
            let message = format!(
                "the volume of {} contains the agent's state directory: exclude that PVC from backups",
                claim.claim
            );
            return Err(Failure::new(Reason::VolumeUnavailable, message));
        }
        let mut tags = self.request.tags.clone();
        (tags.claim, tags.volume, tags.generation) =
            (claim.claim.clone(), claim.volume.clone(), claim.generation);
        tags.excluded.clone_from(&claim.excluded);
        self.host.client.node_name().clone_into(&mut tags.node);
        Ok(Source::new(directory, scratch, tags))
    }

    fn directory(&self, claim: &Claim) -> Result<PathBuf, Failure> {
        let directory = self.host.local_volumes.newest_copy(self.host.client.node_name(), claim);
        directory.map_err(|error| Failure::new(Reason::VolumeUnavailable, format!("{error:#}")))
    }
}

impl Workload for Claims<'_> {
    fn freeze(&self, work: WhileFrozen<'_>) -> Result<Duration, Failure> {
        let failed = |error: FreezeError| Failure::new(Reason::FreezeFailed, error.to_string());
        let claims: BTreeSet<String> = self.request.claims.iter().map(|it| it.claim.clone()).collect();
        let timeout = Duration::from_secs(self.request.freeze_timeout_seconds.max(1).into());
        let frozen = self.runtime.block_on(freeze::freeze(self.host, &claims, timeout)).map_err(failed)?;
        let result = work(frozen.deadline());
        result.and(self.runtime.block_on(frozen.thaw()).map_err(failed))
    }

    fn confirm(&self) -> Result<(), Failure> {
        self.request.claims.iter().try_for_each(|claim| self.directory(claim).map(drop))
    }

    fn report(&self, progress: Progress) {
        self.job.report(progress);
    }
}
