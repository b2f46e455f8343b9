//! `metrics.k8s.io` as discovery shows it.

use serde_json::{Value, json};

pub(crate) const GROUP: &str = "metrics.k8s.io";
pub(crate) const VERSION: &str = "v1beta1";
/// The group's priority in discovery, as with metrics-server. It is low, so that `pods` means no metrics to a client.
pub(crate) const PRIORITY: i64 = 100;

/// The discovery document of the version.
pub(crate) fn resource_list() -> Value {
    let resource = |name: &str, kind: &str, namespaced: bool| json!({"name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get", "list"]});
    json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": format!("{GROUP}/{VERSION}"),
        "resources": [resource("nodes", "NodeMetrics", false), resource("pods", "PodMetrics", true)],
    })
}
