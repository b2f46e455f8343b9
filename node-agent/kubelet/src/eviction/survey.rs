//! Measures the claims and pods on a disk that is filling, each in a task of its own, so that a volume with a million
//! files delays no verdict on another. A source is measured again only after the disk has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use litek8s_volume::mount_table::share_space;
use litek8s_volume::usage::{self, Recent, Usage};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};

use super::disk::Disk;
use super::forecast::{Outlook, step};
use super::growth::{Growth, Measurement, Onset};
use super::{Signal, claims, host_paths, storage};
use crate::disk_source::Source;
use crate::pod::{is_critical, uid};
use crate::table::PodView;

/// The least time between two walks of a source while the disk is above its threshold.
const SPACING: Duration = Duration::from_millis(100);
/// A walk that takes longer than this is too slow to wait for beside a fast writer.
const SLOW_WALK: Duration = Duration::from_millis(100);
/// A file that is this much older than the last calm reading counts as new, because its allocation may have begun later.
const ONSET_MARGIN: Duration = Duration::from_secs(1);

/// The result of a task.
pub(super) enum Finding {
    Claims(claims::Directories),
    /// `None` if the source is on another disk, or is gone.
    Walk(Source, Option<Measurement>),
}

/// The last walk of a source.
struct Walk {
    started: Instant,
    /// What the disk had left then.
    available: u64,
    is_running: bool,
}

pub(super) struct Survey {
    disk: Disk,
    table: watch::Receiver<BTreeMap<String, Arc<PodView>>>,
    claims: claims::Directories,
    is_listing: bool,
    /// The last reading of a disk with room, until the survey begins.
    calm: Option<Onset>,
    walks: BTreeMap<Source, Walk>,
    /// The sources that were measured since the disk became short.
    measured: BTreeSet<Source>,
    tasks: JoinSet<Finding>,
    pub(super) growth: Growth,
}

impl Survey {
    pub(super) fn new(disk: Disk) -> Self {
        let mut table = disk.host.table.subscribe();
        table.mark_changed();
        Self {
            table,
            claims: BTreeMap::new(),
            is_listing: false,
            calm: None,
            walks: BTreeMap::new(),
            measured: BTreeSet::new(),
            tasks: JoinSet::new(),
            growth: Growth::new(disk.signal),
            disk,
        }
    }

    /// Forgets all measurements, because the disk has room. A running walk cannot be cancelled.
    pub(super) fn rest(&mut self, outlook: Outlook) {
        let fills = self.disk.host.claim_fills.borrow();
        let sizes = fills.iter().map(|(claim, fill)| (Source::Claim(claim.clone()), fill.used)).collect();
        self.calm = Some(Onset { at: Instant::now(), available: outlook.available, sizes });
        self.claims.retain(|source, _| matches!(source, Source::Claim(_)));
        self.table.mark_changed();
        self.walks.retain(|_, walk| walk.is_running);
        self.measured.clear();
        self.growth.retain(|_| false);
    }

    /// Starts the walks that are due.
    pub(super) fn advance(&mut self, outlook: Outlook) {
        if let Some(calm) = self.calm.take() {
            self.growth.onset = (outlook.is_filling && self.disk.signal == Signal::Disk).then_some(calm);
        }
        // Every source that was there at the onset has been compared with it.
        if !outlook.is_filling && self.is_complete() && !self.walks.is_empty() {
            self.growth.onset = None;
        }
        if !self.is_listing && self.table.has_changed().unwrap_or(false) {
            self.table.mark_unchanged();
            self.is_listing = true;
            let host = self.disk.host.clone();
            self.tasks.spawn(async move { Finding::Claims(claims::directories(host).await) });
        }
        if !outlook.is_short() {
            self.measured.clear();
        }
        let mut pods = if self.disk.folder.is_none() { self.disk.host.table.all() } else { Vec::new() };
        pods.retain(|view| view.sandbox.is_some() && !view.progress.finished && !is_critical(&view.pod));
        let pods = pods.into_iter().map(|view| (Source::Pod(uid(&view.pod).to_owned()), Files::Pod(view)));
        let claims =
            self.claims.iter().map(|(source, paths)| (source.clone(), Files::Directories(paths.clone())));
        let sources: BTreeMap<Source, Files> = pods.chain(claims).collect();
        self.walks.retain(|source, walk| walk.is_running || sources.contains_key(source));
        self.measured.retain(|source| sources.contains_key(source));
        self.growth.retain(|source| sources.contains_key(source));
        for (source, files) in sources {
            let is_due = self.walks.get(&source).is_none_or(|last| {
                let has_changed = last.available.abs_diff(outlook.available) > step(outlook.threshold);
                !last.is_running
                    && match outlook.is_short() {
                        true => has_changed || !self.measured.contains(&source),
                        false => has_changed && last.started.elapsed() >= SPACING,
                    }
            });
            if is_due {
                let walk = Walk { started: Instant::now(), available: outlook.available, is_running: true };
                self.walks.insert(source.clone(), walk);
                let disk = self.disk.clone();
                let age =
                    self.growth.onset.as_ref().map_or(Duration::ZERO, |it| it.at.elapsed() + ONSET_MARGIN);
                let since = SystemTime::now() - age;
                self.tasks.spawn(async move { Finding::Walk(source, files.measure(disk, since).await) });
            }
        }
    }

    /// Cancel-safe. `None` if no task runs.
    pub(super) async fn next(&mut self) -> Option<Finding> {
        self.tasks.join_next().await?.ok()
    }

    /// Returns the source that was measured, and whether its writers have to be stopped.
    pub(super) fn take(&mut self, finding: Finding, outlook: Outlook) -> Option<(Source, bool)> {
        let (source, measurement) = match finding {
            Finding::Claims(claims) => {
                // The files of a `hostPath` still fill the disk when its last pod has gone.
                self.claims.retain(|source, _| matches!(source, Source::HostPath(_)));
                self.claims.extend(claims);
                self.is_listing = false;
                return None;
            }
            Finding::Walk(source, measurement) => (source, measurement),
        };
        if let Some(walk) = self.walks.get_mut(&source) {
            walk.is_running = false;
        }
        if measurement.is_none_or(|it| it.after < outlook.threshold) {
            self.measured.insert(source.clone());
        }
        if measurement.is_none() {
            self.growth.retain(|other| *other != source);
        }
        let is_culprit = measurement.is_some_and(|it| self.growth.record(&source, it, outlook.threshold));
        Some((source, is_culprit))
    }

    /// Whether every source was measured since the disk became short.
    pub(super) fn is_complete(&self) -> bool {
        !self.is_listing && self.walks.keys().all(|source| self.measured.contains(source))
    }

    /// The sources that were growing fast, and are being measured again.
    pub(super) fn suspects(&self) -> Vec<Source> {
        self.running(|source, _| self.growth.is_suspect(source, Instant::now()))
    }

    /// The sources whose walks cannot keep up with the disk.
    pub(super) fn outpaced(&self, outlook: Outlook) -> Vec<Source> {
        self.running(|_, walk| {
            walk.started.elapsed() > SLOW_WALK
                && walk.available.saturating_sub(outlook.available) > step(outlook.threshold)
        })
    }

    fn running(&self, filter: impl Fn(&Source, &Walk) -> bool) -> Vec<Source> {
        let walks = self.walks.iter().filter(|(source, walk)| walk.is_running && filter(source, walk));
        walks.map(|(source, _)| source.clone()).collect()
    }
}

/// Where the files of a [`Source`] are.
enum Files {
    Directories(Vec<PathBuf>),
    Pod(Arc<PodView>),
}

impl Files {
    async fn measure(self, disk: Disk, since: SystemTime) -> Option<Measurement> {
        let before = disk.supply().await?.available;
        let (Usage { bytes, inodes }, recent) = match self {
            Self::Directories(paths) => {
                let disk = disk.clone();
                spawn_blocking(move || measure_directories(&disk, &paths, since)).await.ok()??
            }
            // If they are large, the eviction manager evicts their pod, and so frees the space.
            Self::Pod(view) => {
                let total = storage::measure(&view).await.total();
                (Usage { bytes: total.bytes, inodes: total.inodes }, Recent::default())
            }
        };
        let used = if disk.signal == Signal::Inodes { inodes } else { bytes };
        let after = disk.supply().await?.available;
        Some(Measurement { used, before, after, recent, finished: Instant::now() })
    }
}

/// The sum of those that are on the disk, if any is. Blocks.
fn measure_directories(disk: &Disk, paths: &[PathBuf], since: SystemTime) -> Option<(Usage, Recent)> {
    let mut shared = Vec::from_iter(disk.host.local_volumes.folders());
    shared.push(disk.directory().to_owned());
    let on_disk = paths.iter().filter(|path| share_space(path, disk.directory()));
    let own = on_disk.filter_map(|path| host_paths::own_directory(path, &shared));
    own.filter_map(|path| usage::measure_since(&path, since).ok()).reduce(|(a, a_recent), (b, b_recent)| {
        let usage = Usage { bytes: a.bytes + b.bytes, inodes: a.inodes + b.inodes };
        let changed = a_recent.changed + b_recent.changed;
        (usage, Recent { changed, created: a_recent.created + b_recent.created })
    })
}
