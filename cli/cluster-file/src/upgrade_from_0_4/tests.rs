//! Each change is named for an object as 0.4.0 has stored it, and not for one that stays as it is.

use std::collections::BTreeMap;

use litek8s_doctor::inspect::request::Failure;
use litek8s_doctor::inspect::{Area, Listed, Severity};
use serde::de::DeserializeOwned;
use serde_json::{from_value, json};

use super::*;
use crate::facts::{self, Facts};
use crate::file::Role;

#[derive(Default)]
struct World {
    cluster: Snapshot,
    services: Vec<Service>,
    findings: Vec<Finding>,
    vips: Value,
    machines: Vec<Machine>,
}

impl World {
    /// A VM and a home machine, with the tutorial's ingress controller.
    fn new() -> Self {
        let node = |name: &str, address: &str, pods: &str| {
            json!({"metadata": {"name": name, "annotations": {"litek8s.dev/service-ports": "{}"}},
                "spec": {"podCIDRs": [pods]}, "status": {"addresses": [{"type": "InternalIP", "address": address}]}})
        };
        let mut world = Self::default();
        world.cluster.nodes = all(json!([
            node("vm", "192.0.2.250", "10.42.0.0/24"),
            node("home", "192.168.1.11", "10.42.1.0/24")
        ]));
        let mut api = service("kubernetes", json!({"clusterIPs": ["10.43.0.1"]}));
        api["metadata"]["annotations"] = json!({"litek8s.dev/cluster-ip-source-ranges": ""});
        world.add(api);
        world.add(on_nodes("traefik", json!({})));
        world
    }

    fn add(&mut self, service: Value) {
        self.services.push(from_value(service).unwrap());
    }

    fn notices(&self) -> Vec<Notice> {
        let Self { cluster, services, findings, vips, machines } = self;
        notices(&Present { cluster, services, findings, vips, machines, unread: Vec::new() })
    }

    fn subjects(&self) -> Vec<String> {
        self.notices().into_iter().flat_map(|notice| notice.subjects).collect()
    }
}

fn all<K: Clone + DeserializeOwned + kube::Resource>(objects: Value) -> Listed<K> {
    from_value::<Vec<K>>(objects).unwrap().into()
}

fn service(name: &str, spec: Value) -> Value {
    json!({"metadata": {"namespace": "default", "name": name}, "spec": spec})
}

fn condition(kind: &str, status: &str) -> Value {
    json!({"type": kind, "status": status, "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
}

/// A LoadBalancer on port 80 of every node, with a node port that no client has written.
fn on_nodes(name: &str, mut spec: Value) -> Value {
    (spec["type"], spec["ports"]) =
        (json!("LoadBalancer"), json!([{"port": 80, "protocol": "TCP", "nodePort": 30080}]));
    let mut service = service(name, spec);
    service["metadata"]["managedFields"] =
        json!([{"manager": "helm", "operation": "Update", "fieldsV1": {"f:spec": {}}}]);
    let entry = json!({"ip": "192.0.2.250", "ipMode": "Proxy", "ports": [{"port": 80, "protocol": "TCP"}]});
    let conditions = [condition("litek8s.dev/LoadBalancerPortsReady", "True")];
    service["status"] = json!({"conditions": conditions, "loadBalancer": {"ingress": [entry]}});
    service
}

fn vip(service: &str, address: &str, annotations: Value) -> Value {
    json!({"metadata": {"namespace": "default", "name": service, "annotations": annotations},
        "spec": {"service": {"namespace": "default", "name": service}, "index": 1, "network": "n", "node": "home",
            "interface": "eth0", "virtualCIDR": format!("{address}/24"), "gatewayIP": "", "firewallMark": 1,
            "routeTable": 1, "routingPriority": 1}})
}

fn machine(name: &str, facts: &Facts, described: &[(&str, &str)]) -> Machine {
    let described =
        BTreeMap::from_iter(described.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
    Machine::new(name, facts, &described, &["permanent  -".to_owned()])
}

#[test]
fn only_an_upgrade_across_the_change_has_notices() {
    for (from, to, expected) in [
        ("0.4.0", "0.5.0", true),
        ("0.2.0", "0.10.1", true),
        ("0.4.1", "0.5.0-rc1", true),
        ("0.3.0", "0.4.0", false),
        ("0.5.0", "0.5.1", false),
        ("0.5.0", "0.4.0", false),
    ] {
        assert_eq!(brings_new_defaults(from, to), expected, "{from} to {to}");
    }
}

#[test]
fn nothing_is_said_of_a_cluster_that_nothing_concerns() {
    let mut world = World::new();
    world.add(service("game", json!({"type": "NodePort", "ports": [{"port": 1, "nodePort": 30001}]})));
    let mut of_metallb = on_nodes("theirs", json!({"loadBalancerIP": "192.168.1.70"}));
    of_metallb["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.168.1.70", "ipMode": "VIP"}]}});
    world.add(of_metallb);
    let links = "2: eth0    inet 192.168.1.11/24\n2: eth0    inet6 2001:db8::b/64\n3: docker0    inet 172.17.0.1/16\n\
                 4: litek8s0    inet 10.42.1.1/24";
    world.machines.push(machine(
        "home",
        &Facts::default(),
        &[("addresses", links), ("tokens", "expiring  -")],
    ));
    assert_eq!(notice::text(&world.notices()), "");
}

#[test]
fn a_load_balancer_that_asks_for_an_address_is_named_with_where_it_will_answer() {
    let mut world = World::new();
    for (name, address) in [("db", "192.168.1.52"), ("outside", "192.168.1.90"), ("pinned", "192.0.2.250")] {
        world.add(on_nodes(name, json!({"loadBalancerIP": address})));
    }
    let mut pooled = on_nodes("pooled", json!({}));
    pooled["metadata"]["annotations"] = json!({"metallb.io/address-pool": "home"});
    world.add(pooled);
    let mut refused = on_nodes(
        "refused",
        json!({"loadBalancerClass": "netwrangler.dev/vip", "loadBalancerIP": "192.0.2.250"}),
    );
    refused["status"] = json!({"conditions": [condition("netwrangler.dev/VipsReady", "False")]});
    world.add(refused);
    world.vips = json!({"services": [
        {"namespace": "default", "name": "db", "message": "", "addresses": [{"address": "192.168.1.52", "node": "home"}]},
        {"namespace": "default", "name": "outside", "message": "it is outside the pool",
            "addresses": [{"address": "192.168.1.90", "node": null}]},
    ]});
    let expected = [
        "Service default/db (80/TCP) will answer only at the VIP 192.168.1.52",
        "Service default/outside (80/TCP) will not answer until it has a VIP: it is outside the pool",
        "Service default/pinned (80/TCP) will answer only at 192.0.2.250",
        "Service default/pooled (80/TCP) will not answer until a VipConfig and a VipNetwork give it a VIP",
        "Service default/refused (80/TCP) will begin to answer at 192.0.2.250, which is a node's",
    ];
    let notices = world.notices();
    assert_eq!(notices[0].subjects, expected);
    assert_eq!(notices[1].subjects.len(), expected.len(), "their node ports close too");
}

#[test]
fn an_allocated_node_port_is_named_until_its_owner_asks_for_it() {
    let mut world = World::new();
    let mut home = on_nodes("home", json!({"loadBalancerClass": "netwrangler.dev/vip"}));
    home["status"] = json!({});
    let (mut chosen, mut kept) = (home.clone(), home.clone());
    let owned = json!({"f:ports": {r#"k:{"port":80,"protocol":"TCP"}"#: {"f:nodePort": {}}}});
    chosen["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"] = owned;
    kept["metadata"]["annotations"] = json!({"litek8s.dev/allocated-node-ports": ""});
    for service in
        [home, chosen, kept, on_nodes("office", json!({"loadBalancerSourceRanges": ["198.51.100.0/24"]}))]
    {
        world.add(service);
    }
    let expected = "
The new release has safer defaults, which change the following in this cluster.

A node port that Kubernetes has allocated for a LoadBalancer answers only clients that may use the load balancer.
  - Service default/home (30080/TCP) will admit only pods, mesh peers and the LAN of its VIP
  - Service default/office (30080/TCP) will admit only clients in 198.51.100.0/24
  To keep it open to everybody, run `kubectl -n NAMESPACE annotate service NAME --overwrite litek8s.dev/allocated-node-ports=`.

";
    assert_eq!(notice::text(&world.notices()), expected);
}

#[test]
fn open_cluster_ips_external_ips_orphaned_devices_and_other_ports_are_named() {
    let mut world = World::new();
    world.services[0].metadata.annotations = None;
    world.add(service("nas", json!({"externalIPs": ["192.168.1.20", "192.168.1.11", "192.168.1.50"]})));
    let mut labelled = service("labelled", json!({"externalIPs": ["192.168.1.21"]}));
    labelled["metadata"]["labels"] = json!({"netwrangler.dev/ingress": "enabled"});
    world.add(labelled);
    let endpoint = |address: &str, node: &str| json!({"addresses": [address], "nodeName": node});
    world.cluster.slices = all(json!([{"addressType": "IPv4",
        "metadata": {"namespace": "default", "name": "printer-1", "labels": {"kubernetes.io/service-name": "printer"}},
        "endpoints": [endpoint("192.168.1.30", "gone"), endpoint("192.168.1.31", "home"), endpoint("10.42.1.9", "gone"),
            endpoint("198.51.100.9", "gone")]}]));
    world.cluster.addresses = all(json!([
        vip("web", "192.168.1.50", json!({})),
        vip("decided", "192.168.1.51", json!({"netwrangler.dev/other-ports": "open"})),
        vip("elsewhere", "203.0.113.10", json!({})),
    ]));
    let expected = [
        "all Services",
        "Service default/nas (192.168.1.20)",
        "Service default/printer (192.168.1.30 at gone, in EndpointSlice default/printer-1)",
        "Service default/web (192.168.1.50)",
    ];
    assert_eq!(world.subjects(), expected);
}

#[test]
fn firewalls_routers_and_permanent_tokens_are_named_by_their_machines() {
    let listeners = r#"tcp LISTEN 0 128 0.0.0.0:22 0.0.0.0:* users:(("sshd",pid=1,fd=3))
tcp LISTEN 0 128 [::]:5432 [::]:* users:(("postgres",pid=2,fd=3))
tcp LISTEN 0 128 *:9100 *:* users:(("exporter",pid=3,fd=3))
tcp LISTEN 0 128 *:10250 *:* users:(("litek8s",pid=4,fd=3))
tcp LISTEN 0 128 [::1]:25 [::]:* users:(("exim",pid=5,fd=3))
udp UNCONN 0 0 127.0.0.53%lo:53 0.0.0.0:* users:(("systemd-resolve",pid=6,fd=3))
udp UNCONN 0 0 0.0.0.0:51820 0.0.0.0:*"#;
    let links = ("addresses", "2: eth0    inet 192.168.1.11/24\n3: wlan0    inet 192.168.7.1/24");
    let described = [("firewall", "-A INPUT -j LITEK8S-INPUT"), ("listeners", listeners), links];
    let flags = [("strict-firewall".to_owned(), vec!["true".to_owned()])].into();
    let strict = Facts {
        services: [(Role::Agent, facts::Service { flags, ..Default::default() })].into(),
        ..Facts::default()
    };
    let mut world = World::new();
    world.machines = vec![
        machine("home", &Facts::default(), &described),
        machine("strict", &strict, &described[..2]),
        machine("router", &Facts::default(), &[links, ("forwarding", "net.ipv4.ip_forward=1")]),
        machine("by-hand", &Facts::default(), &[("tokens", "permanent  -\n")]),
    ];
    world.cluster.pods = all(json!([{"metadata": {"name": "exporter"},
        "spec": {"nodeName": "home", "hostNetwork": true, "containers": [{"name": "c", "ports": [{"containerPort": 9100}]}]}}]));
    assert_eq!(
        world.subjects(),
        ["home, with 22/TCP (sshd), 5432/TCP (postgres)", "home (eth0, wlan0)", "by-hand"]
    );
}

#[test]
fn the_apis_vip_is_named_and_ssh_at_it_stops_the_upgrade() {
    let addresses = "2: eth0    inet 192.0.2.1/24 scope global eth0\n\
                     2: eth0    inet 192.0.2.9/32 metric 1106443 scope global deprecated dynamic litek8s:api";
    let holder = |connection: &str| {
        vec![machine("home", &Facts::default(), &[("addresses", addresses), ("connections", connection)])]
    };
    let mut world = World::new();
    for (local, program, is_cut) in [
        ("192.0.2.1:22", "sshd", false),
        ("[::ffff:192.0.2.9]:6443", "litek8s", false),
        ("192.0.2.9:22", "systemd", true),
        ("[::ffff:192.0.2.9]:2222", "sshd-session", true),
    ] {
        world.machines = holder(&format!("0 0 {local} 192.0.2.7:50000 users:((\"{program}\",pid=1,fd=4))"));
        assert_eq!(machines::check_ssh(&world.machines).is_err(), is_cut, "{local}");
        assert_eq!(world.subjects(), ["--api-vip 192.0.2.9"]);
    }
}

#[test]
fn shared_namespaces_backups_and_what_could_not_be_read_are_named() {
    let mut world = World::new();
    let finding = |object: &str, reason: &str| {
        Finding::new(Severity::Error, Area::Runtime, object, reason, "alice can")
    };
    world.findings =
        vec![finding("Namespace shop", "SharedNamespaceUnconfined"), finding("Node vm", "NotReady")];
    let claim = |on_same_disk: bool| json!({"lastBackup": {"snapshot": "s", "time": "2026-01-01T00:00:00Z", "onSameDisk": on_same_disk}});
    world.cluster.backup_configs = all(
        json!([{"metadata": {"name": "default"}, "spec": {"repository": "/backups"},
        "status": {"conditions": [condition("KeysProtected", "False")], "claims": {"shop/near": claim(true), "shop/far": claim(false)}}}]),
    );
    world.cluster.pods = Listed::failed(Failure::new(None, "no answer within 30 s"));
    let expected = [
        "Namespace shop: alice can",
        "BackupConfig default",
        "PersistentVolumeClaim shop/near",
        "the Pods: no answer within 30 s",
    ];
    assert_eq!(world.subjects(), expected);
}
