//! Services whose endpoints are on failed nodes, or behind a broken path of the mesh. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `EndpointsUnreachable`: The Service's pods cannot be reached from other nodes.

use std::collections::BTreeMap;

use crate::inspect::NodeState;
use crate::inspect::objects::{is_endpoint_ready, key, service_of};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::Endpoint;

use super::selected;
use crate::{Area, Finding, Severity, Snapshot, stranded};

/// By `namespace/name` of the Service.
pub(super) fn findings(cluster: &Snapshot) -> BTreeMap<String, Finding> {
    let mut endpoints: BTreeMap<String, Vec<&Endpoint>> = BTreeMap::new();
    for (service, slice) in cluster.slices.iter().filter_map(|slice| Some((service_of(slice)?, slice))) {
        endpoints.entry(service).or_default().extend(slice.endpoints.iter().flatten());
    }
    let mut findings = BTreeMap::new();
    for service in cluster.services.iter() {
        let (key, pods) = (key(service), selected(service, &cluster.pods));
        let found = endpoints.get(&key).and_then(|endpoints| finding(cluster, &key, endpoints, &pods));
        findings.extend(found.map(|found| (key, found)));
    }
    findings
}

fn finding(cluster: &Snapshot, service: &str, endpoints: &[&Endpoint], pods: &[&Pod]) -> Option<Finding> {
    let found = |node: &str, message: String| {
        Finding::new(
            Severity::Error,
            Area::Services,
            format!("Service {service}"),
            "EndpointsUnreachable",
            message,
        )
        .caused_by(node)
    };
    let failed = |endpoint: &Endpoint| cluster.states.failed(endpoint.node_name.as_deref()?);
    let mut usable = endpoints.to_vec();
    usable
        .retain(|one| is_endpoint_ready(one) && !failed(one).is_some_and(|node| node.state.is_unreachable()));
    if usable.is_empty() {
        // The pods of a dead node are in no slice.
        let of_pod = || pods.iter().find_map(|pod| stranded::failed_node(cluster, pod));
        let node = endpoints.iter().find_map(|endpoint| failed(endpoint)).or_else(of_pod)?;
        let outlook =
            if node.state == NodeState::CutOff { "; the Service may still answer in that site" } else { "" };
        return Some(found(&node.name, format!("{node}, and no endpoint is ready elsewhere{outlook}")));
    }
    let isolated = cluster.mesh.unreachable.iter().filter(|(_, peers)| {
        usable.iter().all(|endpoint| endpoint.node_name.as_ref().is_some_and(|node| peers.contains(node)))
    });
    let isolated: Vec<&str> = isolated.map(|(node, _)| node.as_str()).collect();
    Some(found(
        isolated.first()?,
        format!("no endpoint of the Service is reachable through the mesh from {}", isolated.join(", ")),
    ))
}

#[cfg(test)]
mod tests {
    use litek8s_protocol::failover::CONDITION_REACHABLE;
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::cluster;

    #[test]
    fn a_ready_endpoint_counts_only_if_it_is_reached() {
        let up = [["Ready", "True", "R"]];
        let mut cluster =
            cluster(&[("a", &up), ("b", &up), ("c", &up), ("x", &[[CONDITION_REACHABLE, "False", "Dead"]])]);
        cluster.mesh.unreachable.insert("a".into(), ["b".to_owned()].into());
        for (nodes, expected) in [
            ("x", Some("x is dead, and no endpoint is ready elsewhere")),
            ("x c", None),
            ("x b", Some("no endpoint of the Service is reachable through the mesh from a")),
            ("b c", None),
        ] {
            let endpoint = |node| from_value(json!({"addresses": [], "nodeName": node})).unwrap();
            let endpoints: Vec<Endpoint> = nodes.split(' ').map(endpoint).collect();
            let found = finding(&cluster, "n/web", &Vec::from_iter(&endpoints), &[]);
            assert_eq!(found.map(|found| found.message).as_deref(), expected, "{nodes}");
        }
    }
}
