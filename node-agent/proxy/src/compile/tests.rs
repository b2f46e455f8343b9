//! Which endpoints a frontend gets.

mod failures;

use litek8s_crds::names;
use serde_json::{Value, json};

use super::*;
use crate::index::{Event, Index};
use crate::objects::{applied, condition, list_all, service, slice, topology};

fn compiled(events: impl IntoIterator<Item = Event>) -> Compiled {
    let mut index = Index::new(topology());
    list_all(&mut index);
    events.into_iter().for_each(|event| index.apply(event));
    index.take_dirty().remove(0).1
}

/// What happens to TCP connections to an address: from this node, and from outside if that differs.
fn at(compiled: &Compiled, address: &str) -> String {
    let text = |action: &Action| match action {
        Action::Balance(pool) => {
            pool.endpoints.iter().map(|(endpoint, _)| endpoint.ip().to_string()).collect::<Vec<_>>().join(" ")
        }
        Action::Reject | Action::Drop => format!("{action:?}"),
    };
    let frontend = compiled.frontends.iter().find(|one| one.address.to_string() == format!("{address}/TCP"));
    let actions = frontend.into_iter().flat_map(|one| one.action.iter().chain(&one.outside));
    actions.map(text).collect::<Vec<_>>().join(" | ")
}

fn web(spec: &Value, endpoints: &[&str]) -> Compiled {
    compiled([applied(&service("web", 1, spec)), applied(&slice("web-1", "web", endpoints))])
}

#[test]
fn each_policy_takes_ready_endpoints_before_terminating_ones() {
    let local = json!({"internalTrafficPolicy": "Local", "externalTrafficPolicy": "Local"});
    for (endpoints, cluster, here) in [
        (&["10.42.1.5 here", "10.42.2.5 there"][..], "10.42.1.5 10.42.2.5", "10.42.1.5"),
        (&["10.42.1.5 here terminating", "10.42.2.5 there"], "10.42.2.5", "10.42.1.5"),
        (&["10.42.1.5 here down", "10.42.2.5 there terminating"], "10.42.2.5", "Drop"),
        (&["10.42.1.5 here down"], "Reject", "Reject"),
    ] {
        assert_eq!(at(&web(&json!({}), endpoints), "10.43.0.1:80"), cluster);
        assert_eq!(at(&web(&local, endpoints), "10.43.0.1:80"), here);
        assert_eq!(at(&web(&local, endpoints), "0.0.0.0:30001"), format!("{cluster} | {here}"));
    }
}

#[test]
fn hints_count_only_if_every_ready_endpoint_has_one_and_one_is_for_this_node() {
    let zone = |name| json!({"forZones": [{"name": name}]});
    let node = |name| json!({"forNodes": [{"name": name}], "forZones": [{"name": "here"}]});
    for (hints, expected) in [
        ([zone("here"), zone("there")], "10.42.1.5"),
        ([zone("there"), zone("there")], "10.42.1.5 10.42.2.5"),
        ([zone("here"), Value::Null], "10.42.1.5 10.42.2.5"),
        ([node("there"), node("here")], "10.42.2.5"),
        ([node("there"), zone("there")], "10.42.1.5"),
    ] {
        let mut slice = slice("web-1", "web", &["10.42.1.5 here", "10.42.2.5 there"]);
        [slice["endpoints"][0]["hints"], slice["endpoints"][1]["hints"]] = hints;
        let compiled = compiled([applied(&service("web", 1, &json!({}))), applied(&slice)]);
        assert_eq!(at(&compiled, "10.43.0.1:80"), expected, "{slice}");
    }
}

#[test]
fn source_ranges_come_from_the_field_or_else_from_the_annotation() {
    for (field, annotation, expected) in [
        (json!([]), " 192.0.2.0/24, 10.0.0.0/8", Some("[192.0.2.0/24, 10.0.0.0/8]")),
        (json!([" 198.51.100.0/24"]), "192.0.2.0/24", Some("[198.51.100.0/24]")),
        (Value::Null, "2001:db8::/32", Some("[]")),
        (Value::Null, " ", None),
    ] {
        let mut web = service("web", 1, &json!({"type": "LoadBalancer", "loadBalancerSourceRanges": field}));
        web["metadata"]["annotations"] =
            json!({"service.beta.kubernetes.io/load-balancer-source-ranges": annotation});
        web["status"] = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.9"}]}});
        let compiled = compiled([applied(&web)]);
        let sources = compiled.frontends.iter().find_map(|frontend| frontend.sources.as_ref());
        assert_eq!(sources.map(|ranges| format!("{:?}", ranges.networks)).as_deref(), expected);
    }
}

#[test]
fn duplicate_and_unusable_endpoints_are_left_out() {
    let mut other_port = slice("web-3", "web", &["10.42.2.7 there"]);
    other_port["ports"] = json!([{"name": "other", "port": 8080}, {"name": "TCP"}]);
    let objects = [
        service("web", 1, &json!({})),
        slice("web-1", "web", &["10.42.1.5 here down", "nonsense here", "127.0.0.1 here", "10.42.2.5 there"]),
        slice("web-2", "web", &["10.42.1.5 here", "10.42.2.5 there"]),
        other_port,
    ];
    let compiled = compiled(objects.iter().map(applied));
    assert_eq!(at(&compiled, "10.43.0.1:80"), "10.42.1.5 10.42.2.5");
    assert_eq!(at(&compiled, "[fd43::1]:80"), "Reject");
}

#[test]
fn a_vip_whose_endpoints_are_the_nodes_is_not_translated() {
    let mut vip = service("web", 1, &json!({"externalIPs": ["203.0.113.10"]}));
    vip["metadata"]["labels"] = json!({names::LABEL_INGRESS: names::ENABLED});
    for (endpoint, port, expected) in [
        ("192.0.2.2 there", 80, ""),
        ("192.0.2.2 there", 8080, "192.0.2.2"),
        ("10.42.2.5 there", 80, "10.42.2.5"),
    ] {
        let mut slice = slice("web-1", "web", &[endpoint]);
        slice["ports"][0]["port"] = port.into();
        let compiled = compiled([applied(&vip), applied(&slice)]);
        assert_eq!(at(&compiled, "203.0.113.10:80"), expected);
        assert!(endpoint.starts_with(&at(&compiled, "10.43.0.1:80")));
    }
}

#[test]
fn a_vip_leads_to_the_nodes_own_host_network_pod_or_else_to_another() {
    let mut vip = service("web", 1, &json!({"externalIPs": ["203.0.113.10"]}));
    vip["metadata"]["labels"] = json!({names::LABEL_INGRESS: names::ENABLED});
    for (own, listener, expected) in [
        ("192.0.2.1 here", "192.0.2.1:80", "192.0.2.1"),
        ("192.0.2.1 here", "203.0.113.10:80", ""),
        ("192.0.2.1 here down", "192.0.2.1:80", "192.0.2.2"),
    ] {
        let mut slice = slice("web-1", "web", &[own, "192.0.2.2 there"]);
        slice["ports"][0]["port"] = 80.into();
        for endpoint in slice["endpoints"].as_array_mut().unwrap() {
            endpoint["targetRef"] = json!({"kind": "Pod"});
        }
        let vip_listeners = [(Protocol::Tcp, listener.parse().unwrap())].into();
        let ports = HostPorts { vip_listeners, ..HostPorts::default() };
        let compiled = compiled([applied(&vip), applied(&slice), Event::HostPorts(Arc::new(ports))]);
        assert_eq!(at(&compiled, "203.0.113.10:80"), expected);
    }
}

#[test]
fn udp_to_a_vip_leads_to_the_host_network_pod_unless_a_udp_socket_binds_the_vip() {
    let mut vip = service("web", 1, &json!({"externalIPs": ["203.0.113.10"]}));
    vip["metadata"]["labels"] = json!({names::LABEL_INGRESS: names::ENABLED});
    let mut slice = slice("web-1", "web", &["192.0.2.1 here"]);
    slice["ports"] = json!([{"name": "UDP", "protocol": "UDP", "port": 80}]);
    slice["endpoints"][0]["targetRef"] = json!({"kind": "Pod"});
    let address = Address { ip: "203.0.113.10".parse().unwrap(), protocol: Protocol::Udp, port: 80 };
    for (bound, is_translated) in [(Protocol::Tcp, true), (Protocol::Udp, false)] {
        let vip_listeners = [(bound, "203.0.113.10:80".parse().unwrap())].into();
        let ports = HostPorts { vip_listeners, ..HostPorts::default() };
        let compiled = compiled([applied(&vip), applied(&slice), Event::HostPorts(Arc::new(ports))]);
        let frontend = compiled.frontends.iter().find(|frontend| frontend.address == address).unwrap();
        assert_eq!(matches!(frontend.action, Some(Action::Balance(_))), is_translated, "{bound}");
    }
}

#[test]
fn a_load_balancer_has_its_addresses_and_the_ports_that_it_was_given() {
    let mut web = service("web", 1, &json!({"type": "LoadBalancer"}));
    let ingress = json!([{"ip": "192.0.2.1", "ipMode": "Proxy", "ports": []}]);
    let conditions = condition(names::CONDITION_LOAD_BALANCER_PORTS, "True");
    web["status"] = json!({"loadBalancer": {"ingress": ingress}, "conditions": conditions});
    let ports = HostPorts {
        load_balancers: [((Protocol::Tcp, 80), ServiceKey::new("default", "web"))].into(),
        refused_node_ports: [(Protocol::Tcp, 30001)].into(),
        ..HostPorts::default()
    };
    let node = json!({"metadata": {"name": "here"}, "status": {"addresses": [
        {"type": "InternalIP", "address": "192.0.2.1"}, {"type": "ExternalIP", "address": "203.0.113.10"}]}});
    let node = Event::Nodes(litek8s_client::Change::Applied(serde_json::from_value(node).unwrap()));
    let found = |web: &Value| {
        let compiled = compiled([applied(web), node.clone(), Event::HostPorts(Arc::new(ports.clone()))]);
        ["203.0.113.10:80", "0.0.0.0:80", "192.0.2.1:80", "0.0.0.0:30001"].map(|one| at(&compiled, one))
    };
    assert_eq!(found(&web), ["", "Reject", "", ""]);
    for (requested, expected) in [
        ("192.0.2.1", ["", "", "Reject", ""]),
        ("203.0.113.10", ["Reject", "", "Reject", ""]),
        ("192.168.1.52", [""; 4]),
    ] {
        web["spec"]["loadBalancerIP"] = requested.into();
        assert_eq!(found(&web), expected, "{requested}");
    }
    web["status"] = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.10"}]}});
    assert_eq!(found(&web), ["Reject", "", "", ""]);
}

#[test]
fn headless_services_and_those_of_other_proxies_have_no_frontends() {
    assert_eq!(web(&json!({"clusterIPs": ["None"]}), &["10.42.1.5 here"]), Compiled::default());
    let mut other = service("web", 1, &json!({}));
    other["metadata"]["labels"] = json!({PROXY_NAME: "other"});
    assert_eq!(compiled([applied(&other)]).frontends, []);
}

#[test]
fn a_slice_that_is_labelled_headless_gets_no_more_traffic() {
    let plain = slice("web-1", "web", &["10.42.1.5 here"]);
    let mut labelled = plain.clone();
    labelled["metadata"]["labels"]["service.kubernetes.io/headless"] = json!("");
    let events = [&service("web", 1, &json!({})), &plain, &labelled].map(applied);
    assert_eq!(at(&compiled(events), "10.43.0.1:80"), "Reject");
}

#[test]
fn a_private_device_is_never_reached_by_the_routes_of_another_site() {
    use litek8s_crds::client_address::ANNOTATION_TUNNEL;

    let agent = |name: &str, number: u8, zone: &str, problem: Value| {
        let tunnel = json!({"bootID": "", "problem": problem}).to_string();
        json!({
            "metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": zone},
                "annotations": {names::ANNOTATION_WIREGUARD_PATHS: "{}", ANNOTATION_TUNNEL: tunnel}},
            "spec": {"podCIDRs": [format!("10.42.{number}.0/24")]},
            "status": {"nodeInfo": {"kubeletVersion": "v1.37.0+0.4.0-litek8s"}},
        })
    };
    let registered = |node: Value| {
        Event::Nodes(litek8s_client::Change::Applied(std::sync::Arc::new(
            serde_json::from_value(node).unwrap(),
        )))
    };
    for (home, expected, why) in [
        (Some(agent("home", 3, "home", Value::Null)), "192.168.1.5", "by the tunnel"),
        (Some(agent("home", 3, "here", json!("no VXLAN"))), "192.168.1.5", "in the same site"),
        (Some(agent("home", 3, "home", json!("no VXLAN"))), "Reject", "without a tunnel"),
        (Some(json!({"metadata": {"name": "home"}})), "Reject", "its agent has not reported yet"),
        (None, "Reject", "its Node is deleted"),
    ] {
        for (address, expected) in [("192.168.1.5", expected), ("198.51.100.5", "198.51.100.5")] {
            let nodes =
                home.clone().into_iter().chain([agent("here", 1, "here", Value::Null)]).map(registered);
            let objects = [service("nas", 1, &json!({})), slice("nas", "nas", &[&format!("{address} home")])];
            assert_eq!(
                at(&compiled(nodes.chain(objects.iter().map(applied))), "10.43.0.1:80"),
                expected,
                "{why}"
            );
        }
    }
}
