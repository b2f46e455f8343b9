//! Brings the kernel's table in line with the index. All calls block.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use litek8s_kernel::{KernelError, Netns, TableWriter};
use litek8s_nft::{Datum, Nat, Statement, Table, Value};

use crate::frontend::{HealthCheck, Refusal};
use crate::index::{Index, Input};
use crate::inputs::ServiceKey;
use crate::metrics::ProxyMetrics;
use crate::ranking::Target;
use crate::ruleset::{Conflict, Ruleset, TABLE, exempt_servers};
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
    /// The endpoints to probe of each.
    pub(crate) probes: Vec<(ServiceKey, BTreeSet<Target>)>,
    pub(crate) conflicts: Vec<Conflict>,
    /// The cluster IPs that the machine or one of its routers has.
    pub(crate) skipped_ips: Vec<(ServiceKey, IpAddr)>,
    /// Those that are new.
    pub(crate) refusals: Vec<(ServiceKey, Refusal)>,
    pub(crate) written: Result<(), KernelError>,
}

impl Dataplane {
    pub(crate) fn open(
        netns: Netns,
        topology: Topology,
        mark: Option<u32>,
        metrics: ProxyMetrics,
    ) -> Result<Self, KernelError> {
        let writer = TableWriter::open(&netns, TABLE)?;
        let (index, ruleset) = (Index::new(topology), Ruleset::new(mark));
        Ok(Self { index, ruleset, netns, writer, state: State::Unknown, has_synced: false, metrics })
    }

    /// Tells the index which endpoints the previous agent has chosen, and returns whether it has left a table.
    pub(crate) fn inherit(&mut self) -> bool {
        let table = self.writer.read().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the rules of Services, choosing all endpoints again");
            None
        });
        self.index.start(table.as_ref().map(endpoints_in));
        table.is_some()
    }

    /// Whether a checkpoint of this revision would undo nothing: there is no table, or one of the same objects.
    pub(crate) fn may_restore(&mut self, revision: u32) -> Result<bool, KernelError> {
        Ok(self.writer.revision()? == Some(revision) || self.writer.read()?.is_none())
    }

    /// Keeps the previous agent's table from standing between this node and its servers, while none answers.
    pub(crate) fn exempt_servers(&mut self) -> Result<(), KernelError> {
        if !self.index.missing().contains(&Input::Services) {
            return Ok(());
        }
        let Some(inherited) = self.writer.read()? else { return Ok(()) };
        let (node, mut table) = (self.index.node(), inherited.clone());
        let local =
            node.api_servers.iter().copied().filter(|server| node.addresses_in_use.contains(&server.ip()));
        exempt_servers(&mut table, &Vec::from_iter(local));
        if table != inherited {
            self.writer.sync(&table)?;
        }
        Ok(())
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
        let (mut health_checks, mut probes, mut conflicts) = (Vec::new(), Vec::new(), Vec::new());
        let (mut skipped_ips, mut refusals) = (Vec::new(), Vec::new());
        for (key, mut compiled) in self.index.take_dirty() {
            skipped_ips.extend(compiled.skipped_ips.iter().map(|ip| (key.clone(), *ip)));
            let new =
                compiled.refusals.iter().filter(|refusal| !self.ruleset.refusals(&key).contains(refusal));
            refusals.extend(new.map(|refusal| (key.clone(), refusal.clone())));
            probes.push((key.clone(), std::mem::take(&mut compiled.probes)));
            health_checks.push((key.clone(), compiled.health_check));
            conflicts.extend(self.ruleset.set(key, compiled));
        }
        self.ruleset.set_kubelets(&self.index.node().topology.kubelets);
        self.ruleset.cluster_ip_sources.clone_from(&self.index.cluster_ip_sources);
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
        Outcome { health_checks, probes, conflicts, skipped_ips, refusals, written }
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

/// The addresses to which a table translates: by its maps, and by the rules for session affinity.
fn endpoints_in(table: &Table) -> BTreeSet<IpAddr> {
    let mut endpoints = BTreeSet::new();
    let maps = table.sets.iter().filter(|(name, _)| name.ends_with("-endpoints"));
    for value in maps.flat_map(|(_, map)| map.elements.values()) {
        if let Value::Data(data) = value
            && let Some(Datum::Addresses(ip, _)) = data.first()
        {
            endpoints.insert(*ip);
        }
    }
    for statement in table.chains.values().flat_map(|chain| &chain.rules).flat_map(|rule| &rule.statements) {
        if let Statement::Dnat(Nat::Socket(endpoint)) = statement {
            endpoints.insert(endpoint.ip());
        }
    }
    endpoints
}

#[cfg(test)]
mod tests;
