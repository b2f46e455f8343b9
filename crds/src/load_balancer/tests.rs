//! Who serves a Service, and where its ports answer.

use serde_json::{Value, json};

use super::*;
use crate::node_ports::ANNOTATION_ALLOCATED;
use crate::openings::openings;
use crate::service_annotations::FOREIGN_ADDRESSES;

const NODE: &str = "192.0.2.1";
const HOME: &str = "192.168.1.52";

/// A LoadBalancer whose fields are replaced by these, each given by its part and name.
fn service(fields: &[(&str, &str, Value)]) -> Service {
    let mut service = json!({"metadata": {}, "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}});
    for (part, field, value) in fields {
        service[*part][*field] = value.clone();
    }
    serde_json::from_value(service).unwrap()
}

fn facts(vips_are_default: Option<bool>) -> Facts {
    Facts { vips_are_default, node_addresses: Arc::new([NODE.parse().unwrap()].into()) }
}

fn asks(address: &str) -> (&'static str, &'static str, Value) {
    ("spec", "loadBalancerIP", json!(address))
}

fn holds(type_: &str, status: &str) -> (&'static str, &'static str, Value) {
    let condition = json!({"type": type_, "status": status, "reason": "", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    ("status", "conditions", json!([condition]))
}

fn has(entry: &Value) -> (&'static str, &'static str, Value) {
    ("status", "loadBalancer", json!({"ingress": [entry]}))
}

fn vip(address: &str) -> Value {
    json!({"ip": address, "ipMode": "VIP", "ports": [{"port": 80, "protocol": "TCP"}]})
}

#[test]
fn every_request_for_an_address_or_a_pool_leaves_the_nodes() {
    let keys = [FOREIGN_ADDRESSES, FOREIGN_POOL, &[names::ANNOTATION_ADDRESSES, names::ANNOTATION_NETWORK]];
    let annotated = |key: &str, value: &str| service(&[("metadata", "annotations", json!({key: value}))]);
    let mut asking = Vec::from_iter(keys.concat().into_iter().map(|key| annotated(key, HOME)));
    asking
        .extend([HOME, "nonsense", "0.0.0.0", "192.0.2.1, 192.168.1.52"].map(|text| service(&[asks(text)])));
    asking.push(service(&[
        ("metadata", "labels", json!({names::LABEL_INGRESS: names::ENABLED})),
        ("spec", "externalIPs", json!([HOME])),
    ]));
    for service in &asking {
        for default in [None, Some(false), Some(true)] {
            assert_eq!(Balancer::choose(service, &facts(default)), Some(Balancer::Vips), "{service:?}");
        }
        assert_eq!(Balancer::current(service), Some(Balancer::Vips));
    }
    // Charts write blank values for unset ones.
    for blank in keys.concat().into_iter().map(|key| annotated(key, " ")).chain([service(&[asks("")])]) {
        assert_eq!(Balancer::choose(&blank, &facts(None)), Some(Balancer::Nodes(Vec::new())));
    }
}

#[test]
fn a_nodes_address_selects_it_unless_that_is_the_services_vip() {
    let selected = Some(Balancer::Nodes(vec![NODE.parse().unwrap()]));
    let ours = ("spec", "loadBalancerClass", json!(names::LOAD_BALANCER_CLASS));
    for service in [service(&[asks(NODE)]), service(&[asks(NODE), ours])] {
        assert_eq!(Balancer::choose(&service, &facts(None)), selected);
        assert_eq!(Balancer::choose(&service, &facts(Some(true))), selected);
    }
    assert_eq!(
        Balancer::current(&service(&[asks(NODE), holds(CONDITION_LOAD_BALANCER_PORTS, "True")])),
        selected
    );
    let placed = service(&[asks(NODE), holds(CONDITION_VIPS_READY, "True"), has(&vip(NODE))]);
    assert_eq!(Balancer::choose(&placed, &facts(Some(false))), Some(Balancer::Vips));
}

#[test]
fn the_services_of_another_load_balancer_stay_its_own() {
    let metallb = has(&json!({"ip": HOME, "ipMode": "VIP"}));
    for theirs in [
        service(&[asks(HOME), ("spec", "loadBalancerClass", json!("example.com/other"))]),
        service(&[asks(HOME), metallb.clone()]),
        service(&[asks(HOME), metallb, holds(CONDITION_VIPS_READY, "False")]),
        service(&[asks(HOME), has(&vip(HOME))]),
        service(&[asks(NODE), has(&json!({"hostname": "lb.example.com"}))]),
    ] {
        for default in [None, Some(false)] {
            assert_eq!(Balancer::choose(&theirs, &facts(default)), Some(Balancer::Other), "{theirs:?}");
        }
        assert_eq!(Balancer::current(&theirs), Some(Balancer::Other));
    }
    let elsewhere = Facts { vips_are_default: Some(false), ..Facts::default() };
    assert_eq!(Balancer::choose(&service(&[asks(HOME)]), &elsewhere), Some(Balancer::Other));
}

#[test]
fn without_a_vip_config_only_a_service_with_a_vip_stays_off_the_nodes() {
    let choose = |fields: &[_]| Balancer::choose(&service(fields), &facts(None));
    assert_eq!(choose(&[holds(CONDITION_VIPS_READY, "False"), has(&vip(HOME))]), Some(Balancer::Vips));
    assert_eq!(choose(&[holds(CONDITION_VIPS_READY, "False")]), Some(Balancer::Nodes(Vec::new())));
}

#[test]
fn an_allocated_node_port_is_as_closed_as_its_load_balancer() {
    let ports = json!([{"port": 80, "nodePort": 30001}, {"port": 53, "protocol": "UDP", "nodePort": 30002}]);
    let service = service(&[
        ("metadata", "annotations", json!({ANNOTATION_ALLOCATED: "30002/UDP,30003/TCP"})),
        ("spec", "ports", ports),
        ("spec", "healthCheckNodePort", json!(30003)),
        ("spec", "loadBalancerSourceRanges", json!(["10.0.0.0/8"])),
    ]);
    let text = |balancer| {
        let all = openings(&service, Some(&balancer)).into_iter();
        let limit = |ranges: Option<_>| if ranges.is_some() { " limited" } else { "" };
        Vec::from_iter(all.map(|one| format!("{} {:?}{}", one.port, one.at, limit(one.source_ranges))))
            .join(", ")
    };
    assert_eq!(
        text(Balancer::Vips),
        "30001/TCP EveryNode, 30002/UDP Nearby limited, 30003/TCP Nearby limited"
    );
    assert_eq!(text(Balancer::Other), "30001/TCP EveryNode, 30002/UDP EveryNode, 30003/TCP EveryNode");
    assert_eq!(
        text(Balancer::Nodes(Vec::new())),
        "80/TCP EveryNode limited, 53/UDP EveryNode limited, 30001/TCP EveryNode, \
         30002/UDP EveryNode limited, 30003/TCP EveryNode limited"
    );
}
