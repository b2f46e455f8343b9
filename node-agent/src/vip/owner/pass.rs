//! One pass of the owner: observe, compile, apply, report. It decides nothing itself.

use std::collections::BTreeSet;
use std::time::SystemTime;

use litek8s_plan::{Flow, Observed, Op};
use tokio::time::Instant;

use super::Owner;
use crate::probe_results::send_if_changed;
use crate::vip::dataplane::Failure;
use crate::vip::node_plan::{NodePlan, Stage};
use crate::vip::node_state::Selection;
use crate::vip::state::Saved;

/// The ops that the kernel has taken, and the deletions of conntrack entries that are still to do.
struct Applied {
    ops: Vec<Op>,
    postponed: Vec<Op>,
}

impl Owner {
    /// Returns whether another pass has to look at the result.
    pub(super) async fn pass(&mut self) -> anyhow::Result<bool> {
        self.detect_suspension();
        let Some(mut assigned) = self.state.begin_pass(Instant::now()) else { return Ok(false) };
        self.publish_client_gateways(&mut assigned.saved);
        let has_vips =
            !assigned.saved.facts.vips.is_empty() || self.state.election.takeovers().next().is_some();
        self.dataplane.begin_pass(has_vips).await;
        let (plan, mut observed, applied) = loop {
            let mut observed = self.dataplane.observe().await?;
            let plan = self.compile(&assigned.saved, &observed).await?;
            match self.apply(&plan, &mut observed).await {
                Ok(applied) => break (plan, observed, applied),
                Err(Failure::Outdated) => {}
                Err(Failure::Refused(refusal)) => self.state.refusals.record(refusal, Instant::now())?,
                Err(Failure::Other(error)) => return Err(error),
            }
        };
        self.announce(&plan, &observed, &applied.ops).await;
        self.report(&plan, &assigned, &observed).await;
        self.dataplane.forget(&applied.postponed, &plan.draining);
        self.finish(&plan, &mut observed).await;
        self.save(assigned.saved);
        let is_moving = !plan.draining.is_empty() || self.state.handovers.deadline().is_some();
        Ok(self.dataplane.remember(&plan, observed, &applied.ops, is_moving))
    }

    /// Compiles the plan, and gives the tasks that probe and forward what they need before it is applied.
    async fn compile(&mut self, assigned: &Saved, observed: &Observed) -> anyhow::Result<NodePlan> {
        let Selection { mut facts, conflict_probes, round } =
            self.state.select(assigned, observed, Instant::now());
        // While rounds are running, the end of one starts the next.
        self.tasks
            .rounds
            .send_if_modified(|before| std::mem::replace(before, round).is_some() != before.is_some());
        send_if_changed(&self.tasks.ours, conflict_probes.watched);
        self.ask(conflict_probes.due);
        if let Some(ways) =
            self.dataplane.next_hops.resolve(&self.dataplane.kernel, &mut facts, observed).await?
        {
            tracing::info!(ways, "the ways to gateway pods");
        }
        self.state.update_filters(&assigned.facts, observed, |guard| self.tasks.unguarded.update(guard));
        send_if_changed(&self.outputs.ports, self.state.filters.ports.clone());
        let plan = self.state.compile(facts, assigned, observed, Instant::now(), SystemTime::now());
        self.tasks.handover.publish(&self.state.handovers);
        Ok(plan)
    }

    async fn apply(&mut self, plan: &NodePlan, observed: &mut Observed) -> Result<Applied, Failure> {
        let mut ops = self.dataplane.prepare(plan, observed).await?;
        if self.detect_suspension() {
            // The ops may restore an address that expired during the suspension, and that another node has by now.
            return Err(Failure::Outdated);
        }
        let postponed = self.dataplane.commit(plan, observed, &mut ops).await?;
        Ok(Applied { ops, postponed })
    }

    /// Ends the handovers that are over, and removes their state from the kernel.
    async fn finish(&mut self, plan: &NodePlan, observed: &mut Observed) {
        let expired = self.state.finish_handovers(plan, observed, Instant::now(), SystemTime::now());
        if !expired.is_empty() {
            tracing::info!(vips = ?expired, "ending the remaining connections of VIPs that have left");
            // Without their routes, replies would leave by another interface.
            let ops: Vec<Op> = expired.into_iter().map(|vip| Op::Forget(Flow::Address(vip))).collect();
            self.dataplane.forget(&ops, &BTreeSet::new());
            self.dataplane.finish_forgetting().await;
        }
        let remaining = Stage::handover(self.state.handovers.ruleset(&plan.facts, observed));
        self.dataplane.end_pass(plan, &remaining, observed).await;
        // Clients are probed when their VIP's grace period ends, and the kernel must no longer drop their answers by then.
        self.tasks.handover.publish(&self.state.handovers);
    }
}
