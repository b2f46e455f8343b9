//! The VIP controller's loop: one task that decides when a cache has changed, and at the times that a decision asks
//! for.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use kube::Client;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::caches::Caches;
use super::decide::decide;
use super::execute::Executor;
use super::gather;
use super::memory::Memory;
use super::metrics::{Moving, VipMetrics};
use super::recorder::Recorder;
use crate::options::Settings;

/// A decision is made once no change arrived for this long.
const QUIET: Duration = Duration::from_millis(20);
/// A decision is made at the latest this long after the first change.
const MOST: Duration = Duration::from_millis(100);
/// The longest time between two decisions, even when nothing changes.
const RESYNC: Duration = Duration::from_secs(30);

/// Runs the VIP controller until `shutdown`.
pub(crate) async fn run(
    client: Client,
    settings: &Settings,
    metrics: &VipMetrics,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let (tasks, stop) = (TaskTracker::new(), shutdown.child_token());
    let caches = Caches::start(&client, &settings.agent_namespace, &tasks, &stop);
    let recorder = Recorder::start(client.clone(), &tasks, stop.clone());
    tasks.close();
    let mut executor = Executor::new(client, recorder, settings.manager.clone(), metrics.clone());
    let result = work(&caches, &mut executor, settings.startup_taint, &shutdown).await;
    stop.cancel();
    tasks.wait().await;
    metrics.ended();
    result
}

async fn work(
    caches: &Caches,
    executor: &mut Executor,
    startup_taint: bool,
    shutdown: &CancellationToken,
) -> anyhow::Result<()> {
    tokio::select! {
        () = shutdown.cancelled() => return Ok(()),
        synced = caches.synced() => synced?,
    }
    tracing::info!("the VIP controller knows all objects and decides from now on");
    let mut memory: Option<Memory> = None;
    let mut moving = Moving::new();
    let mut before = Timestamp::MIN;
    loop {
        let now = Timestamp::now();
        // The memory holds the times at which waits began. After the clock was set back they lie in the future, and the
        // waits would last that much longer.
        memory = memory.filter(|_| now >= before);
        before = now;
        let objects = caches.objects();
        let started = Instant::now();
        let (decision, nodes) = {
            let mut facts = gather::facts(&objects, &executor.manager, now);
            if !startup_taint {
                facts.nodes.iter_mut().for_each(|node| node.freed = None);
            }
            (decide(&facts, &memory.unwrap_or_else(|| Memory::recall(&facts))), facts.nodes)
        };
        executor.metrics.decided(&nodes, &decision, started.elapsed());
        executor.metrics.time_handovers(&mut moving, &decision, started);
        tracing::debug!("{decision}");
        memory = Some(decision.memory.clone());
        let retry = tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            retry = executor.execute(&decision, &objects, caches, now) => retry,
        };
        let wait = [decision.wake.map(until), retry].into_iter().flatten().fold(RESYNC, Duration::min);
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            () = tokio::time::sleep(wait) => {}
            () = quiet(caches) => {}
        }
    }
}

/// The time left until `time`; zero if it has passed.
fn until(time: Timestamp) -> Duration {
    Duration::try_from(time.duration_since(Timestamp::now())).unwrap_or(Duration::ZERO)
}

/// Returns once something changed and no further change arrived for [`QUIET`].
async fn quiet(caches: &Caches) {
    caches.changed().await;
    let calm = async { while tokio::time::timeout(QUIET, caches.changed()).await.is_ok() {} };
    tokio::select! {
        // Under a steady stream of changes, a decision is not delayed for longer than this.
        _ = tokio::time::timeout(MOST, calm) => {}
        () = caches.pressing() => {}
    }
}
