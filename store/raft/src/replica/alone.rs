//! Suspends the timers of a leader that is the only member. It has nobody to send heartbeats to, to probe or to lose an
//! election to, and they would wake an idle machine forty times a second.

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;

use crate::types::TypeConfig;

type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// Starts `work` whenever this server ceases to lead alone, and drops it when it does again. Returns when `work` does, or
/// when openraft has stopped.
pub(super) async fn unless_alone<F: Future<Output = ()>>(mut metrics: ServerMetrics, work: impl Fn() -> F) {
    while wait_for(&mut metrics, false).await {
        tokio::select! {
            biased;
            is_running = wait_for(&mut metrics, true) => if !is_running { return },
            () = work() => return,
        }
    }
}

/// Returns false when openraft has stopped.
async fn wait_for(metrics: &mut ServerMetrics, is_alone: bool) -> bool {
    loop {
        let now = {
            let metrics = metrics.borrow_watched();
            metrics.state.is_leader() && metrics.membership_config.nodes().count() == 1
        };
        if now == is_alone {
            return true;
        }
        if metrics.changed().await.is_err() {
            return false;
        }
    }
}
