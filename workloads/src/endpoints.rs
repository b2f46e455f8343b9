//! The Endpoints controller, for clients that do not use EndpointSlices yet. As in kube-controller-manager, an object
//! holds at most a thousand addresses, of the Service's first address family.

mod subset;
mod truncate;

use std::collections::BTreeSet;
use std::sync::Arc;

use litek8s_machinery::object::metadata;
use litek8s_store::{Object, ObjectKey};
use serde_json::{Value, json};

pub(crate) use subset::{Entry, MOST_ENTRIES, repack};

use crate::action::{Action, Decision};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::read;
use crate::service::{Backend, Family, Service, TRIGGER_TIME};

/// The label that marks the controller of an Endpoints object, and its value for this one.
const MANAGED_BY: (&str, &str) = ("endpoints.kubernetes.io/managed-by", "endpoint-controller");
/// The annotation of Endpoints that do not list all addresses.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";

/// The Service of this controller's Endpoints, which may have been deleted while no leader was running. Endpoints that
/// appear later are left alone, since a restore creates them before their Service.
pub(crate) fn leftover_key(kind: Kind, object: &Object) -> Option<ObjectKey> {
    let is_ours = || object.meta.labels.get(MANAGED_BY.0).is_some_and(|by| by == MANAGED_BY.1);
    let is_concerned = kind == Kind::Endpoints && is_ours();
    is_concerned.then(|| Kind::Service.shared_key(&object.key.namespace, &object.key.name))
}

/// The writes for the Endpoints of a Service. They are deleted with the Service.
pub(crate) fn decide(facts: &Facts<'_>, key: &ObjectKey, object: Option<&Arc<Object>>) -> Decision {
    let stored = facts.view.get(&Kind::Endpoints.key(&key.namespace, &key.name));
    let Some(object) = object else {
        let gone = stored.filter(|endpoints| !endpoints.meta.is_terminating());
        return gone
            .map(|endpoints| Action::delete(Kind::Endpoints, endpoints))
            .into_iter()
            .collect::<Vec<_>>()
            .into();
    };
    let Some(service) = Service::read(object) else { return Decision::nothing() };
    let pods = service.pods(facts);
    let mut entries = pods.iter().flat_map(|pod| entries(&service, pod));
    let mut subsets = repack(entries.by_ref().take(MOST_ENTRIES));
    let truncated = truncate::truncate(&mut subsets) || entries.next().is_some();
    let subsets = Value::Array(subsets);
    let mut labels = service.labels();
    labels.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    let before = stored.and_then(|object| read::value(object));
    let is_new = before.is_none();
    let mut value =
        before.unwrap_or_else(|| json!({"metadata": {"name": &*key.name, "namespace": &*key.namespace}}));
    let mut annotations = read::texts(&value["metadata"]["annotations"]);
    let said = annotations.get(OVER_CAPACITY).map(String::as_str);
    let wanted = truncated.then_some("truncated");
    let labelled = stored.is_some_and(|object| object.meta.labels == labels);
    if labelled && said == wanted && read::same(&value["subsets"], &subsets) {
        return Decision::nothing();
    }
    let trigger = if is_new { Some(service.created()) } else { trigger(&service, &pods, &value) };
    for (name, text) in [(OVER_CAPACITY, wanted.map(str::to_owned)), (TRIGGER_TIME, trigger)] {
        match text {
            Some(text) => annotations.insert(name.to_owned(), text),
            None => annotations.remove(name),
        };
    }
    metadata::set(&mut value, "annotations", (!annotations.is_empty()).then(|| json!(annotations)));
    metadata::set(&mut value, "labels", Some(json!(labels)));
    value["subsets"] = subsets;
    match stored {
        Some(_) => vec![Action::update(Kind::Endpoints, value)].into(),
        None if object.meta.is_terminating() => Decision::nothing(),
        None => vec![Action::create(Kind::Endpoints, value)].into(),
    }
}

/// The entries of a pod: its address at each port of the Service.
fn entries(service: &Service<'_>, pod: &Backend<'_>) -> Vec<Entry> {
    let unready = service.publishes_unready();
    if pod.object.meta.is_terminating() && !unready {
        return Vec::new();
    }
    let family = service.families().first().copied().unwrap_or(Family::V4);
    let Some(ip) = pod.addresses(family).into_iter().next() else { return Vec::new() };
    let mut address = json!({"ip": ip});
    address["targetRef"] = pod.reference();
    if !pod.node().is_empty() {
        address["nodeName"] = json!(pod.node());
    }
    if let Some(hostname) = pod.hostname(&service.object.key.name) {
        address["hostname"] = json!(hostname);
    }
    let ready = unready || pod.is_ready();
    if service.has_no_ports() {
        return vec![Entry { address, ready, port: None }];
    }
    let ports = service.ports(pod).into_iter();
    ports.map(|port| Entry { address: address.clone(), ready, port: Some(port) }).collect()
}

/// The time of the earliest pod change that `before` does not reflect yet.
fn trigger(service: &Service<'_>, pods: &[Backend<'_>], before: &Value) -> Option<String> {
    let mut told = BTreeSet::new();
    for subset in read::list(&before["subsets"]) {
        for (list, ready) in [("addresses", true), ("notReadyAddresses", false)] {
            let addresses = read::list(&subset[list]).iter();
            told.extend(addresses.map(|address| (read::text(&address["targetRef"]["uid"]), ready)));
        }
    }
    let is_new = |pod: &&Backend<'_>| {
        let ready = service.publishes_unready() || pod.is_ready();
        !pod.object.meta.is_terminating() && !told.contains(&(pod.object.meta.uid.as_str(), ready))
    };
    pods.iter().filter(is_new).filter_map(Backend::since).min().map(metadata::time)
}

#[cfg(test)]
mod tests;
