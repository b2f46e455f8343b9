//! Carries out the plans of [`crate::space`]: measures the disk, keeps the reserve, compacts the log, and refuses growth.
//!
//! Only the leader refuses, and only when no majority of the voters has space. One server with a small disk does not
//! stop the others, and does not lead them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use litek8s_store::{Command, ObjectKey, View};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::{Inner, Replica};
use crate::disk::is_full;
use crate::error::NO_SPACE;
use crate::log::durably;
use crate::machine::blocking;
use crate::runtime::spawn;
use crate::space::{Essential, Growth, Plan, Usage, allowance, is_growth, plan, written};
use crate::status::{DiskStatus, Leadership};

/// How often the disk is measured while the log does not grow: with little headroom, and with more than [`PLENTY`].
const INTERVAL: Duration = Duration::from_secs(1);
const RELAXED_INTERVAL: Duration = Duration::from_secs(5);
const PLENTY: i64 = 1 << 30;
/// How long a compaction waits for entries to be applied, and for followers that still read entries to be purged.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a compaction may take.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);

/// What a proposal needs to know of the disk, without asking the file system.
pub(super) struct Admission {
    /// The measured headroom in bytes, less what was admitted since; `i64::MAX` before the first measurement.
    headroom: AtomicI64,
    measured: AtomicBool,
    /// The least size of the objects since this leader found the disks nearly full; `u64::MAX` while they are not.
    least_size: AtomicU64,
    allowance: AtomicU64,
    essential: OnceLock<Essential>,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            headroom: AtomicI64::new(i64::MAX),
            measured: AtomicBool::new(false),
            least_size: AtomicU64::new(u64::MAX),
            allowance: AtomicU64::new(u64::MAX),
            essential: OnceLock::new(),
        }
    }
}

impl Admission {
    /// Whether a command is refused now that no majority has space.
    fn refuses(&self, command: &Command, view: &View) -> bool {
        let size = view.size() as u64;
        let so_far = size.saturating_sub(self.least_size.fetch_min(size, Ordering::Relaxed));
        let growth = Growth { so_far, allowance: self.allowance.load(Ordering::Relaxed) };
        is_growth(command, view, self.essential.get().copied().unwrap_or(|_| false), growth)
    }
}

impl Replica {
    /// Says which small objects the cluster needs to keep running, such as Leases. They may be created although disks
    /// are nearly full. Only the first call has an effect.
    pub fn set_essential(&self, essential: fn(&ObjectKey) -> bool) {
        self.inner.admission.essential.get_or_init(|| essential);
    }

    /// The state of the disk, as of its last measurement.
    pub fn disk_status(&self) -> DiskStatus {
        let Admission { headroom, measured, .. } = &self.inner.admission;
        // An object is stored twice: in the log or the snapshot, and in the next snapshot.
        let headroom = u64::try_from(headroom.load(Ordering::Relaxed) / 2).unwrap_or(0);
        DiskStatus {
            headroom: measured.load(Ordering::Relaxed).then_some(headroom),
            nearly_full: self.is_nearly_full(),
            blocked: self.inner.log.blocked(),
        }
    }

    pub(super) fn is_nearly_full(&self) -> bool {
        self.inner.admission.headroom.load(Ordering::Relaxed) < 0
    }

    /// Decides at the leader whether the disks have space for a command. The error says which have none.
    pub(super) fn admit(&self, command: &Command) -> Result<(), String> {
        let admission = &self.inner.admission;
        let mut short = self.inner.network.followers().nearly_full();
        if self.is_nearly_full() {
            short.insert(self.inner.identity.node);
        }
        if short.is_empty() || self.majority_has_space() {
            admission.least_size.store(u64::MAX, Ordering::Relaxed);
        } else if admission.refuses(command, &self.view()) {
            let members = self.members().into_iter().filter(|member| short.contains(&member.id));
            let names: Vec<String> = members.map(|member| member.name).collect();
            if !names.is_empty() {
                return Err(format!(
                    "{NO_SPACE} on {} for new or larger objects: delete objects, or free space on the file system of \
                     the data directory; writes then continue without a restart",
                    names.join(", ")
                ));
            }
        }
        // Counted at once, so that a burst of writes cannot outrun the next measurement.
        admission.headroom.fetch_sub(i64::try_from(2 * written(command)).unwrap_or(0), Ordering::Relaxed);
        Ok(())
    }

    /// Whether, as the leader sees it, a majority of the voters answers and has space.
    fn majority_has_space(&self) -> bool {
        let mut with_space =
            self.inner.network.followers().with_space(|id| self.contact_timeout(id), Instant::now());
        if !self.is_nearly_full() {
            with_space.insert(self.inner.identity.node);
        }
        let is_majority =
            |voters: &BTreeSet<u64>| voters.intersection(&with_space).count() > voters.len() / 2;
        self.inner.network.voters().iter().all(is_majority)
    }

    /// Writes a snapshot and removes all segments that it covers. Followers that need them get the snapshot.
    async fn compact(self) -> Result<(), String> {
        durably(|done| self.inner.log.shrink(done)).await.map_err(|error| error.to_string())?;
        if let Some(last) = self.inner.log.bounds().1 {
            self.reaches(last.index, Instant::now() + STEP_TIMEOUT).await;
        }
        self.write_snapshot().await.map_err(|error| error.to_string())?;
        let Some(upto) = self.status().snapshot else { return Ok(()) };
        let mut metrics = self.metrics();
        self.inner.raft.trigger().purge_log(upto).await.map_err(|error| error.to_string())?;
        let purged = async {
            while metrics.borrow_watched().purged.is_none_or(|purged| purged.index < upto) {
                metrics.changed().await.ok()?;
            }
            Some(())
        };
        // openraft finishes a purge that it has postponed by itself.
        let _ = timeout(STEP_TIMEOUT, purged).await;
        Ok(())
    }
}

/// Looks after the disk until the replica ends; the task does not keep the replica alive.
pub(super) async fn keep_space(
    replica: Weak<Inner>,
    mut leadership: watch::Receiver<Leadership>,
    segment_size: usize,
) {
    let Some(log) = replica.upgrade().map(|inner| inner.log.shared().clone()) else { return };
    let mut keeper = Keeper {
        segment_size: segment_size as u64,
        overhead: 0,
        largest: 0,
        compaction: None,
        warned: false,
    };
    while let Some(inner) = replica.upgrade() {
        let headroom = keeper.step(Replica { inner }).await;
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = log.changed.notified() => {}
            () = sleep(if headroom > PLENTY { RELAXED_INTERVAL } else { INTERVAL }) => {}
        }
    }
}

struct Keeper {
    /// The configured size of segments.
    segment_size: u64,
    /// What log and snapshot took beyond the objects after the last compaction. Another one would not free that.
    overhead: u64,
    /// The largest size that the objects have had.
    largest: u64,
    /// Its result is the size of the objects at its start, if it succeeds.
    compaction: Option<JoinHandle<Option<u64>>>,
    /// Whether it was logged that the disk is nearly full.
    warned: bool,
}

impl Keeper {
    /// Measures the disk, acts, and returns the headroom.
    async fn step(&mut self, replica: Replica) -> i64 {
        let inner = &replica.inner;
        if !inner.leadership.borrow().leader {
            inner.admission.least_size.store(u64::MAX, Ordering::Relaxed);
        }
        let Some(mut plan) = self.measure(inner).await else {
            return inner.admission.headroom.load(Ordering::Relaxed);
        };
        inner.log.set_segment_size(usize::try_from(plan.segment_size).unwrap_or(usize::MAX));
        inner.snapshots.keep_history(plan.keep_history);
        let log = inner.log.shared().clone();
        if let Some(release) =
            plan.compact.filter(|_| self.compaction.is_none() && inner.log.blocked().is_none())
        {
            let released = move || Ok((0..release).all(|_| log.reserve.release(log.disk.as_ref())));
            // Without the reserve the snapshot may not fit, which is reported then.
            let _ = inner.write_files(released).await;
            let compacting = timeout(COMPACTION_TIMEOUT, replica.clone().compact());
            let live = replica.view().size() as u64;
            self.compaction =
                Some(spawn(async move { matches!(compacting.await, Ok(Ok(()))).then_some(live) }));
        } else if let Some(size) = plan.reserve {
            match inner.write_files(move || log.reserve.add(log.disk.as_ref(), size)).await {
                Ok(()) => inner.log.shared().changed.notify_one(),
                // A quota can end before the file system does.
                Err(error) if is_full(&error) => plan.headroom = plan.headroom.min(-1),
                Err(error) => tracing::debug!(%error, "failed to add to the reserve"),
            }
        }
        inner.admission.headroom.store(plan.headroom, Ordering::Relaxed);
        inner.admission.measured.store(true, Ordering::Relaxed);
        self.report(plan.headroom < 0);
        if plan.headroom < 0 && inner.leadership.borrow().leader && replica.majority_has_space() {
            tracing::warn!("the disk is nearly full, transferring the leadership");
            if let Err(error) = replica.transfer_leadership().await {
                tracing::warn!(%error, "failed to transfer the leadership; this server stays leader");
            }
        }
        plan.headroom
    }

    /// `None` if the disk has no size, or a snapshot is being written, whose space would be counted twice.
    async fn measure(&mut self, inner: &Arc<Inner>) -> Option<Plan> {
        let (disk, snapshots) = (inner.disk.clone(), inner.snapshots.clone());
        let space = move || Ok(disk.space().filter(|_| !snapshots.is_writing()));
        let space = blocking(inner.flushing, space).await.ok()??;
        inner.admission.allowance.store(allowance(self.segment_size, space.total), Ordering::Relaxed);
        let view = inner.published.view();
        let live = view.size() as u64;
        let beyond = (inner.log.size() + inner.snapshots.size()).saturating_sub(live);
        let compacted = match self.compaction.take_if(|compaction| compaction.is_finished()) {
            Some(compaction) => compaction.await.unwrap_or(None),
            None => None,
        };
        self.overhead = match compacted {
            // What was deleted meanwhile may be in the new snapshot.
            Some(before) => beyond.saturating_sub(before.saturating_sub(live)),
            None => self.overhead.min(beyond),
        };
        self.largest = self.largest.max(live);
        let deleted = self.largest - live;
        let (reserve, history) = (inner.log.shared().reserve.held(), view.encoded_history_size() as u64);
        Some(plan(
            Usage { space, reserve, live, deleted, history, garbage: beyond - self.overhead },
            self.segment_size,
        ))
    }

    fn report(&mut self, nearly_full: bool) {
        match (std::mem::replace(&mut self.warned, nearly_full), nearly_full) {
            (false, true) => tracing::warn!(
                "the disk of the data directory is nearly full: delete objects or free space. New objects are refused \
                 unless most servers have space"
            ),
            (true, false) => tracing::info!("the disk of the data directory has space again"),
            _ => {}
        }
    }
}
