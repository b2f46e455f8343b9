//! The HorizontalPodAutoscaler controller, for CPU and memory. It runs on the leader.
//!
//! Usage changes without a write to the store, so this controller polls, unlike the others: each autoscaler is
//! synced once per period, and at once when its spec changes. [`sync`] gathers the facts and writes; [`decide`] is pure.

mod decide;
mod history;
mod limits;
mod replicas;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::SignedDuration;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec};
use litek8s_machinery::time::after;
use litek8s_store::{EventKind, GroupResource, Object, ObjectKey};
use litek8s_workloads::Change;
use tokio::sync::Mutex;

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::decoding;
use history::History;
use sync::Scaler;

const GROUP: &str = "autoscaling";
const RESOURCE: &str = "horizontalpodautoscalers";

pub(super) struct Autoscalers {
    resource: GroupResource,
    scaler: Arc<Scaler>,
    synced: BTreeMap<ObjectKey, Synced>,
}

/// What is kept of an autoscaler between two syncs.
struct Synced {
    uid: String,
    spec: HorizontalPodAutoscalerSpec,
    history: Arc<Mutex<History>>,
}

impl Autoscalers {
    pub(super) fn new(api: Arc<Api>, term: u64) -> Self {
        let scaler = Arc::new(Scaler::new(api, term));
        Self { resource: GroupResource::new(GROUP, RESOURCE), scaler, synced: BTreeMap::new() }
    }
}

impl Controller for Autoscalers {
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        queue.extend(cx.view.list(&self.resource, None).map(|object| object.key.clone()));
    }

    fn on_change(&mut self, _: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let object = &change.event.object;
        if object.key.resource != self.resource {
            return;
        }
        let last = self.synced.get(&object.key).filter(|_| change.event.kind == EventKind::Modified);
        if last.is_none_or(|last| parse(object).is_none_or(|now| now.spec != last.spec)) {
            queue.add(object.key.clone());
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let found = cx.view.get(key).and_then(|object| Some((object.clone(), parse(object)?)));
        let mut history = Arc::<Mutex<History>>::default();
        match self.synced.remove(key) {
            Some(last) if found.as_ref().is_some_and(|(object, _)| object.meta.uid == last.uid) => {
                history = last.history;
            }
            Some(deleted) => self.scaler.forget(&deleted.uid),
            None => {}
        }
        let Some((object, autoscaler)) = found else { return Work::default() };
        let (uid, spec) = (object.meta.uid.clone(), autoscaler.spec.clone());
        self.synced.insert(key.clone(), Synced { uid, spec, history: history.clone() });
        let scaler = self.scaler.clone();
        let work = Work::writing(async move {
            let mut history = history.lock().await;
            scaler.sync(&object, autoscaler, &mut history).await;
            Outcome::Done
        });
        let period = cx.api.controllers.horizontal_pod_autoscaler_sync_period;
        Work { requeue_at: Some(after(cx.now, period.try_into().unwrap_or(SignedDuration::MAX))), ..work }
    }
}

fn parse(object: &Object) -> Option<HorizontalPodAutoscaler> {
    decoding::stored(object)
        .inspect_err(
            |error| tracing::warn!(key = %object.key, %error, "failed to read an autoscaler, skipping it"),
        )
        .ok()
}
