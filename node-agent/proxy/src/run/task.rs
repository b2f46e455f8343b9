//! The proxy's task: feeds the index, and writes each change at once. Changes are merged only if they arrive while the
//! kernel is busy with an earlier one.
//!
//! # Reasons: Events of Services
//!
//! - `AddressTaken`: A node does not serve one of the Service's addresses, because it has another owner.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::{FutureExt, StreamExt};
use kube::Resource;
use litek8s_client::diagnostics::{Entry, Kind, Slot};
use litek8s_client::{Backoff, Client, EventType};
use litek8s_kernel::{KernelError, Netns, review_connections};
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::events::Events;
use super::saved_state::SavedState;
use crate::dataplane::{Dataplane, Outcome};
use crate::flows::FlowFilter;
use crate::health::HealthChecks;
use crate::index::{Event, Input};
use crate::inputs::{HostPorts, ServiceKey};
use crate::metrics::ProxyMetrics;
use crate::probes::Probes;
use crate::ruleset::Conflict;
use crate::tunnel::Tunnel;

/// How long a server may take to list everything before the checkpoint, which may be old, stands in.
const RESTORE_DELAY: Duration = Duration::from_secs(1);
/// The delays after the kernel has refused something.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// When the proxy says which lists it is still waiting for.
const STARTUP_WARNING: Duration = Duration::from_secs(10);

/// The deletion of stale flows. It reads the whole conntrack table, so the next transaction does not wait for it.
type Sweep = JoinHandle<(FlowFilter, Result<usize, KernelError>)>;

pub(super) struct Task {
    client: Client,
    netns: Arc<Netns>,
    metrics: ProxyMetrics,
    pub(super) health_checks: HealthChecks,
    pub(super) tunnel: Tunnel,
    probes: Probes,
    saved: SavedState,
    diagnostics: Slot,
    /// Cancelled once the kernel has a table.
    synced: CancellationToken,
    /// The ports of the node that are in the kernel.
    applied: watch::Sender<Option<Arc<HostPorts>>>,
    backoff: Backoff,
    /// Until when nothing is tried that has just failed.
    retry: Option<Instant>,
    sweep: Option<Sweep>,
}

impl Task {
    pub(super) fn new(
        client: Client,
        metrics: ProxyMetrics,
        probes: Probes,
        saved: SavedState,
        synced: CancellationToken,
        applied: watch::Sender<Option<Arc<HostPorts>>>,
    ) -> Result<Self, KernelError> {
        let (netns, diagnostics) = (Arc::new(Netns::current()?), client.diagnostics().slot());
        let health_checks = HealthChecks::default();
        Ok(Self {
            client,
            netns,
            tunnel: Tunnel::new(metrics.clone()),
            metrics,
            health_checks,
            probes,
            saved,
            diagnostics,
            synced,
            applied,
            backoff: BACKOFF,
            retry: None,
            sweep: None,
        })
    }

    pub(super) async fn run(mut self, mut events: Events, dataplane: Box<Dataplane>) -> anyhow::Result<()> {
        let mut warning = Some(Instant::now() + STARTUP_WARNING);
        let mut restore = Some(Instant::now() + RESTORE_DELAY);
        let mut dataplane = self.inherit(dataplane).await?;
        loop {
            let mut peers_changed = false;
            let mut apply = |event: Event, dataplane: &mut Dataplane| {
                peers_changed |= matches!(event, Event::Reachability(_) | Event::ApiServers(_));
                dataplane.index.apply(event);
            };
            tokio::select! {
                Some(event) = events.next() => apply(event, &mut dataplane),
                // A checkpoint that was older than the table is better than no table.
                () = dataplane.touched() => restore = Some(Instant::now() + RESTORE_DELAY),
                () = self.tunnel.wait() => {}
                Some(()) = OptionFuture::from(restore.map(sleep_until)) => {}
                Some(()) = OptionFuture::from(self.retry.map(sleep_until)) => self.retry = None,
                Some(swept) = OptionFuture::from(self.sweep.as_mut()) => self.swept(swept?, &mut dataplane),
                Some(()) = OptionFuture::from(warning.map(sleep_until)) => {
                    warning = None;
                    report_missing(dataplane.index.missing());
                }
            }
            while let Some(Some(event)) = events.next().now_or_never() {
                apply(event, &mut dataplane);
            }
            if peers_changed {
                restore.get_or_insert_with(Instant::now);
            }
            if !dataplane.index.missing().is_empty() {
                if restore.take_if(|time| *time <= Instant::now()).is_some() {
                    dataplane = self.saved.restore(dataplane).await?;
                }
                if !dataplane.index.missing().is_empty() {
                    continue;
                }
            }
            (warning, restore) = (None, None);
            // Before the rules of Services, or the first clients after a boot would lose their addresses.
            if dataplane.index.needs_tunnel() {
                self.tunnel.ensure(&dataplane.index.node().topology).await;
            }
            let reconciles = !dataplane.is_in_sync() && (self.retry.is_none() || dataplane.index.is_dirty());
            if reconciles {
                let outcome;
                (outcome, dataplane) = spawn_blocking(move || (dataplane.reconcile(), dataplane)).await?;
                self.report(outcome, &dataplane);
            }
            if dataplane.is_in_sync() {
                let ports = Some(dataplane.index.node().host_ports.clone());
                if self.applied.send_if_modified(|applied| std::mem::replace(applied, ports) != *applied)
                    || reconciles
                {
                    self.saved.save(&dataplane);
                }
                self.start_sweep(&mut dataplane);
            }
            if dataplane.ruleset.has_devices() {
                self.tunnel.ensure(&dataplane.index.node().topology).await;
            } else if !dataplane.index.needs_tunnel() {
                self.tunnel.remove().await;
            }
        }
    }

    async fn inherit(&mut self, mut dataplane: Box<Dataplane>) -> anyhow::Result<Box<Dataplane>> {
        let has_table;
        (has_table, dataplane) = spawn_blocking(move || (dataplane.inherit(), dataplane)).await?;
        let rules = if has_table {
            self.synced.cancel();
            "the previous agent's rules stay"
        } else {
            "no Service is served"
        };
        self.diagnostics.set([Entry::waiting(Kind::Services, "", format!("{rules} until a server answers"))]);
        Ok(dataplane)
    }

    fn report(&mut self, outcome: Outcome, dataplane: &Dataplane) {
        self.health_checks.set_in_sync(outcome.written.is_ok());
        for (service, check) in outcome.health_checks {
            self.health_checks.set(service, check);
        }
        for (service, targets) in outcome.probes {
            self.probes.set(service, targets);
        }
        let address_taken = |key: &ServiceKey, message: String| {
            if let Some(service) = dataplane.index.service(key) {
                self.client.recorder().record(
                    service.object_ref(&()),
                    EventType::Warning,
                    "AddressTaken",
                    message,
                );
            }
        };
        for Conflict { address, loser, winner } in outcome.conflicts {
            tracing::warn!(service = %loser, %address, holder = %winner, "failed to serve address: it is taken by another Service, skipping it");
            address_taken(
                &loser,
                format!("{address} is already used by the Service {winner}; use another address or port"),
            );
        }
        for (service, refusal) in outcome.refusals {
            tracing::warn!(%service, reason = %refusal, "failed to serve external address, skipping it");
            address_taken(&service, refusal.to_string());
        }
        for (service, address) in outcome.skipped_ips {
            tracing::warn!(%service, %address, "failed to serve cluster IP: this machine, its router or a server already uses it, skipping it");
            let node = self.client.node_name();
            let message = format!(
                "{address} is an address of {node}, of its router or of a server, and is not served there; renumber that \
                 network, or use another cluster IP"
            );
            address_taken(&service, message);
        }
        match outcome.written {
            Ok(()) => {
                self.backoff.reset();
                self.synced.cancel();
                let (count, _) = dataplane.ruleset.size();
                let origin = if dataplane.index.is_restored() { "checkpoint" } else { "API" };
                self.diagnostics.set([Entry::ok(
                    Kind::Services,
                    "",
                    format!("{count} Services, from the {origin}"),
                )]);
            }
            Err(error) => {
                tracing::warn!(%error, retry = true, "failed to write the rules of Services, retrying");
                self.diagnostics.set([Entry::failed(Kind::Services, "", error)]);
                self.retry = Some(Instant::now() + self.backoff.next_delay());
            }
        }
    }

    /// Comes after the transaction: before it, a flow's next packet would get the old translation again.
    fn start_sweep(&mut self, dataplane: &mut Dataplane) {
        if self.sweep.is_none()
            && self.retry.is_none()
            && let Some(filter) = dataplane.ruleset.take_flow_filter()
        {
            let netns = self.netns.clone();
            self.sweep = Some(spawn_blocking(move || {
                let deleted = review_connections(&netns, |flow| filter.review(flow));
                (filter, deleted)
            }));
        }
    }

    fn swept(
        &mut self,
        (filter, deleted): (FlowFilter, Result<usize, KernelError>),
        dataplane: &mut Dataplane,
    ) {
        self.sweep = None;
        match deleted {
            Ok(count) => drop(self.metrics.stale_flows.inc_by(count.try_into().unwrap_or(u64::MAX))),
            Err(error) => {
                tracing::warn!(%error, retry = true, "failed to delete stale flows, retrying");
                dataplane.ruleset.return_flow_filter(&filter);
                self.retry = Some(Instant::now() + self.backoff.next_delay());
            }
        }
    }
}

fn report_missing(missing: &BTreeSet<Input>) {
    tracing::warn!(?missing, "the rules of Services stay as they are until everything is listed");
}
