//! A VipNetwork with only a pool, on nodes that are attached to its LAN in different ways: a device that has an address of
//! the pool, a router that is replaced, and an IPv6 prefix that changes. The nodes' best default route leads to another
//! network, and the client is behind a router that drops the replies which take it.

use std::process::Command;

use anyhow::{Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::Member;
use serde_json::json;

use super::manifests::{classed, endpoints, list, long_endpoints, short_form};

/// Each node with its addresses, and the interface that it has to find.
const NODES: [(&str, &str, &str, &str); 3] = [
    ("node-1", "192.0.2.1", "2001:db8:192::1", "eth1"),
    ("node-2", "192.0.2.2", "2001:db8:192::2", "br0"),
    ("node-3", "192.0.2.3", "2001:db8:192::3", "eth1"),
];
/// The first node has a strict reverse path filter. The second is on the LAN through a bridge, and the third by cable and
/// by Wi-Fi.
const CABLING: [&str; 3] = [
    "ip address add 203.0.113.1/24 dev eth1; ip route add default via 203.0.113.254 metric 100
     sysctl -qw net.ipv4.conf.all.rp_filter=1 net.ipv4.conf.eth1.rp_filter=1",
    "ip link add br0 up type bridge; ip link set eth1 master br0
     ip address add 203.0.113.2/24 dev br0; ip route add default via 203.0.113.254 metric 100",
    "ip link add a-wlan link eth1 up type macvlan
     ip address add 203.0.113.3/24 dev eth1; ip route add default via 203.0.113.254 dev eth1 metric 100
     ip address add 203.0.113.33/24 dev a-wlan metric 600; ip route add default via 203.0.113.254 dev a-wlan metric 600",
];
const STRICT_ROUTER: &str = r#"table inet strict { chain arrivals { type filter hook prerouting priority 0
    iifname "eth0" ip saddr 203.0.113.0/24 drop; iifname "eth0" ip6 saddr 2001:db8:a::/47 drop; }; }"#;
const PHONE: &str = "203.0.113.50";
const VIP: &str = "203.0.113.51";
/// Advertises the router and the /64 in its first argument once a second.
const ADVERTISE: &str = r#"
import socket, struct, sys, time
out = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
out.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
message = struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, 1800, 0, 0)
message += struct.pack("!BBBBIII", 3, 4, 64, 0xC0, 7200, 3600, 0) + socket.inet_pton(socket.AF_INET6, sys.argv[1])
for _ in range(600):
    out.sendto(message, ("ff02::1", 0, 0, socket.if_nametoindex("eth1")))
    time.sleep(1)
"#;

#[tokio::test]
async fn a_pool_is_all_that_a_network_needs() -> Result<()> {
    let cluster = Cluster::up("detect", 3).await?;
    let mut responders = Vec::new();
    for (node, cabling) in (1..).map(Member::Node).zip(CABLING) {
        cluster.run(&node, &["sh", "-ec", cabling])?;
        responders.push(cluster.responder(&node, 80)?);
    }
    cluster.run(&Member::Outside, &["ip", "address", "add", &format!("{PHONE}/32"), "dev", "eth1"])?;
    cluster.run(&Member::Outside, &["nft", STRICT_ROUTER])?;

    cluster.kubectl.apply(&list(&short_form("lan", &json!({"pool": ["203.0.114.50"]}))))?;
    let no_link =
        "False NoLink: no node has found the network (node-1: it is on 192.0.2.0/24 and 203.0.113.0/24, not";
    cluster.api().await_condition(&["vipnetwork/lan"], "Ready", no_link)?;
    let spec = json!({"pool": [format!("{PHONE}-203.0.113.59")]});
    cluster.kubectl.apply(&list(&short_form("lan", &spec)))?;
    let attached = "{.status.detected.gatewayIP} {.status.detected.nodes[*].attached} {.status.detected.nodes[*].interface}";
    cluster.api().await_value(&["vipnetwork/lan"], attached, "203.0.113.254 true true true eth1 br0 eth1")?;

    a_devices_address_is_never_published(&cluster)?;
    each_node_serves_the_vip(&cluster)?;
    a_redundant_router_gets_the_replies(&cluster)?;
    vips_follow_the_advertised_prefix(&cluster)?;
    a_new_router_moves_nothing(&cluster)?;
    a_second_pool_shares_the_lan(&cluster)?;
    without_nodes_the_network_waits_until_its_owner_moves_it(&cluster)?;
    cluster.passed()
}

/// The Service has no endpoint yet, as when it is applied together with its Deployment.
fn a_devices_address_is_never_published(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.apply(&classed("web").to_string())?;
    let first = cluster.api().await_text(
        &["service/web"],
        "{.status.loadBalancer.ingress[*].ip}",
        "to be set",
        |ip| !ip.is_empty(),
    )?;
    ensure!(first == VIP, "{first} was published");
    cluster.api().await_value(&["vipnetwork/lan"], "{.status.probe}", "")
}

fn each_node_serves_the_vip(cluster: &Cluster) -> Result<()> {
    for (node, address, _, interface) in NODES {
        cluster.kubectl.apply(&endpoints("web", &[(node, address)]).to_string())?;
        cluster.api().await_value(
            &["vipaddresses"],
            "{.items[*].spec.node} {.items[*].spec.interface}",
            &format!("{node} {interface}"),
        )?;
        await_answer(cluster, VIP, node)?;
    }
    let output = Command::new(cluster.program())
        .args(["vip", "explain"])
        .env("KUBECONFIG", cluster.lab.kubeconfig())
        .output()?;
    let explained = String::from_utf8(output.stdout)?;
    for line in [
        "VipNetwork lan: detected 203.0.113.0/24 via 203.0.113.254",
        "  node-2  br0, 203.0.113.0/24 via 203.0.113.254 (",
    ] {
        ensure!(explained.contains(line), "{explained}");
    }
    Ok(())
}

fn a_second_pool_shares_the_lan(cluster: &Cluster) -> Result<()> {
    const RESERVED: &str = "203.0.113.40";
    let first = || cluster.api().value(&["vipaddress/web-1"], "{.metadata.uid}");
    let before = first()?;
    let mut objects = Vec::from(short_form("ingress", &json!({"pool": [RESERVED], "autoAssign": false})));
    let (node, address, ..) = NODES[2];
    let mut service = classed("proxy");
    service["metadata"]["annotations"] = json!({"netwrangler.dev/network": "ingress"});
    objects.extend([service, endpoints("proxy", &[(node, address)])]);
    cluster.kubectl.apply(&list(&objects))?;
    await_answer(cluster, RESERVED, node)?;
    ensure!(first()? == before, "the first pool's VIP was replaced");
    cluster.kubectl.ok(&["delete", "service/proxy", "vipnetwork/ingress"]).map(drop)
}

/// As with VRRP, the router's address has a virtual MAC address, and its frames have that of the machine.
fn a_redundant_router_gets_the_replies(cluster: &Cluster) -> Result<()> {
    const MAC: &str = "00:00:5e:00:01:07";
    let link = "{.status.detected.routerMAC} {.status.detected.nodes[*].attached}";
    let before = cluster.api().value(&["vipnetwork/lan"], link)?;
    let share = format!(
        "sysctl -qw net.ipv4.conf.all.arp_ignore=1; ip link add vrrp link eth1 address {MAC} type macvlan
         sysctl -qw net.ipv6.conf.vrrp.disable_ipv6=1 net.ipv4.conf.vrrp.rp_filter=2; ip link set vrrp up
         ip address add 203.0.113.254/32 dev vrrp; ip address del 203.0.113.254/24 dev eth1
         ip address add 203.0.113.253/24 dev eth1"
    );
    cluster.run(&Member::Outside, &["sh", "-ec", &share])?;
    cluster.api().await_value(&["vipnetwork/lan"], link, &format!("{MAC} true true true"))?;
    each_node_serves_the_vip(cluster)?;
    let undo = "ip address del 203.0.113.253/24 dev eth1; ip address add 203.0.113.254/24 dev eth1
         ip link del vrrp; sysctl -qw net.ipv4.conf.all.arp_ignore=0";
    cluster.run(&Member::Outside, &["sh", "-ec", undo])?;
    // A router that fails over keeps its virtual address, but this one has lost it.
    (1..=3).try_for_each(|node| {
        cluster.run(&Member::Node(node), &["ip", "neighbour", "flush", "all"]).map(drop)
    })?;
    cluster.api().await_value(&["vipnetwork/lan"], link, &before)
}

/// The router never withdraws its old prefix, and is known only by its link-local address.
fn vips_follow_the_advertised_prefix(cluster: &Cluster) -> Result<()> {
    for (number, (.., interface)) in (1..).zip(NODES) {
        cluster.run(
            &Member::Node(number),
            &["sysctl", "-qw", &format!("net.ipv6.conf.{interface}.accept_ra=2")],
        )?;
    }
    let advertise = |prefix: &str| -> Result<Background> {
        cluster.run(&Member::Outside, &["ip", "route", "add", &format!("{prefix}/64"), "dev", "eth1"])?;
        cluster.start(&Member::Outside, &["python3", "-c", ADVERTISE, prefix])
    };
    let mut objects = Vec::from(short_form("six", &json!({"pool": ["::50-::59"]})));
    let (node, _, address, _) = NODES[1];
    for name in ["pooled", "fixed"] {
        let mut service = classed(name);
        service["spec"]["ipFamilies"] = json!(["IPv6"]);
        if name == "fixed" {
            service["metadata"]["annotations"] = json!({"netwrangler.dev/addresses": "::57"});
        }
        objects.extend([service, long_endpoints(name, &[(node, address)])]);
    }
    cluster.kubectl.apply(&list(&objects))?;
    for prefix in ["2001:db8:a::", "2001:db8:b::"] {
        let _router = advertise(prefix)?;
        for (service, host) in [("service/pooled", "50"), ("service/fixed", "57")] {
            cluster.api().await_value(
                &[service],
                "{.status.loadBalancer.ingress[*].ip}",
                &format!("{prefix}{host}"),
            )?;
            await_answer(cluster, &format!("[{prefix}{host}]"), node)?;
        }
    }
    let gateway = cluster.api().value(&["vipaddress/fixed-1"], "{.spec.gatewayIP}")?;
    ensure!(gateway.starts_with("fe80::"), "{gateway}");
    let addresses = cluster.run(&Member::Node(2), &["ip", "-6", "address"])?;
    ensure!(!addresses.contains("2001:db8:a::5"), "{addresses}");
    Ok(())
}

fn a_new_router_moves_nothing(cluster: &Cluster) -> Result<()> {
    const MAC: &str = "02:00:00:00:fe:01";
    let uids = || cluster.api().value(&["vipaddresses"], "{.items[*].metadata.uid}");
    let before = uids()?;
    cluster.run(&Member::Outside, &["ip", "link", "set", "eth1", "address", MAC])?;
    let link = "{.status.detected.routerMAC} {.status.detected.nodes[*].attached}";
    for network in ["vipnetwork/lan", "vipnetwork/six"] {
        cluster.api().await_value(&[network], link, &format!("{MAC} true true true"))?;
    }
    await_answer(cluster, VIP, "node-3")?;
    ensure!(uids()? == before);
    Ok(())
}

/// The LAN is another one by the time that the nodes are back.
fn without_nodes_the_network_waits_until_its_owner_moves_it(cluster: &Cluster) -> Result<()> {
    const MAC: &str = "02:00:00:00:fe:02";
    let select = |selector: serde_json::Value| {
        let patch = json!({"spec": {"nodeSelector": selector}}).to_string();
        cluster.kubectl.ok(&["patch", "vipnetwork/lan", "--type=merge", "-p", &patch])
    };
    select(json!({"matchLabels": {"site": "none"}}))?;
    cluster.api().await_condition(
        &["vipnetwork/lan"],
        "Ready",
        "False NoNodeAttached: waiting for a node",
    )?;
    cluster.api().await_condition(&["service/web"], "netwrangler.dev/VipsReady", "False NotPlaced")?;
    // A node that still reported the old router would be attached again, and take the new one for its replacement.
    for (node, ..) in NODES {
        let lease = format!("lease/netwrangler-agent.{node}");
        cluster.api().await_that(&[&lease, "-n", "kube-system"], "no report on the network", |lease| {
            let reports = lease["metadata"]["annotations"]["netwrangler.dev/attachments"].as_str();
            ensure!(!reports.unwrap_or_default().contains(r#""lan":"#), "{reports:?}");
            Ok(())
        })?;
    }
    cluster.run(&Member::Outside, &["ip", "link", "set", "eth1", "address", MAC])?;
    select(serde_json::Value::Null)?;
    let ready = r#"{.status.conditions[?(@.type=="Ready")].message}"#;
    let message =
        cluster.api().await_text(&["vipnetwork/lan"], ready, "to name the other router", |text| {
            text.matches(MAC).count() == NODES.len()
        })?;
    let command = message.split('`').nth(1).unwrap_or_default().replace('\'', "");
    cluster.kubectl.ok(&Vec::from_iter(command.split(' ').skip(1)))?;
    let link = "{.status.detected.routerMAC} {.status.detected.nodes[*].attached}";
    cluster.api().await_value(&["vipnetwork/lan"], link, &format!("{MAC} true true true"))?;
    await_answer(cluster, VIP, "node-3")
}

/// The client is behind the router.
fn await_answer(cluster: &Cluster, host: &str, node: &str) -> Result<()> {
    eventually(&format!("{node} to answer at {host}"), || {
        let answer = cluster.ask_from_outside(&format!("http://{host}/"))?;
        ensure!(answer == node, "{answer} answers");
        Ok(())
    })
}
