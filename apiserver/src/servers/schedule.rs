//! Scheduled snapshots: every server writes encrypted snapshots of the whole cluster into a directory of its own, and
//! keeps the newest.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use jiff::{SignedDuration, Timestamp};
use litek8s_cluster::backup::{Backup, Saving, content};
use litek8s_cluster::lease;
use litek8s_cluster::passphrase::Passphrase;
use litek8s_daemon::{files, mounts};
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::endpoints::internal::{ANY_TERM, Internal};
use crate::events::{EventWriter, NewEvent};
use crate::options::Options;
use crate::request::{AUTHENTICATED, UserInfo};

/// How often the schedule is checked, which is also the interval at which a failed snapshot is tried again.
const CHECK: Duration = Duration::from_secs(60);
/// How long a server runs before it takes a snapshot that no flag has asked for. A new cluster is empty, and a booting
/// machine is busy.
const START_DELAY: Duration = Duration::from_secs(600);
/// How many snapshots from before upgrades are kept, beside the scheduled ones.
const UPGRADES_KEPT: usize = 2;
/// The passphrase that is generated. It opens the Secrets too, so it is on the medium of their key.
const DEFAULT_PASSPHRASE: &str = "secrets-encryption/snapshot-passphrase";
/// An empty file in the data directory, while the last snapshot of a former store has yet to be retained.
const RETAIN_MARKER: &str = "retain-snapshot";
const SUFFIX: &str = ".snap";
/// The format of the time in a file's name, in UTC.
const TIME: &str = "%Y%m%dT%H%M%SZ";

/// The directory and interval of snapshots, and how many are kept.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    directory: PathBuf,
    is_in_data_dir: bool,
    data_dir: PathBuf,
    passphrase_file: PathBuf,
    /// Whether no flag has named the passphrase.
    is_default: bool,
    interval: Duration,
    keep: usize,
    /// The prefix of this server's files, because several servers may share a directory.
    prefix: String,
}

impl Schedule {
    /// The schedule that the flags ask for; `None` if they name no passphrase, unless there is one `by_default`.
    ///
    /// # Errors
    /// When the passphrase cannot be used, so that this is found at the start and not when a snapshot is needed.
    pub(crate) fn of(options: &Options, by_default: bool) -> anyhow::Result<Option<Self>> {
        let passphrase_file = match &options.snapshot_passphrase_file {
            Some(file) => Passphrase::read(file)?.for_schedule().map(|_| file.clone())?,
            None if by_default => options.data_dir.join(DEFAULT_PASSPHRASE),
            None => return Ok(None),
        };
        Ok(Some(Self {
            directory: options.snapshot_dir.clone().unwrap_or_else(|| options.data_dir.join("snapshots")),
            passphrase_file,
            is_default: options.snapshot_passphrase_file.is_none(),
            is_in_data_dir: options.snapshot_dir.is_none(),
            data_dir: options.data_dir.clone(),
            interval: options.snapshot_interval,
            keep: options.snapshot_keep.get(),
            prefix: format!("{}-", options.node_name()),
        }))
    }

    /// Snapshots below an empty mount point would be hidden by the disk, and would not see those on it.
    fn check_mounted(&self) -> anyhow::Result<()> {
        // The server has started without the disk of its data directory only if the data is there.
        let missing = mounts::missing(&self.directory)
            .filter(|point| !self.is_in_data_dir && !self.data_dir.starts_with(point));
        let Some(point) = missing else { return Ok(()) };
        bail!("/etc/fstab has a disk for {} that is not mounted", point.display())
    }

    /// Creates the directory and the default passphrase, and repeats a retention that has failed.
    fn prepare(&self) -> anyhow::Result<()> {
        self.check_mounted()?;
        let marker = self.data_dir.join(RETAIN_MARKER);
        if marker.exists() {
            self.retain_newest()?;
            std::fs::remove_file(&marker).with_context(|| format!("remove {}", marker.display()))?;
        }
        if self.is_default {
            Passphrase::generate(&self.passphrase_file)?;
        }
        files::private_directory(&self.directory)
            .with_context(|| format!("make {}", self.directory.display()))
    }

    /// Writes a snapshot that scheduled ones do not replace.
    pub(crate) async fn take_before_upgrade(
        &self,
        content: impl FnOnce(&mut dyn Write) -> anyhow::Result<()> + Send + 'static,
    ) -> anyhow::Result<PathBuf> {
        self.prepare()?;
        let series =
            Self { prefix: format!("{}before-upgrade-", self.prefix), keep: UPGRADES_KEPT, ..self.clone() };
        series.take(content, Timestamp::now()).await
    }

    /// Renames the newest snapshot, so that no later one replaces it. After a failure, no snapshot is taken until that is done.
    pub(crate) fn retain_before_reset(&self) -> anyhow::Result<()> {
        self.check_mounted().and_then(|()| self.retain_newest()).or_else(|error| {
            files::write_private(&self.data_dir.join(RETAIN_MARKER), b"")?;
            Err(error)
        })
    }

    fn retain_newest(&self) -> anyhow::Result<()> {
        if !self.directory.try_exists().with_context(|| format!("read {}", self.directory.display()))? {
            return Ok(());
        }
        let Some((time, newest)) = self.found()?.pop() else { return Ok(()) };
        let path =
            self.directory.join(format!("{}before-reset-{}{SUFFIX}", self.prefix, time.strftime(TIME)));
        std::fs::rename(&newest, &path).with_context(|| format!("rename {}", newest.display()))?;
        tracing::info!(path = %path.display(), "retained a snapshot of the former store");
        Ok(())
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

    /// The time of the last snapshot. One in the future does not count, because the clock was or is wrong.
    fn last_taken(&self, now: Timestamp) -> anyhow::Result<Option<Timestamp>> {
        Ok(self.found()?.into_iter().map(|(at, _)| at).rfind(|at| *at <= now))
    }

    fn is_due(&self, now: Timestamp) -> anyhow::Result<bool> {
        let interval = SignedDuration::try_from(self.interval).unwrap_or(SignedDuration::MAX);
        Ok(self.last_taken(now)?.is_none_or(|at| now.duration_since(at) >= interval))
    }

    /// Writes a snapshot and verifies it. Only then are the oldest ones removed.
    async fn take(
        &self,
        content: impl FnOnce(&mut dyn Write) -> anyhow::Result<()> + Send + 'static,
        now: Timestamp,
    ) -> anyhow::Result<PathBuf> {
        let path = self.directory.join(format!("{}{}{SUFFIX}", self.prefix, now.strftime(TIME)));
        let (schedule, written) = (self.clone(), path.clone());
        tokio::task::spawn_blocking(move || schedule.write(content, &written)).await??;
        Ok(path)
    }

    fn write(
        &self,
        content: impl FnOnce(&mut dyn Write) -> anyhow::Result<()>,
        path: &Path,
    ) -> anyhow::Result<()> {
        let passphrase = Passphrase::read(&self.passphrase_file)?;
        let mut file = Saving::begin(path, passphrase.for_schedule()?)?;
        let copied = content(&mut file);
        // Only the checksum is verified. Decoding the snapshot, as `litek8s server snapshot verify` does, would need
        // the memory of a second store.
        let sound = |backup: &Backup| Ok(litek8s_raft::check(backup.snapshot()?)?);
        let written = copied.and_then(|()| file.finish(sound));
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
    let delay = if schedule.is_default { START_DELAY.min(schedule.interval) } else { Duration::ZERO };
    let mut pace =
        tokio::time::interval_at(tokio::time::Instant::now() + delay, CHECK.min(schedule.interval));
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut failing, events) = (false, EventWriter::default());
    api.servers.health().send_modify(|health| health.snapshot_unchecked = true);
    // The directory does not exist before the first snapshot.
    if let Err(error) = schedule.remove_drafts()
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "failed to remove an unfinished snapshot, continuing");
    }
    // The metric starts with the newest existing snapshot. Otherwise an alert on old snapshots would fire after every
    // start.
    if let Ok(Some(newest)) = schedule.last_taken(api.clock.now()) {
        api.metrics.snapshot_taken(newest);
    }
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = pace.tick() => {}
        }
        let taken = next(&api, &schedule, &stop).await.map_err(|error| format!("{error:#}"));
        api.servers
            .health()
            .send_modify(|health| health.snapshot_checked(taken.as_ref().err().map(String::as_str)));
        match taken {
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
                    tracing::warn!(error, retry = true, "failed to take a snapshot of the cluster, retrying");
                }
                let recording = Box::pin(record_failure(&api, &events, &error));
                stop.run_until_cancelled(tokio::time::timeout(CHECK, recording)).await;
            }
        }
    }
}

/// Records an Event about this server's Lease, because a server need not be a Node.
async fn record_failure(api: &Arc<Api>, events: &EventWriter, error: &str) {
    let name = &api.servers.own().name;
    let Some(lease) = api.replica.view().get(&lease::key(name)).cloned() else { return };
    let (user, component) = (UserInfo::new("system:apiserver", [AUTHENTICATED]), "litek8s-apiserver");
    let event = NewEvent {
        component,
        api_version: "coordination.k8s.io/v1",
        kind: "Lease",
        type_: "Warning",
        reason: "SnapshotFailed",
        message: &format!("The server {name} failed to take a scheduled snapshot of the cluster: {error}"),
    };
    events.record(&Internal { api, user: &user, manager: component, term: ANY_TERM }, &lease, event).await;
}

/// `stop` ends only the wait for the cluster. A write cannot be cancelled, and must not outlast the server.
async fn next(api: &Api, schedule: &Schedule, stop: &CancellationToken) -> anyhow::Result<Option<PathBuf>> {
    schedule.prepare()?;
    let now = api.clock.now();
    if !schedule.is_due(now)? {
        return Ok(None);
    }
    // The store comes first on its disk. A snapshot is about as large as the last one.
    let is_beside_store = schedule.is_default && schedule.is_in_data_dir;
    let headroom = api.replica.disk_status().headroom.filter(|_| is_beside_store);
    ensure!(
        headroom.is_none_or(|bytes| bytes > api.replica.snapshot_size()),
        "the disk is nearly full: free up space, or set --snapshot-dir to a directory on another disk"
    );
    let Some(content) = stop.run_until_cancelled(content(&api.replica, &api.shared)).await else {
        return Ok(None);
    };
    let mut content = content?;
    schedule.take(move |to| Ok(std::io::copy(&mut content, to).map(drop)?), now).await.map(Some)
}

#[cfg(test)]
mod tests;
