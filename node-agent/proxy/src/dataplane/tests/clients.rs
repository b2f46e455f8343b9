//! Whose connections a Service gets.

use litek8s_client::Change;
use litek8s_crds::names::{CONDITION_LOAD_BALANCER_PORTS, CONDITION_PROGRAMMED, CONDITION_VIPS_READY};
use litek8s_crds::node_ports::ANNOTATION_ALLOCATED;
use litek8s_crds::source_ranges::ANNOTATION_CLUSTER_IP_SOURCES;

use super::*;
use crate::index::Event;
use crate::objects::{condition, pod, vip_address};

fn at_server() -> [Value; 2] {
    let ports = json!([{"name": "TCP", "port": 8080}]);
    let spec = json!({"externalIPs": ["192.0.2.1", "192.0.2.2", "198.51.100.2"], "ports": ports});
    [service("web", 1, &spec), slice("web", "web", &[A])]
}

#[tokio::test]
async fn an_external_ip_takes_no_connection_of_the_node_to_another_machine() {
    let network = Network::new();
    let mut dataplane = start(&network);
    let other = json!({"metadata": {"name": "other"},
        "status": {"addresses": [{"type": "InternalIP", "address": "198.51.100.2"}]}});
    let other = Change::Applied(serde_json::from_value(other).unwrap());
    dataplane.index.apply(Event::Nodes(other));
    dataplane.index.apply(pod("default", "10.42.1.6"));
    apply(&mut dataplane, &at_server());
    assert_eq!(network.node.ask("192.0.2.2:8080"), "server 192.0.2.1");
    assert_eq!(network.node.ask("192.0.2.1:8080"), "a 192.0.2.1");
    assert_eq!(network.b.ask("192.0.2.2:8080"), "a 10.42.1.6");
    assert_eq!(network.b.ask("198.51.100.2:8080"), "client 10.42.1.6");
}

#[tokio::test]
async fn the_table_of_an_earlier_release_lets_the_node_reach_its_server() {
    let network = Network::new();
    let mut dataplane = start(&network);
    apply(&mut dataplane, &at_server());
    network.node.sh("table='inet litek8s-services'; nft flush chain $table marked-output-services
         nft delete set $table direct-from-node-ipv4
         nft add rule $table marked-output-services ip daddr . meta l4proto . th dport vmap @services-ipv4");
    assert_eq!(network.node.ask("192.0.2.2:8080"), "a 192.0.2.1");
    dataplane.index = Index::new(topology());
    dataplane.exempt_servers().unwrap();
    assert_eq!(network.node.ask("192.0.2.2:8080"), "server 192.0.2.1");
    assert_eq!(network.node.ask("10.43.0.1:8080"), "a 198.51.100.1");
}

#[tokio::test]
async fn a_neighbour_reaches_cluster_ips_only_on_request() {
    let network = Network::new();
    let Network { node, client, .. } = &network;
    let mut dataplane = start(&network);
    let admit = |sources: &str| {
        let mut api = service("kubernetes", 2, &json!({}));
        api["metadata"]["annotations"] = json!({ANNOTATION_CLUSTER_IP_SOURCES: sources});
        api
    };
    let [four, six] = [slice("four", "web", &[A]), slice("six", "web", &["fd42:1::5 here"])];
    apply(&mut dataplane, &[admit(""), service("web", 1, &json!({})), four, six]);
    assert_eq!(client.ask_within("10.43.0.1:80", SILENCE), "TimedOut");
    assert_eq!(client.ask("198.51.100.1:30001"), "a 198.51.100.2");
    assert_eq!(node.ask("10.43.0.1:80"), "a 198.51.100.1");
    apply(&mut dataplane, &[admit("nonsense, 198.51.100.0/24")]);
    assert_eq!(client.ask("10.43.0.1:80"), "a 198.51.100.2");
    assert_eq!(client.ask_within("[fd43::1]:80", SILENCE), "TimedOut");
    apply(&mut dataplane, &[admit("::/0")]);
    assert_eq!(client.ask("[fd43::1]:80"), "a 2001:db8:51::2");
    apply(&mut dataplane, &[service("kubernetes", 2, &json!({}))]);
    for address in ["10.43.0.1:80", "[fd43::1]:80"] {
        assert_eq!(client.ask_within(address, SILENCE), "TimedOut");
    }
}

#[tokio::test]
async fn an_external_ip_takes_only_the_pods_of_its_namespace() {
    let network = Network::new();
    // The server knows no way back to a pod, so the other machine is the client.
    let (b, device) = (&network.b, "198.51.100.2:8080");
    let mut dataplane = start(&network);
    dataplane.index.apply(pod("default", "10.42.1.5"));
    dataplane.index.apply(pod("other", "10.42.1.6"));
    apply(&mut dataplane, &at_server());
    assert_eq!(b.ask(device), "client 10.42.1.6");
    assert_eq!(network.client.ask("192.0.2.2:8080"), "a 198.51.100.2");
    dataplane.index.apply(pod("default", "10.42.1.6"));
    apply(&mut dataplane, &[]);
    assert_eq!(b.ask(device), "a 10.42.1.6");

    let mut next = start(&network);
    next.index = Index::new(topology());
    next.index.restore(serde_json::from_value(json!(dataplane.index.to_saved(0))).unwrap());
    apply(&mut next, &[]);
    assert_eq!(b.ask(device), "a 10.42.1.6");
    // Another pod has the address, and no status says so yet.
    next.index.apply(Event::OwnPods(Some([([10, 42, 1, 6].into(), "new".to_owned())].into())));
    apply(&mut next, &[]);
    assert_eq!(b.ask(device), "client 10.42.1.6");
}

#[tokio::test]
async fn an_allocated_node_port_answers_only_the_clients_of_its_load_balancer() {
    let network = Network::new();
    let Network { node, client, b, .. } = &network;
    let mut dataplane = start(&network);
    let is_open = |from: &network::Host, address: &str, expected: bool| {
        let answer = from.ask_within(address, if expected { TIMEOUT } else { SILENCE });
        assert_eq!(answer != "TimedOut", expected, "{address}: {answer}");
    };
    let expect = |outside: [bool; 2], inside: bool| {
        for port in [30001, 30099] {
            is_open(client, &format!("198.51.100.1:{port}"), outside[0]);
            is_open(client, &format!("[2001:db8:51::1]:{port}"), outside[1]);
            is_open(b, &format!("198.51.100.1:{port}"), inside);
        }
        assert_eq!(node.ask("198.51.100.1:30001"), "a 198.51.100.1");
    };
    let spec =
        json!({"type": "LoadBalancer", "loadBalancerIP": "198.51.100.50", "healthCheckNodePort": 30099});
    let mut web = service("web", 1, &spec);
    web["metadata"]["annotations"] = json!({ANNOTATION_ALLOCATED: "30001/TCP,30001/UDP,30099/TCP"});
    apply(
        &mut dataplane,
        &[web.clone(), slice("four", "web", &[A]), slice("six", "web", &["fd42:1::5 here"])],
    );
    expect([false; 2], true);
    let table = dataplane.ruleset.take_table(dataplane.index.node().topology.own_networks());
    assert_eq!(table.sets["restricted-node-ports-ipv6"].elements.len(), 3, "all but the one for SCTP");

    // The VIP is in the client's subnet: first in another site that uses the same addresses, then on this LAN.
    let ingress = json!([{"ip": "198.51.100.50", "ports": [{"port": 80, "protocol": "TCP"}]}]);
    web["status"] =
        json!({"loadBalancer": {"ingress": ingress}, "conditions": condition(CONDITION_VIPS_READY, "True")});
    let placed = vip_address("default", "web", "198.51.100.50", CONDITION_PROGRAMMED);
    dataplane.index.apply(Event::VipAddresses(Change::Applied(placed)));
    apply(&mut dataplane, std::slice::from_ref(&web));
    expect([false; 2], true);
    let neighbour =
        litek8s_protocol::reachability::Peer::new(PeerState::Reachable, std::time::Instant::now(), true);
    dataplane.index.apply(Event::Reachability([("there".to_owned(), neighbour)].into_iter().collect()));
    apply(&mut dataplane, &[]);
    expect([true, false], true);
    web["spec"]["loadBalancerSourceRanges"] = json!(["198.51.100.128/25", "2001:db8::/32"]);
    apply(&mut dataplane, std::slice::from_ref(&web));
    expect([false; 2], false);

    web["spec"]["loadBalancerIP"] = Value::Null;
    web["status"] = json!({"conditions": condition(CONDITION_LOAD_BALANCER_PORTS, "True")});
    apply(&mut dataplane, std::slice::from_ref(&web));
    expect([false, true], false);
    web["status"] = json!({"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}});
    apply(&mut dataplane, &[web]);
    expect([true; 2], true);
}
