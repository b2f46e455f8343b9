//! Services: their cluster IPs and node ports, which claims make unique in the cluster, and which fields may change.

mod allocate;
mod allocated_ports;
mod cluster_ip_sources;
mod conflicts;

use std::collections::{BTreeMap, BTreeSet};

use litek8s_machinery::field::FieldError;
use litek8s_machinery::gvk::GroupKind;
use litek8s_machinery::object::metadata;
use litek8s_machinery::status::Status;
use litek8s_machinery::validate::service_addresses;
use litek8s_store::Claim;
use serde_json::{Value, json};

use super::{Strategy, WriteContext};
use crate::response::Failure;

/// The claim space of cluster IPs.
pub(crate) const IP_SPACE: &str = "service-ip";
/// The claim space of node ports. Each protocol has its own ports.
pub(crate) const PORT_SPACE: &str = "node-port";

/// The behaviour of Services.
pub(super) struct Service;

impl Strategy for Service {
    fn returns_deleted(&self) -> bool {
        true
    }

    fn prepare_create(&self, cx: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        object["status"] = json!({"loadBalancer": {}});
        let named = allocated_ports::named(object);
        settle(object);
        check_addresses(object, None)?;
        allocate::addresses(cx, object)?;
        allocate::ports(cx, object)?;
        allocated_ports::record(cx, object, &named);
        Ok(())
    }

    fn prepare_update(&self, cx: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        if !cx.subresource.is_empty() {
            return Ok(());
        }
        let named = allocated_ports::named(object);
        carry_over(object, old);
        drop_leftovers(object, old);
        settle(object);
        check_addresses(object, Some(old))?;
        allocate::addresses(cx, object)?;
        allocate::ports(cx, object)?;
        allocated_ports::record(cx, object, &named);
        Ok(())
    }

    fn validate(&self, cx: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut errors = conflicts::external_ips(cx, object, old.unwrap_or(&Value::Null));
        errors.extend(cluster_ip_sources::validate(cx, object, old));
        errors.extend(allocated_ports::validate(object));
        if errors.is_empty() {
            conflicts::warn_of_ports(cx, object, old.unwrap_or(&Value::Null));
        }
        errors
    }

    fn claims(&self, object: &Value) -> Vec<Claim> {
        let ips = if kind(object) == "ExternalName" { Vec::new() } else { addresses(object) };
        let ips = ips.into_iter().map(|ip| Claim::new(IP_SPACE, ip));
        ips.chain(allocate::port_claims(object)).collect()
    }
}

/// 422 if the cluster IPs and IP families that the Service asks for do not fit together, or may not change.
fn check_addresses(object: &Value, old: Option<&Value>) -> Result<(), Failure> {
    let errors = service_addresses(object, old);
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&GroupKind::new("", "Service"), metadata::text(object, "name"), &errors))
}

/// The type of a Service, `ClusterIP` by default.
fn kind(object: &Value) -> &str {
    object["spec"]["type"].as_str().unwrap_or("ClusterIP")
}

/// The cluster IPs of a Service, without `None`.
fn addresses(object: &Value) -> Vec<&str> {
    let spec = &object["spec"];
    let list: Vec<&str> =
        spec["clusterIPs"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let all = if list.is_empty() { spec["clusterIP"].as_str().into_iter().collect() } else { list };
    all.into_iter().filter(|ip| !matches!(*ip, "" | "None")).collect()
}

/// Whether the Service is headless.
fn is_headless(object: &Value) -> bool {
    object["spec"]["clusterIP"] == "None" || object["spec"]["clusterIPs"][0] == "None"
}

/// Whether the type of the Service allows node ports.
fn is_published(object: &Value) -> bool {
    matches!(kind(object), "NodePort" | "LoadBalancer")
}

/// Whether the Service can be reached from outside the cluster.
fn is_external(object: &Value) -> bool {
    is_published(object) || (kind(object) == "ClusterIP" && !object["spec"]["externalIPs"][0].is_null())
}

/// Whether the Service gets node ports.
fn has_node_ports(object: &Value) -> bool {
    match kind(object) {
        "NodePort" => true,
        "LoadBalancer" => object["spec"]["allocateLoadBalancerNodePorts"] != Value::Bool(false),
        _ => false,
    }
}

/// Whether the Service gets a health check node port. On it a load balancer asks each node whether it has pods of the
/// Service.
fn is_checked(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer" && spec["externalTrafficPolicy"] == "Local"
}

/// Sets the fields that follow from the type.
fn settle(object: &mut Value) {
    let kind = kind(object).to_owned();
    let headless = is_headless(object);
    let external = is_external(object);
    let first = object["spec"]["clusterIP"].as_str().map(str::to_owned);
    let spec = metadata::object(object, "spec");
    if spec["sessionAffinity"] == "None" {
        spec["sessionAffinityConfig"] = Value::Null;
    }
    let mut default = |field: &str, value: Value| {
        if spec[field].is_null() {
            spec[field] = value;
        }
    };
    default("type", Value::from(kind.clone()));
    default("sessionAffinity", Value::from("None"));
    if kind == "ExternalName" {
        spec["internalTrafficPolicy"] = Value::Null;
        return remove_nulls(spec);
    }
    default("internalTrafficPolicy", Value::from("Cluster"));
    if let Some(first) = first {
        default("clusterIPs", json!([first]));
    }
    if external {
        default("externalTrafficPolicy", Value::from("Cluster"));
    }
    if kind == "LoadBalancer" {
        default("allocateLoadBalancerNodePorts", Value::Bool(true));
    }
    for port in spec["ports"].as_array_mut().into_iter().flatten() {
        if port["protocol"].is_null() {
            port["protocol"] = Value::from("TCP");
        }
        let target = &port["targetPort"];
        if !headless && (target.is_null() || *target == 0 || *target == "") {
            port["targetPort"] = port["port"].clone();
        }
        remove_nulls(port);
    }
    remove_nulls(spec);
}

fn remove_nulls(value: &mut Value) {
    if let Some(map) = value.as_object_mut() {
        map.retain(|_, v| !v.is_null());
    }
}

/// Keeps the allocated addresses and ports that the update does not name and the Service still needs.
fn carry_over(object: &mut Value, old: &Value) {
    let addressed = kind(object) != "ExternalName" && kind(old) != "ExternalName";
    let published = is_published(object);
    let spec = metadata::object(object, "spec");
    if addressed {
        for field in ["clusterIP", "clusterIPs"] {
            if spec[field].is_null() {
                spec[field] = old["spec"][field].clone();
            }
        }
        // A client that knows only `clusterIP` sends the list back as it was.
        if spec["clusterIP"] != old["spec"]["clusterIP"] && spec["clusterIPs"] == old["spec"]["clusterIPs"] {
            spec["clusterIPs"] = json!([spec["clusterIP"]]);
        }
        for field in ["ipFamilies", "ipFamilyPolicy"] {
            if spec[field].is_null() {
                spec[field] = old["spec"][field].clone();
            }
        }
    }
    if published {
        carry_ports(spec, &old["spec"]["ports"]);
    }
    if is_checked(spec) && is_checked(&old["spec"]) && spec["healthCheckNodePort"].is_null() {
        spec["healthCheckNodePort"] = old["spec"]["healthCheckNodePort"].clone();
    }
    remove_nulls(spec);
}

/// A port without a node port keeps the one that the port of the same name had, whatever else changed.
fn carry_ports(spec: &mut Value, old: &Value) {
    let given = node_ports(&spec["ports"]);
    let old = old.as_array().into_iter().flatten();
    let before: BTreeMap<&str, i64> =
        old.filter_map(|port| Some((port_name(port), port["nodePort"].as_i64()?))).collect();
    for port in spec["ports"].as_array_mut().into_iter().flatten() {
        if port["nodePort"].as_i64().unwrap_or(0) == 0
            && let Some(number) = before.get(port_name(port)).filter(|number| !given.contains(number))
        {
            port["nodePort"] = Value::from(*number);
        }
    }
}

fn node_ports(ports: &Value) -> BTreeSet<i64> {
    ports.as_array().into_iter().flatten().filter_map(|port| port["nodePort"].as_i64()).collect()
}

/// Removes what the Service had and has no use for any more, as kube-apiserver does. What the update sets anew is left
/// to validation.
fn drop_leftovers(object: &mut Value, old: &Value) {
    let balancer = kind(object) == "LoadBalancer";
    let uses: [(bool, &[&str]); 4] = [
        (kind(object) != "ExternalName", &["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"]),
        (is_external(object), &["externalTrafficPolicy"]),
        (balancer, &["allocateLoadBalancerNodePorts", "loadBalancerClass"]),
        (is_checked(&object["spec"]), &["healthCheckNodePort"]),
    ];
    if !balancer {
        metadata::object(object, "status")["loadBalancer"] = json!({});
    }
    if is_published(old) && !is_published(object) {
        drop_ports(&mut object["spec"], &old["spec"]["ports"]);
    }
    let spec = metadata::object(object, "spec");
    if spec["ipFamilyPolicy"] == "SingleStack" && old["spec"]["ipFamilyPolicy"] != "SingleStack" {
        for field in ["clusterIPs", "ipFamilies"] {
            if spec[field] == old["spec"][field]
                && let Some(both) = spec[field].as_array_mut()
            {
                both.truncate(1);
            }
        }
    }
    for field in uses.into_iter().filter(|(used, _)| !used).flat_map(|(_, fields)| fields) {
        if spec[field] == old["spec"][field] {
            spec[field] = Value::Null;
        }
    }
    remove_nulls(spec);
}

/// Removes the node ports of a Service that is no longer published, unless the update sets new ones.
fn drop_ports(spec: &mut Value, old: &Value) {
    let before = node_ports(old);
    for port in spec["ports"].as_array_mut().into_iter().flatten() {
        if port["nodePort"].as_i64().is_some_and(|number| before.contains(&number)) {
            port["nodePort"] = Value::Null;
        }
        remove_nulls(port);
    }
}

/// The name of a port. It may be absent only when there is a single port.
fn port_name(port: &Value) -> &str {
    port["name"].as_str().unwrap_or_default()
}

/// The protocol of a port.
fn protocol(port: &Value) -> &str {
    port["protocol"].as_str().unwrap_or("TCP")
}

#[cfg(test)]
mod tests;
