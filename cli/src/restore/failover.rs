//! The restore of claims from their standbys. It asks neither the backup repository nor the node that is lost, so it is
//! quick whatever else has failed.

mod plan;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::{Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_daemon::{errln, outln};
use litek8s_doctor::inspect::{Failover, Snapshot, bound_claim};
use litek8s_protocol::local_path::{NODE, standby};
use tokio::time::{Instant, sleep};

use super::consent::Consent;
use super::plan::Request;
use crate::bind::Claim;
use crate::inventory;
use crate::standby::Takeover;
use crate::transfer::replace::check_fit;
use plan::Scope;

/// How long the servers get to find out what has become of a node whose agent does not answer.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(60);
const VERDICT_INTERVAL: Duration = Duration::from_secs(1);

/// What the standbys have taken care of.
#[derive(Default)]
pub(super) struct Handled {
    /// `NAMESPACE/NAME`.
    pub(super) claims: BTreeSet<String>,
    /// For `--missing`: whether a lost node is still in the cluster, so that nothing else is known to be missing.
    pub(super) has_lost_node: bool,
}

/// Restores those of the request's claims whose restore point is a standby. Without any claims, the request is for all
/// that are missing.
pub(super) async fn restore(client: &Client, request: &Request, consent: Consent) -> Result<Handled> {
    let mut claims = Vec::new();
    for claim in &request.claims {
        claims.push(claim.resolve(client).await?.to_string());
    }
    let scope = Scope { claims, request };
    let volumes = litek8s_client::list::<PersistentVolume>(client, Selector::all()).await;
    let is_concerned = |volume: &PersistentVolume| {
        scope.includes(volume)
            && [standby::STATUS, standby::DIVERGED].iter().any(|key| volume.annotations().contains_key(*key))
    };
    if request.into.is_some() || !volumes.context("failed to list the volumes")?.iter().any(is_concerned) {
        return Ok(Handled::default());
    }
    let cluster = settled(client, &scope).await?;
    let failovers = scope.choose(&cluster)?;
    if failovers.is_empty() {
        return Ok(Handled::default());
    }
    for failover in &failovers {
        plan::describe(&cluster, failover).lines().for_each(|line| outln!("{line}"));
        // No reason to refuse: a pod on a lost node keeps its old template until the failover deletes it.
        let claim = Claim::parse(failover.claims().first().unwrap_or(&"")).map_err(|cause| anyhow!(cause))?;
        if let Err(error) = check_fit(client, &claim, &failover.target).await {
            errln!("warning: {error:#}");
        }
    }
    if consent.ask().await? {
        apply(client, &failovers).await?;
    }
    let claims = BTreeSet::from_iter(failovers.iter().flat_map(Failover::claims).map(str::to_owned));
    let is_lost = |node: &String| cluster.states.of(node).is_lost();
    let has_lost_node = cluster.nodes.iter().map(ResourceExt::name_any).any(|it| is_lost(&it));
    if scope.claims.is_empty() && has_lost_node {
        let on_lost_node =
            |it: &&PersistentVolume| scope.includes(it) && it.annotations().get(NODE).is_some_and(is_lost);
        let left = cluster.volumes.sorted().filter(on_lost_node).filter_map(bound_claim);
        let left = Vec::from_iter(left.filter(|it| !claims.contains(it)));
        ensure!(
            left.is_empty(),
            "these PVCs have no standby to start from: {}. If their node is gone for good, remove it with `kubectl \
             delete node`, and run this again with --node to restore them from their backups",
            left.join(", ")
        );
    }
    Ok(Handled { claims, has_lost_node })
}

/// The cluster, once it shows what has become of the claims' nodes. A machine that has just lost its power still looks
/// ready, and an idle standby reports its true moment only when it has lost its source.
async fn settled(client: &Client, scope: &Scope<'_>) -> Result<Snapshot> {
    let (deadline, mut awaited) = (Instant::now() + VERDICT_TIMEOUT, BTreeSet::new());
    loop {
        let cluster = Snapshot::read_objects(client).await;
        let gap = cluster.nodes.complete().err().or_else(|| cluster.volumes.complete().err());
        if let Some(failure) = gap {
            return Err(anyhow!("failed to list the nodes and volumes: {failure}"));
        }
        let (mut unsettled, mut asked) = (Vec::new(), BTreeSet::new());
        for failover in scope.failovers(&cluster).into_iter().filter(|it| it.is_target_ready) {
            let is_unsettled = match failover.is_source_lost() {
                true => failover.is_idle,
                false if !asked.insert(failover.source.clone()) => false,
                false => inventory::directories(client, &failover.source, UNMEASURED_PATH).await.is_err(),
            };
            unsettled.extend(is_unsettled.then_some(failover.source));
        }
        if unsettled.is_empty() || Instant::now() >= deadline {
            return Ok(cluster);
        }
        for node in unsettled.into_iter().filter(|node| awaited.insert(node.clone())) {
            errln!("{node} does not answer; waiting for the other nodes to report on it");
        }
        sleep(VERDICT_INTERVAL).await;
    }
}

/// All applications fail over at once, and one that fails keeps no other one waiting.
async fn apply(client: &Client, failovers: &[Failover]) -> Result<()> {
    let mut takeovers = Vec::new();
    for Failover { members, target, .. } in failovers {
        let volumes = members.iter().map(|it| it.volume.as_str()).collect();
        let request = standby::Request { node: target.clone(), is_failover: true };
        let takeover = Takeover { client, volumes, request };
        takeovers.push(takeover.ask().await.map(|()| takeover));
    }
    let mut failed = Vec::new();
    for (failover, takeover) in failovers.iter().zip(takeovers) {
        match async { takeover?.wait().await }.await {
            Ok(()) => plan::describe_result(failover).lines().for_each(|line| outln!("{line}")),
            Err(error) => failed.push(format!("{}: {error:#}", failover.claims().join(" and "))),
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("\n"));
    Ok(())
}
