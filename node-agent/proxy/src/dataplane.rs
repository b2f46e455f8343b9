//! Brings the kernel's table in line with the index. All calls block.

use std::time::Instant;

use litek8s_kernel::{KernelError, Netns, TableWriter};

use crate::frontend::HealthCheck;
use crate::index::Index;
use crate::inputs::ServiceKey;
use crate::metrics::ProxyMetrics;
use crate::ruleset::{Conflict, Ruleset, TABLE};
use crate::topology::Topology;

/// Without it a segment outside the TCP window is not translated back, and the client's reset ends the connection
/// (kubernetes/kubernetes#74839).
const BE_LIBERAL: &str = "net/netfilter/nf_conntrack_tcp_be_liberal";

/// What is known about the kernel's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nothing: an earlier agent wrote it, or a transaction failed.
    Unknown,
    /// It is the one that was last taken from the ruleset.
    InSync,
    /// It was, until another program touched it.
    Touched,
}

pub(crate) struct Dataplane {
    pub(crate) index: Index,
    pub(crate) ruleset: Ruleset,
    netns: Netns,
    writer: TableWriter,
    state: State,
    has_synced: bool,
    metrics: ProxyMetrics,
}

/// What a pass has found and done.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The health check of each Service that was compiled.
    pub(crate) health_checks: Vec<(ServiceKey, Option<HealthCheck>)>,
    pub(crate) conflicts: Vec<Conflict>,
    pub(crate) written: Result<(), KernelError>,
}

impl Dataplane {
    pub(crate) fn open(netns: Netns, topology: Topology, metrics: ProxyMetrics) -> Result<Self, KernelError> {
        let writer = TableWriter::open(&netns, TABLE)?;
        let (index, ruleset) = (Index::new(topology), Ruleset::default());
        Ok(Self { index, ruleset, netns, writer, state: State::Unknown, has_synced: false, metrics })
    }

    /// Whether the kernel has the rules of everything that the index was told.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.state == State::InSync && !self.index.is_dirty()
    }

    /// Waits until another program has changed the table. Cancel-safe.
    pub(crate) async fn touched(&mut self) {
        self.writer.changed().await;
        if self.state == State::InSync {
            self.state = State::Touched;
        }
    }

    /// Compiles what has changed, and writes it in one transaction. The index must be complete.
    pub(crate) fn reconcile(&mut self) -> Outcome {
        let start = Instant::now();
        let (mut health_checks, mut conflicts) = (Vec::new(), Vec::new());
        for (key, compiled) in self.index.take_dirty() {
            health_checks.push((key.clone(), compiled.health_check));
            conflicts.extend(self.ruleset.set(key, compiled));
        }
        let written = self.write();
        self.state = if written.is_ok() { State::InSync } else { State::Unknown };
        self.metrics.sync_duration.observe(start.elapsed().as_secs_f64());
        self.metrics.sync_failures.inc_by(written.is_err().into());
        self.metrics.in_sync.set(written.is_ok().into());
        let (services, frontends) = self.ruleset.size();
        self.metrics.services.set(services.try_into().unwrap_or(i64::MAX));
        self.metrics.frontends.set(frontends.try_into().unwrap_or(i64::MAX));
        if written.is_ok() && !std::mem::replace(&mut self.has_synced, true) {
            tracing::info!(services, duration = ?start.elapsed(), "serving Services");
            // The file exists once a rule has loaded conntrack.
            if let Err(error) = self.netns.write_sysctl(BE_LIBERAL, "1") {
                tracing::warn!(%error, "failed to set nf_conntrack_tcp_be_liberal, continuing");
            }
        }
        Outcome { health_checks, conflicts, written }
    }

    fn write(&mut self) -> Result<(), KernelError> {
        let pod_networks = self.index.node().topology.own_networks();
        if self.state == State::InSync {
            let changes = self.ruleset.take_changes(pod_networks);
            if changes.is_empty() {
                return Ok(());
            }
            let Err(error) = self.writer.apply(&changes) else { return Ok(()) };
            self.metrics.sync_failures.inc();
            tracing::warn!(%error, "failed to update the rules of Services, comparing the whole table");
        }
        let changes = self.writer.sync(&self.ruleset.take_table(pod_networks))?;
        if self.state == State::Touched && !changes.is_empty() {
            self.metrics.repairs.inc();
            tracing::warn!(table = TABLE, "another program changed the rules of Services; they are restored");
        }
        self.ruleset.suspect_all_flows(&changes);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
