//! Hand-written endpoints that name a Node which does not exist. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `UnknownNode`: An EndpointSlice or a VipNetwork names a node that does not exist.

use crate::inspect::objects::{is_endpoint_ready, service_of};
use kube::ResourceExt;

use crate::{Area, Finding, Severity, Snapshot};

/// One finding for each EndpointSlice that has such an endpoint.
pub(super) fn findings(cluster: &Snapshot) -> Vec<Finding> {
    let Ok(nodes) = cluster.nodes.complete() else { return Vec::new() };
    let found = cluster.slices.iter().filter_map(|slice| {
        let endpoints = slice.endpoints.iter().flatten();
        let written = endpoints.filter(|one| one.target_ref.is_none() && is_endpoint_ready(one));
        let mut named = written.filter_map(|one| Some((one.addresses.first()?, one.node_name.as_ref()?)));
        let (address, node) =
            named.find(|(_, name)| nodes.iter().all(|node| node.metadata.name.as_ref() != Some(*name)))?;
        let object = format!("Service {}", service_of(slice)?);
        let message = format!("the endpoint {address} has the nodeName {node}, but there is no such Node");
        let fix = format!(
            "set nodeName in the EndpointSlice {} to a node on that machine's LAN; until then, a private address \
             gets no connections",
            slice.name_any()
        );
        Some(Finding::new(Severity::Warning, Area::Services, object, "UnknownNode", message).with_cure(fix))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster};

    #[test]
    fn a_device_needs_its_node() {
        let mut cluster = cluster(&[]);
        cluster.nodes = all(json!([{"metadata": {"name": "home"}}]));
        for (node, count) in [(json!("home"), 0), (json!(null), 0), (json!("deleted"), 1)] {
            cluster.slices =
                all(json!([{"metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "nas"}},
                "endpoints": [{"addresses": ["192.168.1.9"], "nodeName": node}]}]));
            assert_eq!(findings(&cluster).len(), count);
        }
    }
}
