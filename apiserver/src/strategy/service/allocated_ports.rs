//! Records which node ports of a LoadBalancer nobody has asked for. The nodes serve those only to clients that may use
//! the load balancer.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Service;
use litek8s_crds::Port;
use litek8s_crds::node_ports::{self, ANNOTATION_ALLOCATED};
use litek8s_machinery::field::FieldError;
use litek8s_machinery::object::metadata;
use litek8s_store::{GroupResource, ObjectKey};
use serde::Deserialize;
use serde_json::Value;

use super::kind;
use crate::decoding;
use crate::strategy::WriteContext;

/// The node ports that a request names, before the server fills in the others.
pub(super) fn named(object: &Value) -> BTreeSet<Port> {
    load_balancer(object).map(|service| node_ports::all(&service)).unwrap_or_default()
}

/// Sets or removes the annotation. A port that was allocated stays so when a write merely repeats its number, as every
/// edit does. It becomes the owner's when an applied manifest names it.
pub(super) fn record(cx: &WriteContext<'_>, object: &mut Value, named: &BTreeSet<Port>) {
    let given = annotation(object).map(str::to_owned);
    if given.as_deref() == Some("") || validate(object).is_some() {
        return;
    }
    let mut allocated = BTreeSet::new();
    if let Some(service) = load_balancer(object).filter(node_ports::is_tracked) {
        let before = if given.is_some() { node_ports::allocated(&service) } else { stored(cx, object) };
        let kept = &before - &node_ports::declared(&service);
        allocated = node_ports::all(&service);
        allocated.retain(|port| kept.contains(port) || !named.contains(port));
    }
    if !allocated.is_empty() {
        let annotations = metadata::object(metadata::object(object, "metadata"), "annotations");
        annotations[ANNOTATION_ALLOCATED] = node_ports::to_annotation(&allocated).into();
    } else if given.is_some()
        && let Some(annotations) = object["metadata"]["annotations"].as_object_mut()
    {
        annotations.retain(|key, _| key != ANNOTATION_ALLOCATED);
        if annotations.is_empty() {
            metadata::set(object, "annotations", None);
        }
    }
}

/// An annotation that cannot be read would open the ports that it was meant to list.
pub(super) fn validate(object: &Value) -> Option<FieldError> {
    let text = annotation(object)?;
    let is_valid = node_ports::parse(text).all(|entry| entry.is_ok())
        && (text.is_empty() || node_ports::parse(text).next().is_some());
    let detail = "must be ports such as 30080/TCP, separated by commas, or empty to open all node ports";
    let path = format!("metadata.annotations[{ANNOTATION_ALLOCATED}]");
    (!is_valid).then(|| FieldError::invalid(path, text, detail))
}

/// The allocated ports of the Service that is replaced. It is read from the store, because the old object of an update
/// may lack its `managedFields`.
fn stored(cx: &WriteContext<'_>, object: &Value) -> BTreeSet<Port> {
    let key =
        ObjectKey::new(GroupResource::new("", "services"), cx.namespace, metadata::text(object, "name"));
    let Some(old) = cx.view.get(&key).and_then(|old| decoding::stored::<Service>(old).ok()) else {
        return BTreeSet::new();
    };
    // Removing the empty annotation closes the ports again.
    let listed = node_ports::allocated(&old);
    if listed.is_empty() { node_ports::unowned(&old) } else { listed }
}

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION_ALLOCATED].as_str()
}

/// `None` for another type, and for an object that validation is going to refuse.
pub(super) fn load_balancer(object: &Value) -> Option<Service> {
    (kind(object) == "LoadBalancer").then(|| Service::deserialize(object).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::endpoints::tests::Server;

    const SERVICES: &str = "/api/v1/namespaces/default/services";
    const WEB: &str = "/api/v1/namespaces/default/services/web?fieldManager=m";
    const MERGE: &str = "application/merge-patch+json";

    fn web(type_: &str, ports: &Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
            "spec": {"type": type_, "ports": ports}})
    }

    fn annotated(value: &Value) -> Value {
        json!({"metadata": {"annotations": {ANNOTATION_ALLOCATED: value}}})
    }

    #[tokio::test]
    async fn an_allocated_port_stays_so_until_its_owner_asks_for_it() {
        let server = Server::start().await;
        let mut ports = json!([{"name": "a", "port": 80, "nodePort": 30001}, {"name": "b", "port": 81}]);
        let created = server.post(SERVICES, web("LoadBalancer", &ports)).await.body;
        let number = created["spec"]["ports"][1]["nodePort"].clone();
        let listed = format!("{number}/TCP");
        assert_eq!(annotation(&created), Some(&*listed));
        let write = async |type_: &'static str, patch: Value| {
            let answer = server.patch(WEB, type_, patch).await;
            assert_eq!(answer.code, 200, "{}", answer.text);
            annotation(&answer.body).map(str::to_owned)
        };
        assert_eq!(write(MERGE, annotated(&Value::Null)).await.as_ref(), Some(&listed));
        assert_eq!(write(MERGE, annotated(&json!(""))).await.as_deref(), Some(""));
        assert_eq!(write(MERGE, annotated(&Value::Null)).await.as_ref(), Some(&listed));
        assert_eq!(server.patch(WEB, MERGE, annotated(&json!("none"))).await.code, 422);
        ports[1] = json!({"name": "b", "port": 82, "nodePort": number});
        assert_eq!(write(MERGE, json!({"spec": {"ports": ports}})).await.as_ref(), Some(&listed));
        assert_eq!(write("application/apply-patch+yaml", web("LoadBalancer", &ports)).await, None);
    }

    #[tokio::test]
    async fn a_copy_and_a_change_of_the_type_make_no_port_the_owners() {
        let server = Server::start().await;
        let created = server.post(SERVICES, web("NodePort", &json!([{"port": 80}]))).await.body;
        assert_eq!(annotation(&created), None);
        let change = json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}});
        let mut copy = server.patch(WEB, MERGE, change).await.body;
        let all = node_ports::all(&load_balancer(&copy).unwrap());
        assert_eq!((all.len(), annotation(&copy)), (2, Some(&*node_ports::to_annotation(&all))));
        let plain = server.patch(WEB, MERGE, json!({"spec": {"type": "ClusterIP"}})).await.body;
        assert!(plain["metadata"]["name"] == "web" && plain["metadata"].get("annotations").is_none());
        copy["metadata"] = json!({"name": "copy", "annotations": copy["metadata"]["annotations"]});
        (copy["spec"]["clusterIP"], copy["spec"]["clusterIPs"]) = (Value::Null, Value::Null);
        let restored = server.post(SERVICES, copy.clone()).await;
        assert_eq!(annotation(&restored.body), annotation(&copy), "{}", restored.text);
    }
}
