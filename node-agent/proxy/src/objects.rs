//! API objects for tests. This node is `here`, and the other one `there`.

use std::sync::Arc;
use std::time::Instant;

use litek8s_client::Change;
use litek8s_protocol::reachability::{Peer, PeerState};
use serde_json::{Value, from_value, json};

use crate::index::{Event, Index};
use crate::topology::Topology;

pub(crate) fn topology() -> Topology {
    Topology::new("here", true)
}

/// A Node with the pod networks 10.42.`number`.0/24 and fd42:`number`::/64.
pub(crate) fn node(name: &str, number: u8) -> Event {
    let node = json!({
        "metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": name}},
        "spec": {"podCIDRs": [format!("10.42.{number}.0/24"), format!("fd42:{number}::/64")]},
    });
    Event::Nodes(Change::Applied(Arc::new(from_value(node).unwrap())))
}

/// A view with these peers, none of them on a LAN of this node.
pub(crate) fn peers(states: &[(&str, PeerState)]) -> Event {
    let peer =
        |(name, state): &(&str, PeerState)| ((*name).to_owned(), Peer::new(*state, Instant::now(), false));
    Event::Reachability(states.iter().map(peer).collect())
}

/// Tells the index that there are two nodes and nothing else.
pub(crate) fn list_all(index: &mut Index) {
    index.apply(Event::Services(Change::Listed(Vec::new())));
    index.apply(Event::Slices(Change::Listed(Vec::new())));
    index.apply(Event::Nodes(Change::Listed(Vec::new())));
    index.apply(Event::VipsTimeout);
    index.apply(Event::HostPorts(Arc::default()));
    index.apply(node("here", 1));
    index.apply(node("there", 2));
}

/// A Service with the addresses 10.43.0.`number` and fd43::`number`, and port 80 of each protocol with the node port
/// 30000 + `number`. The members of `spec` replace those of its own.
pub(crate) fn service(name: &str, number: u16, spec: &Value) -> Value {
    let port =
        |protocol| json!({"name": protocol, "protocol": protocol, "port": 80, "nodePort": 30000 + number});
    let mut service = json!({
        "metadata": {"namespace": "default", "name": name},
        "spec": {"clusterIPs": [format!("10.43.{}.{}", number / 256, number % 256), format!("fd43::{number}")],
            "ports": [port("TCP"), port("UDP"), port("SCTP")]},
    });
    for (field, value) in spec.as_object().into_iter().flatten() {
        service["spec"][field] = value.clone();
    }
    service
}

/// A slice with port 8080. An endpoint is `ADDRESS NODE`, followed by `terminating` or `down` unless it is ready.
pub(crate) fn slice(name: &str, service: &str, endpoints: &[&str]) -> Value {
    let endpoint = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        let conditions = match words.get(2) {
            None => json!({}),
            Some(&"terminating") => json!({"ready": false, "serving": true, "terminating": true}),
            Some(_) => json!({"ready": false, "serving": false}),
        };
        json!({"addresses": [words[0]], "nodeName": words[1], "conditions": conditions})
    };
    let port = |protocol| json!({"name": protocol, "protocol": protocol, "port": 8080});
    let family = if endpoints.iter().any(|text| text.contains(':')) { "IPv6" } else { "IPv4" };
    json!({
        "metadata": {"namespace": "default", "name": name, "labels": {"kubernetes.io/service-name": service}},
        "addressType": family, "ports": [port("TCP"), port("UDP"), port("SCTP")],
        "endpoints": endpoints.iter().map(endpoint).collect::<Vec<_>>(),
    })
}

pub(crate) fn applied(object: &Value) -> Event {
    if object["addressType"].is_string() {
        Event::Slices(Change::Applied(Arc::new(from_value(object.clone()).unwrap())))
    } else {
        Event::Services(Change::Applied(Arc::new(from_value(object.clone()).unwrap())))
    }
}

pub(crate) fn deleted(object: &Value) -> Event {
    if object["addressType"].is_string() {
        Event::Slices(Change::Deleted(Arc::new(from_value(object.clone()).unwrap())))
    } else {
        Event::Services(Change::Deleted(Arc::new(from_value(object.clone()).unwrap())))
    }
}

pub(crate) fn condition(type_: &str, status: &str) -> Value {
    json!([{"type": type_, "status": status, "reason": "", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}])
}

/// A VIP in a /24 on the node `there`, with one true condition.
pub(crate) fn vip_address(
    namespace: &str,
    name: &str,
    vip: &str,
    holds: &str,
) -> Arc<litek8s_crds::VipAddress> {
    let spec = json!({"service": {"namespace": namespace, "name": name}, "index": 1, "network": "lan", "node": "there",
        "interface": "eth0", "virtualCIDR": format!("{vip}/24"), "gatewayIP": "203.0.113.254", "firewallMark": 1,
        "routeTable": 1, "routingPriority": 1});
    let address = json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipAddress", "spec": spec,
        "metadata": {"namespace": namespace, "name": name}, "status": {"conditions": condition(holds, "True")}});
    Arc::new(serde_json::from_str(&address.to_string()).unwrap())
}

/// A pod of this node.
pub(crate) fn pod(namespace: &str, address: &str) -> Event {
    let pod = json!({"metadata": {"namespace": namespace, "uid": address}, "spec": {"containers": []},
        "status": {"podIPs": [{"ip": address}]}});
    Event::Pods(Change::Applied(Arc::new(from_value(pod).unwrap())))
}
