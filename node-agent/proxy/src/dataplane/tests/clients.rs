//! Whose connections a Service gets.

use litek8s_crds::source_ranges::ANNOTATION_CLUSTER_IP_SOURCES;

use super::*;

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
    let other = litek8s_client::Change::Applied(serde_json::from_value(other).unwrap());
    dataplane.index.apply(crate::index::Event::Nodes(other));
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
}
