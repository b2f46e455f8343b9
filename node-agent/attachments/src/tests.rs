//! What needs no network namespace: annotations, definitions, the calls of plugins, and the record.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use kube::api::DynamicObject;
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_kernel::Link;
use serde_json::{Value, from_value, json};

use crate::attachment::{Attachment, addresses};
use crate::error::Result;
use crate::host_local::Reservations;
use crate::plugin::Plugins;
use crate::record::{self, Record};
use crate::routes::{self, Interface, Parent};
use crate::{definition, selection, translation};

const MACVLAN: &str = r#"{"type": "macvlan"}"#;
const DHCP: &str = r#"{"type": "macvlan", "ipam": {"type": "dhcp"}}"#;

fn object(config: &str, grant: &str) -> DynamicObject {
    let metadata =
        json!({"namespace": "home", "name": "lan", "annotations": {"litek8s.dev/namespaces": grant}});
    from_value(json!({"metadata": metadata, "spec": {"config": config}})).unwrap()
}

fn attachment(pod: &str, annotation: &str, config: &str) -> Result<Attachment> {
    let pod: Pod = from_value(json!({"metadata": {"namespace": "home", "name": pod, "uid": pod}})).unwrap();
    Attachment::new(&pod, selection::parse(annotation, "home")?.remove(0), &object(config, ""))
}

fn plugins(root: &Path, uid: &str) -> Plugins {
    std::fs::create_dir_all(root.join(uid)).unwrap();
    Plugins { state_dir: root.to_owned(), directory: root.join(uid), netns: None }
}

#[test]
fn both_forms_of_the_annotation_mean_the_same() {
    let short = selection::parse("other/iot@iot0, lan", "home").unwrap();
    let long = r#"[{"name": "iot", "namespace": "other", "interface": "iot0"}, {"name": "lan"}]"#;
    assert_eq!(short, selection::parse(long, "home").unwrap());
    assert_eq!((short[1].network().as_str(), short[1].interface.as_str()), ("home/lan", "net2"));
    assert!(selection::parse(" ", "home").unwrap().is_empty());
    assert!(selection::parse(r#"[{"name": "lan", "gateway": ["192.0.2.1"]}]"#, "home").is_ok());
}

#[test]
fn mistakes_are_named() {
    for (annotation, config, wanted) in [
        ("[{", MACVLAN, "line 1 column 2"),
        ("a/b/c", MACVLAN, r#"name "b/c" must be"#),
        ("lan@eth0", MACVLAN, "already has an interface eth0"),
        ("lan@net2,lan", MACVLAN, "already has an interface net2"),
        ("lan@sixteen-letters-", MACVLAN, "1 to 15"),
        ("a,a,a,a,a,a,a,a,a", MACVLAN, "the limit is 8"),
        (r#"[{"name": "lan", "ips": ["192.0.2"]}]"#, MACVLAN, "in ips is not an address"),
        (r#"[{"name": "lan", "mac": "01:00:5e:00:00:fb"}]"#, MACVLAN, "not a unicast address"),
        (r#"[{"name": "lan", "cni-args": {}}]"#, MACVLAN, "cni-args is not supported"),
        (r#"[{"name": "lan", "mac": "02:00:00:00:00:01"}]"#, r#"{"type": "ipvlan"}"#, "cannot choose mac"),
        (r#"[{"name": "lan", "ips": ["192.0.2.9/24"]}]"#, DHCP, "cannot choose ips"),
        ("lan", "", "it is empty"),
        ("lan", "[1]", r#"type "" must be"#),
        ("lan", r#"{"plugins": []}"#, "0 plugins"),
        ("lan", r#"{"type": "../macvlan"}"#, r#"type "../macvlan" must be"#),
        ("lan", r#"{"type": "macvlan", "name": ".."}"#, r#"name ".." must be"#),
        ("lan", r#"{"type": "macvlan", "runtimeConfig": 1}"#, "not an object"),
    ] {
        let error = attachment("a", annotation, config).unwrap_err().to_string();
        assert!(error.contains(wanted), "{annotation} {config}: {error}");
    }
}

#[test]
fn another_namespace_needs_a_grant() {
    let allows = |grant, namespace| definition::check_grant(&object("", grant), namespace).is_ok();
    assert!(allows("", "home") && allows("*", "media") && allows("a, media", "media"));
    assert!(!allows("", "media") && !allows("media-2", "media"));
}

#[test]
fn the_mac_follows_the_name_and_the_dhcp_client_follows_the_mac() {
    let mac =
        |pod, config| attachment(pod, "lan", config).unwrap().plugins[0]["runtimeConfig"]["mac"].clone();
    assert_eq!(mac("a", MACVLAN), mac("a", DHCP));
    assert_ne!(mac("a", MACVLAN), mac("b", MACVLAN));
    assert_eq!(mac("a", r#"{"type": "macvlan", "mode": "passthru"}"#), Value::Null);
    let client = |pod| attachment(pod, r#"[{"name": "lan", "mac": "02:AA:00:00:00:01"}]"#, DHCP).unwrap();
    assert_eq!(client("a").container_id, client("b").container_id);
}

#[test]
fn only_the_default_route_of_ipv6_is_removed() {
    let routes = json!([{"dst": "::/0"}, {"dst": "0.0.0.0/0"}, {"dst": "fd00::/8"}]);
    let config = json!({"type": "macvlan", "ipam": {"routes": routes}});
    let mut one = attachment("a", "lan", &config.to_string()).unwrap();
    one.remove_ipv6_default_route();
    assert_eq!(one.plugins[0]["ipam"]["routes"], json!([routes[1], routes[2]]));
}

/// `net1` with these addresses, on a parent where the node has 192.0.2.1.
fn interface<'a>(attachment: &'a Attachment, addresses: &[&str]) -> Interface<'a> {
    let name = "net1".to_owned();
    let link = Link {
        index: 3,
        name,
        up: true,
        carrier: true,
        carrier_ups: 1,
        wireguard: false,
        mac: None,
        mtu: 1500,
        kind: litek8s_kernel::LinkKind::Cable,
        master: None,
    };
    let parent = Parent { name: "lan0".to_owned(), addresses: vec!["192.0.2.1".parse().unwrap()] };
    let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
    Interface { attachment, link, addresses, parent: Some(parent) }
}

fn routes_of(primary: &str, interface: Interface<'_>) -> Vec<String> {
    let routing = routes::compile(&[primary.parse().unwrap()], &[interface]);
    let rules = routing.rules.iter().map(|rule| format!("from {} {:?}", rule.from.unwrap(), rule.action));
    let routes =
        routing.routes.iter().map(|(key, route)| format!("{} {} {route:?}", key.table, key.destination));
    rules.chain(routes).collect()
}

#[test]
fn replies_leave_by_the_interface_of_their_source_address() {
    let mut one = attachment("a", "lan", DHCP).unwrap();
    one.result = json!({"routes": [{"dst": "0.0.0.0/0", "gw": "192.0.2.254"}, {"dst": "10.9.0.0/16"}]});
    let all = [
        "from 10.42.0.5/32 Lookup(1000)",
        "from 192.0.2.50/32 Lookup(1001)",
        r#"254 192.0.2.1/32 Via(10.42.0.1, "eth0")"#,
        r#"254 224.0.0.0/4 Link("net1")"#,
        r#"254 255.255.255.255/32 Link("net1")"#,
        r#"1000 10.9.0.0/16 Via(10.42.0.1, "eth0")"#,
        r#"1000 192.0.2.0/24 Via(10.42.0.1, "eth0")"#,
        r#"1001 0.0.0.0/0 Via(192.0.2.254, "net1")"#,
        "1001 10.9.0.0/16 Throw",
        "1001 192.0.2.0/24 Throw",
    ];
    assert_eq!(routes_of("10.42.0.5/24", interface(&one, &["192.0.2.50/24"])), all);

    one.plugins.push(json!({"type": "sbr"}));
    let beside_sbr = Vec::from_iter(all.into_iter().filter(|line| !line.contains("1001")));
    assert_eq!(routes_of("10.42.0.5/24", interface(&one, &["192.0.2.50/24"])), beside_sbr);
}

#[test]
fn an_advertised_prefix_gets_multicast_but_not_the_default_route() {
    let one = attachment("a", "lan", MACVLAN).unwrap();
    let wanted = [
        "from fd42::5/128 Lookup(1000)",
        r#"254 ::/0 Via(fd42::1, "eth0")"#,
        r#"255 ff00::/8 Link("net1")"#,
        r#"1000 2001:db8::/64 Via(fd42::1, "eth0")"#,
    ];
    assert_eq!(routes_of("fd42::5/64", interface(&one, &["2001:db8::50/64"])), wanted);
}

#[test]
fn only_an_isolated_address_in_a_family_of_eth0_is_translated() {
    let (one, primary) = (attachment("a", "lan", MACVLAN).unwrap(), ["10.42.0.5/24".parse().unwrap()]);
    let isolated = interface(&one, &["192.0.2.50/24", "2001:db8::50/64"]);
    let bridged = Interface { parent: None, ..interface(&one, &["203.0.113.50/24"]) };
    let targets = translation::candidates(&primary, &[isolated, bridged]);
    let targets = Vec::from_iter(targets.iter().map(|(address, to)| format!("{address} {}", to.primary)));
    assert_eq!(targets, ["192.0.2.50 10.42.0.5"]);
}

#[tokio::test]
async fn pods_that_start_together_get_different_addresses_and_keep_them() {
    let (root, reservations) = (tempfile::tempdir().unwrap(), Reservations::default());
    let ipam = json!({"type": "host-local", "subnet": "192.0.2.0/24", "rangeStart": "192.0.2.8", "rangeEnd": "192.0.2.9"});
    let config = json!({"type": "macvlan", "ipam": ipam}).to_string();
    let allocate = async |uid: &str, earlier: Option<&Attachment>| {
        let mut one = attachment(uid, "lan", &config).unwrap();
        earlier.into_iter().for_each(|earlier| one.inherit(earlier));
        // The plugin needs a path, and does not enter it.
        let plugins =
            Plugins { netns: Some(tempfile::tempfile().unwrap().into()), ..plugins(root.path(), uid) };
        reservations.allocate(&plugins, uid, &mut one).await.map(|()| one)
    };
    let (a, b) = tokio::try_join!(allocate("a", None), allocate("b", None)).unwrap();
    assert_ne!(a.ips, b.ips);
    assert!(allocate("c", None).await.unwrap_err().to_string().contains("no IP addresses available"));
    let (first, second) = if a.ips < b.ips { (a, b) } else { (b, a) };
    reservations.release(&first.container_id);
    assert_eq!(allocate(&second.container_id, Some(&second)).await.unwrap().ips, second.ips);
    assert_eq!(allocate("c", None).await.unwrap().ips, first.ips);
}

#[tokio::test]
async fn a_broken_plugin_is_an_error() {
    let root = tempfile::tempdir().unwrap();
    let (plugins, one) = (plugins(root.path(), "cni-plugins"), attachment("a", "lan", MACVLAN).unwrap());
    for (script, wanted) in [
        ("echo done", "not a JSON object"),
        ("head -c 1000000 /dev/zero", "limit of 262144 bytes"),
        ("echo panic >&2; exit 2", "exit status: 2: panic"),
        (r#"echo '{"msg": "no carrier"}'; exit 1"#, "failed: no carrier"),
    ] {
        let path = plugins.directory.join("broken");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
        let error = plugins.add("broken", &one, &Value::Null).await.unwrap_err().to_string();
        assert!(error.contains(wanted), "{script}: {error}");
    }
}

#[test]
fn the_released_record_opens() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat/releases");
    let record = Record::load(&Checkpoint::new(&releases, record::FILE)).unwrap();
    let one = &record.attachments[0];
    assert!(record.granted && one.index.is_some());
    assert_eq!((one.network.as_str(), one.parent()), ("default/lan", Some("eth0")));
    assert_eq!(addresses(&one.result)[0].to_string(), one.ips[0]);
}
