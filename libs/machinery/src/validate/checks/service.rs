//! Services: which fields a type has, how addresses and IP families fit together, and what may change. The server has
//! allocated addresses and ports by now.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Checks;
use super::address::{address, cidr};
use super::ingress::balancer_address;
use crate::field::FieldError;
use crate::resource::NameRule;
use crate::validate::{Field, check};

pub(super) const CHECKS: Checks = &[
    ("service", service),
    ("service-ports", ports),
    ("service-affinity", affinity),
    ("service-status", status),
];

const ONLY_BALANCERS: &str = "may only be used when `type` is 'LoadBalancer'";
const ONCE: &str = "may not change once set";
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";

/// The errors in the cluster IPs and IP families that a Service asks for. Nothing can be allocated while there are any.
pub fn service_addresses(service: &Value, old: Option<&Value>) -> Vec<FieldError> {
    check(service, old, |service| {
        let spec = service.get("spec");
        if spec.get("type").str() != "ExternalName" {
            families(spec);
            cluster_ips(spec);
        }
    })
}

fn is_headless(spec: &Value) -> bool {
    spec["clusterIP"] == "None" || spec["clusterIPs"][0] == "None"
}

fn has_health_check(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer" && spec["externalTrafficPolicy"] == "Local"
}

fn service(service: Field) {
    let (spec, annotations) = (service.get("spec"), service.get("metadata.annotations"));
    let (mode, hints) = (annotations.key(TOPOLOGY_MODE), annotations.key(TOPOLOGY_HINTS));
    if mode.is_set() && hints.is_set() && mode.str() != hints.str() {
        mode.invalid(format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified"));
    }
    let kind = spec.get("type").str();
    if kind == "ExternalName" {
        external_name(spec);
    } else if !is_headless(spec.value()) {
        spec.get("ports").require();
    } else if matches!(kind, "NodePort" | "LoadBalancer") {
        spec.get("clusterIPs")
            .index(0)
            .invalid_as("None", format!("may not be set to 'None' for {kind} services"));
    }
    source_ranges(spec, annotations.key(SOURCE_RANGES));
    balancer(spec);
}

fn external_name(spec: Field) {
    const WHY: &str = "may not be set for ExternalName services";
    if spec.get("clusterIP").is_set() || spec.get("clusterIPs").is_set() {
        spec.get("clusterIPs").forbidden(WHY);
    }
    spec.get("ipFamilies").forbid(WHY);
    spec.get("ipFamilyPolicy").forbid(WHY);
    let field = spec.get("externalName");
    match field.str().strip_suffix('.').unwrap_or(field.str()) {
        "" => field.required(""),
        name => {
            let details = crate::validate::name_errors(NameRule::Subdomain, name, false);
            details.into_iter().for_each(|detail| field.invalid_as(name, detail));
        }
    }
}

fn ports(spec: Field) {
    let (ports, mut node_ports) = (spec.get("ports"), BTreeSet::new());
    for port in ports.items() {
        if ports.list().len() > 1 {
            port.get("name").require();
        }
        let node_port = port.get("nodePort");
        if spec.get("type").str() == "ClusterIP" {
            node_port.forbid("may not be used when `type` is 'ClusterIP'");
        }
        if node_port.is_set() && !node_ports.insert((node_port.int(), port.get("protocol").str())) {
            node_port.duplicate();
        }
    }
}

fn affinity(timeout: Field) {
    if timeout.int().is_some_and(|seconds| !(1..=86_400).contains(&seconds)) {
        timeout.invalid("must be greater than 0 and less than 86400");
    }
}

/// The field, or else the annotation that preceded it. Both may have spaces around a range.
fn source_ranges(spec: Field, annotation: Field) {
    // kube-apiserver names the field as Go does.
    let ranges = spec.get("loadBalancerSourceRanges").at(spec.path().child("LoadBalancerSourceRanges"));
    let given = if ranges.is_empty() { annotation.is_set().then_some(annotation) } else { Some(ranges) };
    let Some(given) = given else { return };
    if spec.get("type").str() != "LoadBalancer" {
        given.forbidden(ONLY_BALANCERS);
    }
    for item in given.items() {
        cidr(item, item.str().trim());
    }
    if !given.str().trim().is_empty() {
        given.str().split(',').for_each(|range| _ = cidr(given, range.trim()));
    }
}

fn balancer(spec: Field) {
    let kind = spec.get("type").str();
    let (class, policy) = (spec.get("loadBalancerClass"), spec.get("externalTrafficPolicy"));
    if kind != "LoadBalancer" {
        spec.get("allocateLoadBalancerNodePorts").forbid(ONLY_BALANCERS);
        class.forbid(ONLY_BALANCERS);
    } else if class.changed() && spec.old().is_some_and(|old| old["type"] == "LoadBalancer") {
        class.invalid(ONCE);
    } else if class.is_set() {
        class.qualified_name();
    }
    let has_external_ips = kind == "ClusterIP" && !spec.get("externalIPs").is_empty();
    if has_external_ips || matches!(kind, "NodePort" | "LoadBalancer") {
        policy.among(&["Cluster", "Local"]);
    } else if policy.is_set() {
        policy.invalid("may only be set for externally-accessible services");
    }
    let health = spec.get("healthCheckNodePort");
    if !has_health_check(spec.value()) && health.is_set() {
        health
            .invalid("may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'");
    } else if has_health_check(spec.value()) && spec.old().is_some_and(has_health_check) && health.changed() {
        health.forbidden("field is immutable");
    } else {
        health.port();
    }
}

fn families(spec: Field) {
    let (families, policy) = (spec.get("ipFamilies"), spec.get("ipFamilyPolicy"));
    families.items().for_each(|family| _ = family.among(&["IPv4", "IPv6"]));
    families.unique(&[]);
    policy.among(&["PreferDualStack", "RequireDualStack", "SingleStack"]);
    // A headless Service without a selector has both families by default.
    let is_free = is_headless(spec.value()) && spec.get("selector").is_empty();
    let is_single = if policy.is_set() { policy.str() == "SingleStack" } else { !is_free };
    for (field, many, one) in
        [("clusterIPs", "cluster IPs", "cluster IP"), ("ipFamilies", "IP families", "IP family")]
    {
        let list = spec.get(field);
        if is_single && list.list().len() == 2 {
            let detail =
                format!("must be 'RequireDualStack' or 'PreferDualStack' when multiple {many} are specified");
            policy.invalid_as("SingleStack", detail);
        } else if !is_single && list.list().len() == 1 && list.old().is_some_and(|old| old[1].is_string()) {
            policy.invalid(format!("must be 'SingleStack' to release the secondary {one}"));
        }
    }
}

fn cluster_ips(spec: Field) {
    let (first, list, families) = (spec.get("clusterIP"), spec.get("clusterIPs"), spec.get("ipFamilies"));
    if first.is_empty() && !list.is_empty() {
        list.invalid("must be empty when `clusterIP` is not specified");
    } else if first.str() != list.index(0).str() {
        list.invalid("first value must match `clusterIP`");
    }
    if list.list().len() > 2 {
        list.invalid("may only hold up to 2 values");
    }
    let mut seen = BTreeSet::new();
    for (at, item) in list.items().enumerate() {
        if item.changed_once_set() {
            item.invalid_as(list.value().clone(), ONCE);
        }
        if at == 0 && item.str() == "None" {
            if list.list().len() > 1 {
                list.invalid("'None' must be the first and only value");
            }
            continue;
        }
        let Some(address) = address(item) else { continue };
        let (family, wanted) = (if address.is_ipv4() { "IPv4" } else { "IPv6" }, families.index(at).str());
        if !seen.insert(family) {
            list.invalid("may specify no more than one IP for each IP family");
        } else if matches!(wanted, "IPv4" | "IPv6") && wanted != family {
            item.invalid(format!("expected an {wanted} address as indicated by `ipFamilies[{at}]`"));
        }
    }
}

fn status(ingress: Field) {
    if ingress.root()["spec"]["type"] != "LoadBalancer" {
        return ingress.forbidden("may only be used when `spec.type` is 'LoadBalancer'");
    }
    for entry in ingress.items() {
        balancer_address(entry);
        if entry.get("ip").is_empty() {
            entry.get("ipMode").forbid("may not be specified when `ip` is not set");
        } else {
            entry.get("ipMode").among(&["Proxy", "VIP"]);
        }
    }
}
