//! Keeps the node alive when memory, disk or process IDs run out, and holds pods to their limits of local storage.
//!
//! Unused images and deleted volumes go before any pod does. One pod is evicted at a time, and the next only after a new measurement.
//! A disk can fill up between two of those, so [`guard`] stops the pods that are filling it, and has the first say.
//!
//! # Reasons: Nodes
//!
//! - `EvictionThresholdMet`: Event for a node that is short of a resource, and reclaims it.

mod claims;
mod disk;
mod forecast;
mod growth;
mod guard;
mod host_paths;
mod message;
mod ranking;
mod reports;
mod reserve;
mod storage;
mod survey;
mod thresholds;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Resource;
use litek8s_client::{Condition, EventType};
use litek8s_pod_worker::{Event, Failure, Kill};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::host::Host;
use crate::machine::{self, Supply};
use crate::pod::{is_critical, name, uid};
use crate::stats::{PodSample, Sample, Sampler};
use crate::table::PodView;
pub(crate) use claims::check_not_stopped;
use disk::Disk;
use ranking::{Candidate, victim};
use reports::Reports;
pub(crate) use reserve::remove_reserve;
pub(crate) use thresholds::Signal;
pub use thresholds::{ThresholdError, Thresholds};

const INTERVAL: Duration = Duration::from_secs(10);
/// While the guard of a short disk is at work.
const SETTLING_INTERVAL: Duration = Duration::from_secs(1);
const DISK_SIGNALS: [Signal; 2] = [Signal::Disk, Signal::Inodes];
/// How long a pressure condition lasts after its threshold was last crossed, so that it does not flap.
const TRANSITION_PERIOD: Duration = Duration::from_secs(300);
/// How long an evicted pod may take to end before the next is chosen.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(30);

/// What the node is short of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pressure {
    pub(crate) memory: bool,
    pub(crate) disk: bool,
    pub(crate) pids: bool,
}

impl Pressure {
    /// The Node's conditions, in upstream's words.
    pub(crate) fn conditions(self) -> [Condition; 3] {
        let condition = |kind: &str, short: bool, [yes, no]: [(&str, &str); 2]| {
            let (reason, message) = if short { yes } else { no };
            Condition::new(kind, short, reason, message)
        };
        [
            condition(
                "MemoryPressure",
                self.memory,
                [
                    ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available"),
                    ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
                ],
            ),
            condition(
                "DiskPressure",
                self.disk,
                [
                    ("KubeletHasDiskPressure", "kubelet has disk pressure"),
                    ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
                ],
            ),
            condition(
                "PIDPressure",
                self.pids,
                [
                    ("KubeletHasInsufficientPID", "kubelet has insufficient PID available"),
                    ("KubeletHasSufficientPID", "kubelet has sufficient PID available"),
                ],
            ),
        ]
    }
}

/// The eviction manager.
pub(crate) struct Eviction {
    pub(crate) host: Arc<Host>,
    pub(crate) sampler: Arc<Sampler>,
    pub(crate) thresholds: Thresholds,
    pub(crate) pressure: watch::Sender<Pressure>,
}

impl Eviction {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let reports = Reports::default();
        tokio::join!(guard::run(&self.host, &self.thresholds, &reports), self.check(&reports));
    }

    async fn check(&self, reports: &Reports) {
        let mut crossed_at: BTreeMap<Signal, Instant> = BTreeMap::new();
        let mut victims = BTreeSet::new();
        let mut over_limit = BTreeSet::new();
        loop {
            let mut interval = INTERVAL;
            let evicted = match self.measure().await {
                Some((sample, mut crossed)) => {
                    for signal in DISK_SIGNALS {
                        let report = reports.of_node(signal);
                        if let Some(at) = report.recurred_at {
                            crossed_at.entry(signal).and_modify(|time| *time = at.max(*time)).or_insert(at);
                        }
                        let Some(index) = crossed.iter().position(|(other, _)| *other == signal) else {
                            continue;
                        };
                        let shortage = report.shortage.filter(|_| report.is_settled);
                        if shortage.is_none() {
                            interval = SETTLING_INTERVAL;
                        }
                        if !would_eviction_help(&sample, shortage).await {
                            crossed.remove(index);
                        }
                    }
                    crossed_at.retain(|_, time| time.elapsed() < TRANSITION_PERIOD);
                    crossed_at.extend(crossed.iter().map(|(signal, _)| (*signal, Instant::now())));
                    let short = |signal| crossed_at.contains_key(&signal);
                    let disk = short(Signal::Disk) || short(Signal::Inodes);
                    let now = Pressure { memory: short(Signal::Memory), disk, pids: short(Signal::Pids) };
                    self.pressure.send_if_modified(|before| std::mem::replace(before, now) != now);
                    self.enforce_storage_limits(&mut over_limit).await
                        | self.relieve(&sample, &crossed, &mut victims).await
                }
                None => false,
            };
            if !evicted {
                tokio::time::sleep(interval).await;
            }
        }
    }

    /// A sample, and the signals that are below their thresholds after unused images were removed. With such a signal,
    /// the sample has the pods.
    async fn measure(&self) -> Option<(Sample, Vec<(Signal, Supply)>)> {
        let first = self.sample(Sampler::sample_node).await?;
        if first.1.is_empty() {
            return Some(first);
        }
        for &(signal, _) in &first.1 {
            if DISK_SIGNALS.contains(&signal) {
                Disk::new(&self.host, &self.thresholds, None, signal).reclaim().await;
            }
        }
        self.sample(Sampler::sample).await
    }

    async fn sample(
        &self,
        take: fn(&Sampler, &Host) -> std::io::Result<Sample>,
    ) -> Option<(Sample, Vec<(Signal, Supply)>)> {
        let (host, sampler) = (self.host.clone(), self.sampler.clone());
        let (sample, pids) =
            tokio::task::spawn_blocking(move || (take(&sampler, &host), machine::pids(&host.runtime)))
                .await
                .ok()?;
        let sample = sample.inspect_err(|error| tracing::warn!(%error, "failed to measure the node's memory and disk, skipping this eviction check")).ok()?;
        let mut signals = vec![
            (Signal::Memory, sample.memory),
            (Signal::Disk, sample.disk.bytes),
            (Signal::Inodes, sample.disk.inodes),
            (Signal::Pids, pids.unwrap_or_default()),
        ];
        signals
            .retain(|(signal, supply)| supply.available < self.thresholds.minimum(*signal, supply.capacity));
        Some((sample, signals))
    }

    /// Evicts one pod for the first signal that is crossed. A pod that is being deleted may be the one: it loses the rest of
    /// its grace period. `victims` are the UIDs of those that were evicted and have not ended.
    async fn relieve(
        &self,
        sample: &Sample,
        crossed: &[(Signal, Supply)],
        victims: &mut BTreeSet<String>,
    ) -> bool {
        let Some((signal, supply)) = crossed.first().copied() else { return false };
        self.record_threshold_met(signal);
        victims.retain(|victim| sample.pods.iter().any(|pod| uid(&pod.view.pod) == victim));
        let mut candidates = Vec::new();
        for pod in sample.pods.iter().filter(|pod| !victims.contains(uid(&pod.view.pod))) {
            let (usage, containers) = usage(pod, signal).await;
            candidates.push((Candidate::new(&pod.view.pod, signal, usage), (&pod.view, containers)));
        }
        let Some((view, containers)) = victim(candidates) else { return false };
        let message = message::low_on((signal, supply), &self.thresholds, &view.pod, &containers);
        victims.insert(uid(&view.pod).to_owned());
        self.host.metrics.pod_evicted(signal.name());
        self.evict(view, message, true).await;
        true
    }

    fn record_threshold_met(&self, signal: Signal) {
        let client = &self.host.client;
        let Some(node) = client.node().borrow().as_deref().map(|node: &Node| node.object_ref(&())) else {
            return;
        };
        let message = format!("Attempting to reclaim {}", signal.resource());
        client.recorder().record(node, EventType::Warning, "EvictionThresholdMet", message);
    }

    /// `victims` has the pods that were evicted and are still ending. Waiting again for one that cannot be killed would
    /// delay all other evictions.
    async fn enforce_storage_limits(&self, victims: &mut BTreeSet<String>) -> bool {
        let (views, mut evicted) = (self.host.table.all(), false);
        victims
            .retain(|victim| views.iter().any(|view| view.progress.terminating && uid(&view.pod) == victim));
        for view in views {
            // A pod that is being deleted can write for as long as its grace period, which it chooses itself.
            let has_ended = view.progress.terminating && view.progress.stopped;
            let is_handled = has_ended || victims.contains(uid(&view.pod));
            if is_handled || view.sandbox.is_none() || !storage::has_limits(&view.pod) {
                continue;
            }
            if let Some((signal, message)) = storage::measure(&view).await.excess(&view.pod) {
                victims.insert(uid(&view.pod).to_owned());
                self.host.metrics.pod_evicted(signal);
                self.evict(&view, message, false).await;
                evicted = true;
            }
        }
        evicted
    }

    async fn evict(&self, view: &PodView, message: String, disruption: bool) {
        request_eviction(view, message, disruption, 0);
        let mut table = self.host.table.subscribe();
        let ended = table.wait_for(|pods| pods.get(uid(&view.pod)).is_none_or(|now| now.progress.finished));
        drop(tokio::time::timeout(EVICTION_TIMEOUT, ended).await);
    }
}

fn request_eviction(view: &PodView, message: String, disruption: bool, grace_period: i64) {
    tracing::info!(pod = name(&view.pod), message, "evicting pod");
    let kill =
        Kill { failure: Failure::new("Evicted", message), max_grace_period: Some(grace_period), disruption };
    // A worker that has ended needs no eviction.
    let _ = view.events.send(Event::Kill(kill));
}

/// Whether to evict pods from a short disk: not before its guard has found a lasting `shortage`, and not if claims have
/// the missing space.
async fn would_eviction_help(sample: &Sample, shortage: Option<claims::Shortage>) -> bool {
    let Some(shortage) = shortage else { return false };
    if !shortage.is_due_to_claims(0) {
        return true;
    }
    let mut largest_pod = 0;
    for pod in &sample.pods {
        if !is_critical(&pod.view.pod) {
            largest_pod = largest_pod.max(usage(pod, shortage.signal).await.0);
        }
    }
    !shortage.is_due_to_claims(largest_pod)
}

/// What a pod uses of a signal's resource. If that can be requested, also what each container uses, by name.
async fn usage(pod: &PodSample, signal: Signal) -> (u64, BTreeMap<String, u64>) {
    match signal {
        Signal::Memory => {
            let containers =
                pod.containers.iter().map(|(name, of)| (name.clone(), of.usage.working_set_bytes));
            (pod.pod.usage.working_set_bytes, containers.collect())
        }
        Signal::Disk => {
            let storage = storage::measure(&pod.view).await;
            (storage.total().bytes, storage.container_bytes())
        }
        Signal::Inodes => (storage::measure(&pod.view).await.total().inodes, BTreeMap::new()),
        Signal::Pids => (pod.pod.usage.pids, BTreeMap::new()),
    }
}
