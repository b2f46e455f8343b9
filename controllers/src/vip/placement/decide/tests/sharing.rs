//! Shared addresses and the annotations of other load balancers, from objects to objects.

mod ownership;

use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use litek8s_crds::VipAddress;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::plan;
use crate::vip::fixture::{self, at};
use crate::vip::inputs::{Inputs, Objects};
use crate::vip::placement::decision::{Action, Plan};
use crate::vip::placement::memory::Memory;
use crate::vip::writes::status;

const KEY: &str = "metallb.io/allow-shared-ip";
const IPS: &str = "metallb.io/loadBalancerIPs";
const POOL: &str = "metallb.io/address-pool";

fn read<K: DeserializeOwned>(value: Value) -> Arc<K> {
    serde_json::from_value(value).unwrap()
}

fn named() -> Value {
    json!({KEY: "secret", IPS: "203.0.113.10"})
}

fn port(number: u16) -> Value {
    json!({"ports": [{"port": number}]})
}

/// A cluster whose agents act at once.
struct World {
    objects: Objects,
    memory: Memory,
    /// Counts the objects that were made.
    serial: i64,
    /// How often a VIP had to leave its node.
    withdrawals: usize,
}

impl World {
    fn new() -> Self {
        let network = |name: &str, cidr: &str, pool: &str, pool_name: &str| {
            let mut spec = json!(fixture::network(name, cidr, 0).spec);
            (spec["pool"], spec["poolName"], spec["poolOnly"]) =
                (json!([pool]), json!(pool_name), json!(false));
            read(json!({"metadata": {"name": name, "uid": name}, "spec": spec}))
        };
        let objects = Objects {
            configs: vec![read(json!({"metadata": {"name": "default"}, "spec": fixture::config()}))],
            networks: vec![
                network("public", "203.0.113.0/24", "203.0.113.100/30", "wan"),
                network("room", "192.0.2.0/24", "192.0.2.100/30", "lan"),
                network("room6", "2001:db8::/64", "2001:db8::100/126", "lan"),
            ],
            nodes: ["a", "b", "c"].map(|name| read(json!({"metadata": {"name": name}}))).into(),
            ..Objects::default()
        };
        Self { objects, memory: Memory::default(), serial: 0, withdrawals: 0 }
    }

    /// Adds a Service with a pod on each of `nodes`. One named `stranger` is of another namespace.
    fn add(&mut self, name: &str, annotations: Value, spec: Value, nodes: &[&str]) -> &mut Self {
        self.serial += 1;
        let namespace = if name == "stranger" { "other" } else { "default" };
        let metadata = json!({"namespace": namespace, "name": name, "uid": name, "creationTimestamp": at(self.serial).to_string()});
        self.objects.services.push(read(json!({"metadata": metadata})));
        let pods = nodes.iter().enumerate().map(|(number, node)| {
            json!({"addresses": [format!("10.42.{}.{number}", self.serial)], "nodeName": node})
        });
        self.objects.slices.push(read(json!({
            "metadata": {"namespace": namespace, "name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4", "endpoints": pods.collect::<Vec<_>>(),
        })));
        self.edit(name, annotations, spec)
    }

    fn service(&mut self, name: &str) -> &mut Service {
        Arc::make_mut(self.objects.services.iter_mut().find(|one| one.name_any() == name).unwrap())
    }

    fn edit(&mut self, name: &str, annotations: Value, mut spec: Value) -> &mut Self {
        (spec["type"], spec["clusterIP"]) = (json!("LoadBalancer"), json!("10.43.0.9"));
        spec["loadBalancerClass"] = json!("netwrangler.dev/vip");
        let service = self.service(name);
        service.metadata.annotations = serde_json::from_value(annotations).unwrap();
        service.spec = serde_json::from_value(spec).unwrap();
        self
    }

    fn delete(&mut self, name: &str) -> &mut Self {
        self.objects.services.retain(|one| one.name_any() != name);
        self
    }

    /// Carries one decision out, and returns whether it changed anything.
    fn step(&mut self) -> bool {
        let (now, objects) = (at(1_000), &mut self.objects);
        let Plan { decision, sharers, .. } = plan(&Inputs::read(objects, "us", now), &self.memory);
        assert!(!decision.to_string().contains("secret"), "{decision}");
        for action in &decision.actions {
            if let Action::Delete { uid, .. } = action {
                self.withdrawals += usize::from(!sharers.contains_key(uid));
                objects.addresses.retain(|one| one.metadata.uid.as_ref() != Some(uid));
            } else if let Action::Create { address, .. } = action {
                self.serial += 1;
                let mut made = json!(address);
                made["metadata"]["uid"] = json!(self.serial.to_string());
                made["status"]["conditions"] = json!([{"type": "Ready", "status": "True", "reason": "Ready",
                    "message": "", "lastTransitionTime": now.to_string()}]);
                objects.addresses.push(read(made));
            } else if let Action::Map { uid, endpoints, .. } = action {
                let found = objects.addresses.iter_mut().find(|one| one.metadata.uid.as_ref() == Some(uid));
                let status = Arc::make_mut(found.unwrap()).status.as_mut();
                status.unwrap().endpoints.clone_from(endpoints);
            }
        }
        fixture::one_holder(&Inputs::read(objects, "us", now));
        let mut has_changed = !decision.actions.is_empty();
        for report in &decision.services {
            let service = self.service(&report.uid).clone();
            if let Some(new) = status::service(report, &service, self.objects.request(&service).as_ref(), now)
            {
                self.service(&report.uid).status = serde_json::from_value(new).unwrap();
                has_changed = true;
            }
        }
        for network in &mut self.objects.networks {
            let allocations = decision.memory.allocations.status(&network.name_any());
            Arc::make_mut(network).status.get_or_insert_default().allocations = allocations;
        }
        self.memory = decision.memory;
        has_changed
    }

    /// Settles, and returns `service=addresses` of all, and then `name@node` of the VipAddresses.
    fn settle(&mut self) -> String {
        assert!((0..8).any(|_| !self.step()), "never settled");
        let services = self.objects.services.iter().map(|service| {
            let ips: Vec<_> =
                crate::vip::inputs::request::ingress(service).map(|(ip, _)| ip.to_string()).collect();
            format!("{}={}", service.name_any(), ips.join(",").replace("203.0.113", ""))
        });
        let place = |one: &Arc<VipAddress>| format!("{}@{}", one.name_any(), one.spec.node);
        services.chain(self.objects.addresses.iter().map(place)).collect::<Vec<_>>().join(" ")
    }

    fn assert_reports(&mut self, name: &str, words: &str) {
        let status = json!(self.service(name).status).to_string();
        assert!(status.contains(words), "{status}");
    }
}

#[test]
fn the_other_service_keeps_address_and_node_when_one_is_emptied_and_deleted() {
    for (annotations, ip) in [
        (named(), ".10"),
        (json!({"metallb.universe.tf/allow-shared-ip": "secret"}), ".100"),
        (json!({"kube-vip.io/loadbalancerIPs": "203.0.113.10"}), ".10"),
    ] {
        for (goes, stays) in [("tcp", "udp"), ("udp", "tcp")] {
            let mut world = World::new();
            world.add("tcp", annotations.clone(), port(53), &["b"]).settle();
            world.add(
                "udp",
                annotations.clone(),
                json!({"ports": [{"port": 53, "protocol": "UDP"}]}),
                &["a"],
            );
            let both = format!("tcp={ip} udp={ip} tcp-1@b");
            assert_eq!(world.settle(), both);
            world.objects.slices.retain(|slice| slice.name_any() != goes);
            assert_eq!(world.settle(), both);
            world.assert_reports(goes, "NoReadyEndpoint");
            world.assert_reports(stays, &format!("active on their nodes; shared with default/{goes}"));
            world.memory = Memory::default();
            assert_eq!(world.delete(goes).settle(), format!("{stays}={ip} {stays}-1@b"));
            assert_eq!(world.withdrawals, 0);
            assert_eq!((world.delete(stays).settle(), world.withdrawals), (String::new(), 1));
        }
    }
}

#[test]
fn a_service_that_breaks_a_rule_is_refused_although_it_is_older() {
    let local = json!({"ports": [{"port": 81}], "externalTrafficPolicy": "Local"});
    for (name, annotations, spec, reason) in [
        ("old", json!({IPS: "203.0.113.10"}), port(81), "AddressInUse"),
        ("old", json!({IPS: "203.0.113.10", KEY: "guess"}), port(81), "the same value"),
        (
            "old",
            named(),
            port(80),
            "PortInUse, Service default/web already uses the address, and both Services use port TCP/80",
        ),
        ("old", named(), local, "TrafficPolicyConflict"),
        ("stranger", named(), port(81), "SharingNotAllowed"),
    ] {
        let mut world = World::new();
        world
            .add(name, json!({IPS: "none"}), port(81), &["a"])
            .add("web", named(), port(80), &["b"])
            .settle();
        assert_eq!(world.edit(name, annotations, spec).settle(), format!("{name}= web=.10 web-1@b"));
        world.assert_reports(name, reason);
        assert_eq!(world.withdrawals, 0);
    }
}

#[test]
fn a_port_stays_with_the_service_that_had_it() {
    for (annotations, ip) in [(named(), ".10"), (json!({KEY: "secret"}), ".100")] {
        let mut world = World::new();
        world.add("one", annotations.clone(), port(80), &["a"]);
        world.add("two", annotations.clone(), port(81), &["b"]).settle();
        world.memory = Memory::default();
        assert_eq!(
            world.edit("one", annotations.clone(), port(81)).settle(),
            format!("one= two={ip} two-1@a")
        );
        assert_eq!(world.edit("one", annotations, port(80)).settle(), format!("one={ip} two={ip} two-1@a"));
        assert_eq!(world.withdrawals, 0);
    }
}

#[test]
fn a_pool_gives_another_address_to_a_service_that_cannot_share() {
    let mut world = World::new();
    for (name, number) in [("one", 80), ("two", 80), ("stranger", 81), ("three", 82)] {
        world.add(name, json!({KEY: "secret"}), port(number), &[]);
    }
    assert_eq!(world.settle(), "one=.100 two=.101 stranger=.102 three=.100");
    assert_eq!(
        world.edit("three", json!({}), port(82)).settle(),
        "one=.100 two=.101 stranger=.102 three=.103"
    );
}

#[test]
fn an_address_passes_to_another_namespace_while_its_vipaddress_cannot_be_made() {
    let mut world = World::new();
    Arc::make_mut(&mut world.objects.networks[0]).spec.share_across_namespaces = true;
    world.add("stranger", named(), port(80), &["c"]).settle();
    world.add("web", json!({KEY: "secret", IPS: "203.0.113.10,203.0.113.11"}), port(81), &["a"]);
    assert_eq!(world.settle(), "stranger=.10 web=.10,.11 stranger-1@c web-1@a");
    // A terminating namespace loses its VipAddress first, and takes no new one.
    let metadata = &mut Arc::make_mut(&mut world.objects.addresses[0]).metadata;
    metadata.deletion_timestamp = serde_json::from_value(json!(at(999).to_string())).unwrap();
    assert!(world.step());
    assert_eq!(world.objects.addresses.pop().unwrap().name_any(), "stranger-1");
    assert_eq!(world.delete("stranger").settle(), "web=.10,.11 web-1@a web-2@c");
    assert_eq!(world.withdrawals, 0);
}

#[test]
fn local_services_get_a_node_with_a_pod_of_each() {
    let local = |number: u16| json!({"ports": [{"port": number}], "externalTrafficPolicy": "Local", "selector": {"app": "dns"}});
    let mut world = World::new();
    world.add("one", named(), local(80), &["a", "a", "a", "c"]).add("two", named(), local(81), &["b", "c"]);
    assert_eq!(world.settle(), "one=.10 two=.10 one-1@c");
    assert_eq!(world.objects.addresses[0].annotations()["netwrangler.dev/ports"], "TCP/80,TCP/81");
}

#[test]
fn only_the_pods_of_a_service_with_egress_leave_with_the_address() {
    let mut world = World::new();
    world.add("in", named(), port(80), &["a", "a", "a", "b"]).add("out", named(), port(81), &["b"]);
    world.service("out").labels_mut().insert("netwrangler.dev/egress".into(), "enabled".into());
    assert_eq!(world.settle(), "in=.10 out=.10 in-1@b");
    assert_eq!(json!(world.objects.addresses[0].status)["endpoints"], json!([{"address": "10.42.2.0"}]));
    assert_eq!((world.delete("out").settle().as_str(), world.withdrawals), ("in=.10 in-1@b", 0));
}

#[test]
fn a_service_with_egress_and_no_usable_pod_does_not_keep_the_address_from_the_other() {
    let mut world = World::new();
    world.add("in", named(), port(80), &["a"]).add("out", named(), port(81), &["gone"]);
    world.service("out").labels_mut().insert("netwrangler.dev/egress".into(), "enabled".into());
    assert_eq!(world.settle(), "in=.10 out=.10 in-1@a");
}

#[test]
fn one_pool_name_serves_both_families() {
    let mut world = World::new();
    let dual = json!({"ports": [{"port": 80}], "ipFamilies": ["IPv4", "IPv6"]});
    world.add("dual", json!({KEY: "secret", POOL: "lan"}), dual, &[]);
    world.add("four", json!({KEY: "secret", "metallb.universe.tf/address-pool": "room"}), port(81), &[]);
    world.add("typo", json!({POOL: "lna"}), port(80), &[]);
    assert_eq!(world.settle(), "dual=192.0.2.100,2001:db8::100 four=192.0.2.100 typo=");
    world.assert_reports("typo", "NoPool");
}

#[test]
fn an_upgrade_takes_no_address_away() {
    for (annotations, followed) in [(named(), ".10"), (json!({POOL: "lan"}), "192.0.2.100")] {
        let mut world = World::new();
        let before = world.add("web", json!({}), port(80), &["a"]).settle();
        let balancer = serde_json::from_value(json!({"ingress": [{"ip": "203.0.113.100"}]})).unwrap();
        world.service("web").status.as_mut().unwrap().load_balancer = balancer;
        assert_eq!(world.edit("web", annotations.clone(), port(80)).settle(), before);
        world.assert_reports("web", "AnnotationIgnored");
        assert_eq!(world.edit("web", json!({}), port(80)).settle(), before);
        assert_eq!(world.edit("web", annotations, port(80)).settle(), format!("web={followed} web-1@a"));
    }
}

#[test]
fn the_annotations_of_a_service_with_another_load_balancer_are_not_read() {
    let mut world = World::new();
    let spec = json!({"ports": [{"port": 80}], "externalIPs": ["203.0.113.20"]});
    let service = world.add("web", named(), spec, &["a"]).service("web");
    service.spec.as_mut().unwrap().load_balancer_class = None;
    service.labels_mut().insert("netwrangler.dev/ingress".into(), "enabled".into());
    assert_eq!(world.settle(), "web= web-1@a");
    let address = &world.objects.addresses[0];
    assert!(address.spec.virtual_cidr == "203.0.113.20/24" && !address.is_shareable());
}

#[test]
fn a_stranger_who_asks_for_an_address_keeps_no_sharer_from_it() {
    let mut world = World::new();
    world.add("udp", json!({KEY: "secret"}), port(53), &["a"]).settle();
    world.add("stranger", json!({IPS: "203.0.113.100"}), port(80), &["a"]).settle();
    world.add("tcp", json!({KEY: "secret"}), port(54), &["a"]);
    assert_eq!(world.settle(), "udp=.100 stranger= tcp=.100 udp-1@a");
}

#[test]
fn a_stranger_shares_only_a_held_address_and_only_while_the_network_allows_it() {
    for (pods, shared) in [(&["a"][..], "stranger=.100"), (&[], "stranger=.101")] {
        let mut world = World::new();
        Arc::make_mut(&mut world.objects.networks[0]).spec.share_across_namespaces = true;
        world.add("web", json!({KEY: "secret", IPS: "203.0.113.100"}), port(80), pods).settle();
        let placed = world.add("stranger", json!({KEY: "secret"}), port(81), &["a"]).settle();
        assert!(placed.contains(shared), "{placed}");
        Arc::make_mut(&mut world.objects.networks[0]).spec.share_across_namespaces = false;
        let placed = world.settle();
        assert!(placed.contains("stranger=.101"), "{placed}");
    }
}

#[test]
fn an_address_from_before_an_upgrade_outlasts_a_time_without_pods() {
    let mut world = World::new();
    let spec = json!({"ports": [{"port": 80}], "loadBalancerIP": "203.0.113.20"});
    let before = world.add("web", json!({}), spec.clone(), &["a"]).settle();
    let balancer = serde_json::from_value(json!({"ingress": [{"ip": "203.0.113.20"}]})).unwrap();
    world.service("web").status.as_mut().unwrap().load_balancer = balancer;
    world.edit("web", named(), spec).settle();
    let slices = std::mem::take(&mut world.objects.slices);
    (world.objects.addresses, world.memory) = Default::default();
    world.settle();
    world.objects.slices = slices;
    assert_eq!(world.settle(), before);
}

#[test]
fn with_pool_only_no_service_has_an_address_outside_the_pool() {
    let mut world = World::new();
    world.add("inside", json!({IPS: "203.0.113.103"}), port(80), &["a"]);
    world.add("outside", json!({IPS: "203.0.113.104"}), port(80), &["a"]);
    world.add("former", json!({IPS: "203.0.113.10"}), port(80), &["a"]).settle();
    // It keeps an address that it no longer names.
    let placed = world.edit("former", json!({}), port(80)).settle();
    assert!(placed.starts_with("inside=.103 outside=.104 former=.10 "), "{placed}");

    Arc::make_mut(&mut world.objects.networks[0]).spec.pool_only = Some(true);
    let placed = world.settle();
    assert!(placed.starts_with("inside=.103 outside= former=.100 "), "{placed}");
    assert_eq!(world.objects.addresses.len(), 2, "{placed}");
    world.assert_reports("outside", "OutsidePool");
    world.assert_reports("outside", "outside the pool of VipNetwork public");
}

#[test]
fn a_chart_for_metallb_gets_its_vip_where_the_nodes_would_serve_it() {
    let mut world = World::new();
    world.objects.nodes.push(read(json!({
        "metadata": {"name": "d", "annotations": {litek8s_crds::names::ANNOTATION_SERVICE_PORTS: "{}"}},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.4"}]},
    })));
    for (name, key, value) in [
        ("old", "metallb.universe.tf/loadBalancerIPs", "203.0.113.10"),
        ("pool", "metallb.io/address-pool", "wan"),
        ("nowhere", IPS, "198.51.100.1"),
        ("node", IPS, "192.0.2.4"),
        ("theirs", IPS, "203.0.113.100"),
        ("late", IPS, "203.0.113.100"),
    ] {
        let service = world.add(name, json!({key: value}), port(80), &["a"]).service(name);
        service.spec.as_mut().unwrap().load_balancer_class = None;
    }
    let of_metallb = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.100"}]}});
    world.service("theirs").status = serde_json::from_value(of_metallb).unwrap();
    assert_eq!(world.settle(), "old=.10 pool=.101 nowhere= node= theirs=.100 late= old-1@a pool-1@a");
    world.assert_reports("nowhere", "no VipNetwork contains the address");
    world.assert_reports("late", "another load balancer serves the address for Service default/theirs");
    assert_eq!(world.service("node").status, None);
}
