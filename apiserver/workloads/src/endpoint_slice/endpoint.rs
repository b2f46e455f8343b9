//! A single endpoint: its content for a pod, its identity, and the comparison with a stored one.

use serde_json::{Value, json};

use crate::facts::Facts;
use crate::kind::Kind;
use crate::read;
use crate::service::{self, Backend, Family, Service};

/// What identifies an endpoint: its addresses, its hostname and its pod. All other fields can change in place.
pub(super) type Identity = (Vec<String>, String, String, String);

/// An endpoint that should exist.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    /// The endpoint.
    pub(super) value: Value,
    /// When the pod's present state began; the source of the annotation
    /// `endpoints.kubernetes.io/last-change-trigger-time`.
    pub(super) since: Option<String>,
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
    let mut value = json!({
        "addresses": addresses,
        "conditions": {"ready": ready, "serving": serving, "terminating": terminating},
    });
    value["targetRef"] = pod.reference();
    if !pod.node().is_empty() {
        value["nodeName"] = json!(pod.node());
    }
    let zone = node.and_then(|node| node.meta.labels.get(service::ZONE)).filter(|zone| !zone.is_empty());
    if let Some(zone) = zone {
        value["zone"] = json!(zone);
    }
    if let Some(hostname) = pod.hostname(&service.object.key.name) {
        value["hostname"] = json!(hostname);
    }
    if ready && let Some(hints) = hints(service.distribution(), &value) {
        value["hints"] = hints;
    }
    Some(Wanted { value, since: pod.since() })
}

/// The topology hints of an endpoint, if the Service's `trafficDistribution` asks for them.
fn hints(distribution: &str, endpoint: &Value) -> Option<Value> {
    if !matches!(distribution, "PreferClose" | "PreferSameZone" | "PreferSameNode") {
        return None;
    }
    let mut hints = json!({});
    if endpoint["zone"].is_string() {
        hints["forZones"] = json!([{"name": endpoint["zone"]}]);
    }
    if distribution == "PreferSameNode" && endpoint["nodeName"].is_string() {
        hints["forNodes"] = json!([{"name": endpoint["nodeName"]}]);
    }
    hints.as_object().is_some_and(|hints| !hints.is_empty()).then_some(hints)
}

/// The identity of an endpoint.
pub(super) fn identity(endpoint: &Value) -> Identity {
    let addresses = read::list(&endpoint["addresses"]).iter();
    let mut addresses: Vec<String> = addresses.map(|address| read::text(address).to_owned()).collect();
    addresses.sort();
    let text = |value: &Value| read::text(value).to_owned();
    let target = &endpoint["targetRef"];
    (addresses, text(&endpoint["hostname"]), text(&target["namespace"]), text(&target["name"]))
}

/// Whether two endpoints with the same identity have equal content.
pub(super) fn is_same(a: &Value, b: &Value) -> bool {
    let fields = ["nodeName", "zone", "conditions", "hints"];
    fields.iter().all(|field| a[*field] == b[*field])
        && ["kind", "uid"].iter().all(|field| a["targetRef"][*field] == b["targetRef"][*field])
}
