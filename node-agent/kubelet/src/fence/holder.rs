//! Holds the lease of one pod. Its condition becomes `True` only after its sandbox has a lease, and the lease is
//! removed only after the API has the condition as `False`. So the leader never counts on a fence that is not there.
//!
//! # Reasons: Pods
//!
//! - `Lease`, `LeaseAndWatchdog`: The pod's fence is in force, without or with a watchdog.
//! - `LeaseExpired`: The node killed the fenced pod, because it could not renew its lease.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use litek8s_pod_worker::Record;
use litek8s_protocol::fence::{self, CONDITION_FENCED, LEASE_DURATION, RELEASE_DELAY, WATCHDOG_TIMEOUT};
use litek8s_runtime::{BootTime, Lease, RuntimeError, Sandbox};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::obstacle::{Obstacle, local_claims, shared_paths};
use super::release::release_volumes;
use super::{Input, Output, Permit};
use crate::fence_renewals::{Renewal, Subscription};
use crate::host::Host;
use crate::pod::{Source, name, namespace, uid};
use crate::standby;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a pod that waits for a server is checked for volumes to release. An agent that has just started gives its
/// first renewal this long.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
/// A restore raises the resourceVersion by 10⁹ at least, counted from its snapshot.
const RESTORE_JUMP: u64 = 500_000_000;

pub(super) struct Holder {
    host: Arc<Host>,
    input: Input,
    output: watch::Sender<Output>,
    /// While the pod needs a lease to run.
    renewals: Option<Subscription>,
    lease: Option<Lease>,
    /// Whether an expiry is still to be reported. An Event would not outlast a long outage.
    has_expired: bool,
    /// What to flush at the end of a lease. `None` until the volumes are set up.
    paths: Option<Result<Vec<PathBuf>, Obstacle>>,
    /// The volumes that need a standby, which may come and go while the pod runs. `None` until the volumes are set up.
    local_claims: Option<BTreeMap<String, String>>,
    /// Why this sandbox could get no fence. The next one may.
    refusal: Option<(Sandbox, Obstacle)>,
    /// The newest resourceVersion at which the pod is known to have existed. A checkpoint has none.
    revision: Option<u64>,
    /// After a restore, which may have undone a failover: when the replacement has surely stopped.
    not_before: Option<BootTime>,
    /// Since when the API is known to have the condition as `False`.
    withdrawn: Option<BootTime>,
}

impl Holder {
    pub(super) fn new(host: Arc<Host>, input: Input, output: watch::Sender<Output>) -> Self {
        let renewals = input.was_fenced().then(|| host.renewals.subscribe());
        let (lease, paths, refusal, revision, not_before, withdrawn) = Default::default();
        Self {
            host,
            input,
            output,
            renewals,
            lease,
            has_expired: false,
            paths,
            local_claims: None,
            refusal,
            revision,
            not_before,
            withdrawn,
        }
    }

    /// Runs until the worker drops its handle.
    pub(super) async fn run(mut self, mut inputs: watch::Receiver<Input>) {
        let mut is_failing = false;
        let mut release = interval_at(Instant::now() + RELEASE_INTERVAL, RELEASE_INTERVAL);
        release.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_release_due = false;
        let mut standbys = self.host.standbys.changes();
        loop {
            self.revision = self.revision.or_else(|| self.input.pod.resource_version()?.parse().ok());
            self.input = inputs.borrow_and_update().clone();
            let mut result = self.sync().await;
            // In this task, so that no container is permitted to start before the release has been asked for.
            if std::mem::take(&mut is_release_due) && self.is_waiting() {
                result = result.and(release_volumes(&self.input).await);
            }
            match result {
                Ok(()) => is_failing = false,
                Err(_) if is_failing => {}
                Err(error) => {
                    is_failing = true;
                    tracing::warn!(%error, retry = true, "failed to sync the pod's fence, retrying");
                }
            }
            let may_release = self.is_waiting() && self.input.volumes.has_attached();
            tokio::select! {
                changed = inputs.changed() => if changed.is_err() { return },
                Ok(()) = standbys.changed() => {}
                Some(_) = OptionFuture::from(self.renewals.as_mut().map(Subscription::changed)) => {}
                _ = release.tick(), if may_release => is_release_due = true,
            }
        }
    }

    fn is_waiting(&self) -> bool {
        matches!(self.output.borrow().permit, Permit::Nothing)
    }

    /// Kills a pod that is released or gone from the API: its replacement waits for nothing.
    async fn revoke(&mut self) -> anyhow::Result<()> {
        self.permit(Permit::Nothing);
        match (self.lease.take(), &self.input.sandbox) {
            (Some(lease), _) => lease.set_end(BootTime::now())?,
            (None, Some(sandbox)) if sandbox.has_lease() => {
                drop(sandbox.lease(BootTime::now(), Vec::new()).await)
            }
            (None, _) => {}
        }
        Ok(())
    }

    async fn sync(&mut self) -> anyhow::Result<()> {
        self.forget_dead_sandbox();
        if self.input.source == Source::Gone {
            return self.revoke().await;
        }
        let obstacle = self.obstacle().await;
        match &obstacle {
            Some(obstacle) => self.report_obstacle(obstacle),
            None if self.renewals.is_none() && self.paths.is_some() => {
                self.permit(Permit::Volumes);
                self.renewals = Some(self.host.renewals.subscribe());
            }
            None => {}
        }
        let is_withdrawn = obstacle.is_some()
            && self.input.source == Source::Api
            && fence::condition(&self.input.pod) == self.output.borrow().condition.as_ref();
        self.withdrawn = is_withdrawn.then(|| self.withdrawn.unwrap_or_else(BootTime::now));
        let renewal = self.renewals.as_mut().and_then(|renewals| renewals.borrow_and_update().clone());
        // A new lease that is about to end would only kill the pod.
        let is_useful = |renewal: &Arc<Renewal>| {
            self.lease.is_some() || BootTime::now() < renewal.sent + LEASE_DURATION / 2
        };
        let Some(renewal) = renewal.filter(is_useful) else { return Ok(()) };
        if !self.is_covered_by(&renewal).await? {
            return self.revoke().await;
        }
        if std::mem::take(&mut self.has_expired) {
            let message = format!(
                "The pod was killed, because its node could not renew its lease for {LEASE_DURATION:?}"
            );
            self.warn("LeaseExpired", message);
        }
        if self.input.has_lease() || self.not_before.is_none_or(|time| time <= renewal.sent) {
            self.apply(&renewal, obstacle.is_none()).await?;
        }
        Ok(())
    }

    fn forget_dead_sandbox(&mut self) {
        self.refusal.take_if(|(sandbox, _)| !is_alive(sandbox));
        let Some(lease) = self.lease.take_if(|lease| !is_alive(lease.sandbox())) else { return };
        self.permit(Permit::Nothing);
        if lease.has_expired() {
            tracing::warn!("failed to renew the pod's lease in time; it was killed, and waits for a server");
            self.has_expired = true;
        }
    }

    async fn obstacle(&mut self) -> Option<Obstacle> {
        // This may wait for a disk, which a renewal must not.
        if self.input.has_volumes && self.paths.is_none() && !self.input.has_lease() {
            self.paths = Some(shared_paths(&self.host, &self.input.pod, &self.input.volumes).await);
        }
        if self.input.has_volumes && self.local_claims.is_none() {
            let saved = self.input.volumes.objects().persistent_volumes();
            let saved = if self.input.has_lease() { saved.now_or_never() } else { Some(saved.await) };
            self.local_claims = saved.map(|saved| local_claims(&self.input.pod, &saved));
        }
        let without_standby = || {
            let mut claims = self.local_claims.iter().flatten();
            let (name, _) = claims.find(|(_, volume)| !standby::may_fail_over(&self.host, volume))?;
            Some(Obstacle::LocalClaim(name.clone()))
        };
        let of_volumes = || self.paths.as_ref()?.as_ref().err().cloned();
        Obstacle::of_metadata(&self.input.pod)
            .or_else(without_standby)
            .or_else(of_volumes)
            .or_else(|| Some(self.refusal.clone()?.1))
    }

    /// The node's Lease names a released pod only while that exists, and a restore loses pods without any release. So
    /// the pod itself is read before each new lease, and after a restore.
    async fn is_covered_by(&mut self, renewal: &Renewal) -> anyhow::Result<bool> {
        let pod = &self.input.pod;
        let is_restored = self.revision.is_some_and(|known| known.abs_diff(renewal.revision) >= RESTORE_JUMP);
        if renewal.released.contains(uid(pod)) {
            return Ok(false);
        }
        if is_restored || (self.lease.is_none() && self.revision != Some(renewal.revision)) {
            let pods = Api::<Pod>::namespaced(self.host.client.kube(), namespace(pod));
            // A list, because a node may not get a pod that is no longer its own.
            let fields =
                format!("spec.nodeName={},metadata.name={}", self.host.client.node_name(), name(pod));
            let params = ListParams::default().fields(&fields);
            let found = tokio::time::timeout(REQUEST_TIMEOUT, pods.list_metadata(&params)).await??;
            if found.iter().all(|found| found.metadata.uid != pod.metadata.uid) {
                return Ok(false);
            }
        }
        if is_restored {
            self.not_before = Some(BootTime::now() + RELEASE_DELAY);
        }
        self.revision = Some(renewal.revision);
        Ok(true)
    }

    async fn apply(&mut self, renewal: &Renewal, is_wanted: bool) -> Result<(), RuntimeError> {
        match &self.lease {
            Some(lease) => lease.set_end(renewal.sent + LEASE_DURATION)?,
            None => self.acquire(renewal.sent + LEASE_DURATION, is_wanted).await?,
        }
        // A release that was decided on the old condition is in this renewal's answer, or has lost the race against it.
        if self.withdrawn.is_some_and(|since| since < renewal.sent) {
            OptionFuture::from(self.lease.as_ref().map(Lease::remove)).await.transpose()?;
            (self.lease, self.renewals) = (None, None);
            self.permit(Permit::Unfenced);
        } else if is_wanted && self.lease.is_some() && self.refusal.is_none() {
            let (reason, backstop) = match self.host.watchdog_device {
                Some(_) => ("LeaseAndWatchdog", ", and a watchdog resets the node if that fails"),
                None => ("Lease", ""),
            };
            let message = format!(
                "the pod is killed when its node cannot reach any server for {LEASE_DURATION:?}{backstop}"
            );
            self.set_condition("True", reason, message);
        }
        Ok(())
    }

    /// Gives the sandbox a lease, or takes over the one from an earlier agent.
    async fn acquire(&mut self, until: BootTime, is_wanted: bool) -> Result<(), RuntimeError> {
        self.permit(Permit::Volumes);
        let Some(sandbox) = self.input.sandbox.clone().filter(is_alive) else { return Ok(()) };
        let paths = self.paths.clone().and_then(Result::ok).filter(|_| is_wanted);
        let Some(paths) = paths.or_else(|| sandbox.has_lease().then(Vec::new)) else { return Ok(()) };
        let Some(lease) = sandbox.lease(until, paths).await? else {
            self.refusal = Some((sandbox, Obstacle::OldSupervisor));
            return Ok(());
        };
        let device = self.host.watchdog_device.as_ref();
        match OptionFuture::from(device.map(|device| lease.add_watchdog(device, WATCHDOG_TIMEOUT))).await {
            Some(Err(RuntimeError::Failed(cause))) => {
                self.refusal = Some((sandbox, Obstacle::Watchdog(cause)))
            }
            Some(Err(error)) => return Err(error),
            Some(Ok(())) | None => self.permit(Permit::Leased(sandbox)),
        }
        self.lease = Some(lease);
        Ok(())
    }

    fn report_obstacle(&self, obstacle: &Obstacle) {
        if self.set_condition("False", obstacle.reason(), obstacle.to_string())
            && *obstacle != Obstacle::NotRequested
        {
            self.warn("NotFenced", format!("The pod will not fail over: {obstacle}"));
        }
        if self.renewals.is_none() {
            self.permit(Permit::Unfenced);
        }
    }

    /// Returns whether that changes the pod's condition.
    fn set_condition(&self, status: &str, reason: &str, message: String) -> bool {
        let before =
            self.output.borrow().condition.clone().or_else(|| fence::condition(&self.input.pod).cloned());
        let since = before
            .as_ref()
            .filter(|before| before.status == status)
            .and_then(|it| it.last_transition_time.clone());
        // In whole seconds, as the API returns it.
        let now = Timestamp::from_second(Timestamp::now().as_second()).ok().map(Time);
        let condition = Some(PodCondition {
            type_: CONDITION_FENCED.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: since.or(now),
            ..PodCondition::default()
        });
        self.output.send_if_modified(|output| {
            std::mem::replace(&mut output.condition, condition.clone()) != condition
        });
        before != condition
    }

    fn permit(&self, permit: Permit) {
        // Another kind always lies between the leases of two sandboxes.
        let kind = std::mem::discriminant(&permit);
        self.output.send_if_modified(|output| {
            std::mem::discriminant(&std::mem::replace(&mut output.permit, permit)) != kind
        });
    }

    fn warn(&self, reason: &str, message: String) {
        self.host.record(
            &self.input.pod,
            Record { container: None, warning: true, reason: reason.to_owned(), message },
        );
    }
}

fn is_alive(sandbox: &Sandbox) -> bool {
    sandbox.status().borrow().alive
}
