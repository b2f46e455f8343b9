//! The labels and taints of the agent's flags. They are applied once for each start, so `kubectl label` is not undone.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::core::v1::{Node, Taint};
use kube::api::Patch;
use kube::core::Request;
use serde_json::json;

use super::{NODES, patch_params};

#[derive(Debug, Default)]
pub(super) struct Declared {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) taints: Vec<Taint>,
    is_pending: AtomicBool,
}

impl Declared {
    pub(super) fn new(labels: BTreeMap<String, String>, taints: Vec<Taint>) -> Self {
        Self { is_pending: AtomicBool::new(!labels.is_empty() || !taints.is_empty()), labels, taints }
    }

    /// Sets the labels. A node may not change its own taints, so a missing one is only reported.
    pub(super) async fn apply_once(&self, kube: &kube::Client, name: &str) -> anyhow::Result<()> {
        if !self.is_pending.load(Ordering::Relaxed) {
            return Ok(());
        }
        let patch = Patch::Merge(json!({"metadata": {"labels": self.labels}}));
        let node: Node = kube.request(Request::new(NODES).patch(name, &patch_params(), &patch)?).await?;
        self.is_pending.store(false, Ordering::Relaxed);
        let present: Vec<String> =
            node.spec.and_then(|spec| spec.taints).iter().flatten().map(text).collect();
        for taint in self.taints.iter().map(text).filter(|taint| !present.contains(taint)) {
            tracing::warn!(
                "failed to apply --node-taint to an existing Node: run `kubectl taint --overwrite node \
                 {name} {taint}`"
            );
        }
        Ok(())
    }
}

fn text(taint: &Taint) -> String {
    format!("{}={}:{}", taint.key, taint.value.as_deref().unwrap_or_default(), taint.effect)
}
