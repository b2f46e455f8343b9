//! Writes a target's reports to its Lease: at once when one changes, and not at all while they stay the same.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::OptionFuture;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use litek8s_client::{Backoff, Client, FIELD_MANAGER};
use litek8s_protocol::fence::LEASE_NAMESPACE;
use litek8s_protocol::local_path::standby::node::{REPORTS, Report};
use serde_json::json;
use tokio::time::{sleep, sleep_until, timeout};

use crate::host::Host;
use crate::objects::REQUEST_TIMEOUT;

/// How long the first report waits for a disk.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));

/// Keeps the reports in the node's Lease. Never returns.
pub(super) async fn publish(host: &Host) {
    let mut kept = host.standbys.kept.subscribe();
    let loaded = async { drop(kept.wait_for(|all| all.values().all(|it| it.is_loaded)).await) };
    timeout(LOAD_TIMEOUT, loaded).await.ok();
    // Each session writes them anew, because the server may have been restored.
    host.client.each_session(|_| keep_written(host)).await;
}

async fn keep_written(host: &Host) {
    let (mut kept, mut node) = (host.standbys.kept.subscribe(), host.client.node());
    let (mut backoff, mut written, mut is_failing) = (BACKOFF, None, false);
    loop {
        // A new Node has a new Lease.
        let uid = node.borrow_and_update().as_ref().and_then(|node| node.uid());
        let (reports, valid_until) = host.standbys.reports();
        let current = (uid, reports);
        if current.0.is_some() && written.as_ref() != Some(&current) {
            if let Err(error) = write(&host.client, &current.1).await {
                if !current.1.is_empty() && !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%error, retry = true, "failed to report the node's standbys, retrying");
                }
                // It may have been stored all the same.
                written = None;
                sleep(backoff.next_delay()).await;
                continue;
            }
            (backoff, is_failing) = (BACKOFF, false);
        }
        written = Some(current);
        tokio::select! {
            _ = kept.changed() => {}
            _ = node.changed() => {}
            Some(()) = OptionFuture::from(valid_until.map(|time| sleep_until(time.into()))) => {}
        }
    }
}

async fn write(client: &Client, reports: &BTreeMap<String, Report>) -> anyhow::Result<()> {
    let text = (!reports.is_empty()).then(|| json!(reports).to_string());
    let patch = Patch::Merge(json!({"metadata": {"annotations": {REPORTS: text}}}));
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    let leases = Api::<Lease>::namespaced(client.kube(), LEASE_NAMESPACE);
    timeout(REQUEST_TIMEOUT, leases.patch(client.node_name(), &params, &patch)).await??;
    Ok(())
}
