//! The mesh controller's loop: one task that decides and writes whenever a Node changed, and at least every [`RESYNC`].

use std::time::{Duration, Instant};

use jiff::Timestamp;
use kube::Client;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::caches::Caches;
use super::decide::decide;
use super::execute::Executor;
use super::gather;
use super::metrics::MeshMetrics;
use super::pod_cidrs::Allocator;
use crate::changes::settled;
use crate::options::Settings;

/// A decision is made once no change arrived for `QUIET`, but at the latest `MOST` after the first change. Both are
/// short: a path that was cut is to be relayed within three seconds, and the agents need most of that to detect it.
const QUIET: Duration = Duration::from_millis(5);
const MOST: Duration = Duration::from_millis(50);
/// The first and the longest delay before a retry after a failure.
const PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));
/// The longest time between two decisions, even when nothing changes.
const RESYNC: Duration = Duration::from_secs(300);

/// Runs the mesh controller until `shutdown`.
pub(crate) async fn run(
    client: Client,
    settings: &Settings,
    metrics: &MeshMetrics,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let (tasks, stop) = (TaskTracker::new(), shutdown.child_token());
    let caches = Caches::start(&client, &tasks, &stop);
    tasks.close();
    let executor = Executor::new(client, settings.manager.clone());
    let result = work(&caches, settings, &executor, metrics, &shutdown).await;
    stop.cancel();
    tasks.wait().await;
    metrics.ended();
    result
}

async fn work(
    caches: &Caches,
    settings: &Settings,
    executor: &Executor,
    metrics: &MeshMetrics,
    shutdown: &CancellationToken,
) -> anyhow::Result<()> {
    tokio::select! {
        () = shutdown.cancelled() => return Ok(()),
        synced = caches.synced() => synced?,
    }
    let mut allocator = Allocator::default();
    let mut pause = PAUSE.0;
    loop {
        let nodes = caches.nodes();
        let facts = gather::facts(&nodes);
        let started = Instant::now();
        let (allocation, decision) = (allocator.allocate(&nodes, &settings.pod_networks), decide(&facts));
        metrics.decided(&decision, allocation.lacking, started.elapsed());
        let failed = tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            failed = executor.execute(&allocation.networks, &decision, &nodes, Timestamp::now()) => failed,
        };
        metrics.failed(failed);
        let wait = if failed > 0 { pause } else { RESYNC };
        pause = if failed > 0 { (pause * 2).min(PAUSE.1) } else { PAUSE.0 };
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = tokio::time::sleep(wait) => {}
            () = settled(caches.changed(), QUIET, MOST) => {}
        }
    }
}
