//! How much of each quota entry (`requests.cpu`, `count/deployments.apps`, ...) one object uses.

use litek8s_store::GroupResource;
use serde_json::{Map, Value};

use crate::amount::{self, Amounts, ONE};

/// Core resources that quotas count under their plain name as well as under `count/...`.
pub(super) const COUNTED: [&str; 5] =
    ["configmaps", "secrets", "replicationcontrollers", "resourcequotas", "persistentvolumeclaims"];

/// The suffix of the quota entry for a DeviceClass; the name of the class precedes it.
pub(super) const DEVICES: &str = ".deviceclass.resource.k8s.io/devices";

/// Everything that the object uses.
pub fn of(resource: &GroupResource, object: &Value) -> Amounts {
    let mut used = Amounts::new();
    let plural = &*resource.resource;
    let name = if resource.group.is_empty() {
        format!("count/{plural}")
    } else {
        format!("count/{plural}.{}", resource.group)
    };
    used.insert(name, ONE);
    let spec = &object["spec"];
    if is_device_claim(resource) {
        devices(spec, &mut used);
    }
    if !resource.group.is_empty() {
        return used;
    }
    if COUNTED.contains(&plural) {
        used.insert(plural.to_owned(), ONE);
    }
    match plural {
        "pods" => pod(object, &mut used),
        "services" => service(spec, &mut used),
        "persistentvolumeclaims" => claim(object, &mut used),
        _ => {}
    }
    used
}

fn pod(object: &Value, used: &mut Amounts) {
    if matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) {
        return;
    }
    used.insert("pods".to_owned(), ONE);
    let spec = &object["spec"];
    for (name, amount) in amount::of_pod(spec, "requests") {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-") {
            used.insert(name.clone(), amount);
        }
        used.insert(format!("requests.{name}"), amount);
    }
    for (name, amount) in amount::of_pod(spec, "limits") {
        used.insert(format!("limits.{name}"), amount);
    }
}

fn service(spec: &Value, used: &mut Amounts) {
    used.insert("services".to_owned(), ONE);
    let ports = spec["ports"].as_array().into_iter().flatten();
    let count = |ports: usize| i128::try_from(ports).unwrap_or(i128::MAX).saturating_mul(ONE);
    let node_ports = match spec["type"].as_str() {
        Some("NodePort") => ports.count(),
        Some("LoadBalancer") => {
            used.insert("services.loadbalancers".to_owned(), ONE);
            let all = spec["allocateLoadBalancerNodePorts"] != false;
            ports.filter(|port| all || port["nodePort"].as_i64().unwrap_or(0) != 0).count()
        }
        _ => return,
    };
    used.insert("services.nodeports".to_owned(), count(node_ports));
}

/// An expansion counts even after its request was taken back: the volume may have grown (KEP-1790).
fn claim(object: &Value, used: &mut Amounts) {
    let spec = &object["spec"];
    let allocated = amount::of(&object["status"]["allocatedResources"]["storage"]);
    let storage = amount::of(&spec["resources"]["requests"]["storage"]).max(allocated).unwrap_or(0);
    used.insert("requests.storage".to_owned(), storage);
    if let Some(class) = spec["storageClassName"].as_str().filter(|class| !class.is_empty()) {
        let of_class = |what: &str| format!("{class}.storageclass.storage.k8s.io/{what}");
        used.insert(of_class("requests.storage"), storage);
        used.insert(of_class("persistentvolumeclaims"), ONE);
    }
}

/// Whether the resource is ResourceClaims, by which pods request devices.
pub(super) fn is_device_claim(resource: &GroupResource) -> bool {
    *resource.group == *"resource.k8s.io" && *resource.resource == *"resourceclaims"
}

/// The most devices of each DeviceClass that a ResourceClaim can get. Of the alternatives of a request, the largest
/// counts.
fn devices(spec: &Value, used: &mut Amounts) {
    /// The most devices that one claim can be allocated (`AllocationResultsMaxSize` upstream), charged for
    /// `allocationMode: All`.
    const ALL: i128 = 32;
    for request in spec["devices"]["requests"].as_array().into_iter().flatten() {
        let mut most = Amounts::new();
        let alternatives = request["firstAvailable"].as_array().into_iter().flatten();
        for wanted in alternatives.chain(request.get("exactly")) {
            let Some(class) = wanted["deviceClassName"].as_str() else { continue };
            let count = match wanted["allocationMode"].as_str() {
                Some("ExactCount") => i128::from(wanted["count"].as_i64().unwrap_or_default()),
                Some("All") => ALL,
                _ => 0,
            };
            let known = most.entry(format!("{class}{DEVICES}")).or_default();
            *known = (*known).max(count * ONE);
        }
        amount::add(used, &most);
    }
}

/// An error if a container of a pod lacks a request or limit that the quota's `hard` makes mandatory.
pub fn missing(resource: &GroupResource, object: &Value, hard: &Map<String, Value>) -> Option<String> {
    if !resource.group.is_empty() || *resource.resource != *"pods" {
        return None;
    }
    let required = ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];
    let mut texts = Vec::new();
    for name in required.into_iter().filter(|name| hard.contains_key(*name)) {
        let (field, amount) = name.split_once('.').unwrap_or(("requests", name));
        if object["spec"]["resources"][field].get(amount).is_some() {
            continue;
        }
        let without = amount::containers(&object["spec"])
            .filter(|(_, container)| container["resources"][field].get(amount).is_none())
            .map(|(container, _)| container)
            .collect::<Vec<_>>();
        if !without.is_empty() {
            texts.push(format!("{name} for: {}", without.join(",")));
        }
    }
    (!texts.is_empty()).then(|| format!("must specify {}", texts.join("; ")))
}
