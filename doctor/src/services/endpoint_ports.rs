//! Services without a selector whose endpoints lack one of their ports. Ports are matched by name. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `EndpointPortMissing`: The Service's endpoints lack one of its ports.

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::objects::{is_endpoint_ready, key, ports, service_of};

use super::{finding, has_cluster_ip};
use crate::{Finding, Severity, Snapshot};

fn describe(name: Option<&str>, protocol: Option<&str>) -> String {
    let protocol = protocol.unwrap_or("TCP");
    match name.unwrap_or_default() {
        "" => format!("a {protocol} port without a name"),
        name => format!("a {protocol} port named {name}"),
    }
}

pub(super) fn findings(cluster: &Snapshot) -> Vec<Finding> {
    let mut offered = BTreeMap::<String, BTreeSet<String>>::new();
    for slice in cluster.slices.iter().filter(|one| one.endpoints.iter().flatten().any(is_endpoint_ready)) {
        let own =
            slice.ports.iter().flatten().map(|port| describe(port.name.as_deref(), port.protocol.as_deref()));
        offered.entry(service_of(slice).unwrap_or_default()).or_default().extend(own);
    }
    let services = cluster.services.iter().filter(|one| has_cluster_ip(one));
    let manual =
        services.filter(|one| one.spec.iter().all(|spec| spec.selector.iter().all(BTreeMap::is_empty)));
    let found = manual.filter_map(|service| {
        let offered = offered.get(&key(service)).filter(|all| !all.is_empty())?;
        let mut needed =
            ports(service).map(|port| (port.port, describe(port.name.as_deref(), port.protocol.as_deref())));
        let (number, lacking) = needed.find(|(_, port)| !offered.contains(port))?;
        let offered = Vec::from_iter(offered.iter().map(String::as_str)).join(" and ");
        let message =
            format!("port {number} needs endpoints with {lacking}, but the endpoints have {offered}");
        let fix = format!("add {lacking} to the Service's Endpoints or EndpointSlice");
        Some(finding(Severity::Warning, service, "EndpointPortMissing", message).with_cure(fix))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn ports_are_matched_by_name_and_not_by_number() {
        let mut cluster = cluster(&[]);
        cluster.services = all(json!([{"metadata": {"namespace": "n", "name": "nas"},
            "spec": {"ports": [{"name": "http", "port": 80}]}}]));
        for (port, count) in
            [(json!({"name": "http", "port": 5000}), 0), (json!({"name": "", "port": 80}), 1)]
        {
            cluster.slices =
                all(json!([{"metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "nas"}},
                "endpoints": [{"addresses": ["192.0.2.9"]}], "ports": [port]}]));
            assert_eq!(findings(&cluster).len(), count);
        }
    }
}
