//! The HorizontalPodAutoscaler controller, for CPU and memory. It runs on the leader.
//!
//! Usage changes without a write to the store, so this controller polls, unlike those of `reconcile`: each autoscaler is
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

use futures::{FutureExt, StreamExt};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec};
use litek8s_store::{GroupResource, Object, Revision};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use history::History;
use sync::Controller;

const GROUP: &str = "autoscaling";
const RESOURCE: &str = "horizontalpodautoscalers";
/// How many autoscalers are synced at a time.
const MAX_CONCURRENT: usize = 16;

/// What is kept of an autoscaler between two syncs.
struct Synced {
    /// The revision at which `spec` was last compared.
    revision: Revision,
    spec: HorizontalPodAutoscalerSpec,
    next: Instant,
    history: History,
}

impl Synced {
    fn is_due(&self, object: &Object) -> bool {
        self.next <= Instant::now()
            || (self.revision != object.revision && parse(object).is_none_or(|now| now.spec != self.spec))
    }
}

/// Runs the controller until `over`. Every write is bound to `term`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    over.run_until_cancelled(sync_when_due(Controller::new(api.clone(), term), &api)).await;
}

async fn sync_when_due(controller: Controller, api: &Api) {
    let resource = GroupResource::new(GROUP, RESOURCE);
    let mut changes = api.replica.changes(&resource);
    // By UID.
    let mut synced: BTreeMap<String, Synced> = BTreeMap::new();
    loop {
        changes.borrow_and_update();
        let mut before = std::mem::take(&mut synced);
        let mut due = Vec::new();
        for object in api.replica.view().list(&resource, None) {
            match before.remove(&object.meta.uid) {
                Some(last) if !last.is_due(object) => {
                    synced.insert(object.meta.uid.clone(), Synced { revision: object.revision, ..last });
                }
                last => {
                    let history = last.map(|last| last.history).unwrap_or_default();
                    due.extend(
                        parse(object)
                            .map(|parsed| sync_one(&controller, api, object.clone(), parsed, history)),
                    );
                }
            }
        }
        before.keys().for_each(|deleted| controller.forget(deleted));
        let syncs = futures::stream::iter(due).buffer_unordered(MAX_CONCURRENT);
        synced.extend(syncs.collect::<Vec<_>>().boxed().await);

        let next = synced.values().map(|last| last.next).min();
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }
}

async fn sync_one(
    controller: &Controller,
    api: &Api,
    object: Arc<Object>,
    autoscaler: HorizontalPodAutoscaler,
    mut history: History,
) -> (String, Synced) {
    let spec = autoscaler.spec.clone();
    controller.sync(&object, autoscaler, &mut history).await;
    let next = Instant::now() + api.controllers.horizontal_pod_autoscaler_sync_period;
    (object.meta.uid.clone(), Synced { revision: object.revision, spec, next, history })
}

fn parse(object: &Object) -> Option<HorizontalPodAutoscaler> {
    serde_json::from_slice(&object.json)
        .inspect_err(
            |error| tracing::warn!(key = %object.key, %error, "failed to read an autoscaler, skipping it"),
        )
        .ok()
}
