//! The streams of a node whose pods are run by another program. The server and its types are in
//! [`litek8s_kubelet::streams`].

use std::sync::Arc;
use std::time::Duration;

use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::Readiness;
pub use litek8s_kubelet::streams::*;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::connection::Source;

/// The pause between two attempts to join.
const RETRY: Duration = Duration::from_secs(1);

/// Serves only the streams of a node until `shutdown`, for a node whose pods are run by another program.
///
/// # Errors
/// When the options are invalid. An unreachable server is no error.
pub async fn run(
    options: &Options,
    containers: Arc<dyn Containers>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let node = options.node_name()?;
    let source = Source::new(options, &node)?;
    let ready = Readiness::new("the server was not reached yet");
    let services = Services { containers, metrics: Metrics::default(), ready };
    loop {
        let client = tokio::select! {
            client = source.client() => client,
            () = shutdown.cancelled() => return Ok(()),
        };
        let serving = async {
            match client {
                Ok((client, _)) => {
                    services.ready.ready();
                    keep(client, node.clone(), services.clone()).await;
                }
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot join yet"),
            }
            tokio::time::sleep(RETRY).await;
        };
        tokio::select! {
            () = serving => {}
            () = shutdown.cancelled() => return Ok(()),
        }
    }
}
