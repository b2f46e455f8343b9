//! Stops the pods that are filling a disk, before it is full. Each disk with pods' files has a guard.
//!
//! A guard reads the free space more often as less is left. Shortly before the threshold it begins to measure claims
//! and pods. At the threshold it freezes the suspects, confirms them, frees what it can, and only then evicts them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use litek8s_volume::mount_table::share_space;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};

use super::claims::Shortage;
use super::disk::Disk;
use super::forecast::{Forecast, Outlook};
use super::reports::{Report, Reports};
use super::reserve::{Reserve, Usage};
use super::survey::Survey;
use super::writers::Writers;
use super::{DISK_SIGNALS, EVICTION_TIMEOUT, Signal, TRANSITION_PERIOD, Thresholds, message};
use crate::disk_source::Source;
use crate::host::Host;
use crate::machine::Supply;

/// How long a shortage must last before it is left to the eviction manager. Freed space may take a moment to show.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// The least time between two searches for further disks.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);

/// Guards the disk of the state directory and those of all folders of local volumes, until it is dropped.
pub(super) async fn run(host: &Arc<Host>, thresholds: &Thresholds, reports: &Reports) {
    let mut guards = JoinSet::new();
    let mut start = |folder: Option<PathBuf>| {
        for signal in DISK_SIGNALS {
            let disk = Disk::new(host, thresholds, folder.clone(), signal);
            guards.spawn(Guard::new(disk, reports.clone()).run());
        }
    };
    start(None);
    let (mut guarded, mut table) = (vec![host.state_dir.clone()], host.table.subscribe());
    loop {
        let (store, known) = (host.local_volumes.clone(), guarded.clone());
        let find = move || {
            let is_new = |folder: &PathBuf| !known.iter().any(|other| share_space(folder, other));
            store.folders().into_iter().find(|folder| folder.is_dir() && is_new(folder))
        };
        let found = spawn_blocking(find).await.ok().flatten().filter(|folder| !guarded.contains(folder));
        if let Some(folder) = found {
            start(Some(folder.clone()));
            guarded.push(folder);
            continue;
        }
        sleep(DISCOVERY_INTERVAL).await;
        // The host keeps the table open.
        let _ = table.changed().await;
    }
}

struct Guard {
    disk: Disk,
    reports: Reports,
    survey: Survey,
    writers: Writers,
    /// The sources whose pods are frozen until their walks end.
    held: BTreeSet<Source>,
    /// The sources whose pods are to be evicted.
    culprits: BTreeSet<Source>,
    /// The persistent sources whose writers were evicted during this shortage.
    stopped: BTreeSet<Source>,
    /// Since when the disk has been short, and since when no evicted pod has been ending either.
    short_since: Option<Instant>,
    quiet_since: Instant,
    /// When a pod was last evicted for its ephemeral storage, and when that last happened twice in a row.
    pod_evicted_at: Option<Instant>,
    recurred_at: Option<Instant>,
}

impl Guard {
    fn new(disk: Disk, reports: Reports) -> Self {
        Self {
            reports,
            survey: Survey::new(disk.clone()),
            writers: Writers::new(disk.host.clone()),
            held: BTreeSet::new(),
            culprits: BTreeSet::new(),
            stopped: BTreeSet::new(),
            short_since: None,
            quiet_since: Instant::now(),
            pod_evicted_at: None,
            recurred_at: None,
            disk,
        }
    }

    async fn run(mut self) {
        let mut forecast = Forecast::new(self.disk.signal);
        let mut reserve = match (&self.disk.folder, self.disk.signal) {
            (None, Signal::Disk) => Some(Reserve::open(self.disk.directory()).await),
            _ => None,
        };
        let mut usage = Usage::default();
        loop {
            self.writers.forget_ended();
            // A disk that cannot be read has no threshold.
            let supply = self.disk.supply().await.unwrap_or_default();
            let outlook =
                forecast.observe(Instant::now().into_std(), supply.available, self.disk.threshold(supply));
            self.follow(outlook);
            if !self.culprits.is_empty() {
                self.stop_culprits(outlook).await;
                continue;
            }
            self.publish(outlook);
            if let Some(reserve) = &mut reserve {
                let no_writer = self.is_surveyed() && self.held.is_empty() && !self.writers.may_write();
                let is_settled = usage.is_settled(self.disk.directory(), outlook).await;
                reserve.adjust(outlook, no_writer && is_settled).await;
            }
            tokio::select! {
                () = sleep(outlook.interval) => {}
                Some(finding) = self.survey.next() => match self.survey.take(finding, outlook) {
                    Some((source, true)) => drop(self.culprits.insert(source)),
                    Some((source, false)) => drop(self.held.remove(&source)),
                    None => {}
                },
            }
        }
    }

    /// Starts the walks that are due, and freezes the pods that must not wait for their results.
    fn follow(&mut self, outlook: Outlook) {
        if outlook.is_short() || outlook.is_filling {
            self.survey.advance(outlook);
        } else {
            self.survey.rest(outlook);
        }
        if !outlook.is_short() || self.short_since.is_none() || self.writers.are_ending() {
            self.quiet_since = Instant::now();
        }
        if outlook.is_short() {
            self.short_since.get_or_insert_with(Instant::now);
            self.held.extend(self.culprits.iter().cloned());
        } else {
            (self.short_since, self.held, self.culprits, self.stopped) = Default::default();
        }
        if outlook.is_short() && outlook.is_filling {
            let suspects = self.survey.suspects();
            let is_explained = !suspects.is_empty() || !self.culprits.is_empty() || self.writers.may_write();
            self.held.extend(if is_explained { suspects } else { self.survey.outpaced(outlook) });
        }
        self.writers.freeze_only(&self.held);
        if self.writers.may_write() {
            self.writers.enforce(outlook);
        }
    }

    /// Evicts the frozen writers, unless images and the trash give them room again.
    async fn stop_culprits(&mut self, outlook: Outlook) {
        self.disk.reclaim().await;
        let culprits = std::mem::take(&mut self.culprits);
        self.held.retain(|source| !culprits.contains(source));
        let Some(supply) = self.disk.supply().await.filter(|supply| self.disk.is_short(*supply)) else {
            return;
        };
        self.stopped.extend(culprits.iter().filter(|source| source.is_persistent()).cloned());
        // First, so that no replacement starts.
        self.quiet_since = Instant::now();
        self.publish(outlook);
        culprits.iter().for_each(|source| self.evict(source, supply, outlook));
    }

    fn evict(&mut self, source: &Source, supply: Supply, mut outlook: Outlook) {
        outlook.available = supply.available;
        for view in self.writers.of(source) {
            let message = message::kept_growing((self.disk.signal, supply), &self.disk.thresholds, source);
            self.disk.host.metrics.pod_evicted(self.disk.signal.name());
            self.writers.evict(&view, message, outlook);
            // The eviction frees that space, so other pods may start. But replacements must not fill it endlessly.
            if matches!(source, Source::Pod(_))
                && self
                    .pod_evicted_at
                    .replace(Instant::now())
                    .is_some_and(|at| at.elapsed() < TRANSITION_PERIOD)
            {
                self.recurred_at = self.pod_evicted_at;
            }
        }
    }

    /// Whether the claims and pods were measured during this shortage, as far as their walks end in time.
    fn is_surveyed(&self) -> bool {
        self.short_since.is_some_and(|since| self.survey.is_complete() || since.elapsed() > EVICTION_TIMEOUT)
    }

    fn publish(&self, outlook: Outlook) {
        let has_lasted = self.short_since.is_some_and(|since| since.elapsed() >= SETTLING_TIME);
        let shortage = (has_lasted || !self.stopped.is_empty()).then(|| Shortage {
            folder: self.disk.folder.clone(),
            signal: self.disk.signal,
            threshold: outlook.threshold,
            usage: self.survey.growth.persistent(),
            stopped: self.stopped.clone(),
        });
        let is_settled = self.is_surveyed() && self.quiet_since.elapsed() >= SETTLING_TIME;
        self.reports.publish(&self.disk, Report { shortage, is_settled, recurred_at: self.recurred_at });
    }
}
