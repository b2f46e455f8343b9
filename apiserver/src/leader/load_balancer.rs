//! The controller of LoadBalancer ports, on the leader. It marks the Services that the nodes are to serve with a
//! condition, and turns the nodes' reports into the Services' status. The nodes open the ports; they may write no
//! Service. It also has the allocated node ports recorded in Services that lack that record.

mod client_address;
mod decide;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use litek8s_crds::other_load_balancer::IngressWrites;
use litek8s_crds::{VipConfig, names, node_ports};
use litek8s_machinery::status::Status;
use litek8s_store::{EventKind, GroupResource, Object, ObjectKey};
use litek8s_workloads::Change;
use serde::de::DeserializeOwned;

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::decoding;
use crate::endpoints::internal::{Internal, controller_user};
use crate::events::{EventWriter, NewEvent};
use client_address::MissingTunnels;
use decide::{Decision, Facts, NodeFact};

/// The controller's ServiceAccount, as in kube-controller-manager.
const ACCOUNT: &str = "service-controller";
const FIELD_MANAGER: &str = "litek8s-load-balancer";
/// The label that names an EndpointSlice's Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Keeps the status of Services up to date.
pub(super) struct LoadBalancers {
    events: Arc<EventWriter>,
    /// The nodes that report their ports.
    nodes: BTreeMap<Arc<str>, NodeFact>,
    tunnels: MissingTunnels,
    /// The Services that have ports on the nodes, or had.
    services: BTreeMap<ObjectKey, Box<Service>>,
    ingress_writes: Arc<Mutex<IngressWrites>>,
}

impl LoadBalancers {
    pub(super) fn new() -> Self {
        Self {
            events: Arc::default(),
            nodes: BTreeMap::new(),
            tunnels: MissingTunnels::default(),
            services: BTreeMap::new(),
            ingress_writes: Arc::default(),
        }
    }

    /// Returns whether the node's report has changed.
    fn set_node(&mut self, name: &Arc<str>, node: Option<&Object>) -> bool {
        let node = node.and_then(parse::<Node>);
        let fact = node.as_ref().and_then(NodeFact::of);
        let changed = self.nodes.remove(name) != fact;
        self.nodes.extend(fact.map(|fact| (name.clone(), fact)));
        self.tunnels.set_node(name, node.as_ref()) || changed
    }

    fn set_service(&mut self, key: &ObjectKey, service: Option<&Object>, queue: &mut WorkQueue) {
        self.services.remove(key);
        if let Some(service) = service
            .and_then(parse::<Box<Service>>)
            .filter(|it| decide::is_concerned(it) || client_address::is_concerned(it))
        {
            self.services.insert(key.clone(), service);
            queue.add(key.clone());
        }
    }
}

impl Controller for LoadBalancers {
    fn name(&self) -> &'static str {
        "load-balancer"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        (self.nodes, self.tunnels, self.services) = Default::default();
        for node in cx.view.list(&GroupResource::new("", "nodes"), None) {
            self.set_node(&node.key.name, Some(node));
        }
        for service in cx.view.list(&services(), None) {
            self.set_service(&service.key, Some(service), queue);
        }
    }

    fn on_change(&mut self, _: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let object = &*change.event.object;
        let (key, present) = (&object.key, (change.event.kind != EventKind::Deleted).then_some(object));
        match (&*key.resource.group, &*key.resource.resource) {
            ("", "services") => self.set_service(key, present, queue),
            ("", "nodes") if self.set_node(&key.name, present) => queue.extend(self.services.keys().cloned()),
            (names::GROUP, "vipconfigs") => queue.extend(self.services.keys().cloned()),
            // Endpoints matter only to Services that are served by the nodes of their pods.
            ("discovery.k8s.io", "endpointslices") => {
                let states = change.event.previous.as_deref().into_iter().chain([object]);
                let service_names = states.filter_map(|slice| slice.meta.labels.get(SERVICE_NAME));
                let keys = service_names.map(|name| ObjectKey::new(services(), &key.namespace, name));
                queue
                    .extend(keys.filter(|key| self.services.get(key).is_some_and(|it| decide::is_local(it))));
            }
            _ => {}
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let Some((object, service)) = cx.view.get(key).zip(self.services.get(key)) else {
            return Work::default();
        };
        let config = ObjectKey::new(GroupResource::new(names::GROUP, "vipconfigs"), "", names::CONFIG_NAME);
        let config = cx.view.get(&config).and_then(|config| parse::<VipConfig>(config));
        let nodes: Vec<&NodeFact> = self.nodes.values().collect();
        let mut earlier_writes = self.ingress_writes.lock().unwrap_or_else(PoisonError::into_inner);
        earlier_writes.expire(cx.now);
        if !decide::is_served(service) {
            earlier_writes.forget(service.metadata.uid.as_deref().unwrap_or_default());
        }
        let facts = Facts {
            nodes: &nodes,
            vips_are_default: config.map(|config| config.spec.default_load_balancer),
            endpoint_nodes: decide::is_local(service).then(|| endpoint_nodes(cx, key)),
            earlier_writes: &earlier_writes,
            now: cx.now,
        };
        let Some(decision) = self.tunnels.decide(service, decide::decide(service, &facts), cx.now) else {
            if node_ports::missing_annotation(service).is_none() {
                return Work::default();
            }
            let (api, term, object) = (cx.api.clone(), cx.term, object.clone());
            return Work::writing(async move { Outcome::of_update(rewrite(&api, term, &object).await) });
        };
        let (api, term, events, object) = (cx.api.clone(), cx.term, self.events.clone(), object.clone());
        let changed = decision.new_ingress(service).map(|ingress| (service.clone(), ingress));
        let (writes, now) = (self.ingress_writes.clone(), cx.now);
        Work::writing(async move {
            let result = write(&api, term, &events, &object, decision).await;
            if let (Ok(()), Some((service, ingress))) = (&result, changed) {
                writes.lock().unwrap_or_else(PoisonError::into_inner).record(&service, ingress, now);
            }
            Outcome::of_update(result)
        })
    }
}

async fn write(
    api: &Arc<Api>,
    term: u64,
    events: &EventWriter,
    object: &Object,
    decision: Decision,
) -> Result<(), Status> {
    let served = api.registry.get("", "v1", "services").ok_or_else(Status::unknown_resource)?;
    let user = controller_user(ACCOUNT);
    let client = Internal { api, user: &user, manager: FIELD_MANAGER, term };
    let mut service = served.value(object)?;
    service["status"] = serde_json::to_value(decision.status).map_err(Status::internal)?;
    client.update(&served, "status", service).await?;
    for (reason, message) in &decision.warnings {
        let event = NewEvent {
            component: ACCOUNT,
            api_version: "v1",
            kind: "Service",
            type_: "Warning",
            reason,
            message,
        };
        events.record(&client, object, event).await;
    }
    Ok(())
}

/// Writes a Service that 0.4.0 has stored as it is. Its strategy then records the allocated node ports.
async fn rewrite(api: &Arc<Api>, term: u64, object: &Object) -> Result<(), Status> {
    let served = api.registry.get("", "v1", "services").ok_or_else(Status::unknown_resource)?;
    let user = controller_user(ACCOUNT);
    let client = Internal { api, user: &user, manager: FIELD_MANAGER, term };
    client.update(&served, "", served.value(object)?).await?;
    Ok(())
}

/// The nodes with a ready endpoint of a Service.
fn endpoint_nodes(cx: &Context<'_>, service: &ObjectKey) -> BTreeSet<String> {
    let slices = cx.index.endpoint_slices(service).filter_map(|slice| cx.view.get(slice));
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
    decoding::stored(object).ok()
}

fn services() -> GroupResource {
    GroupResource::new("", "services")
}
