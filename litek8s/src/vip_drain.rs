//! `litek8s vip drain`: shows which VIPs leave a node, and sets the annotation that makes them leave.

use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{Patch, PatchParams};
use litek8s_crds::names::ANNOTATION_DRAIN;
use litek8s_daemon::errln;
use litek8s_doctor::inspect::{self, Drain};
use serde_json::json;

pub(crate) async fn run(options: Drain, undo: bool) -> anyhow::Result<()> {
    if !undo {
        inspect::drain(Drain { dry_run: true, ..options.clone() }).await?;
    }
    if options.dry_run {
        return Ok(());
    }
    let (node, client) = (options.node, inspect::client(&options.asking.client, None).await?);
    let patch =
        Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION_DRAIN: (!undo).then_some("true")}}}));
    let patched = Api::<Node>::all(client).patch_metadata(&node, &PatchParams::default(), &patch).await;
    patched.with_context(|| format!("failed to annotate Node {node}"))?;
    if undo {
        errln!("Node {node} may hold VIPs again");
    } else {
        errln!(
            "Node {node} is marked as drained. To give it VIPs again, run `litek8s vip drain {node} --undo`."
        );
    }
    Ok(())
}
