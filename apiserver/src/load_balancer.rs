//! The controller of LoadBalancer ports, on the leader. It marks the Services that the nodes are to serve with a
//! condition, and turns the nodes' reports into the Services' status. The nodes open the ports; they may write no
//! Service.

mod decide;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use litek8s_crds::{VipConfig, names};
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, Object, ObjectKey, View};
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::api::registry::Served;
use crate::endpoints::internal::{Internal, controller_user};
use crate::events::{EventWriter, NewEvent};
use crate::response::Failure;
use decide::{Decision, Facts, NodeFact};

/// The controller's ServiceAccount, as in kube-controller-manager.
const ACCOUNT: &str = "service-controller";
const FIELD_MANAGER: &str = "litek8s-load-balancer";
/// The least time between two passes, in which changes gather.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The delay after a refused write.
const RETRY: Duration = Duration::from_secs(5);

/// Keeps the status of Services up to date until `over`. Every write is bound to `term`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    let Some(services) = api.registry.get("", "v1", "services") else { return };
    let user = controller_user(ACCOUNT);
    let mut changes = [services.key.clone(), nodes(), slices(), vip_configs()]
        .map(|resource| api.replica.changes(&resource));
    let mut controller = Controller {
        client: Internal { api: &api, user: &user, manager: FIELD_MANAGER, term },
        served: services,
        events: EventWriter::default(),
        nodes: Cache(BTreeMap::new()),
        services: Cache(BTreeMap::new()),
    };
    let passes = async {
        loop {
            let failed = controller.pass().await;
            tokio::time::sleep(if failed { RETRY } else { DEBOUNCE }).await;
            if failed {
                continue;
            }
            // Endpoints change often, and matter only to Services that are served by the nodes of their pods.
            let local = controller.services.values().any(|(_, service)| decide::is_local(service));
            let [services, nodes, slices, configs] = &mut changes;
            tokio::select! {
                Ok(()) = services.changed() => {}
                Ok(()) = nodes.changed() => {}
                Ok(()) = slices.changed(), if local => {}
                Ok(()) = configs.changed() => {}
                else => return,
            }
        }
    };
    over.run_until_cancelled(passes).await;
}

struct Controller<'a> {
    client: Internal<'a>,
    served: Arc<Served>,
    events: EventWriter,
    nodes: Cache<NodeFact>,
    services: Cache<Box<Service>>,
}

impl Controller<'_> {
    /// Examines every Service that has ports on the nodes. Returns whether a write was refused.
    async fn pass(&mut self) -> bool {
        let view = self.client.api.replica.view();
        self.nodes.refresh(view.list(&nodes(), None), |node| NodeFact::of(&parse::<Node>(node)?));
        self.services.refresh(view.list(&self.served.key, None), |service| {
            parse::<Box<Service>>(service).filter(|service| decide::is_concerned(service))
        });
        let config = view.get(&ObjectKey::new(vip_configs(), "", names::CONFIG_NAME));
        let config = config.and_then(|config| parse::<VipConfig>(config));
        let nodes: Vec<&NodeFact> = self.nodes.values().map(|(_, node)| node).collect();
        let mut failed = false;
        for (object, service) in self.services.values() {
            let facts = Facts {
                nodes: &nodes,
                vips_are_default: config.as_ref().map(|config| config.spec.default_load_balancer),
                endpoint_nodes: decide::is_local(service).then(|| endpoint_nodes(&view, &object.key)),
                now: self.client.api.clock.now(),
            };
            let Some(decision) = decide::decide(service, &facts) else { continue };
            match self.write(object, decision).await {
                // After a conflict or a deletion, that change begins the next pass.
                Err(status) if !matches!(status.code, 404 | 409) => {
                    let (namespace, name) = (&*object.key.namespace, &*object.key.name);
                    tracing::warn!(namespace, name, error = status.message, "failed to write Service status");
                    failed = true;
                }
                Ok(()) | Err(_) => {}
            }
        }
        failed
    }

    async fn write(&self, object: &Object, decision: Decision) -> Result<(), Failure> {
        let mut service = self.served.value(object)?;
        service["status"] = serde_json::to_value(decision.status).map_err(Status::internal)?;
        self.client.update(&self.served, "status", service).await?;
        for message in &decision.conflicts {
            let event = NewEvent {
                component: ACCOUNT,
                api_version: "v1",
                kind: "Service",
                type_: "Warning",
                reason: decide::PORT_CONFLICT,
                message,
            };
            self.events.record(&self.client, object, event).await;
        }
        Ok(())
    }
}

/// What is needed of the objects of one resource, computed once per revision.
struct Cache<T>(BTreeMap<ObjectKey, (Arc<Object>, Option<T>)>);

impl<T> Cache<T> {
    fn refresh<'a>(
        &mut self,
        objects: impl Iterator<Item = &'a Arc<Object>>,
        read: impl Fn(&Object) -> Option<T>,
    ) {
        let mut before = std::mem::take(&mut self.0);
        let entries = objects.map(|object| {
            let known = before.remove(&object.key).filter(|(known, _)| known.revision == object.revision);
            (object.key.clone(), known.unwrap_or_else(|| (object.clone(), read(object))))
        });
        self.0 = entries.collect();
    }

    fn values(&self) -> impl Iterator<Item = (&Arc<Object>, &T)> {
        self.0.values().filter_map(|(object, value)| Some((object, value.as_ref()?)))
    }
}

/// The nodes with a ready endpoint of a Service.
fn endpoint_nodes(view: &View, service: &ObjectKey) -> BTreeSet<String> {
    let slices = view.list(&slices(), Some(&service.namespace)).filter(|slice| {
        slice.meta.labels.get("kubernetes.io/service-name").is_some_and(|name| **name == *service.name)
    });
    slices
        .filter_map(|slice| parse::<EndpointSlice>(slice)?.endpoints)
        .flatten()
        .filter(|endpoint| {
            endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false)
        })
        .filter_map(|endpoint| endpoint.node_name)
        .collect()
}

fn parse<T: DeserializeOwned>(object: &Object) -> Option<T> {
    serde_json::from_slice(&object.json).ok()
}

fn nodes() -> GroupResource {
    GroupResource::new("", "nodes")
}

fn slices() -> GroupResource {
    GroupResource::new("discovery.k8s.io", "endpointslices")
}

fn vip_configs() -> GroupResource {
    GroupResource::new(names::GROUP, "vipconfigs")
}
