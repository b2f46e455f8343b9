//! Which node ports of a Service the API server has allocated by itself, and which its owner has chosen. Pure.
//!
//! The server records that in an annotation. `managedFields` would not do: whoever edits a port's number, or restores
//! the Service from a copy, becomes the owner of its node port.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::ResourceExt;
use serde_json::Value;

use crate::host_ports::{InvalidPort, Port};
use crate::names;

/// Annotation of a LoadBalancer Service, by the user: an empty value opens its node ports to all clients. Otherwise
/// the API server lists those that it has allocated, such as `30976/TCP,31000/UDP`.
///
/// The server never writes an empty value.
pub const ANNOTATION_ALLOCATED: &str = "litek8s.dev/allocated-node-ports";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// All node ports of a Service, including that of its health check.
pub fn all(service: &Service) -> BTreeSet<Port> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.filter_map(Port::node_port).chain(health_check(service)).collect()
}

/// `healthCheckNodePort`.
pub fn health_check(service: &Service) -> Option<Port> {
    let node_port = service.spec.as_ref()?.health_check_node_port;
    Port::node_port(&ServicePort { node_port, ..ServicePort::default() })
}

/// Whether the server records the allocated ports of this Service: it is a LoadBalancer that may be ours.
pub fn is_tracked(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer")
            && spec.load_balancer_class.as_ref().is_none_or(|class| class == names::LOAD_BALANCER_CLASS)
    })
}

/// The node ports that nobody has asked for. Without the annotation, these are the [`unowned`] ones.
pub fn allocated(service: &Service) -> BTreeSet<Port> {
    match service.annotations().get(ANNOTATION_ALLOCATED) {
        Some(text) => parse(text).flatten().collect(),
        None => unowned(service),
    }
}

/// The value for [`ANNOTATION_ALLOCATED`] if a Service should have it and does not, because 0.4.0 has stored it.
pub fn missing_annotation(service: &Service) -> Option<String> {
    let lacks = is_tracked(service) && !service.annotations().contains_key(ANNOTATION_ALLOCATED);
    lacks.then(|| to_annotation(&unowned(service))).filter(|text| !text.is_empty())
}

/// The entries of a value of [`ANNOTATION_ALLOCATED`], or why one cannot be read.
pub fn parse(text: &str) -> impl Iterator<Item = Result<Port, InvalidPort>> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| Port::try_from(entry.to_owned()))
}

/// The value of [`ANNOTATION_ALLOCATED`].
pub fn to_annotation(ports: &BTreeSet<Port>) -> String {
    Vec::from_iter(ports.iter().map(Port::to_string)).join(",")
}

/// The node ports that no client has written. None if the Service was read without its `managedFields`.
pub fn unowned(service: &Service) -> BTreeSet<Port> {
    let managers = service.managed_fields();
    if managers.is_empty() {
        return BTreeSet::new();
    }
    let mut named = declared(service);
    named.extend(managers.iter().flat_map(|manager| owned(service, manager)));
    &all(service) - &named
}

/// The node ports that an applied manifest names. A copy of the stored Service is no such manifest: it has the ports
/// whoever chose them, and `kubectl edit` saves one as the last applied configuration.
pub fn declared(service: &Service) -> BTreeSet<Port> {
    let text = service.annotations().get(LAST_APPLIED);
    let manifest = text.and_then(|text| serde_json::from_str::<Service>(text).ok()).filter(|manifest| {
        manifest.metadata.uid.is_none() && !manifest.annotations().contains_key(ANNOTATION_ALLOCATED)
    });
    let appliers = service.managed_fields().iter().filter(|manager| {
        let annotation = &fields(manager)["f:metadata"]["f:annotations"][format!("f:{ANNOTATION_ALLOCATED}")];
        manager.operation.as_deref() == Some("Apply") && annotation.is_null()
    });
    manifest.iter().flat_map(all).chain(appliers.flat_map(|manager| owned(service, manager))).collect()
}

fn fields(manager: &ManagedFieldsEntry) -> &Value {
    manager.fields_v1.as_ref().map_or(&Value::Null, |fields| &fields.0)
}

fn owned(service: &Service, manager: &ManagedFieldsEntry) -> Vec<Port> {
    let spec = &fields(manager)["f:spec"];
    let items = spec["f:ports"].as_object().into_iter().flatten();
    let keys = items.filter(|(_, item)| item["f:nodePort"].is_object()).filter_map(|(key, _)| {
        Port::load_balancer(&serde_json::from_str::<ServicePort>(key.strip_prefix("k:")?).ok()?)
    });
    let keys = BTreeSet::from_iter(keys);
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let ports = ports.filter(|port| Port::load_balancer(port).is_some_and(|key| keys.contains(&key)));
    let health_check = health_check(service).filter(|_| spec["f:healthCheckNodePort"].is_object());
    ports.filter_map(Port::node_port).chain(health_check).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_of_an_earlier_release_is_judged_by_who_wrote_its_ports() {
        let spec = json!({"type": "LoadBalancer", "healthCheckNodePort": 30003, "ports": [
            {"port": 53, "protocol": "TCP", "nodePort": 30001}, {"port": 53, "protocol": "UDP", "nodePort": 30001}]});
        let ports = json!({r#"k:{"port":53,"protocol":"TCP"}"#: {"f:nodePort": {}},
            r#"k:{"port":53,"protocol":"UDP"}"#: {"f:port": {}}});
        let managers = json!([{"operation": "Update", "fieldsV1": {"f:spec": {"f:ports": ports}}}]);
        let applied =
            |metadata: Value| json!({LAST_APPLIED: json!({"metadata": metadata, "spec": spec}).to_string()});
        for (annotations, expected) in [
            (json!({}), Some("30001/UDP,30003/TCP")),
            (applied(json!({"uid": "of a copy"})), Some("30001/UDP,30003/TCP")),
            (applied(json!({})), None),
            (json!({ANNOTATION_ALLOCATED: ""}), None),
        ] {
            let service =
                json!({"metadata": {"annotations": annotations, "managedFields": managers}, "spec": spec});
            let service: Service = serde_json::from_value(service).unwrap();
            assert_eq!(missing_annotation(&service).as_deref(), expected);
            assert_eq!(to_annotation(&allocated(&service)), expected.unwrap_or_default());
        }
    }
}
