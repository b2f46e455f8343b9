//! The status of Services for some reports of nodes.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use litek8s_crds::names;
use litek8s_crds::other_load_balancer::IngressWrites;
use serde_json::{Value, json};

use super::decide::{Facts, NodeFact, decide};

const OPEN: (&str, &str) = ("shop/web", "Open");
const MACHINE: (&str, &str) = ("shop/web", "UsedByMachine");

fn service() -> Value {
    json!({"metadata": {"namespace": "shop", "name": "web"}, "status": {"loadBalancer": {}},
        "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"],
            "ports": [{"port": 80, "nodePort": 30080}, {"port": 443}]}})
}

fn node(number: u8, http: (&str, &str), https: (&str, &str)) -> Value {
    let report = |(service, state)| json!({"service": service, "state": state});
    let reports = json!({"80/TCP": report(http), "443/TCP": report(https)}).to_string();
    json!({"metadata": {"name": format!("n{number}"), "annotations": {names::ANNOTATION_SERVICE_PORTS: reports}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [
            {"type": "InternalIP", "address": format!("192.0.2.{number}")},
            {"type": "InternalIP", "address": format!("2001:db8::{number}")}]}})
}

/// The Service after a decision, which a second decision must leave alone.
fn settle(service: &Value, nodes: &[Value], vips_are_default: Option<bool>, local: Option<&[&str]>) -> Value {
    let nodes = nodes.iter().map(|node| serde_json::from_value::<Node>(node.clone()).unwrap());
    let nodes: Vec<NodeFact> = nodes.filter_map(|node| NodeFact::of(&node)).collect();
    let nodes: Vec<&NodeFact> = nodes.iter().collect();
    let endpoint_nodes = local.map(|names| names.iter().map(|&name| name.to_owned()).collect());
    let earlier_writes = &IngressWrites::default();
    let mut facts =
        Facts { nodes: &nodes, vips_are_default, endpoint_nodes, earlier_writes, now: Timestamp::UNIX_EPOCH };
    let mut service: Service = serde_json::from_value(service.clone()).unwrap();
    if let Some(decision) = decide(&service, &facts) {
        service.status = Some(decision.status);
    }
    facts.now = Timestamp::MAX;
    assert!(decide(&service, &facts).is_none(), "{service:?}");
    json!(service)
}

fn addresses(service: &Value) -> Vec<&str> {
    let ingress = service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
    ingress.filter_map(|entry| entry["ip"].as_str()).collect()
}

#[test]
fn only_ready_nodes_that_report_the_ports_are_listed() {
    let mut nodes = [1, 2, 3, 4, 5].map(|number| node(number, OPEN, OPEN));
    nodes[1]["status"]["addresses"][1] = json!({"type": "ExternalIP", "address": "203.0.113.2"});
    nodes[2]["status"]["conditions"][0]["status"] = json!("Unknown");
    nodes[3]["metadata"]["labels"] = json!({names::LABEL_NODE_EXCLUDED: ""});
    nodes[4]["metadata"]["annotations"][names::ANNOTATION_SERVICE_PORTS] = json!("{}");
    let settled = settle(&service(), &nodes, None, None);
    assert_eq!(addresses(&settled), ["192.0.2.1", "203.0.113.2"]);
    assert_eq!(settled["status"]["conditions"][0]["status"], "True");
    let local = settle(&settled, &nodes, None, Some(&["n2", "n3"]));
    assert_eq!(addresses(&local), ["203.0.113.2"]);
    assert_eq!(addresses(&settle(&service(), &nodes, None, Some(&[]))), ["192.0.2.1", "203.0.113.2"]);
    let idle = settle(&local, &nodes, None, Some(&[]));
    assert_eq!(addresses(&idle), ["203.0.113.2"]);
    assert_eq!(idle["status"]["conditions"][0]["reason"], "NoEndpoints");
}

#[test]
fn a_dead_node_gives_way_to_others() {
    let mut nodes = [1, 2].map(|number| node(number, OPEN, OPEN));
    let dead = json!({"type": "litek8s.dev/Reachable", "status": "False", "reason": "Dead"});
    nodes[0]["status"]["conditions"].as_array_mut().unwrap().push(dead);
    assert_eq!(addresses(&settle(&service(), &nodes, None, None)), ["192.0.2.2"]);
    assert_eq!(addresses(&settle(&service(), &nodes[..1], None, None)), ["192.0.2.1"]);
}

#[test]
fn a_node_that_lacks_a_port_is_listed_only_if_all_do() {
    let nodes = [node(1, OPEN, MACHINE), node(2, ("a/b", "Open"), OPEN), node(3, OPEN, OPEN)];
    let settled = settle(&service(), &nodes, None, None);
    assert_eq!(addresses(&settled), ["192.0.2.3"]);
    assert_eq!(
        settled["status"]["conditions"][0]["message"],
        "80/TCP is used by Service a/b on n2; 443/TCP is used by a program on the host on n1"
    );
    let partial = settle(&settled, &nodes[..1], None, None);
    assert_eq!(
        partial["status"]["loadBalancer"]["ingress"][0]["ports"],
        json!([{"port": 80, "protocol": "TCP"},
            {"port": 443, "protocol": "TCP", "error": "litek8s.dev/PortUnavailable"}])
    );
}

#[test]
fn the_services_of_other_load_balancers_are_left_to_them() {
    let nodes = [node(1, OPEN, OPEN)];
    let mut classed = service();
    classed["spec"]["loadBalancerClass"] = json!("example.com/other");
    assert_eq!(settle(&classed, &nodes, None, None)["status"], service()["status"]);
    assert_eq!(settle(&service(), &nodes, Some(true), None)["status"], service()["status"]);
    assert_eq!(settle(&service(), &[], None, None)["status"], service()["status"]);

    let mut ours = settle(&service(), &nodes, Some(false), None);
    let released = json!({"conditions": [], "loadBalancer": {}});
    assert_eq!(settle(&ours, &nodes, Some(true), None)["status"], released);
    ours["status"]["loadBalancer"]["ingress"] = json!([{"ip": "203.0.113.10", "ipMode": "VIP"}]);
    let taken = settle(&ours, &nodes, Some(false), None);
    assert_eq!((addresses(&taken), &taken["status"]["conditions"]), (vec!["203.0.113.10"], &json!([])));
}

#[test]
fn a_node_port_has_a_condition_only_while_it_is_in_conflict() {
    let (mut service, mut node) = (service(), node(1, OPEN, OPEN));
    service["spec"]["type"] = json!("NodePort");
    let free = [node.clone()];
    node["metadata"]["annotations"][names::ANNOTATION_SERVICE_PORTS] =
        json!(r#"{"30080/TCP": {"service": "shop/web", "state": "UsedByPod"}}"#);
    let refused = settle(&service, &[node], None, None);
    assert_eq!(refused["status"]["conditions"][0]["message"], "30080/TCP is used by a pod's hostPort on n1");
    assert_eq!(settle(&refused, &free, None, None)["status"]["conditions"], json!([]));
}

#[test]
fn a_service_that_asks_for_an_address_leaves_the_nodes_or_selects_one() {
    let mut nodes = [node(1, OPEN, MACHINE), node(2, OPEN, OPEN), node(3, OPEN, OPEN)];
    nodes[1]["status"]["addresses"][1] = json!({"type": "ExternalIP", "address": "203.0.113.2"});
    let mut service = settle(&service(), &nodes, None, None);
    for default in [None, Some(false), Some(true)] {
        service["spec"]["loadBalancerIP"] = json!("192.168.1.52");
        assert_eq!(
            settle(&service, &nodes, default, None)["status"],
            json!({"conditions": [], "loadBalancer": {}})
        );
        for own in ["192.0.2.2", "203.0.113.2"] {
            service["spec"]["loadBalancerIP"] = json!(own);
            let selected = settle(&service, &nodes, default, None);
            assert_eq!(addresses(&selected), [own]);
            assert_eq!(selected["status"]["conditions"][0]["reason"], "PortsOpen");
        }
    }
}

#[test]
fn closed_ports_are_no_warning_for_a_service_that_asks_for_an_address() {
    let earlier_writes = &IngressWrites::default();
    let now = Timestamp::UNIX_EPOCH;
    let facts = Facts { nodes: &[], vips_are_default: Some(true), endpoint_nodes: None, earlier_writes, now };
    let mut service = settle(&service(), &[node(1, OPEN, OPEN)], None, None);
    for (address, warnings) in [("", 1), ("192.168.1.52", 0)] {
        service["spec"]["loadBalancerIP"] = json!(address);
        let decision = decide(&serde_json::from_value(service.clone()).unwrap(), &facts).unwrap();
        assert_eq!(decision.warnings.len(), warnings);
    }
}
