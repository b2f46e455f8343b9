//! Keeps the report of the ports on the Node. It says only what the proxy has put into the kernel.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::core::Request;
use litek8s_client::{Backoff, Client, FIELD_MANAGER};
use litek8s_crds::names::ANNOTATION_SERVICE_PORTS;
use serde_json::json;
use tokio::sync::watch;

use super::decide::Decision;
use crate::inputs::HostPorts;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
const TIMEOUT: Duration = Duration::from_secs(10);

/// Reports each decision once it is applied. A node that offers `load_balancers` says so even with an empty report.
pub(super) async fn run(
    client: &Client,
    load_balancers: bool,
    mut decided: watch::Receiver<Option<Decision>>,
    mut applied: watch::Receiver<Option<Arc<HostPorts>>>,
) {
    let (mut node, mut backoff) = (client.node(), BACKOFF);
    loop {
        let (decision, ports) = (decided.borrow_and_update().clone(), applied.borrow_and_update().clone());
        let observed = node.borrow_and_update().clone();
        if let Some(decision) = decision.filter(|decision| ports.as_ref() == Some(&decision.ports))
            && let Some(observed) = observed
        {
            let reports = decision.reports();
            let text = (load_balancers || !reports.0.is_empty()).then(|| reports.to_annotation());
            if !write(client, &observed, text.as_ref(), &mut backoff).await {
                continue;
            }
        }
        tokio::select! {
            Ok(()) = decided.changed() => {}
            Ok(()) = applied.changed() => {}
            Ok(()) = node.changed() => {}
            else => return,
        }
    }
}

/// Removes the report of an earlier run, for a node whose proxy is switched off.
pub(crate) async fn withdraw(client: &Client) {
    let (mut node, mut backoff) = (client.node(), BACKOFF);
    loop {
        let observed = node.wait_for(Option::is_some).await.ok().and_then(|node| node.clone());
        let Some(observed) = observed else { return };
        if write(client, &observed, None, &mut backoff).await {
            return;
        }
    }
}

/// Sets or removes the annotation unless `node` has it so. After a failure it waits, and returns false.
async fn write(client: &Client, node: &Node, text: Option<&String>, backoff: &mut Backoff) -> bool {
    if node.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION_SERVICE_PORTS)) == text {
        return true;
    }
    let patched = async {
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_SERVICE_PORTS: text}}}));
        let request = Request::new("/api/v1/nodes").patch_metadata(client.node_name(), &params, &patch)?;
        tokio::time::timeout(TIMEOUT, client.kube().request_text(request)).await??;
        anyhow::Ok(())
    };
    match patched.await {
        Ok(()) => {
            backoff.reset();
            true
        }
        Err(error) => {
            tracing::warn!(%error, "failed to report the Services' ports on the Node, retrying");
            tokio::time::sleep(backoff.next_delay()).await;
            false
        }
    }
}
