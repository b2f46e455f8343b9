//! Writes a decision to the API: first the new VipRoutes, then deletions, then statuses and Events. A failed write does
//! not stop the others, but while a new route of a gateway could not be created, none of that gateway's old routes is
//! deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use litek8s_client::Recorder;
use litek8s_crds::{VipGateway, VipRoute, names};
use serde_json::json;

use super::decision::{Action, Decision};
use super::inputs::{Inputs, Objects};
use super::status;
use crate::runtime::brief;

/// How many requests are in flight at once.
const CONCURRENCY: usize = 16;

/// Writes decisions; `manager` is the field manager of its writes.
pub(crate) struct Executor {
    client: Client,
    recorder: Recorder,
    pub(crate) manager: String,
}

impl Executor {
    pub(crate) fn new(client: Client, recorder: Recorder, manager: String) -> Self {
        Self { client, recorder, manager }
    }

    /// Carries out the whole decision and returns how many writes failed.
    pub(super) async fn execute(
        &self,
        decision: &Decision,
        inputs: &Inputs,
        objects: &Objects,
        now: Timestamp,
    ) -> usize {
        let (made, deleted): (Vec<&Action>, Vec<&Action>) =
            decision.actions.iter().partition(|action| matches!(action, Action::Create(_)));
        let missing = self.all(made).await;
        let deleted = replaced(deleted, &missing, &objects.routes);
        let mut failed = missing.len() + self.all(deleted).await.len();
        failed += self.statuses(decision, inputs, objects, now).await;
        for note in &decision.notes {
            note.record(&self.recorder);
        }
        failed
    }

    /// Carries out these actions and returns those that failed.
    async fn all<'a>(&'a self, actions: Vec<&'a Action>) -> Vec<&'a Action> {
        // Boxed, so that the compiler sees the whole as `Send`.
        let writes: Vec<BoxFuture<'a, (&'a Action, bool)>> = actions
            .into_iter()
            .map(|action| self.act(action).map(move |done| (action, done)).boxed())
            .collect();
        let done: Vec<(&Action, bool)> = stream::iter(writes).buffer_unordered(CONCURRENCY).collect().await;
        done.into_iter().filter(|(_, done)| !done).map(|(action, _)| action).collect()
    }

    async fn act(&self, action: &Action) -> bool {
        let api: Api<VipRoute> = Api::all(self.client.clone());
        let result = match action {
            Action::Create(route) => {
                let parameters =
                    PostParams { field_manager: Some(self.manager.clone()), ..PostParams::default() };
                match api.create(&parameters, route).await {
                    // The route exists already: the cache was behind.
                    Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
                    other => other.map(drop),
                }
            }
            Action::Delete { name, uid, .. } => {
                let this = Preconditions { uid: Some(uid.clone()), ..Preconditions::default() };
                match api.delete(name, &DeleteParams::default().preconditions(this)).await {
                    Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
                    other => other.map(drop),
                }
            }
        };
        match &result {
            Ok(()) => tracing::info!("{action}"),
            Err(error) => {
                tracing::warn!(
                    error = brief(error),
                    retry = true,
                    "failed to apply a change, retrying: {action}"
                )
            }
        }
        result.is_ok()
    }

    async fn statuses(
        &self,
        decision: &Decision,
        inputs: &Inputs,
        objects: &Objects,
        now: Timestamp,
    ) -> usize {
        let mut failed = 0;
        for report in &decision.reports {
            let Some(gateway) = objects.gateways.iter().find(|found| found.name_any() == report.name) else {
                continue;
            };
            let before = gateway.status.clone().unwrap_or_default();
            let enforced = inputs.enforced(&report.name);
            let wanted = status::gateway(report, enforced.as_ref(), &before, now);
            if wanted == before {
                continue;
            }
            let object = json!({
                "apiVersion": format!("{}/v1", names::GROUP), "kind": "VipGateway",
                "metadata": {"name": report.name, "resourceVersion": gateway.resource_version()},
                "status": wanted,
            });
            let api: Api<VipGateway> = Api::all(self.client.clone());
            let parameters = PatchParams::apply(&self.manager).force();
            match api.patch_status(&report.name, &parameters, &Patch::Apply(&object)).await {
                Ok(_) => {}
                // The VipGateway was deleted or has changed; the watch will report it.
                Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => {}
                Err(error) => {
                    tracing::warn!(
                        error = brief(&error),
                        retry = true,
                        "failed to write the status of VipGateway {}, retrying",
                        report.name
                    );
                    failed += 1;
                }
            }
        }
        failed
    }
}

/// Leaves out the deletions of routes whose gateway lacks a new route that could not be created: traffic keeps its old
/// route.
fn replaced<'a>(
    mut deleted: Vec<&'a Action>,
    missing: &[&Action],
    routes: &[Arc<VipRoute>],
) -> Vec<&'a Action> {
    let gateway = |action: &&Action| match action {
        Action::Create(route) => Some(route.spec.gateway.clone()),
        Action::Delete { .. } => None,
    };
    let incomplete: BTreeSet<String> = missing.iter().filter_map(gateway).collect();
    let theirs = routes.iter().filter(|route| incomplete.contains(&route.spec.gateway));
    let kept: BTreeSet<String> = theirs.map(|route| route.name_any()).collect();
    deleted.retain(|action| matches!(action, Action::Delete { name, .. } if !kept.contains(name)));
    deleted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(name: &str, gateway: &str) -> VipRoute {
        serde_json::from_value(json!({
            "apiVersion": "netwrangler.dev/v1", "kind": "VipRoute", "metadata": {"name": name},
            "spec": {"gateway": gateway, "pod": {"namespace": "edge", "name": name}, "podIP": "10.42.1.5",
                "node": "n1", "destinationCIDR": "172.30.0.0/16", "routeTable": 200, "routingPriority": 100},
        }))
        .unwrap()
    }

    #[test]
    fn a_route_that_cannot_be_made_keeps_those_of_its_gateway_only() {
        let routes = [Arc::new(route("old-a", "a")), Arc::new(route("old-b", "b"))];
        let delete =
            |name: &str| Action::Delete { name: name.into(), uid: String::new(), why: String::new() };
        let (of_a, of_b) = (delete("old-a"), delete("old-b"));
        let new = Action::Create(Box::new(route("new-a", "a")));
        assert_eq!(replaced(vec![&of_a, &of_b], &[&new], &routes), [&of_b]);
        assert_eq!(replaced(vec![&of_a, &of_b], &[], &routes), [&of_a, &of_b]);
    }
}
