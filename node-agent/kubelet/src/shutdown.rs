//! Graceful node shutdown: when the machine stops, containers get their hooks and grace periods, critical pods last.
//! The pods stay bound to the node, and run again after the next boot.

use std::time::Duration;

use litek8s_pod_worker::Event;
use tokio::sync::watch;

use crate::host::Host;
use crate::machine::signed;
use crate::pod::is_critical;

/// The seconds that ordinary pods, and then critical ones, get when the machine stops. systemd gives the agent 90.
const SHUTDOWN_GRACE_PERIODS: [(bool, u64); 2] = [(false, 45), (true, 15)];
/// The time for SIGKILL after a grace period.
const KILL_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest that stopping all containers takes.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(
    SHUTDOWN_GRACE_PERIODS[0].1 + SHUTDOWN_GRACE_PERIODS[1].1 + 2 * KILL_TIMEOUT.as_secs(),
);

/// Keeps `has_containers` current, and stops all containers once `stopping` is true. Runs until it is dropped.
pub(crate) async fn run(
    host: &Host,
    mut stopping: watch::Receiver<bool>,
    has_containers: &watch::Sender<bool>,
) {
    let count = async {
        let mut table = host.table.subscribe();
        loop {
            has_containers
                .send_replace(table.borrow_and_update().values().any(|view| !view.progress.stopped));
            if table.changed().await.is_err() {
                return;
            }
        }
    };
    let stop = async {
        if stopping.wait_for(|stopping| *stopping).await.is_err() {
            return;
        }
        for (critical, seconds) in SHUTDOWN_GRACE_PERIODS {
            stop_containers(host, critical, seconds).await;
        }
    };
    tokio::join!(count, stop);
}

async fn stop_containers(host: &Host, critical: bool, seconds: u64) {
    for view in host.table.all().iter().filter(|view| is_critical(&view.pod) == critical) {
        // A worker that has ended has no containers.
        let _ = view.events.send(Event::Shutdown(signed(seconds)));
    }
    let mut table = host.table.subscribe();
    let stopped = table.wait_for(|pods| {
        pods.values().all(|view| view.progress.stopped || is_critical(&view.pod) != critical)
    });
    if tokio::time::timeout(Duration::from_secs(seconds) + KILL_TIMEOUT, stopped).await.is_err() {
        tracing::warn!("failed to stop all containers before the shutdown, continuing");
    }
}
