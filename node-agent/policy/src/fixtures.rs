//! Rules for tests, written as the compiler writes them. Pod `n` has the UID `pod-n` and is the only member of set `n`.

use std::net::IpAddr;
use std::sync::Arc;

use litek8s_crds::policy::{Id, NodePolicySpec, NodeRules};
use litek8s_kernel::Wiring;
use serde_json::{Value, json};

use crate::Attachment;
use crate::view::View;

/// The node's pods, by the last part of their addresses.
pub(crate) const PODS: [u8; 4] = [2, 3, 4, 5];

pub(crate) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

pub(crate) fn attachment(pod: u8) -> Attachment {
    Attachment {
        uid: Some(format!("pod-{pod}")),
        link: format!("litek8s-{pod}"),
        wiring: Some(Wiring::Routed { index: 100 + u32::from(pod) }),
        mac: [0x0a, 0x58, 10, 42, 0, pod],
        addresses: vec![ip(&format!("10.42.0.{pod}")), ip(&format!("fd42::{pod}"))],
        is_routed: true,
    }
}

/// A NetworkPolicy for one pod. `fields` are added to it.
pub(crate) fn policy(name: &str, pod: u8, fields: Value) -> Value {
    let source = json!({"namespace": "shop", "name": name});
    let mut policy =
        json!({"source": source, "tier": "NetworkPolicy", "priority": 0, "subjects": Id(pod.into())});
    policy.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    policy
}

/// A rule for the members of `sets` and for `ports`, which are `(protocol, first, last)`. An empty list means all.
pub(crate) fn rule(action: &str, sets: &[u64], ports: &[(&str, u16, u16)]) -> Value {
    let sets: Vec<Id> = sets.iter().copied().map(Id).collect();
    let ranges: Vec<Value> = ports
        .iter()
        .map(|(protocol, first, last)| json!({"protocol": protocol, "first": first, "last": last}))
        .collect();
    json!({
        "index": 0,
        "action": action,
        "peers": (!sets.is_empty()).then(|| json!({"sets": sets})),
        "ports": (!ports.is_empty()).then(|| json!({"ranges": ranges})),
    })
}

/// The only NodePolicy of a node with [`PODS`], these policies, and these further members of sets.
pub(crate) fn spec(policies: Vec<Value>, mut members: Vec<Value>) -> NodePolicySpec {
    let pods = PODS.map(|pod| {
        json!({"uid": format!("pod-{pod}"), "namespace": "shop", "name": format!("web-{pod}"), "admitted": true})
    });
    members.extend(PODS.map(|pod| json!({"set": Id(pod.into()), "pods": [format!("pod-{pod}")]})));
    serde_json::from_value(json!({
        "node": "n1", "part": "all", "digest": Id(1), "state": Id(1), "serial": 1,
        "policies": policies, "pods": pods, "members": members,
    }))
    .unwrap()
}

pub(crate) fn rules(policies: Vec<Value>, members: Vec<Value>) -> Arc<NodeRules> {
    Arc::new(NodeRules::assemble([&spec(policies, members)]).unwrap())
}

pub(crate) fn view(policies: Vec<Value>, members: Vec<Value>) -> Arc<View> {
    Arc::new(View::new(rules(policies, members), &PODS.map(attachment)))
}

/// All three tiers, ranges of addresses and of ports, a named port, and a policy in audit mode.
pub(crate) fn every_kind() -> (Vec<Value>, Vec<Value>) {
    let mut outside = rule("Accept", &[], &[("TCP", 443, 443), ("UDP", 8000, 8999)]);
    outside["peers"] = json!({"ranges": [
        {"first": "0.0.0.0", "last": "9.255.255.255"},
        {"first": "11.0.0.0", "last": "255.255.255.255"},
        {"first": "2001:db8::", "last": "2001:db8::ffff"},
    ]});
    let mut named = rule("Accept", &[3], &[]);
    named["ports"] = json!({"named": [Id(0x20)]});
    let cluster = |name: &str, tier: &str, ingress: Value| json!({"source": {"name": name}, "tier": tier, "ingress": ingress});
    let admin = json!([rule("Pass", &[3], &[]), rule("Deny", &[0x10], &[("SCTP", 9, 9)])]);
    let policies = vec![
        policy("", 2, cluster("guard", "Admin", admin)),
        policy(
            "web",
            2,
            json!({"ingress": [rule("Accept", &[0x10], &[("TCP", 80, 80)]), named], "egress": [outside]}),
        ),
        policy(
            "",
            3,
            cluster("default", "Baseline", json!([rule("Accept", &[2], &[]), rule("Deny", &[], &[])])),
        ),
        policy("trial", 4, json!({"audit": true, "egress": []})),
    ];
    let members = vec![
        json!({"set": Id(0x10), "addresses": ["10.42.1.2", "fd42:0:0:1::2"]}),
        json!({"set": Id(0x20), "port": {"protocol": "TCP", "number": 8080}, "pods": ["pod-2"]}),
    ];
    (policies, members)
}

/// Policies of pod 2 that allow 30,000 pairs: 1,000 sets of 30 peers, spread over this many ports.
pub(crate) fn many_pairs(ports: u16) -> Arc<View> {
    let (mut policies, mut members) = (Vec::new(), Vec::new());
    for number in 0..1000_u16 {
        let (set, port) = (0x1000 + u64::from(number), 1000 + number % ports);
        let ingress = [rule("Accept", &[set], &[("TCP", port, port)])];
        policies.push(policy(&format!("p{number}"), 2, json!({"ingress": ingress})));
        let [high, low] = number.to_be_bytes();
        let peers: Vec<IpAddr> = (1..=30).map(|host| [10, 100 + high, low, host].into()).collect();
        members.push(json!({"set": Id(set), "addresses": peers}));
    }
    view(policies, members)
}
