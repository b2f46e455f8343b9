//! Releases the fenced pods of a node whose Lease has not changed for so long that they have stopped.
//!
//! The release is one write to that Lease, on the condition that it is still unchanged. So of a release and a late
//! renewal only one succeeds, and a later renewal learns of the release. The rest follows from the stored list, also under
//! a new leader. The kubelet's module `fence` is the node's side.

mod release;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use litek8s_podspec::is_terminal;
use litek8s_protocol::fence::{
    self, ANNOTATION_CURRENT, ANNOTATION_RELEASED, ANNOTATION_RENEWAL, LEASE_NAMESPACE,
};
use litek8s_store::{GroupResource, Object, ObjectKey, Revision};
use litek8s_workloads::Change;
use serde_json::{Value, from_value};
use tokio::time::Instant;

use super::controller::{Context, Controller, Work};
use super::work_queue::WorkQueue;
use crate::events::EventWriter;
use release::Writer;

/// The taints that keep a replacement from being scheduled to the silent node itself.
const SILENT: [&str; 2] = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"];

/// Its keys are those of the nodes' Leases.
pub(super) struct Fencing {
    delay: Duration,
    leases: GroupResource,
    nodes: GroupResource,
    silences: Silences,
    events: Arc<EventWriter>,
}

impl Fencing {
    /// Releases pods `delay` after their node's last renewal.
    pub(super) fn new(delay: Duration) -> Self {
        let (leases, nodes) =
            (GroupResource::new("coordination.k8s.io", "leases"), GroupResource::new("", "nodes"));
        Self { delay, leases, nodes, silences: Silences::default(), events: Arc::default() }
    }
}

impl Controller for Fencing {
    fn name(&self) -> &'static str {
        "fencing"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        self.silences = Silences::default();
        queue.extend(cx.view.list(&self.leases, Some(LEASE_NAMESPACE)).map(|lease| lease.key.clone()));
    }

    fn on_change(&mut self, _: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let (object, key) = (&change.event.object, &change.event.object.key);
        let is_lease =
            key.resource == self.leases && *key.namespace == *LEASE_NAMESPACE && has_renewal(object);
        if is_lease || (key.resource == self.nodes && self.silences.0.contains_key(&key.name)) {
            queue.add(ObjectKey::new(self.leases.clone(), LEASE_NAMESPACE, &key.name));
        }
    }

    fn on_stall(&mut self, stall: Duration) {
        self.silences.discount(stall);
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let Some(stored) = cx.view.get(key).filter(|lease| has_renewal(lease)) else {
            self.silences.0.remove(&key.name);
            return Work::default();
        };
        let left = self.delay.saturating_sub(self.silences.observe(&key.name, stored.revision));
        let (lease, pods) = (value(stored), cx.api.authorizer.node_index.pods(cx.view, &key.name));
        let listed = lease["metadata"]["annotations"][ANNOTATION_RELEASED].as_str().unwrap_or_default();
        let (released, others): (Vec<_>, Vec<_>) =
            pods.into_iter().cloned().partition(|pod| fence::released(listed).any(|uid| uid == pod.meta.uid));
        let node = cx.view.get(&ObjectKey::new(self.nodes.clone(), "", &key.name));
        let silent_node = || node.map(|node| value(node)).filter(is_silent);
        let writer = || Writer::new(cx, self.events.clone());

        // Finalizers can keep a deleted pod for any time.
        if released.iter().any(|pod| value(pod)["metadata"]["deletionGracePeriodSeconds"] != 0) {
            let work = Work::writing(writer().finish(silent_node(), released, others));
            return Work { requeue_at: cx.now.checked_add(self.delay).ok(), ..work };
        }
        if !left.is_zero() {
            return Work { writes: None, requeue_at: cx.now.checked_add(left).ok() };
        }
        // After a step back to a version without fences, the pods' conditions are outdated.
        let is_current = lease["metadata"]["annotations"][ANNOTATION_CURRENT] == lease["spec"]["renewTime"];
        let mut expired = others.iter().filter(|pod| is_fenced(pod)).peekable();
        if !is_current || silent_node().is_none() || expired.peek().is_none() {
            return Work::default();
        }
        let uids = expired.chain(&released).map(|pod| pod.meta.uid.clone()).collect();
        Work::writing(writer().commit(lease, uids))
    }
}

/// Since when this leader has seen each node's Lease unchanged, on a clock that nobody can set.
#[derive(Default)]
struct Silences(BTreeMap<Arc<str>, (Revision, Instant)>);

impl Silences {
    /// How long the Lease of `node` has had this revision, at least.
    fn observe(&mut self, node: &Arc<str>, revision: Revision) -> Duration {
        let known = self.0.get(node).filter(|(known, _)| *known == revision);
        let since = known.map_or_else(Instant::now, |(_, since)| *since);
        self.0.insert(node.clone(), (revision, since));
        since.elapsed()
    }

    fn discount(&mut self, stall: Duration) {
        for (_, since) in self.0.values_mut() {
            *since += stall.min(since.elapsed());
        }
    }
}

fn value(object: &Object) -> Value {
    serde_json::from_slice(&object.json).unwrap_or_default()
}

/// Spares decoding the Leases of nodes that have never had a fenced pod.
fn has_renewal(lease: &Object) -> bool {
    str::from_utf8(&lease.json).is_ok_and(|text| text.contains(ANNOTATION_RENEWAL))
}

fn is_silent(node: &Value) -> bool {
    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    taints.any(|taint| SILENT.iter().any(|key| taint["key"] == *key))
}

/// A pod that has ended needs no release, unless its deletion waits for its node.
fn is_fenced(object: &Object) -> bool {
    let mut stored = value(object);
    let phase = stored["status"]["phase"].as_str().map(str::to_owned);
    let conditions = from_value(stored["status"]["conditions"].take()).ok();
    let pod = Pod {
        metadata: from_value(stored["metadata"].take()).unwrap_or_default(),
        spec: None,
        status: Some(PodStatus { phase, conditions, ..PodStatus::default() }),
    };
    fence::is_in_force(&pod) && (!is_terminal(&pod) || object.meta.is_terminating())
}

#[cfg(test)]
mod tests;
