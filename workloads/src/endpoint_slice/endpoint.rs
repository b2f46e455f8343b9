//! A single endpoint: its content for a pod, its identity, and the comparison with a stored one.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::facts::Facts;
use crate::kind::Kind;
use crate::service::{self, Backend, Family, Service};

/// What identifies an endpoint: its addresses, its hostname and its pod. All other fields can change in place.
pub(super) type Identity = (Vec<String>, String, String, String);

/// The fields of an endpoint that this controller writes. Each sync reads and makes all endpoints of a Service, which
/// costs several times as much with trees of JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Endpoint {
    addresses: Vec<String>,
    conditions: Conditions,
    target_ref: Target,
    #[serde(skip_serializing_if = "Option::is_none")]
    node_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hostname: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hints: Option<Value>,
    /// Published in an annotation of the slice.
    #[serde(skip)]
    is_cut_off: bool,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Target {
    kind: String,
    namespace: String,
    name: String,
    uid: String,
}

/// An endpoint that should exist.
#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) endpoint: Endpoint,
    /// When the pod's present state began; the source of the annotation
    /// `endpoints.kubernetes.io/last-change-trigger-time`.
    pub(super) since: Option<Timestamp>,
}

/// The endpoint for a pod; `None` when the pod has no address of this family, or its node does not exist.
pub(super) fn endpoint(
    facts: &Facts<'_>,
    service: &Service<'_>,
    pod: &Backend<'_>,
    family: Family,
) -> Option<Wanted> {
    let addresses = pod.addresses(family);
    if addresses.is_empty() {
        return None;
    }
    let node = facts.view.get(&Kind::Node.key("", pod.node()));
    if node.is_none() && !service.publishes_unready() {
        return None;
    }
    let (serving, terminating) = (pod.is_ready(), pod.object.meta.is_terminating());
    let ready = service.publishes_unready() || (serving && !terminating);
    let zone = node.and_then(|node| node.meta.labels.get(service::ZONE)).filter(|zone| !zone.is_empty());
    let key = &pod.object.key;
    let mut endpoint = Endpoint {
        addresses,
        conditions: Conditions { ready: Some(ready), serving: Some(serving), terminating: Some(terminating) },
        target_ref: Target {
            kind: "Pod".to_owned(),
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            uid: pod.object.meta.uid.clone(),
        },
        node_name: Some(pod.node()).filter(|node| !node.is_empty()).map(str::to_owned),
        zone: zone.cloned(),
        hostname: pod.hostname(&service.object.key.name).map(str::to_owned),
        hints: None,
        is_cut_off: pod.is_cut_off,
    };
    if ready || pod.is_cut_off {
        endpoint.hints = hints(service.distribution(), &endpoint);
    }
    Some(Wanted { endpoint, since: pod.since() })
}

/// The topology hints of an endpoint, if the Service's `trafficDistribution` asks for them.
fn hints(distribution: &str, endpoint: &Endpoint) -> Option<Value> {
    if !matches!(distribution, "PreferClose" | "PreferSameZone" | "PreferSameNode") {
        return None;
    }
    let mut hints = json!({});
    if let Some(zone) = &endpoint.zone {
        hints["forZones"] = json!([{"name": zone}]);
    }
    if let Some(node) = endpoint.node_name.as_ref().filter(|_| distribution == "PreferSameNode") {
        hints["forNodes"] = json!([{"name": node}]);
    }
    hints.as_object().is_some_and(|hints| !hints.is_empty()).then_some(hints)
}

/// The addresses of the endpoints that are cut off, separated by commas.
pub(super) fn cut_off_addresses(endpoints: &[Endpoint]) -> String {
    let cut_off = endpoints.iter().filter(|endpoint| endpoint.is_cut_off);
    cut_off.flat_map(|endpoint| &endpoint.addresses).map(String::as_str).collect::<Vec<_>>().join(",")
}

impl Endpoint {
    pub(super) fn identity(&self) -> Identity {
        let mut addresses = self.addresses.clone();
        addresses.sort();
        let Target { namespace, name, .. } = &self.target_ref;
        (addresses, self.hostname.clone().unwrap_or_default(), namespace.clone(), name.clone())
    }

    /// Whether two endpoints with the same identity have equal content.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.conditions == other.conditions
            && self.target_ref == other.target_ref
            && self.node_name == other.node_name
            && self.zone == other.zone
            && self.hints == other.hints
    }
}
