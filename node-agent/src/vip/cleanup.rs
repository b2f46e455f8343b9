//! Removes the VIPs, the gateways' routes and the saved state for good. What other programs added stays.

use std::path::Path;

use anyhow::bail;
use litek8s_kernel::{Applied, Kernel, Netns};
use litek8s_plan::{Desired, Facts, Flow, Op, compile, diff};

use super::dataplane::{Writers, log_warnings};
use super::handover::ForwardingTables;
use super::ledger::Ledger;
use super::node_plan::Stage;
use super::node_state::SILENT;
use super::state::{Known, StateFile};
use super::{bgp, bypass, egress, unguarded};
use crate::component::report_all;

/// How many passes a cleanup makes before it fails, if another program restores what was removed.
const CLEANUP_ATTEMPTS: usize = 5;

/// Continues after a failure, and reports all of them.
pub(super) async fn remove(kernel: Kernel, state_dir: &Path) -> anyhow::Result<()> {
    let namespace = Netns::current()?;
    report_all([
        remove_vips(&kernel, state_dir).await,
        unguarded::remove(),
        bypass::remove().await,
        async { Ok(ForwardingTables::open(&namespace)?.remove().await?) }.await,
        remove_stages(&kernel, &namespace).await,
        egress::forget(state_dir).map_err(Into::into),
    ])
}

async fn remove_stages(kernel: &Kernel, namespace: &Netns) -> anyhow::Result<()> {
    let (mut writers, mut observed) = (Writers::open(namespace)?, kernel.observe().await?);
    // The ports of a VIP that could not be removed stay closed.
    let has_vips = !observed.addresses.is_empty();
    let mut results = Vec::new();
    for stage in Stage::all_empty().iter().rev().filter(|stage| !(has_vips && stage.part.is_required())) {
        results.push(writers.write_in_reverse(stage, kernel, &mut observed).await);
    }
    report_all(results)
}

async fn remove_vips(kernel: &Kernel, state_dir: &Path) -> anyhow::Result<()> {
    let mut ledger = Ledger::open(state_dir);
    let known = StateFile::new(state_dir).load();
    if let Some(known) = &known {
        bgp::withdraw(&known.saved.bgp_peers, state_dir).await;
        let drained = known.saved.drains.iter().map(|drain| Op::Forget(Flow::Address(drain.vip.address())));
        log_failures(kernel.apply(&drained.collect::<Vec<_>>()).await);
    }
    fall_silent(kernel, &ledger, known).await?;
    for _ in 0..CLEANUP_ATTEMPTS {
        let mut observed = kernel.observe().await?;
        ledger.sort_out(&mut observed);
        if observed.is_empty() {
            StateFile::new(state_dir).remove()?;
            ledger.remove()?;
            return Ok(());
        }
        let ops = diff(&Desired::default(), &observed);
        for op in &ops {
            tracing::info!("{op}");
        }
        log_failures(kernel.apply(&ops).await);
    }
    bail!("some of the agent's network configuration could not be removed")
}

/// Removes the VIPs first. Neighbours may still send packets for them to this node for a while, and until the nftables
/// table is removed, it prevents the node from answering such packets in another way.
async fn fall_silent(kernel: &Kernel, ledger: &Ledger, known: Option<Known>) -> anyhow::Result<()> {
    let mut observed = kernel.observe().await?;
    ledger.sort_out(&mut observed);
    if observed.addresses.is_empty() {
        return Ok(());
    }
    let known = known.map(|known| known.saved.facts).unwrap_or_default();
    let facts = Facts {
        mask: known.mask,
        cluster_networks: known.cluster_networks,
        node_addresses: known.node_addresses,
        lately: observed.addresses.keys().map(|key| key.address.addr()).collect(),
        ..Facts::default()
    };
    log_failures(kernel.apply(&diff(&compile(&facts).desired, &observed)).await);
    tokio::time::sleep(SILENT).await;
    Ok(())
}

fn log_failures(applied: Applied) {
    log_warnings(&applied.warnings);
    if let Some((op, error)) = applied.failed {
        tracing::warn!(%op, %error, "failed to apply kernel operation");
    }
}
