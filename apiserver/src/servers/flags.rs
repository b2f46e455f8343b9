//! Records this server's [flags](litek8s_cluster::flags) in the cluster, once after each start.

use std::sync::Arc;

use litek8s_cluster::flags;
use litek8s_cluster::lease::RENEWAL;
use tokio_util::sync::CancellationToken;

use crate::api::Api;

/// Tries until the flags are stored, and returns at `stop`.
pub(crate) async fn record_flags(api: Arc<Api>, given: Vec<String>, stop: CancellationToken) {
    let record = async {
        loop {
            // An older state may have the same flags although the newest has others.
            let _ = api.replica.caught_up(RENEWAL).await;
            if api.replica.status().caught_up {
                match flags::record(&api.replica, api.clock.now(), &api.servers.own().name, &given).await {
                    Ok(()) => return,
                    Err(status) => {
                        tracing::debug!(error = status.message, "failed to record the server's flags")
                    }
                }
            }
            tokio::time::sleep(RENEWAL).await;
        }
    };
    if !given.is_empty() {
        stop.run_until_cancelled(record).await;
    }
    stop.cancelled().await;
}
