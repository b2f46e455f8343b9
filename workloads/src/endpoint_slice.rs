//! The EndpointSlice controller for Services with a selector, as in kube-controller-manager. Slices hold up to a
//! hundred endpoints of one address family with the same ports, and each update changes as few slices as possible.

mod endpoint;
mod pack;

use std::collections::BTreeMap;
use std::sync::Arc;

use litek8s_machinery::object::metadata;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::action::{Action, Decision};
use crate::endpoints::MOST_ENTRIES;
use crate::facts::Facts;
use crate::kind::Kind;
use crate::read;
use crate::service::{self, Backend, Family, MANAGED_BY, NAME_LABEL, Service, TRIGGER_TIME};
use endpoint::{Identity, Wanted, endpoint};
use pack::{Group, Packed, Slice};

/// The value of the label `endpointslice.kubernetes.io/managed-by` for these slices.
const CONTROLLER: &str = "endpointslice-controller.k8s.io";
/// The largest number of endpoints in one slice.
const MOST: usize = 100;

/// The endpoints of one address family, by their ports.
type Groups = BTreeMap<String, Group>;

/// The writes that the slices of a Service need.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let Some(service) = Service::read(object) else { return Decision::nothing() };
    let place = (&*object.key.namespace, &*object.key.name);
    let stored = service::slices_of(facts, place, CONTROLLER);
    let is_new = stored.is_empty();
    let families = service.families();
    let mut slices: BTreeMap<Family, Vec<Slice<'_>>> = BTreeMap::new();
    let mut packed = Packed::default();
    for slice in stored {
        let Some(read) = Slice::read(slice) else { continue };
        let family = families.iter().find(|family| read.value["addressType"] == family.name());
        match family {
            Some(family) if is_owned(slice, object) => slices.entry(*family).or_default().push(read),
            // The slice has an address family that the Service no longer has, or belongs to a deleted Service of the
            // same name.
            _ => packed.delete.push(slice.clone()),
        }
    }
    let pods = service.pods(facts);
    let labels = labels(&service);
    for family in families {
        let mut groups = Groups::new();
        // Every slice repeats all ports, so their total number is limited. Pods beyond the limit are left out; the
        // Endpoints object has been marked as truncated long before.
        let mut room = MOST_ENTRIES;
        for alike in pods.chunk_by(Backend::has_ports_of) {
            let ports = service.ports(&alike[0]);
            let key = key(&ports);
            for wanted in alike.iter().filter_map(|pod| endpoint(facts, &service, pod, family)) {
                if groups.get(&key).is_none_or(|group| group.endpoints.len().is_multiple_of(MOST)) {
                    let Some(left) = room.checked_sub(ports.len()) else { continue };
                    room = left;
                }
                let empty = || Group { ports: ports.clone(), ..Group::default() };
                let group = groups.entry(key.clone()).or_insert_with(empty);
                group.endpoints.insert(wanted.endpoint.identity(), wanted);
            }
        }
        packed.append(of_family(
            &service,
            family,
            slices.remove(&family).unwrap_or_default(),
            groups,
            &labels,
        ));
    }
    let trigger = if is_new { Some(service.created()) } else { packed.trigger.map(metadata::time) };
    finish(object, packed, trigger.as_deref())
}

/// The slices of one address family. Without endpoints, a single empty slice is kept.
fn of_family(
    service: &Service<'_>,
    family: Family,
    slices: Vec<Slice<'_>>,
    groups: Groups,
    labels: &BTreeMap<String, String>,
) -> Packed {
    let mut by_ports: BTreeMap<String, Vec<Slice<'_>>> = BTreeMap::new();
    for slice in slices {
        by_ports.entry(key(read::list(&slice.value["ports"]))).or_default().push(slice);
    }
    let mut packed = Packed::default();
    let mut kept = 0;
    for (ports, group) in groups {
        let fresh = draft(service, family, labels, &group.ports);
        let slices = by_ports.remove(&ports).unwrap_or_default();
        let before = slices.len();
        let group = pack::pack(slices, group.endpoints, labels, &fresh);
        kept += before - group.delete.len() + group.create.len();
        packed.append(group);
    }
    let left: Vec<Slice<'_>> = by_ports.into_values().flatten().collect();
    let empty = left.iter().position(|slice| kept == 0 && slice.is_empty(labels));
    packed.delete.extend(
        left.iter().enumerate().filter(|(at, _)| Some(*at) != empty).map(|(_, slice)| slice.object.clone()),
    );
    if kept == 0 && empty.is_none() {
        packed.create.push(draft(service, family, labels, &[]));
    }
    packed.recycle();
    packed
}

/// Orders the writes: creations first, so that no endpoint is missing in between.
fn finish(service: &Object, packed: Packed, trigger: Option<&str>) -> Decision {
    let told = |mut slice: Value| {
        let mut annotations = read::texts(&slice["metadata"]["annotations"]);
        match trigger {
            Some(time) => annotations.insert(TRIGGER_TIME.to_owned(), time.to_owned()),
            None => annotations.remove(TRIGGER_TIME),
        };
        metadata::set(&mut slice, "annotations", (!annotations.is_empty()).then(|| json!(annotations)));
        slice
    };
    // The slices of a Service that is being deleted would only be garbage-collected again.
    let create = packed.create.into_iter().filter(|_| !service.meta.is_terminating());
    let mut actions: Vec<Action> =
        create.map(|slice| Action::create(Kind::EndpointSlice, told(slice))).collect();
    let update = packed.update.into_iter();
    actions.extend(update.map(|slice| Action::update(Kind::EndpointSlice, told(slice))));
    actions.extend(packed.delete.iter().map(|slice| Action::delete(Kind::EndpointSlice, slice)));
    actions.into()
}

fn is_owned(slice: &Object, service: &Object) -> bool {
    slice.meta.owners.iter().any(|owner| owner.uid == service.meta.uid)
}

/// The labels of a Service's slices.
fn labels(service: &Service<'_>) -> BTreeMap<String, String> {
    let mut labels = service.labels();
    labels.insert(NAME_LABEL.to_owned(), service.object.key.name.to_string());
    labels.insert(MANAGED_BY.to_owned(), CONTROLLER.to_owned());
    labels
}

/// A new slice without endpoints.
fn draft(service: &Service<'_>, family: Family, labels: &BTreeMap<String, String>, ports: &[Value]) -> Value {
    let key = &service.object.key;
    json!({
        "metadata": {
            "generateName": format!("{}-", key.name), "namespace": &*key.namespace, "labels": labels,
            "ownerReferences": [Kind::Service.controls(service.object)],
        },
        "addressType": family.name(), "ports": ports, "endpoints": [],
    })
}

/// A key that is equal for equal sets of ports, whatever their order.
pub(crate) fn key(ports: &[Value]) -> String {
    let text = |port: &Value| {
        let field = |name: &str| read::text(&port[name]).to_owned();
        format!("{}/{}/{}/{}", field("name"), port["port"], field("protocol"), field("appProtocol"))
    };
    let mut texts: Vec<String> = ports.iter().map(text).collect();
    texts.sort();
    texts.join(" ")
}

#[cfg(test)]
pub(crate) mod tests;
