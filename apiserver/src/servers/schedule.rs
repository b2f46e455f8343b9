//! Scheduled snapshots: every server writes encrypted snapshots of the whole cluster into a directory of its own, and
//! keeps the newest.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use jiff::{SignedDuration, Timestamp};
use litek8s_cluster::backup::{Backup, Saving, content};
use litek8s_cluster::passphrase::Passphrase;
use litek8s_daemon::files;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::options::Options;

/// How often the schedule is checked, which is also the interval at which a failed snapshot is tried again.
const CHECK: Duration = Duration::from_secs(60);
const SUFFIX: &str = ".snap";
/// The format of the time in a file's name, in UTC.
const TIME: &str = "%Y%m%dT%H%M%SZ";

/// The directory and interval of snapshots, and how many are kept.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    directory: PathBuf,
    passphrase_file: PathBuf,
    interval: Duration,
    keep: usize,
    /// The prefix of this server's files, because several servers may share a directory.
    prefix: String,
}

impl Schedule {
    /// The schedule that the flags ask for; `None` without a passphrase.
    ///
    /// # Errors
    /// When the passphrase cannot be used, so that this is found at the start and not when a snapshot is needed.
    pub(crate) fn of(options: &Options) -> anyhow::Result<Option<Self>> {
        let Some(passphrase_file) = options.snapshot_passphrase_file.clone() else { return Ok(None) };
        Passphrase::read(&passphrase_file)?.for_schedule()?;
        Ok(Some(Self {
            directory: options.snapshot_dir.clone().unwrap_or_else(|| options.data_dir.join("snapshots")),
            passphrase_file,
            interval: options.snapshot_interval,
            keep: options.snapshot_keep.get(),
            prefix: format!("{}-", options.node_name()),
        }))
    }

    /// This server's snapshots with their times, oldest first.
    fn found(&self) -> anyhow::Result<Vec<(Timestamp, PathBuf)>> {
        let read = |error| format!("read {}: {error}", self.directory.display());
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&self.directory).map_err(|e| anyhow::Error::msg(read(e)))? {
            let entry = entry.map_err(|e| anyhow::Error::msg(read(e)))?;
            let name = entry.file_name();
            let time = name.to_str().and_then(|name| name.strip_prefix(&self.prefix)?.strip_suffix(SUFFIX));
            let time = time.and_then(|time| jiff::civil::DateTime::strptime(TIME, time).ok());
            if let Some(time) = time.and_then(|time| time.to_zoned(jiff::tz::TimeZone::UTC).ok()) {
                found.push((time.timestamp(), entry.path()));
            }
        }
        found.sort();
        Ok(found)
    }

    /// Removes the incomplete files of a server that was killed. Only this server uses their names.
    fn remove_drafts(&self) -> std::io::Result<()> {
        for entry in std::fs::read_dir(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if name
                .to_str()
                .is_some_and(|name| name.starts_with(&self.prefix) && name.ends_with(files::DRAFT))
            {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Whether a snapshot is due. One with a time in the future does not count, because the clock was wrong.
    fn is_due(&self, now: Timestamp) -> anyhow::Result<bool> {
        let interval = SignedDuration::try_from(self.interval).unwrap_or(SignedDuration::MAX);
        let newest = self.found()?.pop();
        Ok(newest.is_none_or(|(at, _)| at > now || now.duration_since(at) >= interval))
    }

    /// Writes a snapshot and verifies it. Only then are the oldest ones removed.
    async fn take(&self, content: impl Read + Send + 'static, now: Timestamp) -> anyhow::Result<PathBuf> {
        let path = self.directory.join(format!("{}{}{SUFFIX}", self.prefix, now.strftime(TIME)));
        let (schedule, written) = (self.clone(), path.clone());
        tokio::task::spawn_blocking(move || schedule.write(content, &written)).await??;
        Ok(path)
    }

    fn write(&self, mut content: impl Read, path: &Path) -> anyhow::Result<()> {
        let passphrase = Passphrase::read(&self.passphrase_file)?;
        let mut file = Saving::begin(path, passphrase.for_schedule()?)?;
        let copied = std::io::copy(&mut content, &mut file).map_err(anyhow::Error::from);
        // Only the checksum is verified. Decoding the snapshot, as `litek8s server snapshot verify` does, would need
        // the memory of a second store.
        let sound = |backup: &Backup| Ok(litek8s_raft::check(backup.snapshot()?)?);
        let written = copied.and_then(|_| file.finish(sound));
        written.with_context(|| format!("write {}", path.display()))?;
        let mut found = self.found()?;
        // With a clock that is behind, the new one looks like the oldest.
        found.retain(|(_, other)| other != path);
        found.truncate((found.len() + 1).saturating_sub(self.keep));
        for (_, old) in found {
            std::fs::remove_file(&old).with_context(|| format!("remove {}", old.display()))?;
        }
        Ok(())
    }
}

/// Takes snapshots on schedule until `stop`.
pub(crate) async fn take_snapshots(api: Arc<Api>, schedule: Option<Schedule>, stop: CancellationToken) {
    let Some(schedule) = schedule else { return };
    let mut pace = tokio::time::interval(CHECK.min(schedule.interval));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut failing = false;
    // The directory does not exist before the first snapshot.
    if let Err(error) = schedule.remove_drafts()
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "failed to remove an unfinished snapshot, continuing");
    }
    // The metric starts with the newest existing snapshot. Otherwise an alert on old snapshots would fire after every
    // start.
    if let Some((newest, _)) = schedule.found().ok().and_then(|mut found| found.pop()) {
        api.metrics.snapshot_taken(newest);
    }
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = pace.tick() => {}
        }
        match next(&api, &schedule, &stop).await {
            Ok(None) => {}
            Ok(Some(path)) => {
                failing = false;
                api.metrics.snapshot_taken(api.clock.now());
                tracing::info!(path = %path.display(), "wrote a snapshot of the cluster");
            }
            Err(error) => {
                api.metrics.snapshot_failed();
                // Logged once, not every minute while the cluster has no quorum.
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to take a snapshot of the cluster, retrying"
                    );
                }
            }
        }
    }
}

/// `stop` ends only the wait for the cluster. A write cannot be cancelled, and must not outlast the server.
async fn next(api: &Api, schedule: &Schedule, stop: &CancellationToken) -> anyhow::Result<Option<PathBuf>> {
    files::private_directory(&schedule.directory)
        .with_context(|| format!("make {}", schedule.directory.display()))?;
    let now = api.clock.now();
    if !schedule.is_due(now)? {
        return Ok(None);
    }
    let Some(content) = stop.run_until_cancelled(content(&api.replica, &api.shared)).await else {
        return Ok(None);
    };
    schedule.take(content.map_err(anyhow::Error::msg)?, now).await.map(Some)
}
