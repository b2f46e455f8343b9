//! Waits until no controller works, without taking the Lease.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client};

use super::{NAME, built_in, record};

/// A holder that has not renewed the Lease for this long is gone, whatever its release.
const EXPIRY: Duration = Duration::from_secs(15);
/// How long a holder gets to end.
const TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns once the Lease in `namespace` is missing, released or expired.
///
/// # Errors
/// When a controller keeps it, or the API servers run the controllers.
pub(crate) async fn await_vacant(client: &Client, namespace: &str) -> anyhow::Result<()> {
    // The chart's ServiceAccount may not read this one, unless it is its own. An error shows again below.
    let shared = Api::<Lease>::namespaced(client.clone(), built_in::NAMESPACE).get_opt(NAME).await;
    ensure!(
        !shared.ok().flatten().is_some_and(|lease| record::is_shared(&lease)),
        "the API servers of this cluster run the controllers: there is nothing to clean up"
    );
    let api = Api::<Lease>::namespaced(client.clone(), namespace);
    let started = Instant::now();
    let (mut version, mut changed) = (None, started);
    loop {
        let lease = api
            .get_opt(NAME)
            .await
            .with_context(|| format!("failed to read the Lease {namespace}/{NAME}"))?;
        let Some(lease) = lease else { return Ok(()) };
        let Some(holder) = record::holder(&lease) else { return Ok(()) };
        if lease.metadata.resource_version != version {
            ensure!(
                started.elapsed() < TIMEOUT,
                "{holder} holds the Lease {namespace}/{NAME}: stop the controllers first"
            );
            (version, changed) = (lease.metadata.resource_version.clone(), Instant::now());
        } else if changed.elapsed() > EXPIRY {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
