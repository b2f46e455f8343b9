//! Observes the kernel and applies a [`NodePlan`] to it. It decides nothing about VIPs: what the kernel refuses is
//! returned as a [`Failure`], and the caller compiles another plan.
//!
//! Reading the kernel is the largest part of a pass on a node with many VIPs. So a pass starts from what the last one has
//! left, until [`Dataplane::invalidate`] says that another program may have changed something.

mod forgetting;
mod known;
mod next_hops;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, anyhow};
use litek8s_kernel::{Kernel, KernelError, Monitor, Netns};
use litek8s_plan::{Desired, Flow, Observed, Op, Tunnel, diff, left, parting, recheck};
use prometheus_client::metrics::counter::Counter;

use crate::component::NEEDS_CAPABILITIES;
use crate::vip::ledger::Ledger;
use crate::vip::node_plan::{NodePlan, Part, Stage, TableId};
use crate::vip::node_state::Refusal;
use forgetting::Forgetting;
pub(crate) use next_hops::NextHops;
pub(crate) use writers::Writers;

/// How often a pass starts again because the kernel changed while it ran.
const MAX_RESTARTS: usize = 5;
/// After this many failed writes of the port filter in a row, passes continue without the VIPs that it does not close.
/// Otherwise all VIPs would expire.
const MAX_PORT_FAILURES: u32 = 4;

/// Why a plan was not applied completely. The kernel is in a safe state all the same.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The kernel has changed since it was observed.
    Outdated,
    /// A plan without these VIPs or gateways may succeed.
    Refused(Refusal),
    Other(anyhow::Error),
}

/// The owner's access to the kernel, and what it knows about its earlier writes.
pub(crate) struct Dataplane {
    pub(crate) kernel: Kernel,
    pub(crate) writers: Writers,
    pub(crate) next_hops: NextHops,
    pub(crate) forgetting: Forgetting,
    /// The last known complete state of the WireGuard interfaces that gateways depend on.
    pub(crate) tunnels: BTreeMap<String, Tunnel>,
    /// The number of consecutive passes that had to repair changes of another program.
    pub(crate) repairs: u32,
    ledger: Ledger,
    /// The state that the last pass established; `None` if it failed.
    applied: Option<Desired>,
    /// The kernel's state after the last pass, if it is known without reading it.
    known: Option<Observed>,
    /// Whether the current plan was compiled from `known`, and whether it wants what was `applied`.
    uses_known: bool,
    is_settled: bool,
    /// Whether an optional op of this pass has failed.
    has_warnings: bool,
    /// The optional parts whose last write failed, each with the error.
    failures: BTreeMap<Part, String>,
    /// The VIPs that the kernel's port filter is known to close, and the number of its failed writes in a row.
    closed: BTreeSet<IpAddr>,
    port_failures: u32,
    restarts: usize,
    /// Whether what an earlier agent has left was looked for: its rules and routes, and its connections.
    has_replaced_older: bool,
    has_rechecked: bool,
    drift: Counter,
}

impl Dataplane {
    /// `drift` counts the changes of other programs that were undone.
    pub(crate) fn open(state_dir: &Path, drift: Counter) -> anyhow::Result<Self> {
        Ok(Self {
            kernel: Kernel::open(Netns::current()?).context(NEEDS_CAPABILITIES)?,
            writers: Writers::open(&Netns::current()?)?,
            next_hops: NextHops::default(),
            forgetting: Forgetting::default(),
            tunnels: BTreeMap::new(),
            repairs: 0,
            ledger: Ledger::open(state_dir),
            applied: None,
            known: None,
            uses_known: false,
            is_settled: false,
            has_warnings: false,
            failures: BTreeMap::new(),
            closed: BTreeSet::new(),
            port_failures: 0,
            restarts: 0,
            has_replaced_older: false,
            has_rechecked: false,
            drift,
        })
    }

    /// Subscribes to the changes that other programs make.
    pub(crate) fn monitor(&self) -> Result<Monitor, KernelError> {
        self.kernel.monitor(&[self.writers.coexistence_routing()])
    }

    /// Makes the next pass read the kernel.
    pub(crate) fn invalidate(&mut self) {
        self.known = None;
    }

    /// Whether this pass has read the kernel.
    pub(crate) fn has_read_kernel(&self) -> bool {
        !self.uses_known
    }

    /// Begins a pass. If the node's own address was replaced, this puts the VIPs behind the new one, and the pass
    /// restores the routes that are lost on the way.
    pub(crate) async fn begin_pass(&mut self, has_vips: bool) {
        self.restarts = 0;
        if !has_vips || self.known.is_some() {
            return;
        }
        let ops = self.kernel.demotions().await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the order of the node's addresses, continuing");
            Vec::new()
        });
        for address in ops.iter().filter_map(added_address) {
            tracing::info!(%address, "adding a VIP again, behind the node's own address");
        }
        if let Some((op, error)) = self.kernel.apply(&ops).await.failed {
            tracing::warn!(%op, %error, "failed to make a VIP a secondary address, continuing");
        }
    }

    /// Forgets what a failed pass has left uncertain.
    pub(crate) fn abandon_pass(&mut self) {
        self.tunnels.clear();
        self.applied = None;
    }

    pub(crate) async fn observe(&mut self) -> anyhow::Result<Observed> {
        self.uses_known = self.known.is_some();
        if let Some(known) = self.known.take() {
            return Ok(known);
        }
        self.writers.invalidate();
        let mut observed = self.kernel.observe().await.context("read the kernel")?;
        self.ledger.sort_out(&mut observed);
        Ok(observed)
    }

    /// Writes the plan's stages, and returns the ops that remain for [`Self::commit`]. Everything slow happens here.
    pub(crate) async fn prepare(
        &mut self,
        plan: &NodePlan,
        observed: &mut Observed,
    ) -> Result<Vec<Op>, Failure> {
        for stage in &plan.stages {
            let written = self.writers.write(stage, &self.kernel, observed).await;
            if stage.part.is_required() {
                self.check_ports(plan, written)?;
            } else {
                self.record(stage.part, written);
            }
        }
        // The plan reports a link without `src_valid_mark` as a problem, and the setting may have been turned on just now.
        if observed.interfaces != plan.facts.interfaces && self.may_restart() {
            return Err(Failure::Outdated);
        }
        self.is_settled = self.uses_known && self.applied.as_ref() == Some(&plan.vips.desired);
        if self.is_settled {
            return Ok(Vec::new());
        }
        let ops = diff(&plan.vips.desired, observed);
        if self.uses_known && ops.iter().any(|op| matches!(op, Op::RenewAddress(..))) {
            // The address may have expired, and renewing it would add it again without a probe.
            return Err(Failure::Outdated);
        }
        if self.replace_older(plan, observed, &ops).await {
            return Err(Failure::Outdated);
        }
        if ops.iter().filter_map(added_address).any(|address| self.forgetting.takes(address)) {
            // The pending deletion would also hit new connections to the address that is about to be added.
            self.finish_forgetting().await;
            return Err(Failure::Outdated);
        }
        if let Err(error) = self.ledger.before(observed, &ops) {
            tracing::warn!(%error, "failed to record allowed IPs of WireGuard peers, closing their gateways");
            if let Some(refusal) = Refusal::of_allowed_ips(&ops, &error, plan) {
                return Err(Failure::Refused(refusal));
            }
        }
        Ok(ops)
    }

    /// Applies the ops, except for the slow deletions of conntrack entries at their end. Those are returned for
    /// [`Self::forget`], so that a release is reported first.
    pub(crate) async fn commit(
        &mut self,
        plan: &NodePlan,
        observed: &Observed,
        ops: &mut Vec<Op>,
    ) -> Result<Vec<Op>, Failure> {
        if self.is_settled {
            return Ok(Vec::new());
        }
        self.log(ops, &plan.vips.desired);
        let last = ops.iter().rposition(|op| !matches!(op, Op::Forget(_))).map_or(0, |last| last + 1);
        let mut postponed = ops.split_off(last);
        // Only `forget` spares the open connections of a VIP that drains.
        postponed.extend(ops.extract_if(
            ..,
            |op| matches!(op, Op::Forget(Flow::Address(vip)) if plan.draining.contains(vip)),
        ));
        let applied = self.kernel.apply(ops).await;
        log_warnings(&applied.warnings);
        self.has_warnings = !applied.warnings.is_empty();
        let Some((op, error)) = applied.failed else {
            self.record_success(plan, observed, &applied.warnings);
            return Ok(postponed);
        };
        let were_hops_cached = self.next_hops.invalidate();
        // Once the nftables transaction is applied, the next diff no longer shows which connections changed their VIP.
        let marked = ops.iter().rposition(|op| matches!(op, Op::Nft(_)));
        if marked.is_some_and(|marked| !ops[..=marked].contains(&op)) {
            self.forget(&postponed, &plan.draining);
        }
        if (matches!(error, KernelError::Changed) && self.may_restart())
            || were_hops_cached
            || self.uses_known
        {
            return Err(Failure::Outdated);
        }
        Err(match Refusal::of_op(&op, error_text(&error), plan) {
            Some(refusal) => Failure::Refused(refusal),
            None => Failure::Other(anyhow!("{op}: {error}")),
        })
    }

    /// Ends a pass: removes what `stage` no longer has, and once checks the connections that an earlier agent may have
    /// failed to forget.
    pub(crate) async fn end_pass(&mut self, plan: &NodePlan, stage: &Stage, observed: &mut Observed) {
        let written = self.writers.write_in_reverse(stage, &self.kernel, observed).await;
        self.record(stage.part, written);
        if !std::mem::replace(&mut self.has_rechecked, true) {
            self.forget(&recheck(&plan.vips.desired), &BTreeSet::new());
        }
    }

    /// Keeps the state that a successful pass has left, unless that pass has done more than to add to it. Returns whether
    /// another pass has to look at the result. That of a move has to, because a handover depends on both states.
    pub(crate) fn remember(
        &mut self,
        plan: &NodePlan,
        observed: Observed,
        ops: &[Op],
        is_moving: bool,
    ) -> bool {
        let has_written = ops.iter().any(known::needs_check);
        let is_plain = !self.has_warnings && self.repairs == 0 && !(is_moving && has_written);
        self.known = is_plain.then(|| known::after(observed, &plan.vips.desired, ops)).flatten();
        has_written && self.known.is_none()
    }

    /// Extends the addresses' lifetimes, so that they last until the next agent runs.
    pub(crate) async fn extend_lifetimes(&self) {
        match self.kernel.observe().await {
            Ok(observed) => log_warnings(&self.kernel.apply(&parting(&observed)).await.warnings),
            Err(error) => {
                tracing::warn!(%error, "failed to extend the VIPs' lifetimes; they may expire before the next agent starts")
            }
        }
    }

    /// Queues the deletion of conntrack entries, and starts it if none is running. The open connections of clients to
    /// the addresses in `spared` stay.
    pub(crate) fn forget(&mut self, ops: &[Op], spared: &BTreeSet<IpAddr>) {
        for op in ops {
            let Op::Forget(flow) = op else { continue };
            self.forgetting.add(std::iter::once(flow.clone()));
            if let Flow::Address(vip) = flow {
                self.forgetting.spare(*vip, spared.contains(vip));
            }
        }
        self.continue_forgetting();
    }

    /// Starts the next deletion, unless one is running.
    pub(crate) fn continue_forgetting(&mut self) {
        self.forgetting.begin(|flows, spared| self.kernel.forget_except(flows, spared));
    }

    /// Waits until all queued entries are deleted.
    pub(crate) async fn finish_forgetting(&mut self) {
        while !self.forgetting.is_done() {
            self.forgetting.done().await;
            self.continue_forgetting();
        }
    }

    /// Records that another program has changed a table.
    pub(crate) fn table_changed(&mut self, table: TableId) {
        if table == TableId::Ports {
            self.closed.clear();
        }
    }

    /// Whether a WireGuard interface that gateways depend on has changed since the last pass.
    pub(crate) async fn have_tunnels_changed(&self) -> bool {
        let tunnels = self.kernel.tunnels().await;
        let tunnels =
            tunnels.inspect_err(|error| tracing::debug!(%error, "failed to read the WireGuard interfaces"));
        !tunnels.is_ok_and(|tunnels| tunnels == self.tunnels)
    }

    /// Why the last write of an optional part failed.
    pub(crate) fn failure(&self, part: Part) -> Option<&str> {
        self.failures.get(&part).map(String::as_str)
    }

    fn may_restart(&mut self) -> bool {
        self.restarts += 1;
        self.restarts <= MAX_RESTARTS
    }

    /// Records the result of an optional part, and logs when it begins to fail.
    fn record(&mut self, part: Part, written: anyhow::Result<()>) {
        let Err(error) = written else { return drop(self.failures.remove(&part)) };
        let error = format!("{error:#}");
        if self.failures.insert(part, error.clone()).is_none() {
            tracing::warn!(error, retry = true, "failed to {}, retrying", part.purpose());
        }
    }

    /// Decides whether the pass may go on after the port filter was written. A failed write leaves the table as it was.
    fn check_ports(&mut self, plan: &NodePlan, written: anyhow::Result<()>) -> Result<(), Failure> {
        let Err(error) = written.context(Part::Ports.purpose()) else {
            (self.closed, self.port_failures) = (plan.closed.clone(), 0);
            return Ok(());
        };
        self.port_failures = self.port_failures.saturating_add(1);
        if self.port_failures < MAX_PORT_FAILURES {
            return Err(Failure::Other(error));
        }
        let (error, open) = (format!("{error:#}"), &(&plan.closed - &self.closed) & &plan.addresses());
        tracing::warn!(error, left_out = ?open, "failed to write the port filter, continuing without the VIPs that it does not close");
        Refusal::of_addresses(&open, error, plan).map_or(Ok(()), |refusal| Err(Failure::Refused(refusal)))
    }

    /// Deletes the rules and routes of an older agent, which had no protocol number of its own, where the plan has the
    /// same. Returns whether there were any.
    async fn replace_older(&mut self, plan: &NodePlan, observed: &Observed, ops: &[Op]) -> bool {
        // A VIP may be placed long after the start, and its old rule then looks like that of another program.
        let is_foreign = |table| observed.foreign_rules.iter().any(|rule| rule.table == table);
        let may_have_twin = ops.iter().any(|op| matches!(op, Op::AddRule(rule) if is_foreign(rule.table)));
        if std::mem::replace(&mut self.has_replaced_older, true) && !may_have_twin {
            return false;
        }
        let (rules, routes) = (plan.configured_rules.clone(), plan.vips.desired.routes.clone());
        match self.kernel.take_over(&Desired { rules, routes, ..Desired::default() }).await {
            Ok(0) => false,
            Ok(count) => {
                tracing::info!(count, "rules and routes of an older agent are replaced");
                self.may_restart()
            }
            Err(error) => {
                tracing::warn!(%error, "failed to remove the rules and routes of an older agent, continuing");
                false
            }
        }
    }

    fn record_success(&mut self, plan: &NodePlan, observed: &Observed, warnings: &[(Op, KernelError)]) {
        let (desired, refused) = (&plan.vips.desired, || warnings.iter().map(|(op, _)| op));
        if let Err(error) = self.ledger.after(desired, observed, refused()) {
            tracing::warn!(%error, "failed to record removed allowed IPs of WireGuard peers, continuing");
        }
        self.tunnels = match plan.facts.gateways.is_empty() {
            true => BTreeMap::new(),
            false => observed.tunnels_with(left(desired, refused())),
        };
        self.applied = Some(desired.clone());
    }

    /// Logs the ops. If the desired state is that of the last pass, another program has caused them.
    fn log(&mut self, ops: &[Op], desired: &Desired) {
        for op in ops {
            if let Op::Nft(changes) = op {
                tracing::info!("nft, {} changes in one transaction", changes.len());
            }
            if matches!(op, Op::Nft(_) | Op::RenewAddress(..)) {
                tracing::debug!("{op}");
            } else {
                tracing::info!("{op}");
            }
        }
        let changes =
            ops.iter().filter(|op| !matches!(op, Op::Announce { .. } | Op::RenewAddress(..))).count();
        let is_same = self.applied.take().is_some_and(|before| before == *desired);
        if changes == 0 {
            self.repairs = 0;
        } else if is_same {
            tracing::warn!(changes, "another program changed VIP addresses, routes or rules; restored them");
            self.drift.inc_by(u64::try_from(changes).unwrap_or(u64::MAX));
            self.repairs += 1;
        }
    }
}

pub(super) fn log_warnings(warnings: &[(Op, KernelError)]) {
    for (op, error) in warnings {
        tracing::warn!(%op, %error, "failed to apply an optional kernel operation, continuing");
    }
}

fn added_address(op: &Op) -> Option<IpAddr> {
    if let Op::AddAddress(key, _) = op { Some(key.address.addr()) } else { None }
}

fn error_text(error: &KernelError) -> String {
    match std::error::Error::source(error) {
        Some(source) if !error.to_string().contains(&source.to_string()) => format!("{error}: {source}"),
        _ => error.to_string(),
    }
}
