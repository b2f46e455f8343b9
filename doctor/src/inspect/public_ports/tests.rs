//! The list for clusters with each kind of public address.

use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::*;
use crate::inspect::Listed;
use crate::inspect::request::Failure;

const ALLOCATED: &str = litek8s_crds::node_ports::ANNOTATION_ALLOCATED;

fn all<K: Clone + DeserializeOwned + kube::Resource>(objects: Value) -> Listed<K> {
    from_value::<Vec<K>>(objects).unwrap().into()
}

/// An address that begins with `+` is an ExternalIP.
fn node(name: &str, addresses: &[&str], annotations: Value) -> Value {
    let addresses = addresses.iter().map(|text| match text.strip_prefix('+') {
        Some(address) => json!({"type": "ExternalIP", "address": address}),
        None => json!({"type": "InternalIP", "address": text}),
    });
    json!({"metadata": {"name": name, "annotations": annotations}, "status": {"addresses": Vec::from_iter(addresses)}})
}

fn service(name: &str, mut spec: Value, port: u16, node_port: Option<u16>) -> Value {
    spec["ports"] = json!([{"port": port, "nodePort": node_port}]);
    json!({"metadata": {"namespace": "default", "name": name}, "spec": spec})
}

/// A LoadBalancer with an allocated node port, at a VIP or else on the nodes.
fn balancer(name: &str, port: u16, node_port: u16, vip: Option<&str>) -> Value {
    let class = vip.map(|_| "netwrangler.dev/vip");
    let spec = json!({"type": "LoadBalancer", "loadBalancerClass": class, "ipFamilies": ["IPv4"]});
    let mut service = service(name, spec, port, Some(node_port));
    service["metadata"]["annotations"] = json!({ALLOCATED: format!("{node_port}/TCP")});
    let kind = vip.map_or("litek8s.dev/LoadBalancerPortsReady", |_| "netwrangler.dev/VipsReady");
    let condition = json!({"type": kind, "status": "True", "reason": "r", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let ingress = Vec::from_iter(vip.map(|ip| json!({"ip": ip})));
    service["status"] = json!({"conditions": [condition], "loadBalancer": {"ingress": ingress}});
    service
}

fn vip(service: &str, address: &str, annotations: Value) -> Value {
    json!({"metadata": {"namespace": "default", "name": service, "annotations": annotations},
        "spec": {"service": {"namespace": "default", "name": service}, "index": 1, "network": "n", "node": "home-a",
            "interface": "eth0", "virtualCIDR": format!("{address}/24"), "gatewayIP": "", "firewallMark": 1,
            "routeTable": 1, "routingPriority": 1}})
}

fn pod(name: &str, node: &str, is_on_host: bool, port: Value) -> Value {
    json!({"metadata": {"namespace": "default", "name": name},
        "spec": {"nodeName": node, "hostNetwork": is_on_host, "containers": [{"name": "c", "ports": [port]}]}})
}

fn seen_at(address: &str) -> String {
    json!([{"kind": "external", "endpoint": format!("{address}:51820")}]).to_string()
}

fn server(name: &str, role: &str, address: &str) -> Value {
    let url = (role != "witness").then(|| format!("https://{address}:6443"));
    json!({"name": name, "role": role, "live": true, "raftAddress": format!("{address}:6444"), "url": url})
}

fn text(cluster: &Snapshot) -> String {
    PublicPorts::of(cluster).to_string().replace("\nPorts on public addresses:", "")
}

#[test]
fn a_vm_and_a_home_show_what_is_on_the_internet_and_nothing_that_stays_at_home() {
    let reports = json!({"80/TCP": {"service": "default/web", "state": "Open"},
        "22/TCP": {"service": "default/git", "state": "UsedByMachine"}});
    let annotations = json!({"litek8s.dev/service-ports": reports.to_string(), "litek8s.dev/wireguard-endpoint": seen_at("192.0.2.250")});
    let mut vm = node("cloud-vm", &["192.0.2.250"], annotations);
    vm["status"]["daemonEndpoints"] = json!({"kubeletEndpoint": {"Port": 10250}});
    let at_home = |name, address, paths: &str| {
        node(
            name,
            &[address],
            json!({"litek8s.dev/wireguard-endpoint": seen_at("192.0.2.2"), "litek8s.dev/wireguard-paths": paths}),
        )
    };
    let mut git = balancer("git", 22, 30022, None);
    git["spec"]["loadBalancerSourceRanges"] = json!(["198.51.100.0/24", "2001:db8::/32"]);
    let mut finished = pod("finished", "cloud-vm", true, json!({"containerPort": 1}));
    finished["status"] = json!({"phase": "Succeeded"});
    let cluster = Snapshot {
        nodes: all(json!([
            vm,
            at_home("home-a", "192.168.1.11", r#"{"port":51820,"mapped":{"port":40000}}"#),
            at_home("home-b", "192.168.1.12", r#"{"port":51820}"#),
        ])),
        services: all(json!([
            balancer("web", 80, 30080, None),
            git,
            balancer("database", 5432, 30432, Some("192.168.1.52")),
            service("game", json!({"type": "NodePort"}), 7777, Some(30777)),
            service("inner", json!({}), 6379, None),
        ])),
        addresses: all(json!([vip("database", "192.168.1.52", json!({}))])),
        pods: all(json!([
            pod("dns", "cloud-vm", false, json!({"containerPort": 5353, "hostPort": 53, "protocol": "UDP"})),
            pod("exporter", "cloud-vm", true, json!({"containerPort": 9100})),
            pod(
                "local",
                "cloud-vm",
                false,
                json!({"containerPort": 2, "hostPort": 2, "hostIP": "127.0.0.1"})
            ),
            pod("at-home", "home-a", true, json!({"containerPort": 3})),
            finished,
        ])),
        members: Some(Ok(
            from_value(json!({"servers": [server("cloud-vm", "leader", "192.0.2.250")]})).unwrap()
        )),
        ..Snapshot::default()
    };
    let expected = "
192.0.2.250: the node cloud-vm
  53/UDP     HostPort           Pod default/dns
  80/TCP     LoadBalancer       Service default/web
  6443/TCP   API                the cluster
  9100/TCP   HostNetwork        Pod default/exporter
  10250/TCP  Kubelet            the cluster
  30022/TCP  AllocatedNodePort  Service default/git   only for 198.51.100.0/24
  30080/TCP  AllocatedNodePort  Service default/web
  30777/TCP  NodePort           Service default/game
  51820/UDP  WireGuard          the cluster
192.0.2.2: the router of home-a, home-b; the ports that you forward there are not known
  40000/UDP  WireGuard  the cluster  forwarded to the node home-a
";
    assert_eq!(text(&cluster), expected);
    let git = json!({"port": "30022/TCP", "kind": "AllocatedNodePort", "object": "Service default/git", "sourceRanges": ["198.51.100.0/24"]});
    assert_eq!(json!(PublicPorts::of(&cluster))["addresses"][0]["ports"][5], git);
}

#[test]
fn a_machine_behind_one_to_one_nat_offers_the_ports_of_its_private_address() {
    let mut detected =
        node("detected", &["10.0.0.6"], json!({"litek8s.dev/wireguard-endpoint": seen_at("192.0.2.6")}));
    detected["status"]["conditions"] =
        json!([{"type": "litek8s.dev/BehindNAT", "status": "False", "reason": "Open"}]);
    let servers = [server("named", "leader", "192.0.2.7"), server("small", "witness", "192.0.2.8")];
    let cluster = Snapshot {
        nodes: all(json!([
            node("aws", &["10.0.0.5", "+192.0.2.5"], json!({})),
            detected,
            node("named", &["10.0.0.7"], json!({}))
        ])),
        services: all(json!([service("mail", json!({"externalIPs": ["10.0.0.5"]}), 25, None)])),
        pods: all(json!([pod(
            "web",
            "detected",
            false,
            json!({"containerPort": 80, "hostPort": 80, "hostIP": "10.0.0.6"})
        )])),
        members: Some(Ok(from_value(json!({"servers": servers})).unwrap())),
        ..Snapshot::default()
    };
    let expected = "
192.0.2.5: the external address of the node aws
  25/TCP  ExternalIP  Service default/mail  if this address is translated to 10.0.0.5
192.0.2.7: the external address of the node named
  6443/TCP  API   the cluster
  6444/TCP  Raft  the cluster
192.0.2.6: the NAT of the node detected, which may forward only some of these ports
  80/TCP     HostPort   Pod default/web  if this address is translated to 10.0.0.6
  51820/UDP  WireGuard  the cluster
192.0.2.8: the witness small
  6444/TCP  Raft  the cluster
";
    assert_eq!(text(&cluster), expected);
}

#[test]
fn ipv6_addresses_public_vips_and_external_ips_have_their_own_ports() {
    let mut shop = balancer("shop", 443, 30443, Some("203.0.113.10"));
    shop["spec"]["externalIPs"] = json!(["203.0.113.10"]);
    shop["spec"]["loadBalancerSourceRanges"] = json!(["2001:db8::/32"]);
    let cluster = Snapshot {
        nodes: all(json!([
            node("home-a", &["192.168.1.11", "2001:db8::a"], json!({})),
            node("home-b", &["100.64.0.12", "2001:db8::b"], json!({})),
            node("home-c", &["192.168.1.13", "fd00::c"], json!({})),
        ])),
        services: all(json!([
            service("four", json!({"type": "NodePort", "ipFamilies": ["IPv4"]}), 80, Some(30004)),
            service("both", json!({"type": "NodePort", "ipFamilies": ["IPv4", "IPv6"]}), 80, Some(30046)),
            service("routed", json!({"externalIPs": ["198.51.100.9", "192.168.1.9"]}), 25, None),
            shop,
        ])),
        addresses: all(json!([vip("shop", "203.0.113.10", json!({"netwrangler.dev/other-ports": "open"}))])),
        ..Snapshot::default()
    };
    let expected = "
2001:db8::a: the node home-a
2001:db8::b: the node home-b
  30046/TCP  NodePort  Service default/both
203.0.113.10: a VIP on home-a
  all      OtherPorts    Service default/shop  every port of the node home-a
  443/TCP  LoadBalancer  Service default/shop  for no client
198.51.100.9: an external IP, or the address of another load balancer
  25/TCP  ExternalIP  Service default/routed
";
    assert_eq!(text(&cluster), expected);
}

#[test]
fn what_could_not_be_read_is_said_and_a_private_cluster_has_no_list() {
    let mut cluster = Snapshot {
        nodes: all(json!([node("home-a", &["192.168.1.11"], json!({}))])),
        members: Some(Err(Failure::new(Some(404), "another distribution"))),
        ..Snapshot::default()
    };
    assert_eq!(text(&cluster), "");
    cluster.pods = Listed::failed(Failure::new(Some(403), "no"));
    cluster.members = Some(Err(Failure::new(Some(403), "no")));
    cluster.services = Listed::failed(Failure::new(None, "no answer within 30 s"));
    let expected = "
This list is incomplete: no answer within 30 s
This list is incomplete: you are not allowed to list all pods, servers
";
    assert_eq!(text(&cluster), expected);
}

#[test]
fn a_long_list_is_cut_in_the_text_and_whole_in_json() {
    let nodes = (1..=8).map(|number| node(&format!("n{number}"), &[&format!("192.0.2.{number}")], json!({})));
    let services =
        (30000..30060).map(|port| service(&format!("s{port}"), json!({"type": "NodePort"}), 80, Some(port)));
    let cluster =
        Snapshot { nodes: all(nodes.collect()), services: all(services.collect()), ..Snapshot::default() };
    let text = text(&cluster);
    assert!(text.contains("n5\nand 3 more addresses with these ports (see -o json)\n  30000/TCP"), "{text}");
    assert!(text.ends_with("default/s30049\n  and 10 more ports (see -o json)\n"), "{text}");
    assert_eq!(json!(PublicPorts::of(&cluster))["addresses"][7]["ports"][59]["port"], "30059/TCP");
}
