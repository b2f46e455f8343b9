//! Virtual IPs on their nodes, from the VipAddresses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use kube::ResourceExt;
use litek8s_crds::{VipAddress, names};
use litek8s_doctor::inspect::{NodeStates, Severity, Snapshot};
use serde::Serialize;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Vip {
    address: String,
    /// Each as `namespace/name`.
    services: Vec<String>,
    network: String,
    node: String,
    /// Why it came to this node; `None` from a controller that does not record it.
    reason: Option<String>,
    /// When it came, in Unix seconds.
    since: Option<i64>,
    ready: bool,
    /// Why it is not ready.
    problem: Option<String>,
}

/// One entry per address, in their numerical order. During a move, that of the new node.
pub(super) fn vips(objects: &Snapshot) -> Vec<Vip> {
    let mut all: Vec<&VipAddress> = objects.addresses.sorted().collect();
    all.sort_by_key(|object| object.metadata.deletion_timestamp.is_none());
    let by_address: BTreeMap<(Option<IpAddr>, String), Vip> = all
        .into_iter()
        .map(|object| vip(object, &objects.states))
        .map(|vip| ((vip.address.parse().ok(), vip.address.clone()), vip))
        .collect();
    by_address.into_values().collect()
}

fn vip(object: &VipAddress, states: &NodeStates) -> Vip {
    let spec = &object.spec;
    let mut problems = states.vip_problems(object).into_iter();
    let problem = problems.find_map(|(severity, text)| (severity != Severity::Warning).then_some(text));
    Vip {
        address: spec.virtual_cidr.split('/').next().unwrap_or_default().to_owned(),
        services: object.services().iter().map(|one| format!("{}/{}", one.namespace, one.name)).collect(),
        network: spec.network.clone(),
        node: spec.node.clone(),
        reason: object.annotations().get(names::ANNOTATION_PLACEMENT).cloned(),
        since: object.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second()),
        ready: problem.is_none(),
        problem,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::view::listing;

    fn object(name: &str, address: &str, node: &str) -> Value {
        let ready = json!({"type": "Ready", "status": "True", "reason": "Ready", "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipAddress", "metadata": {"name": name},
            "spec": {"service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "lan", "node": node,
                "interface": "eth1", "virtualCIDR": format!("{address}/24"), "gatewayIP": "203.0.113.1",
                "firewallMark": 1, "routeTable": 1, "routingPriority": 1},
            "status": {"conditions": [ready]}})
    }

    #[test]
    fn the_last_report_of_a_dead_node_does_not_count() {
        let dead = json!({"type": "litek8s.dev/Reachable", "status": "False", "reason": "Dead"});
        let mut objects = Snapshot::default();
        objects.nodes = listing(json!([{"metadata": {"name": "n"}, "status": {"conditions": [dead]}}]));
        objects.addresses = listing(json!([object("a", "203.0.113.10", "n")]));
        objects.states = NodeStates::without_leases(&objects.nodes[..]);
        let vip = vips(&objects).remove(0);
        assert_eq!((vip.ready, vip.problem.as_deref()), (false, Some("n is dead: the VIP does not answer")));
    }

    #[test]
    fn a_moving_address_is_shown_once_on_its_new_node_and_not_ready() {
        let (mut new, mut old) = (object("a", "203.0.113.10", "new"), object("b", "203.0.113.10", "old"));
        old["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        new["status"] = json!({});
        let mut objects = Snapshot::default();
        objects.addresses = listing(json!([new, old, object("c", "203.0.113.9", "old")]));
        let found = vips(&objects);
        let found: Vec<_> =
            found.iter().map(|vip| (vip.address.as_str(), vip.node.as_str(), vip.ready)).collect();
        assert_eq!(found, [("203.0.113.9", "old", true), ("203.0.113.10", "new", false)]);
    }
}
