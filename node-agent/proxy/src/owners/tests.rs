//! What a namespace or a node writes leaves the rules for the others' addresses as they are.

use litek8s_client::Change;
use litek8s_nft::{Datum, Key, Table};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;
use serde_json::{Value, from_value, json};

use super::*;
use crate::index::{Event, Index};
use crate::inputs::{HostPorts, PortUsers, Protocol};
use crate::objects::{applied, condition, deleted, list_all, service, slice, topology, vip_address};
use crate::ruleset::Ruleset;

const MACHINE: &str = "192.0.2.1";
const OTHER_NODE: &str = "192.0.2.2";
const SERVER: &str = "192.0.2.10";
const RESOLVER: &str = "192.0.2.53";
const BEHIND_GATEWAY: &str = "172.30.0.9";
const VIP: &str = "203.0.113.20";
const BALANCER: &str = "203.0.113.21";
/// The addresses at which no port of [`PORTS`] is to be had.
const OWNED: [&str; 8] = [MACHINE, SERVER, VIP, BALANCER, "10.43.0.1", "fd43::1", "10.42.1.5", "10.42.2.5"];
const PORTS: [u16; 4] = [22, 53, 80, 6443];

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn node(name: &str, number: u8, addresses: &[&str], type_: &str) -> Event {
    let addresses =
        Vec::from_iter(addresses.iter().map(|address| json!({"type": type_, "address": address})));
    let node = json!({"metadata": {"name": name}, "spec": {"podCIDRs": [format!("10.42.{number}.0/24")]},
        "status": {"addresses": addresses}});
    Event::Nodes(Change::Applied(Arc::new(from_value(node).unwrap())))
}

fn shop() -> Value {
    let mut shop = service("shop", 1, &json!({"externalIPs": [VIP], "type": "LoadBalancer"}));
    shop["metadata"]["labels"] = json!({names::LABEL_INGRESS: names::ENABLED});
    shop["status"] = json!({"loadBalancer": {"ingress": [{"ip": BALANCER}]},
        "conditions": condition(names::CONDITION_VIPS_READY, "True")});
    shop
}

/// A Service of the namespace `alice`, which wins every tie.
fn of_tenant(number: u16, addresses: &[&str], ports: &[u16]) -> Value {
    let ports = Vec::from_iter(ports.iter().map(|port| json!({"name": "TCP", "port": port})));
    let mut service =
        service(&format!("s{number}"), number, &json!({"externalIPs": addresses, "ports": ports}));
    service["metadata"]["namespace"] = "alice".into();
    service
}

struct Proxy(Index, Ruleset);

impl Proxy {
    fn new() -> Self {
        let mut proxy = Self(Index::new(topology()), Ruleset::default());
        list_all(&mut proxy.0);
        let users = [
            (22, PortUsers { everywhere: true, ..PortUsers::default() }),
            (53, PortUsers { bound: vec![ip(MACHINE)], ..PortUsers::default() }),
            (80, PortUsers { service: Some(ServiceKey::new("default", "shop")), ..PortUsers::default() }),
            (8000, PortUsers::default()),
        ];
        let external = users.map(|(port, users)| ((Protocol::Tcp, port), users)).into();
        let gateway = json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipGateway", "metadata": {"name": "vpn"},
            "spec": {"destinationCIDR": "172.30.0.0/16", "routeTable": 200, "routingPriority": 1, "podSelector": {"matchLabels": {}}}});
        proxy.apply([
            node("here", 1, &[MACHINE], "InternalIP"),
            node("there", 2, &[OTHER_NODE], "ExternalIP"),
            Event::AddressesInUse([ip(MACHINE)].into()),
            Event::ServerAddresses([ip(SERVER)].into()),
            Event::HostPorts(Arc::new(HostPorts { external, ..HostPorts::default() })),
            Event::VipGateways(Change::Applied(Arc::new(from_value(gateway).unwrap()))),
            Event::VipAddresses(Change::Applied(vip_address(
                "default",
                "shop",
                VIP,
                names::CONDITION_PROGRAMMED,
            ))),
            applied(&shop()),
            applied(&slice("shop", "shop", &["10.42.1.5 here", "10.42.2.5 there"])),
        ]);
        proxy
    }

    fn apply(&mut self, events: impl IntoIterator<Item = Event>) -> Table {
        events.into_iter().for_each(|event| self.0.apply(event));
        self.0.take_dirty().into_iter().for_each(|(key, compiled)| drop(self.1.set(key, compiled)));
        self.1.take_table(self.0.node().topology.own_networks())
    }
}

/// The elements that decide over connections to these addresses. `hairpins` and `masqueraded` are about endpoints.
fn rules_for(table: &Table, addresses: &[&str]) -> Vec<(String, Key, litek8s_nft::Value)> {
    let sets =
        table.sets.iter().filter(|(name, _)| !name.starts_with("hairpins") && !name.starts_with("masq"));
    let all = sets.flat_map(|(name, set)| {
        set.elements.iter().map(|(key, value)| (name.clone(), key.clone(), value.clone()))
    });
    all.filter(|(_, key, _)| addresses.iter().any(|address| key[0] == Datum::from(ip(address)))).collect()
}

/// Whether the connections of outside clients, of all pods and of the node to a TCP port of another machine are translated.
fn translates(table: &Table, address: &str, port: u16) -> [bool; 3] {
    let key = vec![ip(address).into(), Datum::Protocol(6), Datum::port(port)];
    let has = |set: &str| table.sets[set].elements.contains_key(&key);
    [true, !has("direct-from-pods-ipv4"), !has("direct-from-node-ipv4")]
        .map(|does| does && has("services-ipv4"))
}

fn write() -> impl Strategy<Value = Event> {
    let addresses = || subsequence([&OWNED[..], &[OTHER_NODE, RESOLVER, BEHIND_GATEWAY]].concat(), 0..6);
    let options = vec![
        ("spec", "type", json!("LoadBalancer")),
        ("spec", "loadBalancerIP", json!(VIP)),
        ("spec", "loadBalancerSourceRanges", json!(["198.51.100.0/24"])),
        ("spec", "externalTrafficPolicy", json!("Local")),
        ("spec", "sessionAffinity", json!("ClientIP")),
        ("metadata", "labels", json!({names::LABEL_INGRESS: names::ENABLED})),
        ("metadata", "annotations", json!({"litek8s.dev/preserve-client-address": "true"})),
    ];
    let services = (5..8_u16, addresses(), subsequence(PORTS.to_vec(), 1..4), subsequence(options, 0..4));
    let services = services.prop_map(|(number, addresses, ports, options)| {
        let mut service = of_tenant(number, &addresses, &ports);
        options.into_iter().for_each(|(part, field, value)| service[part][field] = value);
        service
    });
    let slices = (select(vec!["s5", "s6", "shop", "kubernetes"]), addresses(), select(vec!["here", "there"]));
    let slices = slices.prop_map(|(name, addresses, node)| {
        let endpoints = Vec::from_iter(addresses.iter().map(|address| format!("{address} {node}")));
        let mut slice = slice(name, name, &Vec::from_iter(endpoints.iter().map(String::as_str)));
        slice["metadata"]["namespace"] = "alice".into();
        slice
    });
    let objects = (prop_oneof![services, slices], prop::bool::weighted(0.8))
        .prop_map(|(object, exists)| if exists { applied(&object) } else { deleted(&object) });
    let nodes = (addresses(), select(vec!["InternalIP", "ExternalIP"]))
        .prop_map(|(addresses, type_)| node("third", 3, &addresses, type_));
    prop_oneof![4 => objects, 1 => nodes]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128, rng_seed: RngSeed::Fixed(8554), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn no_write_changes_the_rules_for_the_others_and_the_servers(writes in vec(write(), 1..10)) {
        let mut proxy = Proxy::new();
        let before = rules_for(&proxy.apply([]), &OWNED);
        for write in writes {
            let table = proxy.apply([write]);
            prop_assert_eq!(&rules_for(&table, &OWNED), &before);
            for port in PORTS {
                prop_assert!(!translates(&table, RESOLVER, port)[2]);
                for address in [OTHER_NODE, BEHIND_GATEWAY] {
                    prop_assert_eq!(&translates(&table, address, port)[1..], [false; 2]);
                }
            }
        }
    }
}

#[test]
fn what_is_free_is_served_and_the_rest_has_a_reason() {
    let mut proxy = Proxy::new();
    let table = proxy.apply([applied(&of_tenant(5, &[MACHINE, SERVER, VIP, "198.51.100.7"], &[22, 8000]))]);
    assert!(translates(&table, MACHINE, 8000)[0]);
    assert_eq!(translates(&table, "198.51.100.7", 22), [true, false, false]);
    assert_eq!([VIP, BALANCER].map(|address| translates(&table, address, 80)), [[true; 3]; 2]);
    let reasons = proxy.1.refusals(&ServiceKey::new("alice", "s5")).iter().map(ToString::to_string);
    let reasons = Vec::from_iter(reasons).join("\n");
    for expected in
        ["192.0.2.10 is the address of a server", "the Service default/shop", "192.0.2.1:22/TCP is used"]
    {
        assert!(reasons.contains(expected), "{reasons}");
    }
}

#[test]
fn a_vip_stays_its_services_while_it_moves_and_is_free_after_that_is_gone() {
    let mut proxy = Proxy::new();
    let before = rules_for(&proxy.apply([applied(&of_tenant(5, &[VIP], &[22, 80]))]), &[VIP]);
    let moving = Event::VipAddresses(Change::Deleted(vip_address("default", "shop", VIP, "Other")));
    assert_eq!(rules_for(&proxy.apply([moving]), &[VIP]), before);
    assert_eq!(translates(&proxy.apply([deleted(&shop())]), VIP, 22), [true, false, false]);
    assert!(proxy.0.node().owners.grants.is_empty());
}

#[test]
fn a_vip_that_another_machine_has_is_left_to_it() {
    for (address, holds, expected) in [
        (RESOLVER, names::CONDITION_PROGRAMMED, [true; 3]),
        (RESOLVER, names::CONDITION_ADDRESS_CONFLICT, [true, false, false]),
        (SERVER, names::CONDITION_PROGRAMMED, [true, true, false]),
        (MACHINE, "Other", [false; 3]),
        (MACHINE, names::CONDITION_PROGRAMMED, [false; 3]),
    ] {
        let mut service = of_tenant(5, &[], &[53]);
        service["spec"]["type"] = "LoadBalancer".into();
        service["status"] = json!({"loadBalancer": {"ingress": [{"ip": address}]}});
        let placed = Event::VipAddresses(Change::Applied(vip_address("alice", "s5", address, holds)));
        let table = Proxy::new().apply([applied(&service), placed]);
        assert_eq!(translates(&table, address, 53), expected, "{address} {holds}");
    }
}

#[test]
fn a_checkpoint_of_either_release_keeps_the_vips_and_the_way_to_the_servers() {
    for lacking in [&[][..], &["vips", "gateways", "servers"]] {
        let mut proxy = Proxy::new();
        let before = proxy.apply([applied(&of_tenant(5, &[VIP, SERVER, RESOLVER], &PORTS))]);
        let mut file = serde_json::to_value(proxy.0.to_saved(0)).unwrap();
        file.as_object_mut().unwrap().retain(|field, _| !lacking.contains(&field.as_str()));
        let mut next = Proxy(Index::new(topology()), Ruleset::default());
        next.0.restore(from_value(file).unwrap());
        let table = next.apply([]);
        for port in PORTS {
            assert_eq!(translates(&table, VIP, port), translates(&before, VIP, port));
            assert!(!translates(&table, SERVER, port)[2] && !translates(&table, RESOLVER, port)[2]);
        }
    }
}

#[test]
fn addresses_times_ports_are_limited() {
    let addresses = Vec::from_iter((0..200).map(|host| format!("198.51.100.{host}")));
    let service =
        of_tenant(5, &Vec::from_iter(addresses.iter().map(String::as_str)), &Vec::from_iter(1..=128));
    let mut proxy = Proxy::new();
    proxy.0.apply(applied(&service));
    let (_, compiled) = proxy.0.take_dirty().remove(0);
    assert_eq!(compiled.frontends.iter().filter(|one| one.claim.kind == Kind::ExternalIp).count(), 16_384);
    assert_eq!(compiled.refusals, [crate::frontend::Refusal::TooMany(128)]);
}
