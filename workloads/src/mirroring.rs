//! Mirrors manually maintained Endpoints of Services without a selector into EndpointSlices, as
//! kube-controller-manager's endpointslicemirroring controller does, so that clients which only read slices see them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_machinery::object::metadata;
use litek8s_store::{Object, ObjectKey};
use serde_json::{Value, json};

use crate::action::{Action, Decision};
use crate::endpoint_slice::key;
use crate::endpoints::{Entry, MOST_ENTRIES, repack};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::read;
use crate::service::{self, Family, MANAGED_BY, NAME_LABEL, TRIGGER_TIME, has_selector};

/// The value of the label `endpointslice.kubernetes.io/managed-by` for these slices.
const CONTROLLER: &str = "endpointslicemirroring-controller.k8s.io";
/// The label that excludes Endpoints from mirroring.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// The annotation of Endpoints that are only used as a leader election lock.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
/// Annotations that are not copied to the slices.
const KEPT: [&str; 2] = [TRIGGER_TIME, "kubectl.kubernetes.io/last-applied-configuration"];
/// How many addresses of a subset are mirrored at most.
const MOST: usize = 1000;

/// The endpoints of one address family with the same ports.
type Groups = BTreeMap<(Family, String), (Vec<Value>, Vec<Value>)>;

/// The writes that the mirrored slices need.
pub(crate) fn decide(facts: &Facts<'_>, endpoints: &ObjectKey, object: Option<&Arc<Object>>) -> Decision {
    let place = (&*endpoints.namespace, &*endpoints.name);
    let stored = service::slices_of(facts, place, CONTROLLER);
    let service = facts.view.get(&Kind::Service.key(place.0, place.1)).and_then(|object| read::value(object));
    let by_hand = service.is_some_and(|service| !has_selector(&service));
    let value = object.filter(|_| by_hand).and_then(|object| Some((object, read::value(object)?)));
    let Some((object, value)) = value.filter(|(_, value)| is_mirrored(value)) else {
        return deleted(&stored).into();
    };
    let mut groups = groups(&value);
    let (labels, annotations) = described(object, &value);
    let mut update = Vec::new();
    let mut spare = Vec::new();
    for slice in stored {
        let Some(mut mirror) = read::value(slice) else { continue };
        let family = [Family::V4, Family::V6].into_iter().find(|f| mirror["addressType"] == f.name());
        let ports = key(read::list(&mirror["ports"]));
        let Some((_, endpoints)) = family.and_then(|family| groups.remove(&(family, ports))) else {
            spare.push(slice);
            continue;
        };
        let endpoints = Value::Array(endpoints);
        let same = mirror["endpoints"] == endpoints
            && slice.meta.labels == labels
            && read::texts(&mirror["metadata"]["annotations"]) == annotations
            && slice.meta.controller().is_some_and(|owner| owner.uid == object.meta.uid);
        if !same {
            mirror["endpoints"] = endpoints;
            describe(&mut mirror, object, &labels, &annotations);
            update.push(Action::update(Kind::EndpointSlice, mirror));
        }
    }
    let mut actions = Vec::new();
    if !object.meta.is_terminating() {
        for ((family, _), (ports, endpoints)) in groups {
            let mut mirror = json!({
                "metadata": {"generateName": format!("{}-", place.1), "namespace": place.0},
                "addressType": family.name(), "ports": ports, "endpoints": endpoints,
            });
            describe(&mut mirror, object, &labels, &annotations);
            actions.push(Action::create(Kind::EndpointSlice, mirror));
        }
    }
    actions.extend(update);
    actions.extend(deleted(&spare));
    actions.into()
}

fn is_mirrored(endpoints: &Value) -> bool {
    let meta = &endpoints["metadata"];
    meta["labels"][SKIP] != "true" && meta["annotations"][LEADER].is_null()
}

fn deleted(slices: &[&Arc<Object>]) -> Vec<Action> {
    slices.iter().map(|slice| Action::delete(Kind::EndpointSlice, slice)).collect()
}

/// The labels and annotations that the slices take over from the Endpoints.
fn described(object: &Object, value: &Value) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
    let mut labels = object.meta.labels.clone();
    labels.insert(NAME_LABEL.to_owned(), object.key.name.to_string());
    labels.insert(MANAGED_BY.to_owned(), CONTROLLER.to_owned());
    let mut annotations = read::texts(&value["metadata"]["annotations"]);
    annotations.retain(|name, _| !KEPT.contains(&name.as_str()));
    (labels, annotations)
}

fn describe(
    slice: &mut Value,
    endpoints: &Arc<Object>,
    labels: &BTreeMap<String, String>,
    annotations: &BTreeMap<String, String>,
) {
    metadata::set(slice, "labels", Some(json!(labels)));
    metadata::set(slice, "annotations", (!annotations.is_empty()).then(|| json!(annotations)));
    metadata::set(slice, "ownerReferences", Some(json!([Kind::Endpoints.controls(endpoints)])));
}

/// Every address of a subset, combined with each of its ports.
fn entries(subset: &Value) -> impl Iterator<Item = Entry> {
    let ports = read::list(&subset["ports"]);
    let lists = [("addresses", true), ("notReadyAddresses", false)].into_iter();
    let addresses = lists
        .flat_map(move |(list, ready)| read::list(&subset[list]).iter().map(move |address| (address, ready)));
    addresses.flat_map(move |(address, ready)| {
        let none = ports.is_empty().then_some(None);
        let ports = none.into_iter().chain(ports.iter().map(Some));
        ports.map(move |port| Entry { address: address.clone(), ready, port: port.cloned() })
    })
}

/// The endpoints by address family and ports. Invalid addresses are left out.
fn groups(endpoints: &Value) -> Groups {
    let entries = read::list(&endpoints["subsets"]).iter().flat_map(entries);
    let mut groups = Groups::new();
    for subset in repack(entries.take(MOST_ENTRIES)) {
        let ports: Vec<Value> = read::list(&subset["ports"]).iter().map(port).collect();
        let listed =
            [("addresses", true), ("notReadyAddresses", false)].into_iter().flat_map(|(list, ready)| {
                read::list(&subset[list]).iter().filter_map(move |address| endpoint(address, ready))
            });
        for (family, endpoint) in listed.take(MOST) {
            let group = groups.entry((family, key(&ports))).or_insert_with(|| (ports.clone(), Vec::new()));
            group.1.push(endpoint);
        }
    }
    groups
}

fn port(given: &Value) -> Value {
    let protocol = given["protocol"].as_str().unwrap_or("TCP");
    let mut port = json!({"name": read::text(&given["name"]), "port": given["port"], "protocol": protocol});
    if given["appProtocol"].is_string() {
        port["appProtocol"] = given["appProtocol"].clone();
    }
    port
}

fn endpoint(address: &Value, ready: bool) -> Option<(Family, Value)> {
    let ip: IpAddr = read::text(&address["ip"]).parse().ok()?;
    let mut endpoint = json!({"addresses": [ip.to_string()], "conditions": {"ready": ready}});
    for field in ["targetRef", "nodeName", "hostname"] {
        if !address[field].is_null() && address[field] != "" {
            endpoint[field] = address[field].clone();
        }
    }
    Some((Family::of(ip), endpoint))
}

#[cfg(test)]
mod tests;
