//! Backs up directories that are in use, as a crash at one moment would leave them.
//!
//! 1. restic reads each directory as it is, into a partial snapshot.
//! 2. A [`Mirror`] gets a copy of each file that has changed since before that, and a placeholder for every other.
//! 3. The writers are frozen while the mirror is updated once more. Only the local disk takes part.
//! 4. restic reads the mirror, and takes the content of the placeholders from the partial snapshot.
//!
//! A directory that has not changed since its last partial snapshot skips the first step. If nothing changes in any of the
//! directories, restic reads them in place of mirrors, and nothing is frozen. So an unchanged claim costs one run of restic.
//!
//! This needs no snapshots of the file system, and only the stock restic writes the repository. The last step reads
//! nothing of the live directory, so it succeeds however busy the application is. The freeze examines only the files
//! that have changed since the mirror's last update, but compares each as a whole, so it grows with their size.

mod parents;
mod partial;

use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::{Exclusions, Failure, Phase, Progress, Reason, Saved, Tags};
use litek8s_volume::changes::{Tree, Writers};
use litek8s_volume::mirror::Mirror;

use crate::restic::Restic;
pub use parents::Parents;
use partial::Partial;

/// The mirror is updated ahead of the freeze until that is this fast, or gets no faster.
const FAST_UPDATE: Duration = Duration::from_millis(100);
const MAX_UPDATES: usize = 6;

/// A claim's directory.
pub struct Source {
    directory: PathBuf,
    scratch: PathBuf,
    tags: Tags,
}

/// Work during a freeze. It gets the freeze's deadline.
pub type WhileFrozen<'a> = &'a mut dyn FnMut(Instant) -> Result<(), Failure>;

/// Whoever writes to the directories.
pub trait Workload {
    /// Runs `work` while nothing writes, and returns how long the writers stood still.
    fn freeze(&self, work: WhileFrozen<'_>) -> Result<Duration, Failure>;

    /// Fails if a directory is no longer its claim's.
    fn confirm(&self) -> Result<(), Failure>;

    /// Learns how far the backup is.
    fn report(&self, progress: Progress);
}

impl Source {
    /// `tags` name the claim and its excluded paths. `scratch` is created and removed, and is best on the same file system.
    #[must_use]
    pub fn new(directory: PathBuf, scratch: PathBuf, tags: Tags) -> Self {
        Self { directory, scratch, tags }
    }

    /// The files to back up.
    fn tree(&self) -> Result<Tree, Failure> {
        let exclusions = Exclusions::parse(&self.tags.excluded.join(","))?;
        let tree =
            Tree::new(&self.directory).excluding(move |path| exclusions.matches(path.as_os_str().as_bytes()));
        Ok(tree.with_temporary_directory(self.scratch.ancestors().skip(1).find(|it| it.is_dir())))
    }

    fn failure(&self, error: io::Error) -> Failure {
        let (claim, kind) = (&self.tags.claim, error.kind());
        if matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
            let folder = self.scratch.parent().unwrap_or(&self.scratch).display();
            Failure::new(
                Reason::NodeDiskFull,
                format!("no space in {folder} to copy the changed files of {claim}, {error}"),
            )
        } else if kind == ErrorKind::TimedOut {
            Failure::new(Reason::FreezeFailed, format!("failed to copy the changes of {claim} {error}"))
        } else {
            Failure::new(
                Reason::VolumeUnavailable,
                format!("failed to read {}: {error}", self.directory.display()),
            )
        }
    }
}

impl Restic {
    /// Writes a complete snapshot of each source, all of one moment. It needs root.
    pub fn back_up(
        &self,
        sources: &[Source],
        parents: &Parents,
        workload: &dyn Workload,
    ) -> Result<Vec<Saved>, Failure> {
        let has_parent = sources.iter().any(|source| parents.contains(&source.directory));
        let result = match self.attempt(sources, parents, workload) {
            // The parent has been deleted, or is on another of the disks that take turns.
            Err(failure) if has_parent && failure.reason == Reason::Failed => {
                sources.iter().for_each(|source| drop(parents.take(&source.directory)));
                return self.unlock().and_then(|()| self.back_up(sources, parents, workload));
            }
            // Much can change during a first upload of hours. All that is in the repository now, so the second is short.
            Err(failure)
                if matches!(
                    failure.reason,
                    Reason::NodeDiskFull | Reason::FreezeFailed | Reason::VolumeUnavailable
                ) =>
            {
                self.check_cancelled()?;
                tracing::warn!(%failure, retry = true, "failed to back up a volume, retrying once");
                self.unlock().and_then(|()| self.attempt(sources, parents, workload))
            }
            result => result,
        };
        result.or_else(|failure| self.check_cancelled().and(Err(failure)))
    }

    fn attempt(
        &self,
        sources: &[Source],
        parents: &Parents,
        workload: &dyn Workload,
    ) -> Result<Vec<Saved>, Failure> {
        workload.confirm()?;
        let partials = sources.iter().map(|source| Partial::new(self, source, parents, workload));
        let partials = partials.collect::<Result<Vec<_>, _>>()?;
        if partials.iter().all(Partial::is_current) {
            let moment = Timestamp::now();
            let saved =
                partials.iter().map_while(|partial| partial.complete_if_unchanged(moment).transpose());
            let saved = saved.collect::<Result<Vec<_>, _>>()?;
            if saved.len() == partials.len() {
                return Ok(saved);
            }
        }
        workload.report(Progress::new(Phase::Staging, 0, 0));
        let mut mirrors = partials.iter().map(Partial::mirror).collect::<Result<Vec<_>, _>>()?;
        let mut previous = Duration::MAX;
        for _ in 0..MAX_UPDATES {
            let began = Instant::now();
            self.update(sources, &mut mirrors, None)?;
            if began.elapsed() < FAST_UPDATE || began.elapsed() > previous / 4 * 3 {
                break;
            }
            previous = began.elapsed();
        }
        let mut moment = Timestamp::now();
        let pause = workload.freeze(&mut |deadline| {
            moment = Timestamp::now();
            self.update(sources, &mut mirrors, Some(deadline)).and_then(|()| workload.confirm())
        })?;
        let complete = |(partial, mirror): (&Partial<'_>, Mirror)| {
            let mut saved = partial.complete_from(mirror, moment)?;
            saved.freeze_milliseconds = pause.as_micros().div_ceil(1000).try_into().unwrap_or(u64::MAX);
            Ok(saved)
        };
        partials.iter().zip(mirrors).map(complete).collect()
    }

    fn update(
        &self,
        sources: &[Source],
        mirrors: &mut [Mirror],
        frozen_until: Option<Instant>,
    ) -> Result<(), Failure> {
        let check = || match frozen_until {
            Some(deadline) if Instant::now() >= deadline => Err(io::Error::new(
                ErrorKind::TimedOut,
                "the freeze has reached its time limit: raise freezeTimeoutSeconds",
            )),
            Some(_) | None => self.check_cancelled().map_err(io::Error::other),
        };
        let writers = if frozen_until.is_some() { Writers::Stopped } else { Writers::Running };
        let mut pairs = sources.iter().zip(mirrors);
        pairs.try_for_each(|(source, mirror)| {
            mirror.update(writers, &check).map_err(|error| source.failure(error))
        })
    }
}
