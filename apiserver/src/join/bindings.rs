//! The task that prunes the bindings of deleted Nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::node_keys;

/// The pause before each pass. It is long, because a clock is most often wrong just after a start.
const INTERVAL: Duration = Duration::from_secs(12 * 60 * 60);

/// Runs until `stop`, and acts while this server leads.
pub(crate) async fn prune_bindings(api: Arc<Api>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        let (leadership, now) = (*api.replica.leadership().borrow(), api.clock.now());
        if !leadership.leader || api.pki.check_clock(now.into()).is_err() {
            continue;
        }
        let commands = node_keys::prune(&api.replica.view(), now);
        for command in commands {
            // A command is rejected if a machine has taken the name since.
            if let Err(error) = api.replica.propose(command, Some(leadership.term)).await {
                tracing::warn!(%error, "failed to prune the bindings of deleted Nodes, retrying later");
                break;
            }
        }
    }
}
